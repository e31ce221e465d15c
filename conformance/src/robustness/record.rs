//! The record of a run, shared by all clients.

use super::operation::Compaction;
use super::operation::Operation;
use super::watch::{Watch, WatchOptions};
use crate::environment::values::Values;
use crate::history::progress::CombinedProgress;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Instant;
use sternpost_proto::etcdserverpb as pb;

/// The requests and responses of all clients, and the state that the clients share.
pub struct Record {
    /// The start of the run. Recorded times are relative to it.
    begun: Instant,
    clients: AtomicU32,
    newest: AtomicI64,
    /// The lease that a worker has last tried to grant or revoke.
    pub changed_lease: AtomicI64,
    /// Generates the values that clients write.
    pub values: Values,
    /// All operations of the workers.
    pub operations: Mutex<Vec<Operation>>,
    /// All watches with their responses.
    pub watches: Mutex<Vec<Watch>>,
    /// All compaction requests.
    pub compactions: Mutex<Vec<Compaction>>,
    /// The revision up to which every event has reached at least one watch that covers all keys.
    together: Mutex<CombinedProgress>,
    /// Set at the end of a run. The clients then stop.
    pub stop: AtomicBool,
    /// Set if the members have started as etcd.
    pub has_etcd: AtomicBool,
    /// The IDs of the members that have been switched to Sternpost since.
    switched: Mutex<BTreeSet<u64>>,
    /// Set if members run etcd before 3.7. They diverge if a write reads at a compacted revision.
    pub has_older_etcd: AtomicBool,
}

impl Default for Record {
    fn default() -> Self {
        Self {
            begun: Instant::now(),
            clients: AtomicU32::new(0),
            newest: AtomicI64::new(1),
            changed_lease: AtomicI64::new(0),
            values: Values::default(),
            operations: Mutex::default(),
            watches: Mutex::default(),
            compactions: Mutex::default(),
            together: Mutex::default(),
            stop: AtomicBool::new(false),
            has_etcd: AtomicBool::new(false),
            switched: Mutex::default(),
            has_older_etcd: AtomicBool::new(false),
        }
    }
}

impl Record {
    /// The number of operations with a response.
    ///
    /// # Panics
    /// Never.
    #[must_use]
    pub fn answered(&self) -> usize {
        let operations = self.operations.lock().expect("no holder panics");
        operations.iter().filter(|one| one.told.known).count()
    }

    /// Nanoseconds since the start of the run.
    #[must_use]
    pub fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Allocates a client number.
    pub fn new_client(&self) -> u32 {
        self.clients.fetch_add(1, Ordering::Relaxed)
    }

    /// Notes that a client has received this revision.
    pub fn observe_revision(&self, revision: i64) {
        self.newest.fetch_max(revision, Ordering::Relaxed);
    }

    /// The newest revision that any client has received.
    #[must_use]
    pub fn newest(&self) -> i64 {
        self.newest.load(Ordering::Relaxed)
    }

    /// The revision up to which every event has reached at least one watch that covers all keys.
    /// Compacting up to it leaves no gap in the merged history.
    ///
    /// # Panics
    /// Never.
    #[must_use]
    pub fn received_through(&self) -> i64 {
        self.together.lock().expect("no holder panics").last()
    }

    /// Notes that a member runs Sternpost from now on.
    ///
    /// # Panics
    /// Never.
    pub fn note_switched(&self, id: u64) {
        self.switched.lock().expect("no holder panics").insert(id);
    }

    fn may_run_etcd(&self, id: u64) -> bool {
        let switched = self.switched.lock().expect("no holder panics");
        self.has_etcd.load(Ordering::Relaxed) && !switched.contains(&id)
    }

    /// Adds a watch and returns its index.
    pub fn begin(&self, who: &str, options: &WatchOptions) -> usize {
        let mut watches = self.watches();
        watches.push(Watch {
            who: who.to_owned(),
            options: options.clone(),
            ..Watch::default()
        });
        watches.len() - 1
    }

    /// Adds a response to a watch.
    ///
    /// # Panics
    /// Never.
    pub fn take_in(&self, number: usize, answer: pb::WatchResponse) {
        let now = self.now();
        let mut watches = self.watches();
        let watch = &mut watches[number];
        if let Some(header) = answer.header.filter(|_| answer.created) {
            watch.is_from_etcd = self.may_run_etcd(header.member_id);
        }
        let before = watch.responses.len();
        watch.take_in(answer, now);
        if watch.options.is_whole() {
            let mut together = self.together.lock().expect("no holder panics");
            for response in &watch.responses[before..] {
                together.add_events(&response.events);
            }
        }
    }

    /// Locks the list of watches.
    ///
    /// # Panics
    /// Never.
    pub fn watches(&self) -> MutexGuard<'_, Vec<Watch>> {
        self.watches.lock().expect("no holder panics")
    }
}
