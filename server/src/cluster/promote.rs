//! Promotes learners automatically. A member that is added as a voter starts as a learner and stays
//! one until it has caught up. By default, only such members are promoted automatically. With
//! `--sternpost-promote-learners`, all learners are.

use super::change::{Change, Membership};
use crate::member::Member;
use std::{sync::Arc, time::Duration};
use sternpost_proto::internal::MemberRecord;
use sternpost_raft::Progress;
use tokio::time::{Instant, MissedTickBehavior};

/// How often the leader checks for learners that have caught up.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const ANSWER_POLL_INTERVAL: Duration = Duration::from_millis(10);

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
            let patience = 2 * member.config.election_timeout;
            if !answers(|| member.node.progress(), id, patience).await {
                continue;
            }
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
        waits && has_started(record)
    });
    let mut waiting: Vec<u64> = waiting.map(|(id, _)| id.0).collect();
    waiting.retain(|id| member.node.progress().has_caught_up(*id));
    waiting
}

/// A member's name may be empty.
fn has_started(record: &MemberRecord) -> bool {
    !record.name.is_empty() || !record.client_urls.is_empty()
}

/// Whether a member answers a heartbeat that is sent from now on. The promotion of one that has just
/// died could end the quorum.
async fn answers(progress: impl Fn() -> Progress, id: u64, patience: Duration) -> bool {
    let begun = Instant::now();
    while begun.elapsed() < patience {
        tokio::time::sleep(ANSWER_POLL_INTERVAL).await;
        let waited = begun.elapsed();
        let heard_ago = progress().members.get(&id).and_then(|it| it.heard_ago);
        if heard_ago.is_some_and(|ago| ago <= waited) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_raft::MemberProgress;

    #[tokio::test(start_paused = true)]
    async fn only_an_answer_to_a_new_heartbeat_counts() {
        let heard = |heard_ago| {
            let member = MemberProgress {
                heard_ago,
                ..MemberProgress::default()
            };
            Progress {
                last_index: 0,
                members: [(1, member)].into(),
            }
        };
        let (lag, patience) = (Duration::from_millis(150), Duration::from_secs(1));
        assert!(answers(|| heard(Some(lag)), 1, patience).await);
        assert!(!answers(|| heard(None), 1, patience).await);
        let died = Instant::now() - Duration::from_millis(1);
        assert!(!answers(|| heard(Some(died.elapsed())), 1, patience).await);
    }

    #[test]
    fn a_member_without_a_name_can_have_started() {
        let mut record = MemberRecord::default();
        assert!(!has_started(&record));
        record.client_urls.push("http://m:2379".to_owned());
        assert!(has_started(&record));
    }
}
