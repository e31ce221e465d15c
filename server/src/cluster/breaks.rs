//! Raises the revision and the term of a running cluster whose history has had a break
//! (docs/adr/0047). `write::propose` does that for a restored store that can wait for its first write.

use crate::{error::ApiError, write::propose::Proposer};
use std::{sync::Arc, time::Duration};
use sternpost_proto::{etcdserverpb::RangeRequest, internal::DueJump};
use sternpost_storage::{ReadView, feature_level::JUMPS};
use tokio::time::sleep;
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

/// Follows the rollbacks that this member notices, until the server stops.
pub async fn run(proposer: Arc<Proposer>, published: CancellationToken) {
    let member = &proposer.member;
    let mut noticed = member.rolled_back.subscribe();
    published.cancelled().await;
    if member.node.endpoint().guard().was_rolled_back() {
        noticed.mark_changed();
    }
    while noticed.changed().await.is_ok() {
        wait_for_level(&proposer).await;
        let jump = DueJump {
            known_revision: *noticed.borrow_and_update(),
            compacts: true,
        };
        while proposer.jump(0, jump).await.is_err() {
            sleep(RETRY_INTERVAL).await;
        }
        member.node.raise_term().await;
    }
}

async fn wait_for_level(proposer: &Proposer) {
    let can_jump = || proposer.member.node.reads().view().feature_level() >= JUMPS;
    if !can_jump() {
        tracing::warn!(
            "the cluster was rolled back, and repeats revisions because its feature level is below {JUMPS}: restart all clients that watch or cache"
        );
    }
    while !can_jump() {
        sleep(RETRY_INTERVAL).await;
    }
}
