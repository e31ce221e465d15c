//! A node without threads, for simulation. It has the parts of a real node, but the caller runs
//! each of them on the thread and the runtime of its choice.

use crate::{
    apply::ApplyLoop,
    consensus::{Context, Opened, run},
    housekeeping::HousekeeperLoop,
    node::{Assembly, Callers, NodeOptions, RaftNode, assemble, finish, given_state, plan_force},
    status::FaultReporter,
    types::OpenError,
    wal::{LogStore, Recovered, WalOptions, files::Files},
};
use futures_util::FutureExt as _;
use std::{
    pin::pin,
    sync::{
        Arc,
        mpsc::{Receiver, TryRecvError, sync_channel},
    },
    time::Duration,
};
use sternpost_storage::{Fault, StateMachine};
use tokio::sync::watch;

/// How often [`Opening::opened`] checks whether the node is open.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The files, the state and the limits of a simulated node. The limits are smaller than in
/// production.
pub struct SimSetup {
    /// The log's files.
    pub files: Arc<dyn Files>,
    /// The size of the log's segments.
    pub segment_bytes: u64,
    /// The state machine, in the state that the node starts from.
    pub machine: StateMachine,
    /// The minimum number of purgeable entries before a purge is requested.
    pub purge_entries_min: u64,
}

/// The parts of a node that is being opened. All of them must run from the start, because openraft
/// waits for its log.
pub struct Parts {
    /// The state that was recovered from the log.
    pub recovered: Recovered,
    /// The log's writer.
    pub log: LogTurns,
    /// The apply worker.
    pub apply: ApplyTurns,
    /// The housekeeper.
    pub housekeeper: HousekeeperTurns,
    /// Resolves to the node once it is open.
    pub opening: Opening,
    /// Stops the node gracefully.
    pub stop: Stop,
}

/// Opens a node. Its raft task is spawned on the current runtime.
pub fn open(options: NodeOptions, ground: SimSetup) -> Result<Parts, OpenError> {
    let SimSetup {
        files,
        segment_bytes,
        machine,
        purge_entries_min,
    } = ground;
    let faults = FaultReporter::new(Arc::default(), options.observer.clone());
    let wal = WalOptions {
        dir: options.wal_dir.clone(),
        segment_bytes,
        identity: Some(options.bootstrap.identity()),
        unsafe_no_fsync: false,
    };
    let (log, recovered) = LogStore::open_idle(files, &wal, Arc::new(faults.clone()))?;
    let state = given_state(&options, &log, machine)?;
    if options.force_new_cluster
        && let Some(rewrite) = plan_force(&log, &recovered, &state.machine)?
    {
        let mut rewriting = pin!(rewrite.run());
        loop {
            match rewriting.as_mut().now_or_never() {
                Some(done) => break done.map_err(|error| OpenError::Log(error.to_string()))?,
                None => _ = log.turn(),
            }
        }
    }
    let Assembly {
        context,
        apply_loop,
        mut housekeeper,
        setup,
        callers,
        ..
    } = assemble(options, recovered.identity, log.clone(), state, faults);
    housekeeper.purger.entries_min = purge_entries_min;
    let (stop, stopping) = watch::channel(false);
    let (opened, opening) = sync_channel(1);
    tokio::spawn(async move { run(setup, &opened, stopping).await });
    Ok(Parts {
        recovered,
        log: LogTurns(log),
        apply: ApplyTurns(apply_loop),
        housekeeper: HousekeeperTurns(housekeeper.into_loop()),
        opening: Opening {
            opened: opening,
            context: context.clone(),
            callers,
        },
        stop: Stop { stop, context },
    })
}

/// Runs the log's writer.
#[derive(Clone)]
pub struct LogTurns(LogStore);

impl LogTurns {
    /// Writes and syncs the queued records. Returns false once the log has stopped.
    pub fn turn(&self) -> bool {
        self.0.turn()
    }

    /// Whether records wait for the writer.
    pub fn is_due(&self) -> bool {
        self.0.writing().waits().is_some()
    }

    /// The log, for inspection.
    pub fn log(&self) -> &LogStore {
        &self.0
    }
}

/// Runs the apply worker.
pub struct ApplyTurns(ApplyLoop);

impl ApplyTurns {
    /// Runs the queued apply jobs. Returns false once the worker has stopped.
    pub fn turn(&mut self) -> bool {
        self.0.turn()
    }
}

/// Runs the housekeeper, which only checks whether to flush and to purge.
pub struct HousekeeperTurns(HousekeeperLoop);

impl HousekeeperTurns {
    /// Flushes the store if that is due, and lets the log be purged up to that point.
    pub fn turn(&mut self) -> Result<(), Fault> {
        self.0.turn()
    }
}

/// A node that is being opened.
pub struct Opening {
    opened: Receiver<Result<Opened, OpenError>>,
    context: Context,
    callers: Callers,
}

impl Opening {
    /// Waits until the node is open and has applied the entries that were known to be committed.
    pub async fn opened(self) -> Result<RaftNode, OpenError> {
        loop {
            match self.opened.try_recv() {
                Ok(opened) => {
                    let node = RaftNode::new(self.context, self.callers, opened?, None);
                    return Ok(node);
                }
                Err(TryRecvError::Empty) => tokio::time::sleep(POLL_INTERVAL).await,
                Err(TryRecvError::Disconnected) => {
                    return Err(OpenError::Consensus("the raft task has ended".into()));
                }
            }
        }
    }
}

/// A handle that stops a node gracefully. Dropping the handle ends the raft task, but does not
/// flush the state or close the log.
pub struct Stop {
    stop: watch::Sender<bool>,
    context: Context,
}

impl Stop {
    /// Asks the raft task to exit. The other parts must continue to run meanwhile.
    pub fn begin(&self) {
        self.stop.send_replace(true);
    }

    /// Whether the raft task has ended.
    pub fn has_ended(&self) -> bool {
        self.stop.is_closed()
    }

    /// Flushes the state and closes the log.
    pub fn finish(self, log: &LogTurns) {
        finish(&self.context);
        while log.turn() {}
    }
}
