//! Keeps this member, as the leader, from running far ahead of an etcd follower.
//!
//! etcd acknowledges entries before it applies them, and applies them more slowly than Sternpost.
//! Its linearizable reads wait for all of that backlog. Raft's messages don't show the backlog, but
//! etcd answers a question about a lease only after it has applied what it knows to be committed.
//! So that question is a *barrier*. The leader holds new proposals while the follower has received
//! too many entries since the last barrier.
//!
//! An etcd leader doesn't wait for a follower that is sick. So no proposal is held for a follower
//! that receives entries later than the quorum, or whose barriers keep failing.

use super::EtcdMember;
use crate::link::{Link, acks::Acks};
use std::{convert::Infallible, sync::Arc, time::Duration};
use sternpost_raft::RaftNode;
use tokio::{sync::watch, time::timeout};

/// How many entries a follower may receive after the last one that it is known to have applied.
const AHEAD_MAX: u64 = 64;
/// A follower that acknowledges entries this much later than the quorum has a slow disk or link.
const LATE_AFTER: Duration = Duration::from_millis(20);
/// etcd itself fails a barrier after one second.
const BARRIER_TIMEOUT: Duration = Duration::from_millis(1500);
/// After this many failed barriers in a row, the follower is blocked, as by a defragmentation.
const FAILURES_MAX: u32 = 2;
/// No lease has this ID.
const NO_LEASE: i64 = 0;

/// Paces the proposals by one member, whenever it follows this one as etcd. Never returns.
pub(crate) async fn pace(link: Arc<Link>, node: &RaftNode) {
    let (acks, follower) = (link.acks.subscribe(), EtcdMember(link));
    let committed = || node.status().committed_index.saturating_sub(1);
    let barrier = || async {
        let answer = timeout(BARRIER_TIMEOUT, follower.lease_time_left(NO_LEASE)).await;
        matches!(answer, Ok(Ok(_)))
    };
    run(acks, committed, barrier, || node.hold_proposals()).await;
}

async fn run<B: Future<Output = bool>, H>(
    mut acks: watch::Receiver<Acks>,
    committed: impl Fn() -> u64,
    barrier: impl Fn() -> B,
    hold: impl Fn() -> H,
) {
    let (mut matched, mut applied, mut failures) = (0, 0, 0);
    loop {
        matched = received(&mut acks, matched + AHEAD_MAX / 2).await;
        let goal = matched.min(committed());
        let holding = async {
            received(&mut acks, applied + AHEAD_MAX).await;
            while timeout(LATE_AFTER, received(&mut acks, committed()))
                .await
                .is_err()
            {}
            let _held = hold();
            std::future::pending::<Infallible>().await
        };
        let has_passed = tokio::select! {
            has_passed = barrier() => has_passed,
            never = holding, if failures < FAILURES_MAX => match never {},
        };
        (applied, failures) = if has_passed {
            (goal, 0)
        } else {
            (applied, failures.saturating_add(1))
        };
    }
}

/// Waits until the follower has acknowledged the entry `index`. Returns the last one that it has.
async fn received(acks: &mut watch::Receiver<Acks>, index: u64) -> u64 {
    let found = acks.wait_for(|it| it.matched >= index).await;
    found.expect("the link has the sender").matched
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use tokio::time::sleep;

    const MILLI: Duration = Duration::from_millis(1);

    /// For five seconds, a leader commits four entries per millisecond unless it is held. Its follower
    /// receives all but the last `unreceived`, and applies `applies` per millisecond. Returns the
    /// committed entries and the largest backlog.
    async fn race(unreceived: u64, applies: u64) -> (u64, u64) {
        let (acks, holds) = (watch::Sender::<Acks>::default(), watch::Sender::new(()));
        let (committed, applied) = (Cell::new(unreceived), Cell::new(0));
        let barrier = || async {
            let goal = acks.borrow().matched;
            let reached = async {
                while applied.get() < goal {
                    sleep(MILLI).await;
                }
            };
            timeout(1000 * MILLI, reached).await.is_ok()
        };
        let cluster = async {
            let mut backlog = 0;
            for _ in 0..5000 {
                sleep(MILLI).await;
                committed.set(committed.get() + 4 * u64::from(holds.is_closed()));
                let matched = committed.get() - unreceived;
                acks.send_modify(|it| it.matched = matched);
                applied.set(matched.min(applied.get() + applies));
                backlog = backlog.max(matched - applied.get());
            }
            (committed.get() - unreceived, backlog)
        };
        tokio::select! {
            () = run(acks.subscribe(), || committed.get(), barrier, || holds.subscribe()) => unreachable!(),
            result = cluster => result,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_that_applies_slowly_sets_the_pace() {
        let (committed, backlog) = race(0, 1).await;
        assert!(
            committed > 4500 && backlog < 2 * AHEAD_MAX,
            "{committed} {backlog}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_fast_late_or_blocked_follower_does_not() {
        assert_eq!(race(0, 4).await.0, 20_000);
        assert_eq!(race(400, 1).await.0, 20_000);
        assert!(race(0, 0).await.0 > 11_000);
    }
}
