//! A durability check. A server crashes under load, while a ledger records all operations and their
//! responses.
//!
//! Clients record each operation before they send it, and its outcome when the response arrives. An
//! acknowledged write must survive every crash, and a rejected write must have no effect. A write
//! without a response may or may not have been applied.
//!
//! After a restart, [`check`] replays the watch events revision by revision and finds the operation
//! behind each revision. The resulting keys, versions, leases and attachments are compared with the
//! server's responses. For example:
//!
//! 1. Two workers record and send `put k01=a` and `put k02=b`.
//! 2. The server acknowledges the first at revision 7 and is killed.
//! 3. After the restart, revision 7 must be `k01=a`. Revision 8 may be `k02=b` or not exist.
//!    Everything else is a violation.
//!
//! * [`action`]: writes, and the changes that they make;
//! * [`load`]: clients that send random operations;
//! * [`round`] and [`cluster`]: rounds of load, crash, restart and check;
//! * [`model`]: the expected state of the store;
//! * [`check`]: the comparison after a restart;
//! * [`restarts`]: durations of restarts;
//! * [`full_disk`]: recovery from a full disk.

pub mod action;
pub mod check;
pub mod cluster;
pub mod full_disk;
pub mod load;
pub mod model;
pub mod restarts;
pub mod round;
mod send;

use crate::environment::values::Values;
use action::Write;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::sync::{Mutex, MutexGuard};
use std::time::Instant;

/// An operation of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Puts and deletes.
    Write(Write),
    /// Grants a lease with this id and TTL.
    Grant(i64, i64),
    /// Revokes the lease with this id.
    Revoke(i64),
    /// Renews the lease with this id.
    KeepAlive(i64),
    /// Compacts up to this revision.
    Compact(i64),
}

/// The outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// There was no definite response: the operation may or may not have been applied.
    Unknown,
    /// The server acknowledged the operation.
    Acked(Ack),
    /// The server rejected the operation, so it had no effect.
    Refused(String),
}

/// The content of an acknowledgement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ack {
    /// The revision in the header.
    pub revision: i64,
    /// Whether the operation created that revision.
    pub made: bool,
    /// Whether the condition of a transaction was true.
    pub succeeded: bool,
}

/// A recorded operation.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The operation.
    pub action: Action,
    /// The time at which it was recorded.
    pub at: Instant,
    /// The outcome.
    pub outcome: Outcome,
}

/// A hash that the server returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashSample {
    /// The hash includes revisions up to this one.
    pub revision: i64,
    /// The hash excludes revisions up to this one, which is the compacted revision.
    pub compacted: i64,
    /// The hash.
    pub hash: u32,
}

/// The operations since the last check, and data that is kept from one check to the next.
pub struct Ledger {
    /// Generates the values that the load writes.
    pub values: Values,
    state: Mutex<State>,
}

struct State {
    entries: Vec<Entry>,
    /// The sequence number of `entries[0]`. Operations are numbered across all checks.
    first: usize,
    hashes: Vec<HashSample>,
    compactions: BTreeSet<i64>,
    broken: Vec<String>,
    acked: usize,
    file: File,
}

impl Ledger {
    /// Creates an empty ledger. All records are also written to `file`, for debugging.
    ///
    /// # Panics
    /// When the file can't be written.
    #[must_use]
    pub fn create(file: &Path) -> Self {
        let file = File::create(file).expect("the ledger's directory is writable");
        Self {
            values: Values::default(),
            state: Mutex::new(State {
                entries: Vec::new(),
                first: 0,
                hashes: Vec::new(),
                compactions: BTreeSet::new(),
                broken: Vec::new(),
                acked: 0,
                file,
            }),
        }
    }

    /// Records an operation before it is sent. Returns its number for [`Self::record_outcome`].
    pub fn record_operation(&self, action: Action) -> usize {
        let mut state = self.state();
        let number = state.first + state.entries.len();
        let _ = writeln!(state.file, "{number} {action:?}");
        if let Action::Compact(revision) = action {
            state.compactions.insert(revision);
        }
        state.entries.push(Entry {
            action,
            at: Instant::now(),
            outcome: Outcome::Unknown,
        });
        number
    }

    /// Records the outcome of an operation.
    pub fn record_outcome(&self, number: usize, outcome: Outcome) {
        let mut state = self.state();
        let _ = writeln!(state.file, "{number} {outcome:?}");
        state.acked += usize::from(matches!(outcome, Outcome::Acked(_)));
        let at = number - state.first;
        state.entries[at].outcome = outcome;
    }

    /// Records a response that is wrong regardless of the other operations.
    pub fn record_violation(&self, what: String) {
        self.state().broken.push(what);
    }

    /// Records a hash.
    pub fn record_hash(&self, sample: HashSample) {
        self.state().hashes.push(sample);
    }

    /// Number of acknowledged operations so far.
    #[must_use]
    pub fn acked(&self) -> usize {
        self.state().acked
    }

    /// Returns and removes the operations since the last check. Call this after a restart, when
    /// operations without a response have either been applied or never will be.
    #[must_use]
    pub fn settle(&self) -> Vec<Entry> {
        let mut state = self.state();
        let entries = std::mem::take(&mut state.entries);
        state.first += entries.len();
        entries
    }

    /// The responses recorded by [`Self::record_violation`].
    #[must_use]
    pub fn broken(&self) -> Vec<String> {
        self.state().broken.clone()
    }

    /// The newest `count` hashes. Omits the hash of any revision that was also the target of a
    /// compaction request.
    #[must_use]
    pub fn hashes(&self, count: usize) -> Vec<HashSample> {
        let state = self.state();
        let all = state.hashes.iter().rev();
        let of_use = all.filter(|sample| !state.compactions.contains(&sample.revision));
        of_use.take(count).copied().collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }
}
