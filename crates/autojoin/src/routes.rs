//! Whether, and at which addresses, consensus reaches the other members.
//!
//! If all members restart with new addresses, they need a leader to publish them, and the addresses
//! to elect a leader. So connections follow redirects until the member list is updated.

use crate::survey::Survey;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use sternpost_raft::roster::{ListedMember, parked_url};
use tokio::sync::SetOnce;

/// Shared by the supervisor and the connections to other members.
#[derive(Debug, Default)]
pub struct PeerRoutes {
    /// Maps listed URLs to current ones.
    redirects: RwLock<BTreeMap<String, String>>,
    open: SetOnce<()>,
}

impl PeerRoutes {
    /// The URL to dial instead of a listed one, if its member has moved.
    pub fn redirect(&self, listed: &str) -> Option<String> {
        self.redirects.read().get(listed).cloned()
    }

    /// Whether consensus may talk to other members. A sole voter is isolated until `sole_voter` has
    /// checked its data.
    pub fn are_open(&self) -> bool {
        self.open.initialized()
    }

    /// Waits until they are open.
    pub async fn opened(&self) {
        self.open.wait().await;
    }

    pub(crate) fn open(&self) {
        let _already = self.open.set(());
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
        *self.redirects.write() = redirects;
    }
}
