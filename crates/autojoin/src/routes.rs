//! Controls whether raft may contact the other members, and at which addresses.
//!
//! If all members restart with new addresses, they need a leader to publish the addresses, but they
//! need the addresses to elect a leader. To break this cycle, connections are redirected until the
//! member list is updated. The new addresses come from surveys, in which each process polls the
//! others for their status.
//!
//! The member list in a copied volume names the pods of the original release. Raft never dials them.

use crate::{scope::Scope, survey::Survey};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use sternpost_config::Config;
use sternpost_raft::roster::{ListedMember, parked_url};
use tokio::sync::SetOnce;

/// The routes to the other members. The supervisor updates them, and peer connections follow them.
#[derive(Debug)]
pub struct PeerRoutes {
    /// Maps outdated URLs in the member list to current ones.
    redirects: RwLock<BTreeMap<String, String>>,
    open: SetOnce<()>,
    scope: Scope,
}

impl PeerRoutes {
    /// Creates closed routes.
    pub fn new(config: &Config) -> Self {
        Self {
            redirects: RwLock::default(),
            open: SetOnce::new(),
            scope: Scope::of(config),
        }
    }

    /// Fails if raft must not dial `url`, which has no redirect.
    pub fn admit(&self, url: &str) -> Result<(), String> {
        self.scope.check_url(url)
    }

    /// The member's current URL, if the URL in the member list is outdated.
    pub fn redirect(&self, listed: &str) -> Option<String> {
        self.redirects.read().get(listed).cloned()
    }

    /// Whether raft may talk to other members. A member whose data may be a copy is isolated until
    /// a survey has confirmed the data.
    pub fn are_open(&self) -> bool {
        self.open.initialized()
    }

    /// Waits until raft may talk to other members.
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
