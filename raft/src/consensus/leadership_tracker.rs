//! Follows openraft's metrics, and publishes the leadership and the counters that other threads
//! read.

use crate::{
    apply::Raft,
    hold::LeaderHold,
    peer::{Candidacy, LeaderContact},
    status::{FaultReporter, NodeCounters, now_us, stopped},
    types::{
        Leadership, RaftStatus, Timing, TypeConfig,
        membership::{is_learner, is_only_member, is_sole_voter},
    },
    wal::LogStore,
};
use openraft::{
    Instant as _, ServerState,
    async_runtime::watch::WatchReceiver as _,
    metrics::{RaftDataMetrics, RaftServerMetrics},
    type_config::alias::WatchReceiverOf,
};
use std::sync::Arc;
use tokio::sync::watch;

type DataMetrics = WatchReceiverOf<TypeConfig, RaftDataMetrics<TypeConfig>>;
type ServerMetrics = WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>;

/// The task that follows openraft's metrics.
pub(crate) struct LeadershipTracker {
    pub(crate) raft: Raft,
    pub(crate) member: u64,
    pub(crate) counters: Arc<NodeCounters>,
    pub(crate) log: LogStore,
    pub(crate) faults: FaultReporter,
    pub(crate) raft_status: watch::Sender<RaftStatus>,
    pub(crate) leadership: watch::Sender<Leadership>,
    /// When this follower last received a message from its leader.
    pub(crate) leader_contact: Arc<LeaderContact>,
    pub(crate) candidacy: Arc<Candidacy>,
    pub(crate) hold: Arc<LeaderHold>,
    pub(crate) timing: Timing,
    pub(crate) stop: watch::Receiver<bool>,
}

impl LeadershipTracker {
    /// Runs until stopped, or until openraft stops unexpectedly, which is a fault.
    pub(crate) async fn run(mut self) {
        let mut data = self.raft.data_metrics();
        let mut server = self.raft.server_metrics();
        let leader_contact = self.leader_contact.clone();
        // The metrics don't change when the quorum is lost, so check them on a timer as well.
        let mut silence = tokio::time::interval(self.timing.tick());
        silence.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let is_settling = self.publish(&data, &server);
            tokio::select! {
                biased;
                () = stopped(&mut self.stop) => break,
                changed = server.changed() => if changed.is_err() { return self.ended() },
                // Log indexes only matter while a new leader waits for its first entry to be
                // applied. A check after each entry would make every put noticeably slower.
                changed = data.changed(), if is_settling => {
                    if changed.is_err() { return self.ended() }
                }
                () = leader_contact.restored() => {}
                _ = silence.tick() => {}
            }
        }
        self.end_shortcuts();
    }

    fn end_shortcuts(&self) {
        self.counters.set_sole_leader(false, |_| {});
        self.hold.lead(0, &[]);
    }

    /// Publishes the leadership and the role of this member. Returns true if this member is
    /// elected, but is still waiting to become the active leader (confirmed by a quorum, with an
    /// entry of its term applied). If it is the only member, also returns true until it has applied
    /// the membership entry.
    fn publish(&self, data: &DataMetrics, server: &ServerMetrics) -> bool {
        let (raft_status, is_settling) = self.raft_status(data, server);
        self.raft_status
            .send_if_modified(|last| std::mem::replace(last, raft_status) != raft_status);
        let leadership = raft_status.leadership;
        let changed = self
            .leadership
            .send_if_modified(|last| std::mem::replace(last, leadership) != leadership);
        if changed {
            let Leadership {
                term,
                leader,
                leads,
            } = leadership;
            let leader = leader.map(|leader| format!("{leader:x}"));
            tracing::info!(term, leader, leads, "leadership changed");
        }
        is_settling
    }

    fn raft_status(&self, data: &DataMetrics, server: &ServerMetrics) -> (RaftStatus, bool) {
        let (server, data) = (server.borrow_watched(), data.borrow_watched());
        let term = server.vote.leader_id.term;
        self.counters.set_term(term);
        let sole = is_sole_voter(&server.membership_config, self.member)
            && is_sole_voter(&server.committed_membership_config, self.member);
        let acked = data.last_quorum_acked.as_ref();
        let is_leader = server.state == ServerState::Leader;
        let voters = server.membership_config.membership().get_joint_config();
        self.hold.lead(if is_leader { term } else { 0 }, voters);
        if sole && is_leader {
            self.counters.set_confirmed(now_us());
        } else if let Some(acked) = acked {
            let ago = u64::try_from(acked.elapsed().as_micros()).unwrap_or(u64::MAX);
            self.counters.set_confirmed(now_us().saturating_sub(ago));
        }
        let is_acked = acked.is_some_and(|acked| acked.elapsed() < self.timing.confirmation_age());
        let confirmed = sole || is_acked && !self.candidacy.has_stepped_down(term);
        let applied_own = data
            .last_applied
            .as_ref()
            .is_some_and(|applied| applied.committed_leader_id().term == term);
        let leads = is_leader && confirmed && applied_own;
        let only = is_only_member(&server.membership_config, self.member)
            && is_only_member(&server.committed_membership_config, self.member);
        // A leader that is the only member takes shortcuts, such as reads without a leadership
        // check. They may start only once the membership entry is applied, because earlier entries
        // may have been acknowledged by members that have since been removed.
        let alone = only && leads && data.last_applied >= *server.membership_config.log_id();
        if self.counters.is_sole_leader() != alone {
            self.counters
                .set_sole_leader(alone, |alone| self.log.set_alone(alone));
        }
        // Without other members, the heartbeat timer would wake this thread for nothing.
        // Setting a switch wakes openraft even if nothing changes.
        let switches = self.raft.runtime_config();
        if switches.is_tick_enabled() == alone {
            switches.tick(!alone);
        }
        let leader = server.current_leader.filter(|leader| {
            if *leader == self.member {
                is_leader && confirmed
            } else {
                self.leader_contact.is_recent()
            }
        });
        self.log
            .set_follows(leader.is_some_and(|leader| leader != self.member));
        let raft_status = RaftStatus {
            leadership: Leadership {
                term,
                leader,
                leads,
            },
            is_learner: is_learner(&server.membership_config, self.member),
        };
        let is_settling = is_leader && (!leads || only && !alone);
        (raft_status, is_settling)
    }

    fn ended(self) {
        self.end_shortcuts();
        let metrics = self.raft.metrics();
        let state = metrics.borrow_watched().running_state.clone();
        match state {
            Err(fatal) => self.faults.raise(&format!("consensus: {fatal}")),
            Ok(()) => self
                .faults
                .raise("consensus: openraft stopped unexpectedly"),
        }
    }
}
