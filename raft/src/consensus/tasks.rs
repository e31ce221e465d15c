//! The tasks that run alongside openraft, and their input channels.

use super::{
    abdication::Abdication,
    batcher::Batcher,
    changer::{ChangeRequest, Changer},
    context::Context,
    election_timer::ElectionTimer,
    forwarder::{self, Forwarder},
    joint::JointEnd,
    leadership_tracker::LeadershipTracker,
    leading::LeaderOps,
    minority::stop_in_minority,
    read_rounds::ReadRounds,
    standing::keep_connections,
    startup_check::StartupCheck,
    succession::Succession,
};
use crate::{
    apply::Raft,
    hold::LeaderHold,
    housekeeping::Purge,
    peer::Peers,
    proposals::ReadGroup,
    status::stopped,
    types::{Data, Leadership, LogId, RaftStatus, log_id},
    wal::LogStore,
};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::timeout,
};

/// How long to wait for a snapshot before asking openraft again.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(1);

/// The receiving ends of the tasks' channels, and the senders that publish the leadership.
pub(crate) struct Inboxes {
    pub(crate) proposals: mpsc::Receiver<Vec<Data>>,
    /// If this member becomes the leader, the forwarder uses this sender to return unsent proposals
    /// to the batcher.
    pub(crate) resubmit: mpsc::Sender<Vec<Data>>,
    pub(crate) reads: mpsc::Receiver<ReadGroup>,
    pub(crate) changes: mpsc::Receiver<ChangeRequest>,
    pub(crate) purges: watch::Receiver<Option<Purge>>,
    pub(crate) raft_status: watch::Sender<RaftStatus>,
    pub(crate) leadership: watch::Sender<Leadership>,
}

/// The handles that the tasks need.
pub(super) struct Tasks {
    pub(super) member: u64,
    pub(super) context: Context,
    pub(super) raft: Raft,
    pub(super) peers: Peers,
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) stop: watch::Receiver<bool>,
}

impl Tasks {
    /// Starts all tasks. They run until stopped.
    pub(super) fn start(self, inboxes: Inboxes) -> JoinSet<()> {
        let (forward, forwarding) = mpsc::channel(forwarder::BATCHES_MAX);
        let mut tasks = JoinSet::new();
        tasks.spawn(keep_connections(
            self.raft.clone(),
            self.peers.clone(),
            self.stop.clone(),
        ));
        tasks.spawn(self.election_timer().run(self.stop.clone()));
        tasks.spawn(self.succession().run(self.stop.clone()));
        tasks.spawn(extend_hold(
            self.raft.clone(),
            self.context.leader_hold.clone(),
            self.stop.clone(),
        ));
        tasks.spawn(self.abdication().run());
        tasks.spawn(serve_log(self.context.log.clone(), self.stop.clone()));
        tasks.spawn(self.changer(inboxes.changes).run());
        tasks.spawn(
            self.leadership_tracker(inboxes.raft_status, inboxes.leadership)
                .run(),
        );
        tasks.spawn(self.batcher(inboxes.proposals, forward).run());
        tasks.spawn(self.forwarder(forwarding, inboxes.resubmit).run());
        tasks.spawn(self.joint_end().run());
        tasks.spawn(self.read_rounds(inboxes.reads).run());
        tasks.spawn(self.startup_check().run());
        tasks.spawn(stop_in_minority(
            self.raft.clone(),
            self.peers.clone(),
            self.stop.clone(),
        ));
        tasks.spawn(purge(self.raft, inboxes.purges, self.stop));
        tasks
    }

    fn election_timer(&self) -> ElectionTimer {
        ElectionTimer {
            context: self.context.clone(),
            raft: self.raft.clone(),
            leadership: self.leadership.clone(),
        }
    }

    fn succession(&self) -> Succession {
        Succession {
            context: self.context.clone(),
            raft: self.raft.clone(),
            peers: self.peers.clone(),
        }
    }

    fn abdication(&self) -> Abdication {
        Abdication {
            lead: LeaderOps {
                context: self.context.clone(),
                raft: self.raft.clone(),
                leadership: self.leadership.clone(),
            },
            stop: self.stop.clone(),
        }
    }

    fn changer(&self, requests: mpsc::Receiver<ChangeRequest>) -> Changer {
        Changer {
            member: self.member,
            raft: self.raft.clone(),
            counters: self.context.counters.clone(),
            log: self.context.log.clone(),
            reads: self.context.reads.clone(),
            leadership: self.leadership.clone(),
            requests,
            stop: self.stop.clone(),
        }
    }

    fn leadership_tracker(
        &self,
        raft_status: watch::Sender<RaftStatus>,
        leadership: watch::Sender<Leadership>,
    ) -> LeadershipTracker {
        LeadershipTracker {
            raft: self.raft.clone(),
            member: self.member,
            counters: self.context.counters.clone(),
            log: self.context.log.clone(),
            faults: self.context.faults.clone(),
            raft_status,
            leadership,
            leader_contact: self.context.leader_contact.clone(),
            candidacy: self.context.candidacy.clone(),
            hold: self.context.leader_hold.clone(),
            timing: self.context.timing(),
            stop: self.stop.clone(),
        }
    }

    fn batcher(
        &self,
        proposals: mpsc::Receiver<Vec<Data>>,
        forward: mpsc::Sender<Vec<Data>>,
    ) -> Batcher {
        Batcher {
            raft: self.raft.clone(),
            log: self.context.log.clone(),
            window: self.context.window.clone(),
            counters: self.context.counters.clone(),
            leadership: self.leadership.clone(),
            proposals,
            forward,
            stop: self.stop.clone(),
        }
    }

    fn forwarder(
        &self,
        proposals: mpsc::Receiver<Vec<Data>>,
        to_batcher: mpsc::Sender<Vec<Data>>,
    ) -> Forwarder {
        Forwarder {
            member: self.member,
            raft: self.raft.clone(),
            counters: self.context.counters.clone(),
            peers: self.peers.clone(),
            pending: self.context.forwarded.clone(),
            leadership: self.leadership.clone(),
            proposals,
            to_batcher,
            stop: self.stop.clone(),
        }
    }

    fn joint_end(&self) -> JointEnd {
        JointEnd {
            raft: self.raft.clone(),
            leadership: self.leadership.clone(),
            stop: self.stop.clone(),
        }
    }

    fn startup_check(&self) -> StartupCheck {
        StartupCheck {
            member: self.member,
            raft: self.raft.clone(),
            peers: self.peers.clone(),
            log: self.context.log.clone(),
            permit: self.context.permit.clone(),
            leader_contact: self.context.leader_contact.clone(),
            election_timeout: self.context.election_timeout,
            stop: self.stop.clone(),
        }
    }

    fn read_rounds(&self, groups: mpsc::Receiver<ReadGroup>) -> ReadRounds {
        ReadRounds {
            member: self.member,
            raft: self.raft.clone(),
            peers: self.peers.clone(),
            leadership: self.leadership.clone(),
            read_timeout: self.context.timing().request(),
            completions: self.context.completions.clone(),
            groups,
            stop: self.stop.clone(),
        }
    }
}

/// Sends the heartbeats that lease calls ask for.
async fn extend_hold(raft: Raft, hold: Arc<LeaderHold>, mut stop: watch::Receiver<bool>) {
    let work = async {
        loop {
            hold.heartbeat_wanted().await;
            if raft.trigger().heartbeat().await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = stopped(&mut stop) => {}
        () = work => {}
    }
}

/// Writes small appends to the log on the raft thread, and syncs the committed hint of an idle log.
async fn serve_log(log: LogStore, mut stop: watch::Receiver<bool>) {
    tokio::select! {
        () = stopped(&mut stop) => {}
        () = log.write_inline() => {}
        // The log's writer reports its own failure.
        _ = log.sync_waiting_hints() => {}
    }
}

/// Makes openraft build a snapshot that covers `flushed`. Returns false if openraft has stopped.
async fn snapshot(raft: &Raft, flushed: Option<LogId>) -> bool {
    let mut progress = raft.watch_snapshot_progress();
    // openraft ignores the trigger while it is building a snapshot, and that one may be too old.
    while raft.trigger().snapshot().await.is_ok() {
        if let Ok(built) = timeout(SNAPSHOT_RETRY, progress.wait_until_ge(&flushed)).await {
            return built.is_ok();
        }
    }
    false
}

/// Marks the last flush of the store as openraft's snapshot, and then purges the log.
async fn purge(
    raft: Raft,
    mut purges: watch::Receiver<Option<Purge>>,
    mut stop: watch::Receiver<bool>,
) {
    let work = async {
        while purges.changed().await.is_ok() {
            let Some(purge) = *purges.borrow_and_update() else {
                continue;
            };
            let flushed = Some(log_id(purge.flushed.term, purge.flushed.index));
            // openraft only purges entries that a snapshot covers.
            if !snapshot(&raft, flushed).await {
                return;
            }
            let Some(upto) = purge.upto else { continue };
            if raft.trigger().purge_log(upto).await.is_err() {
                return;
            }
        }
    };
    // Errors mean that openraft has stopped, which `LeadershipTracker` reports.
    tokio::select! {
        () = stopped(&mut stop) => {}
        () = work => {}
    }
}
