//! Promotes learners automatically. A member that is added as a voter starts as a learner and stays
//! one until it has caught up. By default, only such members are promoted automatically. With
//! `--sternpost-promote-learners`, all learners are.

use super::change::{Change, Membership};
use crate::member::Member;
use std::{sync::Arc, time::Duration};
use sternpost_raft::Progress;
use tokio::time::MissedTickBehavior;

/// How often the leader checks for learners that have caught up.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Promotes learners while this member leads, until the server stops.
pub async fn run(membership: Arc<Membership>) {
    let member = &membership.member;
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if member.leadership.leading_term().is_none() {
            continue;
        }
        for id in ready(member) {
            let promoted = membership.change_as_leader(&Change::Promote { id }).await;
            if let Err(error) = promoted {
                let waiting = format!("{id:x}");
                tracing::warn!(waiting, error = error.text(), "learner not promoted yet");
            }
        }
    }
}

/// The learners that are eligible for automatic promotion, have started, and have caught up.
fn ready(member: &Member) -> Vec<u64> {
    let view = member.node.reads().view();
    let learners_too = member.config.sternpost_promote_learners;
    let waiting = view.members().iter().filter(|(_, record)| {
        let waits = record.is_joining || learners_too && record.is_learner;
        waits && !record.name.is_empty()
    });
    let waiting: Vec<u64> = waiting.map(|(id, _)| id.0).collect();
    if waiting.is_empty() {
        return waiting;
    }
    in_order_of_promotion(waiting, &member.node.progress())
}

/// The members that have caught up. The one that answered last comes first: promoting a member that
/// has just died could end the quorum that the others' promotion needs.
fn in_order_of_promotion(mut waiting: Vec<u64>, progress: &Progress) -> Vec<u64> {
    waiting.retain(|id| progress.has_caught_up(*id));
    waiting.sort_by_key(|id| {
        let heard_ago = progress.members.get(id).and_then(|it| it.heard_ago);
        heard_ago.unwrap_or(Duration::MAX)
    });
    waiting
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_raft::MemberProgress;

    #[test]
    fn silent_members_are_promoted_last() {
        let heard = |millis: Option<u64>| MemberProgress {
            heard_ago: millis.map(Duration::from_millis),
            ..MemberProgress::default()
        };
        let members = [(1, None), (2, Some(600)), (3, Some(20))];
        let progress = Progress {
            last_index: 0,
            members: members.map(|(id, millis)| (id, heard(millis))).into(),
        };
        assert_eq!(in_order_of_promotion(vec![1, 2, 3], &progress), [3, 2, 1]);
    }
}
