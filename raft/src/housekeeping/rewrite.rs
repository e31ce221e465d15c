//! A rewrite of the store's files. It has its own thread, so that the housekeeper continues to flush
//! and purge.

use crate::{apply::HousekeeperSignal, status::FULL_DISK_RETRY};
use std::{
    sync::mpsc::{Receiver, TryRecvError, sync_channel},
    thread::JoinHandle,
    time::{Duration, Instant},
};
use sternpost_storage::Fault;
use tokio::sync::oneshot;

/// After a rewrite, the next optional one of its kind waits this many times as long as it took, and at
/// least `REST_MIN`.
const REST_FACTOR: u32 = 10;
const REST_MIN: Duration = Duration::from_secs(5);

/// Receives the result of a rewrite.
pub(crate) type Waiter = oneshot::Sender<Result<(), Fault>>;

/// The rewrites of one kind, one at a time.
pub(super) struct Rewrites {
    /// The work's name in the log.
    name: &'static str,
    /// Wakes the housekeeper when a rewrite ends.
    signal: HousekeeperSignal,
    running: Option<Running>,
    rests_until: Instant,
    /// If the last rewrite has failed, when an urgent one may follow.
    retry_at: Option<Instant>,
}

struct Running {
    begun: Instant,
    thread: JoinHandle<()>,
    /// The thread sends its result before it wakes the housekeeper.
    result: Receiver<Result<(), Fault>>,
    waiters: Vec<Waiter>,
}

impl Rewrites {
    pub(super) fn new(name: &'static str, signal: &HousekeeperSignal) -> Self {
        Self {
            name,
            signal: signal.clone(),
            running: None,
            rests_until: Instant::now(),
            retry_at: None,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Only an optional rewrite waits for the rest after the last one.
    pub(super) fn may_begin(&self, is_urgent: bool) -> bool {
        !self.is_failing() && (is_urgent || Instant::now() >= self.rests_until)
    }

    /// Whether a rewrite has just failed again. The first failure is retried at once.
    pub(super) fn is_failing(&self) -> bool {
        self.retry_at.is_some_and(|at| Instant::now() < at)
    }

    /// Starts a rewrite. None may be running.
    pub(super) fn start(
        &mut self,
        waiters: Vec<Waiter>,
        rewrite: impl FnOnce() -> Result<(), Fault> + Send + 'static,
    ) {
        let (done, result) = sync_channel(1);
        let signal = self.signal.clone();
        let thread = std::thread::Builder::new().name("defragment".into());
        let thread = thread.spawn(move || {
            let _ = done.send(rewrite());
            signal.wake();
        });
        match thread {
            Ok(thread) => {
                self.running = Some(Running {
                    begun: Instant::now(),
                    thread,
                    result,
                    waiters,
                })
            }
            Err(error) => self.fail(
                waiters,
                Fault::Backend(format!("can't start a thread: {error}")),
            ),
        }
    }

    /// Gives up a rewrite before its start.
    pub(super) fn fail(&mut self, waiters: Vec<Waiter>, fault: Fault) {
        self.end(waiters, Duration::ZERO, &Err(fault));
    }

    /// Answers the callers of a rewrite that has ended. Returns whether it has succeeded.
    pub(super) fn poll(&mut self) -> Option<bool> {
        match self.running.as_ref()?.result.try_recv() {
            Err(TryRecvError::Empty) => return None,
            result => self.join(result.ok()),
        }
        Some(self.retry_at.is_none())
    }

    /// Waits for the end of a running rewrite, and answers its callers.
    pub(super) fn wait(&mut self) {
        if let Some(running) = &self.running {
            self.join(running.result.recv().ok());
        }
    }

    fn join(&mut self, result: Option<Result<(), Fault>>) {
        let panicked = || Err(Fault::Backend("the defragment thread panicked".into()));
        if let Some(running) = self.running.take() {
            let _ = running.thread.join();
            self.end(
                running.waiters,
                running.begun.elapsed(),
                &result.unwrap_or_else(panicked),
            );
        }
    }

    fn end(&mut self, waiters: Vec<Waiter>, took: Duration, result: &Result<(), Fault>) {
        match result {
            Ok(()) => tracing::debug!(?took, "{} finished", self.name),
            Err(error) => {
                tracing::warn!(?took, %error, "{} failed; space was not reclaimed", self.name)
            }
        }
        let pause = self.retry_at.map_or(Duration::ZERO, |_| FULL_DISK_RETRY);
        self.retry_at = result.is_err().then(|| Instant::now() + pause);
        self.rests_until = Instant::now() + (took * REST_FACTOR).max(REST_MIN);
        answer(waiters, result);
    }
}

fn answer(waiters: Vec<Waiter>, result: &Result<(), Fault>) {
    for waiter in waiters {
        let result = match result {
            Ok(()) => Ok(()),
            Err(Fault::DiskFull(text)) => Err(Fault::DiskFull(text.clone())),
            Err(Fault::Backend(text)) => Err(Fault::Backend(text.clone())),
            Err(Fault::DamagedFiles(text)) => Err(Fault::DamagedFiles(text.clone())),
            Err(fault) => Err(Fault::Backend(fault.to_string())),
        };
        let _ = waiter.send(result);
    }
}
