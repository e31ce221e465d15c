//! The raft thread: runs openraft and the tasks around it on a separate, single-threaded runtime,
//! so that no request can delay a heartbeat.

use super::{
    cluster_bootstrap::begin,
    context::Context,
    tasks::{Inboxes, Tasks},
};
use crate::{
    apply::{Applier, Raft},
    peer::Peers,
    status::{PanicGuard, stopped},
    types::{Bootstrap, Observer as _, OpenError},
    wal::LogStore,
};
use openraft::Config;
use std::{
    sync::{
        Arc,
        mpsc::{SyncSender, sync_channel},
    },
    thread::JoinHandle,
    time::Duration,
};
use tokio::{runtime::Handle, sync::watch, task::JoinSet};

/// How long openraft may take to shut down. It can't respond while it is waiting to write a vote to
/// a full disk.
const SHUTDOWN_MAX: Duration = Duration::from_secs(5);

/// Everything that the raft thread needs.
pub(crate) struct Setup {
    pub(crate) context: Context,
    pub(crate) engine: Engine,
    pub(crate) peers: Peers,
    pub(crate) inboxes: Inboxes,
}

/// openraft's configuration and state machine.
pub(crate) struct Engine {
    pub(crate) config: Config,
    pub(crate) bootstrap: Bootstrap,
    pub(crate) applier: Applier,
}

/// The running raft thread.
pub(crate) struct RaftThread {
    stop: watch::Sender<bool>,
    thread: JoinHandle<()>,
}

/// openraft's handle, and the runtime that it runs on.
pub(crate) struct Opened {
    pub(crate) raft: Raft,
    /// The runtime of the raft thread, for work that should reach openraft without a thread switch.
    pub(crate) runtime: Handle,
}

impl RaftThread {
    /// Starts the thread. Returns once openraft is running and the entries that were known to be
    /// committed are applied.
    pub(crate) fn start(setup: Setup) -> Result<(Self, Opened), OpenError> {
        let (stop, stopping) = watch::channel(false);
        let (opened, opening) = sync_channel(1);
        let thread = std::thread::Builder::new()
            .name("raft".into())
            .spawn(move || {
                let faults = setup.context.faults.clone();
                let _guard = PanicGuard(&faults, "raft thread");
                let observer = faults.clone();
                match tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .on_thread_park(move || observer.raft_thread_idle())
                    .build()
                {
                    // Any remaining openraft tasks are dropped with the runtime.
                    Ok(runtime) => runtime.block_on(run(setup, &opened, stopping)),
                    Err(error) => drop(opened.send(Err(OpenError::Consensus(format!(
                        "can't start a runtime: {error}"
                    ))))),
                }
            });
        let thread = thread
            .map_err(|error| OpenError::Consensus(format!("can't start a thread: {error}")))?;
        let died = || OpenError::Consensus("the raft thread exited during startup".into());
        match opening.recv().unwrap_or_else(|_| Err(died())) {
            Ok(opened) => Ok((Self { stop, thread }, opened)),
            Err(error) => {
                let _ = thread.join();
                Err(error)
            }
        }
    }

    /// Gives proposals in flight some time to finish, then stops the thread.
    pub(crate) fn stop(self) {
        self.stop.send_replace(true);
        // A panic has been reported as a fault already.
        let _ = self.thread.join();
    }
}

/// Runs openraft and the tasks until `stop` becomes true. Sends to `opened` once openraft has
/// started.
pub(crate) async fn run(
    setup: Setup,
    opened: &SyncSender<Result<Opened, OpenError>>,
    mut stop: watch::Receiver<bool>,
) {
    let Setup {
        context,
        engine,
        peers,
        inboxes,
    } = setup;
    let member = context.identity.member_id;
    let log = context.log.clone().with_counters(context.counters.clone());
    let raft = match engine.start(member, peers.clone(), log).await {
        Ok(raft) => raft,
        Err(error) => return drop(opened.send(Err(error))),
    };
    let tasks = Tasks {
        member,
        context,
        raft: raft.clone(),
        peers,
        leadership: inboxes.leadership.subscribe(),
        stop: stop.clone(),
    };
    let tasks = tasks.start(inboxes);
    let _ = opened.send(Ok(Opened {
        raft: raft.clone(),
        runtime: Handle::current(),
    }));
    stopped(&mut stop).await;
    end(tasks, &raft).await;
}

async fn end(mut tasks: JoinSet<()>, raft: &Raft) {
    while let Some(ended) = tasks.join_next().await {
        if let Err(error) = ended {
            tracing::error!("a task on the raft thread failed: {error}");
        }
    }
    // Any remaining openraft tasks are dropped with the runtime.
    let _ = tokio::time::timeout(SHUTDOWN_MAX, raft.shutdown()).await;
}

impl Engine {
    async fn start(self, member: u64, peers: Peers, log: LogStore) -> Result<Raft, OpenError> {
        let guard = peers.guard.clone();
        let raft = Raft::build(member, Arc::new(self.config), peers, log, self.applier).await;
        let raft = raft.map_err(|error| OpenError::Consensus(error.to_string()))?;
        raft.run();
        if let Err(error) = begin(&raft, member, &self.bootstrap, &guard).await {
            let _ = raft.shutdown().await;
            return Err(error);
        }
        Ok(raft)
    }
}
