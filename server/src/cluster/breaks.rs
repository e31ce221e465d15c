//! Raises the revision and the term of a running cluster whose history has had a break
//! (docs/adr/0047). `write::propose` does that for a restored store that can wait for its first write.

use crate::{error::ApiError, member::Member, write::propose::Proposer};
use std::{io, sync::Arc, time::Duration};
use sternpost_proto::{etcdserverpb::RangeRequest, internal::DueJump};
use sternpost_storage::{
    ReadView,
    feature_level::JUMPS,
    layout::{self, Marker},
};
use tokio::{sync::Notify, time::sleep};
use tokio_util::sync::CancellationToken;

/// The pause between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Makes the jump of a restored store before the member serves, unless it can wait.
pub async fn jump_if_urgent(proposer: &Proposer) -> Result<(), ApiError> {
    let view = proposer.member.node.reads().view();
    match view.due_jump() {
        Some(due) if due.compacts || is_of_kubernetes(&view) => {
            drop(view);
            proposer.make_due_jump().await
        }
        _ => Ok(()),
    }
}

/// An API server answers its own clients' watches from a cache. If it filled that cache at the
/// restored revision, it would accept their lost revisions. It writes the second key under any prefix.
fn is_of_kubernetes(view: &ReadView) -> bool {
    let has = |(key, range_end): (&'static str, &'static str)| {
        let request = RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            count_only: true,
            ..RangeRequest::default()
        };
        !view.range(&request).is_ok_and(|found| found.count == 0)
    };
    [("/registry/", "/registry0"), ("compact_rev_key", "")]
        .into_iter()
        .any(has)
}

/// A rollback that is recorded on disk, so that the jump survives a restart. The jump begins when this
/// is dropped, also by a task that is cancelled.
pub struct Rollback<'a>(&'a Member);

impl<'a> Rollback<'a> {
    /// `highest` is the highest revision that is known to be lost.
    pub fn record(member: &'a Member, highest: i64) -> io::Result<Self> {
        let dir = layout::member(&member.config.data_dir);
        Marker::RolledBack.write(&dir, &format!("{highest}\n"))?;
        Ok(Self(member))
    }
}

impl Drop for Rollback<'_> {
    fn drop(&mut self) {
        rolled_back(self.0).notify_one();
    }
}

fn rolled_back(member: &Member) -> &Notify {
    &member.node.endpoint().guard().rolled_back
}

/// Follows the rollbacks that this member has recorded, until the server stops.
pub async fn run(proposer: Arc<Proposer>, published: CancellationToken) {
    published.cancelled().await;
    loop {
        if let Err(error) = jump_if_rolled_back(&proposer).await {
            tracing::error!(%error, "can't read or remove member/rolled-back; the next start tries again");
        }
        rolled_back(&proposer.member).notified().await;
    }
}

async fn jump_if_rolled_back(proposer: &Proposer) -> io::Result<()> {
    let dir = layout::member(&proposer.member.config.data_dir);
    if !Marker::RolledBack.path(&dir).exists() {
        return Ok(());
    }
    wait_for_level(proposer).await;
    let text = Marker::RolledBack.read(&dir)?.unwrap_or_default();
    let restored = text.trim().strip_suffix(layout::RESTORED);
    let known_revision = restored.unwrap_or(text.trim()).parse().unwrap_or(0);
    let jump = async |from, compacts| {
        let jump = DueJump {
            known_revision,
            compacts,
        };
        while proposer.jump(from, jump).await.is_err() {
            sleep(RETRY_INTERVAL).await;
        }
    };
    // A restored history stays valid, unless a write has used a revision again.
    if restored.is_some() {
        jump(known_revision, false).await;
    }
    if restored.is_none() || !proposer.member.node.reads().view().has_jumped() {
        jump(0, true).await;
    }
    proposer.member.node.raise_term().await;
    // Another rollback may have been recorded meanwhile.
    if Marker::RolledBack.read(&dir)? == Some(text) {
        Marker::RolledBack.remove(&dir)?;
    }
    Ok(())
}

async fn wait_for_level(proposer: &Proposer) {
    let can_jump = || proposer.member.node.reads().view().feature_level() >= JUMPS;
    if !can_jump() {
        tracing::warn!(
            "the cluster was rolled back, and repeats revisions until it has feature level {JUMPS}: restart all clients that watch or cache, or finish the upgrade"
        );
    }
    while !can_jump() {
        sleep(RETRY_INTERVAL).await;
    }
}
