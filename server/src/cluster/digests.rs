//! The members' state digests: running checksums of their applied states.
//!
//! The answer to each probe has the member's digest at a log entry that both members have applied.
//! So if two states diverge, the next probe shows it. `consistency` then collects all digests.

use super::probe::Prober;
use futures_util::future::join_all;
use std::time::Duration;
use sternpost_proto::internal::{self as pb, duties_client::DutiesClient};
use sternpost_raft::peer::MemberConnection;
use sternpost_storage::{ReadHandle, StateDigest};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

/// How long a member has to apply an entry and report its digest.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The retry delay when a member hasn't yet applied the entry whose digest was requested.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Notices when another member's state differs from this member's at the same log index.
#[derive(Default)]
pub struct DigestMismatch(Notify);

impl DigestMismatch {
    /// Compares another member's digest with this member's.
    pub fn compare(&self, reads: &ReadHandle, theirs: pb::StateDigest) {
        let theirs = StateDigest {
            index: theirs.index,
            digest: theirs.digest,
        };
        let own = reads.digest_at(theirs.index);
        if own.is_some_and(|own| own.index == theirs.index && own != theirs) {
            self.0.notify_one();
        }
    }

    /// Waits until a comparison finds a difference.
    pub async fn found(&self) {
        self.0.notified().await;
    }
}

/// Returns the index of the last entry applied on this member, and each member's digest at that
/// index. A member is omitted if it doesn't answer in time or has no digest for that index, because
/// it is too far ahead or too far behind. The leader also omits a member that hasn't accepted its
/// log up to that index.
pub async fn collect(prober: &Prober) -> Option<(u64, Vec<(u64, u32)>)> {
    let own = prober.member.node.reads().digest_at(u64::MAX)?;
    let asked = prober.others().into_iter().map(|(id, client)| async move {
        let digest = timeout(ANSWER_TIMEOUT, digest_of(prober, id, client, own.index)).await;
        Some((id, digest.ok()??))
    });
    let mut found = vec![(prober.member.identity.member_id, own.digest)];
    found.extend(join_all(asked).await.into_iter().flatten());
    Some((own.index, found))
}

async fn digest_of(
    prober: &Prober,
    id: u64,
    mut client: DutiesClient<MemberConnection>,
    index: u64,
) -> Option<u32> {
    loop {
        // After a rollback of the voters, a member may have applied another entry at this index. It
        // isn't corrupt, and exits once it gets the leader's entries.
        let follower = prober.member.node.progress().members.remove(&id);
        let has_same_log = follower.is_none_or(|it| it.matched_index > index);
        let state = prober.ask(id, &mut client, Some(index)).await?.state?;
        if state.index == index && has_same_log {
            return Some(state.digest);
        }
        sleep(RETRY_INTERVAL).await;
    }
}
