//! A steady load of unique keys, and the states that a restore may return after it.

use super::status::State;
use rand::RngExt as _;
use rand::rngs::StdRng;
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::steady::{SteadyLoad, Write};

/// Total number of writers, spread over the clients.
const WRITERS: usize = 50;
/// The interval between the puts of a writer, for 500 a second in all.
const WRITE_EVERY: Duration = Duration::from_millis(100);
const VALUE_BYTES: usize = 200;
/// Maximum error of the archive's timestamps on a busy machine.
const TIME_TOLERANCE: Duration = Duration::from_secs(1);

/// A load in progress, or its record after [`Load::stop`].
pub struct Load(SteadyLoad);

impl Load {
    /// Starts to write.
    pub fn start(clients: &[Client]) -> Self {
        let mut load = SteadyLoad::new("load", VALUE_BYTES);
        for client in clients.iter().cycle().take(WRITERS) {
            load.add(client.clone(), WRITE_EVERY);
        }
        Self(load)
    }

    /// Stops writing.
    pub async fn stop(mut self) -> Self {
        self.0.stop().await;
        self
    }

    fn all(&self) -> Vec<Write> {
        self.0.writes().into_values().collect()
    }

    fn revisions(&self) -> Vec<i64> {
        self.0.acks().values().map(|ack| ack.revision).collect()
    }

    /// The number of acknowledged writes.
    pub fn acknowledged(&self) -> usize {
        self.0.acked()
    }

    /// The newest acknowledged revision.
    pub fn newest(&self) -> i64 {
        self.revisions()
            .into_iter()
            .max()
            .expect("something was written")
    }

    /// The oldest acknowledged revision.
    pub fn oldest(&self) -> i64 {
        self.revisions()
            .into_iter()
            .min()
            .expect("something was written")
    }

    /// The longest time that a write has taken.
    pub fn longest(&self) -> Duration {
        let times = self.0.acks().into_values().map(|ack| ack.took);
        times.max().expect("something was written")
    }

    /// A random time at which the load was running.
    pub fn random_time(&self, random: &mut StdRng) -> SystemTime {
        let sent: Vec<SystemTime> = self.all().iter().map(|write| write.sent_at).collect();
        let (first, last) = (
            sent.iter().min().expect("any"),
            sent.iter().max().expect("any"),
        );
        let whole = last.duration_since(*first).expect("the clock goes forward");
        let first = *first + TIME_TOLERANCE;
        first
            + whole
                .saturating_sub(TIME_TOLERANCE)
                .mul_f64(random.random_range(0.0..1.0))
    }

    /// The revisions that may have been the current revision at the time `at`.
    pub fn revisions_at(&self, at: SystemTime) -> RangeInclusive<i64> {
        let all = self.all();
        let acks = all.iter().filter_map(acked);
        let surely = acks.filter(|(time, _)| *time < at - TIME_TOLERANCE);
        let surely = surely.map(|(_, revision)| revision).max().unwrap_or(1);
        let maybe = all.iter().filter(|write| write.sent_at <= at);
        let maybe = maybe.filter_map(|write| Some(write.ack?.revision)).max();
        surely..=maybe.unwrap_or(surely)
    }

    /// Checks that a restored state contains exactly the writes up to its revision, including every
    /// write that was acknowledged before the time `before`.
    ///
    /// # Panics
    /// When the state has a missing or an unexpected write.
    pub fn check(&self, state: &State, before: SystemTime) {
        let writes = self.0.writes();
        for (key, revision) in &state.keys {
            let key = String::from_utf8_lossy(key);
            let Some(sent) = writes.get(&*key) else {
                panic!("{key} was never written");
            };
            assert!(
                sent.ack.is_none_or(|ack| ack.revision == *revision),
                "the restored revision differs from the acknowledged one"
            );
        }
        for (key, write) in &writes {
            let Some((time, revision)) = acked(write) else {
                continue;
            };
            assert!(
                revision <= state.revision || time >= before,
                "{key} was lost"
            );
            let is_there = state.keys.contains_key(key.as_bytes());
            assert_eq!(is_there, revision <= state.revision, "{key} at {revision}");
        }
    }
}

/// The time of day and the revision of an acknowledgement.
fn acked(write: &Write) -> Option<(SystemTime, i64)> {
    write
        .ack
        .map(|ack| (write.sent_at + ack.took, ack.revision))
}
