//! Open-loop load: sends writes or ranges at a fixed rate, even if the responses are slow.
//!
//! A client that waits for a response before it sends the next put hides a stall, because it sends
//! less during the stall. Here each put has a time at which it is due, and its latency counts from
//! that time.

use crate::requests::KnownRevisions;
use crate::stats::Latencies;
use futures_util::future::BoxFuture;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::target::{Kind, Target};
use sternpost_conformance::work::fill::Make;
use sternpost_proto::etcdserverpb as pb;
use tonic::{Code, Status};

/// Connections that the calls are distributed over.
const CONNECTIONS: usize = 10;
/// Time limit for a call.
const ANSWER_LIMIT: Duration = Duration::from_secs(120);
/// The pause before a failed call is repeated. Without it, the attempts would add to the overload.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Maximum length of a window without background work on etcd. No limit refers to these windows.
const ETCD_QUIET_WINDOW_MAX: Duration = Duration::from_secs(5);

/// The calls to send.
#[derive(Clone)]
pub enum Calls {
    /// Creates the put with a given number.
    Puts(Make),
    /// Sends these puts as Kubernetes' updates, and repeats an update after a conflict.
    Updates(Make, Arc<KnownRevisions>),
    /// Range requests. The first field builds a request from the call's number. The second is the
    /// key count that every response must report.
    Ranges(Arc<dyn Fn(u64) -> pb::RangeRequest + Send + Sync>, i64),
    /// Any other calls.
    Other(Arc<Call>),
}

/// Makes the call that has this number and is due at this time.
type Call = dyn Fn(Client, u64, Instant) -> BoxFuture<'static, Result<(), Status>> + Send + Sync;

impl Calls {
    async fn send(&self, client: &mut Client, number: u64, due: Instant) -> Result<(), Status> {
        match self {
            Self::Puts(make) => client.kv.put(make(number)).await.map(drop),
            Self::Updates(make, known) => known.update(client, make(number)).await,
            Self::Ranges(make, count) => {
                let found = client.kv.range(make(number)).await?.into_inner().count;
                let wrong = || Status::data_loss(format!("{found} keys instead of {count}"));
                (found == *count).then_some(()).ok_or_else(wrong)
            }
            Self::Other(call) => call(client.clone(), number, due).await,
        }
    }
}

/// A load that continues until this value is dropped.
pub struct OpenLoopLoad {
    start: Instant,
    rate: u64,
    shared: Arc<SharedResults>,
    thread: Option<JoinHandle<u64>>,
}

#[derive(Default)]
struct SharedResults {
    stop: AtomicBool,
    /// The sequence number and latency of each completed call, in the order of the responses.
    answered: Mutex<Vec<(u64, Duration)>>,
    failed: Mutex<Option<String>>,
    /// Whether to repeat failed calls. Their latency includes all attempts.
    retries: AtomicBool,
}

impl OpenLoopLoad {
    /// Opens connections and starts the calls.
    pub async fn start(target: &Target, rate: u64, calls: Calls) -> Self {
        let mut connections = Vec::new();
        for _ in 0..CONNECTIONS {
            connections.push(target.client().await);
        }
        Self::over(target.kind(), connections, rate, calls)
    }

    /// Starts calls over the given connections, which are used in turn.
    #[must_use]
    pub fn over(kind: Kind, connections: Vec<Client>, rate: u64, calls: Calls) -> Self {
        // etcd rejects calls that have waited too long, so failed calls to etcd are retried.
        let shared = Arc::new(SharedResults {
            retries: AtomicBool::new(kind == Kind::Etcd),
            ..SharedResults::default()
        });
        let start = Instant::now();
        let runtime = tokio::runtime::Handle::current();
        let sender = Arc::clone(&shared);
        let thread = std::thread::spawn(move || {
            let mut number = 0;
            // Calls are paced by a thread, because tokio's timers have only millisecond resolution.
            while !sender.stop.load(Ordering::Relaxed) {
                let due = due(start, rate, number);
                std::thread::sleep(due.saturating_duration_since(Instant::now()));
                let client = connections[number as usize % connections.len()].clone();
                runtime.spawn(send(
                    client,
                    calls.clone(),
                    number,
                    due,
                    Arc::clone(&sender),
                ));
                number += 1;
            }
            number
        });
        Self {
            start,
            rate,
            shared,
            thread: Some(thread),
        }
    }

    /// When the call with this number was due.
    #[must_use]
    pub fn due(&self, number: u64) -> Instant {
        due(self.start, self.rate, number)
    }

    /// Returns a function that maps a call's sequence number to the time when the call is due.
    pub fn clock(&self) -> impl Fn(u64) -> Instant + Send + Sync + 'static {
        let (start, rate) = (self.start, self.rate);
        move |number| due(start, rate, number)
    }

    /// Latencies of the calls that were due between `from` and `to`. Waits until all of these calls
    /// are answered.
    ///
    /// # Panics
    /// When a call failed or was not answered in time.
    pub async fn window(&self, from: Instant, to: Instant) -> Latencies {
        let answered = self.try_window(from, to, ANSWER_LIMIT).await;
        answered.unwrap_or_else(|failure| panic!("{failure}"))
    }

    /// Like [`Self::window`], but waits for at most `limit`.
    ///
    /// # Errors
    /// Describes a call that failed, or the calls that were not answered in time.
    pub async fn try_window(
        &self,
        from: Instant,
        to: Instant,
        limit: Duration,
    ) -> Result<Latencies, String> {
        let numbers = self.number_at(from)..self.number_at(to);
        let expected = numbers.end - numbers.start;
        let deadline = Instant::now() + limit;
        loop {
            let mut latencies = Latencies::default();
            if let Some(failure) = &*self.shared.failed.lock().expect("no holder panics") {
                return Err(failure.clone());
            }
            {
                let answered = self.shared.answered.lock().expect("no holder panics");
                for (_, latency) in answered
                    .iter()
                    .filter(|(number, _)| numbers.contains(number))
                {
                    latencies.push(*latency);
                }
            }
            if latencies.len() as u64 == expected {
                return Ok(latencies);
            }
            let missing = expected - latencies.len() as u64;
            if Instant::now() >= deadline {
                return Err(format!("{missing} calls are not answered"));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Starts no further calls, and returns how many calls there were.
    pub fn stop(&mut self) -> u64 {
        self.shared.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().expect("it is stopped once");
        thread.join().expect("the sender never panics")
    }

    /// Stops the load, waits until all calls are answered, and returns how many calls there were.
    pub async fn finish(mut self) -> u64 {
        let sent = self.stop();
        let _all = self.window(self.start, self.due(sent)).await;
        sent
    }

    fn number_at(&self, time: Instant) -> u64 {
        let nanos = time.saturating_duration_since(self.start).as_nanos();
        u64::try_from((nanos * u128::from(self.rate)).div_ceil(1_000_000_000)).unwrap_or(u64::MAX)
    }
}

impl Drop for OpenLoopLoad {
    fn drop(&mut self) {
        // Otherwise the backlog of an overloaded server would slow down the next measurement.
        self.shared.retries.store(false, Ordering::Relaxed);
        self.shared.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// The length of the window without background work, for a window with such work that took `busy`.
pub fn quiet_window(kind: Kind, busy: Duration) -> Duration {
    match kind {
        Kind::Etcd => busy.min(ETCD_QUIET_WINDOW_MAX),
        Kind::Sternpost => busy,
    }
}

/// When the call with this number is due.
pub fn due(start: Instant, rate: u64, number: u64) -> Instant {
    // Round down, so that `number_at` maps the result back to `number`.
    let nanos = u128::from(number) * 1_000_000_000 / u128::from(rate);
    start + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

async fn send(
    mut client: Client,
    calls: Calls,
    number: u64,
    due: Instant,
    shared: Arc<SharedResults>,
) {
    while let Err(status) = calls.send(&mut client, number, due).await {
        let failed = format!("call {number}: {status}");
        let is_wrong = status.code() == Code::DataLoss;
        let retries = shared.retries.load(Ordering::Relaxed);
        if is_wrong || !retries || due.elapsed() > ANSWER_LIMIT {
            *shared.failed.lock().expect("no holder panics") = Some(failed);
            return;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    let mut answered = shared.answered.lock().expect("no holder panics");
    answered.push((number, due.elapsed()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::panic::AssertUnwindSafe;

    #[tokio::test]
    async fn reporting_a_failed_call_does_not_affect_other_calls() {
        let load = OpenLoopLoad {
            start: Instant::now(),
            rate: 1,
            shared: Arc::default(),
            thread: None,
        };
        *load.shared.failed.lock().unwrap() = Some("call 7: too many requests".to_owned());
        let window = AssertUnwindSafe(load.window(load.start, load.start));
        assert!(window.catch_unwind().await.is_err());
        assert!(!load.shared.failed.is_poisoned());
    }

    #[test]
    fn dropping_a_load_ends_its_retries() {
        let shared = Arc::new(SharedResults {
            retries: AtomicBool::new(true),
            ..SharedResults::default()
        });
        drop(OpenLoopLoad {
            start: Instant::now(),
            rate: 1,
            shared: Arc::clone(&shared),
            thread: None,
        });
        assert!(!shared.retries.load(Ordering::Relaxed));
    }
}
