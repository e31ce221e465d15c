//! A client that compacts the store. Most of its requests name a new revision. Some name a
//! compacted or future revision, and must be rejected.

use super::operation::{Compaction, Outcome, Refusal};
use super::record::Record;
use super::requests;
use crate::client::Client;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;
use tokio::time::Instant;

/// Pause between two compactions.
const PAUSE_MS: std::ops::Range<u64> = 100..200;
/// Time limit of a request. The workers (the clients that read and write keys) use the same limit.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(600);
/// A request for an already compacted revision goes at most this far below the last compaction.
const LOOKBACK_MAX: i64 = 20;
/// A request to compact a future revision goes this far beyond the current revision. No run gets
/// that far, so even a delayed request is rejected. With a smaller distance, a delayed request
/// could succeed and compact revisions before any watcher has received them.
const FUTURE: i64 = 1_000_000;
/// Time limit for the last compaction, allowing for a very busy machine.
const LAST_LIMIT: Duration = Duration::from_secs(60);
/// How often to check whether the watchers have received enough revisions for the last compaction.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The compactor's client number, which is mixed into its random seed. Workers have smaller
/// numbers, so no worker gets the same seed.
const NUMBER: u64 = u32::MAX as u64;

/// The client that compacts.
pub struct Compactor {
    clients: Vec<Client>,
    rng: StdRng,
    record: Arc<Record>,
    /// The highest revision that the requests so far may have compacted.
    highest: i64,
}

impl Compactor {
    /// Creates a client that sends each request to a random one of these members.
    #[must_use]
    pub fn new(clients: Vec<Client>, seed: u64, record: Arc<Record>) -> Self {
        Self {
            clients,
            rng: StdRng::seed_from_u64(seed ^ (NUMBER << 32)),
            record,
            highest: 0,
        }
    }

    /// Compacts until the run ends.
    pub async fn run(mut self) -> Self {
        while !self.record.stop.load(Ordering::Relaxed) {
            let pause = self.rng.random_range(PAUSE_MS);
            tokio::time::sleep(Duration::from_millis(pause)).await;
            if let Some(revision) = self.draw() {
                self.compact(revision).await;
            }
        }
        self
    }

    /// Runs the final compaction and returns its revision. An earlier request may still be in
    /// flight, so this one uses a higher revision than any of them: a late request has no effect.
    ///
    /// # Errors
    /// When the watchers receive no newer revision, or no member accepts the request in time.
    pub async fn last(mut self) -> Result<i64, String> {
        let deadline = Instant::now() + LAST_LIMIT;
        let highest = self.highest;
        while self.record.received_through() <= highest {
            if Instant::now() > deadline {
                return Err(format!(
                    "the watchers received nothing after revision {highest}"
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let received = self.record.received_through();
        let revision = self.rng.random_range(highest + 1..=received);
        // If a request without a response was executed, the retry is rejected as already compacted.
        // That also counts as success.
        let mut outcome = Outcome::Open;
        while !matches!(
            outcome,
            Outcome::Done(_) | Outcome::Refused(Refusal::Compacted)
        ) {
            if Instant::now() > deadline {
                return Err(format!(
                    "no member compacts at revision {revision}: {outcome:?}"
                ));
            }
            outcome = self.compact(revision).await;
        }
        Ok(revision)
    }

    /// The next revision to request, or `None` if there is no suitable one yet.
    fn draw(&mut self) -> Option<i64> {
        let received = self.record.received_through();
        let highest = self.highest;
        match self.rng.random_range(0..100) {
            0..75 if received > highest => Some(self.rng.random_range(highest + 1..=received)),
            75..90 if highest > 0 => {
                let behind = self.rng.random_range(0..LOOKBACK_MAX);
                Some((highest - behind).max(1))
            }
            90.. => Some(received + FUTURE),
            _ => None,
        }
    }

    async fn compact(&mut self, revision: i64) -> Outcome {
        let member = self.rng.random_range(0..self.clients.len());
        let physical = self.rng.random_ratio(1, 4);
        let call = self.record.now();
        let request = pb::CompactionRequest { revision, physical };
        let answer = self.clients[member].kv.compact(request);
        let outcome = match tokio::time::timeout(REQUEST_TIMEOUT, answer).await {
            Ok(Ok(reply)) => {
                let header = reply.into_inner().header;
                Outcome::Done(header.map_or(0, |header| header.revision))
            }
            Ok(Err(status)) => requests::refusal(&status).map_or(Outcome::Open, Outcome::Refused),
            Err(_) => Outcome::Open,
        };
        if revision < FUTURE && !matches!(outcome, Outcome::Refused(_)) {
            self.highest = self.highest.max(revision);
        }
        let open = outcome == Outcome::Open;
        let compaction = Compaction {
            member,
            revision,
            physical,
            call,
            back: if open { 0 } else { self.record.now() },
            outcome: outcome.clone(),
        };
        let mut all = self.record.compactions.lock().expect("no holder panics");
        all.push(compaction);
        outcome
    }
}
