//! The current addresses of members whose listed peer URLs are out of date.
//!
//! If all members restart with new addresses, they need a leader to publish them, and the addresses
//! to elect a leader. So connections follow these redirects until the member list is updated.

use crate::survey::Survey;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use sternpost_raft::roster::{ListedMember, parked_url};

/// Maps listed URLs to current ones.
#[derive(Debug, Default)]
pub struct Redirects(RwLock<BTreeMap<String, String>>);

impl Redirects {
    /// The URL to dial instead of a listed one, if its member has moved.
    pub fn get(&self, listed: &str) -> Option<String> {
        self.0.read().get(listed).cloned()
    }

    pub(crate) fn update(&self, members: &[ListedMember], survey: &Survey) {
        let mut redirects = BTreeMap::new();
        for member in members {
            if let Some(answer) = survey.answers.get(&member.id)
                && let Some(current) = &answer.reached_at
            {
                let listed = member.peer_urls.iter().cloned();
                let stale = listed.filter(|url| !answer.status.peer_urls.contains(url));
                redirects.extend(
                    stale
                        .chain([parked_url(member.id)])
                        .map(|url| (url, current.clone())),
                );
            }
        }
        *self.0.write() = redirects;
    }
}
