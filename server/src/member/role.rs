//! The role of this member in the cluster: voter, learner or removed.

use super::Member;
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering::Relaxed},
};
use sternpost_autojoin::Readiness;
use sternpost_storage::{MemberId, ReadView};
use tokio_util::sync::CancellationToken;

/// The role of this member. Every request reads it, so it consists of atomics.
#[derive(Debug, Default)]
pub struct MemberRole {
    /// The verdict of automatic membership. Unset without `--sternpost-join`.
    pub readiness: OnceLock<Arc<Readiness>>,
    /// Set when a call waits for an entry, and cleared by the next heartbeat.
    pub has_waited: AtomicBool,
    learner: AtomicBool,
    requires_auth: AtomicBool,
    removed: CancellationToken,
}

impl MemberRole {
    /// Whether this member is a learner, which serves only a few methods.
    pub fn is_learner(&self) -> bool {
        self.learner.load(Relaxed)
    }

    /// Whether automatic membership lets this member act for the cluster.
    pub fn may_act(&self) -> bool {
        self.readiness.get().is_none_or(|it| it.may_act())
    }

    /// Whether requests need authentication. They do if authentication is enabled, or if an entry
    /// that this member hasn't applied yet may have enabled it.
    pub fn requires_authentication(&self) -> bool {
        self.requires_auth.load(Relaxed)
    }

    /// Records that this member was removed from the cluster. Removal is permanent.
    pub fn set_removed(&self) {
        self.removed.cancel();
    }

    /// Waits until the cluster removes this member.
    pub async fn removed(&self) {
        self.removed.cancelled().await;
    }

    /// Updates the role after a change of the member list or of authentication.
    pub fn update(&self, own: MemberId, view: &ReadView) {
        let record = view.members().iter().find(|(id, _)| *id == own);
        let learner = record.is_some_and(|(_, record)| record.is_learner);
        if self.learner.swap(learner, Relaxed) && record.is_some() && !learner {
            tracing::info!("promoted to voting member");
        }
        let requires_auth = view.auth().is_enabled() || view.members().len() > 1;
        self.requires_auth.store(requires_auth, Relaxed);
        if view.is_removed_member(own) {
            self.set_removed();
        }
    }
}

impl Member {
    /// Ends a member whose remover lacks some of its writes. Automatic membership would retire the
    /// data, which may be their only copy.
    pub fn set_removed_with_writes(&self, remover: u64) {
        if self.config.sternpost_join.is_empty() {
            self.role.set_removed()
        } else {
            self.node
                .endpoint()
                .guard()
                .stop_instead_of_retiring(&[remover])
        }
    }
}
