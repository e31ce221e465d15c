//! Connects the parts of a node: the shared handles, the work of each thread, and the channels
//! between threads and callers.

use super::{data::OpenedState, options::NodeOptions, settings::config};
use crate::{
    apply::{
        Applier, ApplyLoop, ApplyWorker, Feed, HousekeeperWakeups, JobSender, Views,
        housekeeper_signal, jobs_of,
    },
    consensus::{CHANGES_MAX, ChangeRequest, Context, Engine, Inboxes, Setup},
    guard::{DataLocation, Guard, GuardParts},
    hold::{FollowerHold, LeaderHold},
    housekeeping::{
        Disks, Housekeeper, PURGE_ENTRIES_MIN, Purge, Purger, RECLAIM_REQUESTS_MAX, ReclaimRequest,
        Retention, Rules,
    },
    peer::{
        Candidacy, LagRule, LeaderContact, Peers, RecordingTransport, Suspicion, SuspicionParts,
    },
    proposals::{BATCHES_MAX, Forwarded, ProposalQueues},
    space::Space,
    state::{Positions, Snapshots},
    status::FaultReporter,
    types::{Identity, Leadership, RaftStatus, Timing, Vote},
    wal::{AppendWindow, LogStore},
};
use std::sync::Arc;
use sternpost_storage::ReadHandle;
use tokio::sync::{mpsc, watch};

/// The maximum number of read groups that wait for a read index. A group is one batch of
/// linearizable reads from a request thread, so each thread has only a few groups in the queue.
const READ_GROUPS_MAX: usize = 1024;

/// A node whose threads have not been started.
pub(crate) struct Assembly {
    pub(crate) context: Context,
    /// Runs on the apply thread.
    pub(crate) apply_loop: ApplyLoop,
    /// Sends jobs to the apply thread.
    pub(crate) worker: JobSender,
    pub(crate) housekeeper: Housekeeper,
    /// Runs on the raft thread.
    pub(crate) setup: Setup,
    pub(crate) callers: Callers,
}

/// The callers' ends of the channels that connect them to the node's threads.
pub(crate) struct Callers {
    pub(crate) proposal_queues: ProposalQueues,
    pub(crate) changes: mpsc::Sender<ChangeRequest>,
    pub(crate) reclaims: mpsc::Sender<ReclaimRequest>,
    pub(crate) raft_status: watch::Receiver<RaftStatus>,
    pub(crate) leadership: watch::Receiver<Leadership>,
}

/// Connects the parts of the member that owns `log` and `state`.
pub(crate) fn assemble(
    options: NodeOptions,
    identity: Identity,
    log: LogStore,
    state: OpenedState,
    faults: FaultReporter,
) -> Assembly {
    let (context, wakes) = context(&options, identity, log, &state, faults);
    let (worker, apply_loop) = jobs_of(apply_worker(&context, state));
    let (proposals, proposed) = mpsc::channel(BATCHES_MAX);
    let (reads, reading) = mpsc::channel(READ_GROUPS_MAX);
    let (changes, changing) = mpsc::channel(CHANGES_MAX);
    let (reclaims, reclaim_requests) = mpsc::channel(RECLAIM_REQUESTS_MAX);
    let (purges, purging) = watch::channel(None);
    let (raft_status, following) = watch::channel(RaftStatus::default());
    let (leadership, leading) = watch::channel(Leadership::default());
    let retention = Retention::new(options.catchup_entries);
    let lag = LagRule {
        log: context.log.clone(),
        purges: purging.clone(),
        retention,
    };
    let housekeeper = Housekeeper {
        rules: rules(&options),
        flusher: context.snapshots.flusher.clone(),
        reads: context.reads.clone(),
        feed: context.feed.clone(),
        worker: worker.clone(),
        positions: context.positions.clone(),
        snapshots: context.snapshots.clone(),
        purger: purger(&context, retention, purges),
        counters: context.counters.clone(),
        faults: context.faults.clone(),
        reclaim_requests,
        housekeeper_signal: context.housekeeper_signal.clone(),
        wakes,
    };
    let inboxes = Inboxes {
        resubmit: proposals.clone(),
        proposals: proposed,
        reads: reading,
        changes: changing,
        purges: purging,
        raft_status,
        leadership,
    };
    let (counters, completions) = (context.counters.clone(), context.completions.clone());
    Assembly {
        callers: Callers {
            proposal_queues: ProposalQueues::new(counters, proposals, reads, completions),
            changes,
            reclaims,
            raft_status: following,
            leadership: leading,
        },
        setup: setup(options, &context, worker.clone(), lag, inboxes),
        context,
        apply_loop,
        worker,
        housekeeper,
    }
}

/// Creates the shared handles, and the receiver for the housekeeper's wake-ups.
fn context(
    options: &NodeOptions,
    identity: Identity,
    log: LogStore,
    state: &OpenedState,
    faults: FaultReporter,
) -> (Context, HousekeeperWakeups) {
    let machine = &state.machine;
    let (housekeeper_signal, wakes) = housekeeper_signal();
    let (counters, reads) = (faults.counters().clone(), machine.read_handle());
    if let Some(mark) = machine.applied() {
        counters.set_applied(mark.index);
    }
    let observer = Arc::new(faults.clone());
    let pace = options.storage.pace.clone();
    let space = Arc::new(Space::new(machine.flusher(), counters.clone(), pace));
    let snapshots = Snapshots::new(
        state.stores.clone(),
        machine.flusher(),
        space.clone(),
        observer,
    );
    let guard = guard(options, identity, &log, &reads, &faults);
    let timing = Timing::new(options.election_timeout);
    let parts = SuspicionParts {
        hold: Arc::new(FollowerHold::new(
            timing,
            followed(&log, identity.member_id),
        )),
        leader_contact: Arc::new(LeaderContact::new(timing.leader_lost())),
        candidacy: Arc::new(Candidacy::new(options.leader_preference)),
        permit: guard.permit.clone(),
        disks: Disks {
            space,
            log: log.clone(),
            counters: counters.clone(),
            election_timeout: options.election_timeout,
        },
    };
    let context = Context {
        identity,
        election_timeout: options.election_timeout,
        disks: parts.disks.clone(),
        counters,
        faults,
        log,
        window: AppendWindow::default(),
        transport: options.transport.clone(),
        positions: Arc::new(Positions::found(machine)),
        snapshots: Arc::new(snapshots),
        feed: Feed::new(reads.view(), options.recent_bytes_max()),
        reads,
        completions: Arc::default(),
        forwarded: Arc::new(Forwarded::new(identity.member_id)),
        leader_contact: parts.leader_contact.clone(),
        leader_hold: Arc::new(LeaderHold::new(identity.member_id, timing)),
        follower_hold: parts.hold.clone(),
        reports: Arc::default(),
        candidacy: parts.candidacy.clone(),
        suspicion: Arc::new(Suspicion::new(parts)),
        permit: guard.permit.clone(),
        guard,
        housekeeper_signal,
    };
    (context, wakes)
}

fn guard(
    options: &NodeOptions,
    identity: Identity,
    log: &LogStore,
    reads: &ReadHandle,
    faults: &FaultReporter,
) -> Arc<Guard> {
    let transport = options.transport.clone();
    let guard = Arc::new(Guard::new(GuardParts {
        identity,
        reads: reads.clone(),
        log: log.clone(),
        place: DataLocation::new(identity.member_id, &options.wal_dir, &options.storage.path),
        faults: faults.clone(),
        is_mixed: Box::new(move || transport.is_mixed()),
    }));
    options.transport.set_guard(Arc::downgrade(&guard));
    guard
}

/// The leader that another member was when this one stopped.
fn followed(log: &LogStore, member: u64) -> Option<Vote> {
    let is_leaders = |vote: &Vote| vote.committed && vote.leader_id.term > 0;
    log.marks()
        .vote
        .filter(|vote| is_leaders(vote) && vote.leader_id.voted_for != member)
}

fn apply_worker(context: &Context, state: OpenedState) -> ApplyWorker {
    ApplyWorker {
        machine: state.machine,
        reads: context.reads.clone(),
        feed: context.feed.clone(),
        counters: context.counters.clone(),
        positions: context.positions.clone(),
        completions: context.completions.clone(),
        pending: context.forwarded.clone(),
        housekeeper_signal: context.housekeeper_signal.clone(),
        faults: context.faults.clone(),
        views: Views::default(),
        snapshots: context.snapshots.clone(),
        storage: state.storage,
    }
}

fn purger(context: &Context, retention: Retention, purges: watch::Sender<Option<Purge>>) -> Purger {
    Purger {
        retention,
        entries_min: PURGE_ENTRIES_MIN,
        log: context.log.clone(),
        counters: context.counters.clone(),
        reads: context.reads.clone(),
        positions: context.positions.clone(),
        snapshots: context.snapshots.clone(),
        purges,
    }
}

fn rules(options: &NodeOptions) -> Rules {
    Rules {
        snapshot_entries: options.snapshot_entries,
        compaction_batch: options.compaction_batch,
        compaction_sleep: options.compaction_sleep,
    }
}

fn setup(
    options: NodeOptions,
    context: &Context,
    worker: JobSender,
    lag: LagRule,
    inboxes: Inboxes,
) -> Setup {
    let applier = Applier {
        worker,
        log: context.log.clone(),
        durable: context.log.durable(),
        counters: context.counters.clone(),
        positions: context.positions.clone(),
        snapshots: context.snapshots.clone(),
    };
    let transport = RecordingTransport {
        transport: options.transport.clone(),
        acknowledged: context.guard.acknowledged.clone(),
        log: context.log.clone(),
    };
    Setup {
        engine: Engine {
            config: config(&options),
            bootstrap: options.bootstrap,
            applier,
        },
        peers: Peers {
            identity: context.identity,
            transport: Arc::new(transport),
            reads: context.reads.clone(),
            observer: Arc::new(context.faults.clone()),
            reports: context.reports.clone(),
            candidacy: context.candidacy.clone(),
            hold: context.leader_hold.clone(),
            guard: context.guard.clone(),
            lag,
            timing: context.timing(),
        },
        inboxes,
        context: context.clone(),
    }
}
