//! The entries with which the newest terms in the log begin. Until they are applied, only the log
//! knows the IDs of these terms.

use super::log::Wal;
use crate::types::{Entry, EntryPayload};
use parking_lot::Mutex;
use std::{collections::BTreeMap, io, ops::RangeBounds};
use sternpost_proto::internal::TermSpan;

/// The number of terms that are kept. A log rarely has unapplied entries of more than two.
const TERMS_MAX: usize = 8;

/// The first entry of each term, by its index.
#[derive(Default)]
pub(super) struct TermStarts(Mutex<BTreeMap<u64, TermSpan>>);

impl TermStarts {
    /// Records an entry if it begins a term.
    pub(super) fn record(&self, entry: &Entry) {
        let EntryPayload::TermStart(id) = entry.payload else {
            return;
        };
        let (term, index) = (entry.log_id.leader_id.term, entry.log_id.index);
        let start = TermSpan {
            term,
            id,
            first: index,
            last: index,
            revision: 0,
        };
        let mut starts = self.0.lock();
        starts.insert(index, start);
        if starts.len() > TERMS_MAX {
            starts.pop_first();
        }
    }

    /// Forgets the entries that have left the log.
    pub(super) fn forget(&self, indexes: impl RangeBounds<u64>) {
        self.0.lock().retain(|index, _| !indexes.contains(index));
    }

    pub(super) fn all(&self) -> Vec<TermSpan> {
        self.0.lock().values().copied().collect()
    }

    /// Finds the entries from `first` on in a recovered log, by one binary search for each term.
    pub(super) fn load(&self, wal: &Wal, first: u64) -> io::Result<()> {
        let read = |index: u64| {
            let entry = wal.read(index..index + 1, usize::MAX)?.pop();
            entry.ok_or_else(|| io::Error::other(format!("log entry {index} is missing")))
        };
        let (first, mut end) = (first.max(wal.marks().first), wal.marks().end());
        while first < end && self.0.lock().len() < TERMS_MAX {
            let (mut low, mut earliest) = (first, read(end - 1)?);
            while low < earliest.log_id.index {
                let entry = read(low.midpoint(earliest.log_id.index))?;
                if entry.log_id.leader_id == earliest.log_id.leader_id {
                    earliest = entry
                } else {
                    low = entry.log_id.index + 1
                }
            }
            self.record(&earliest);
            end = earliest.log_id.index;
        }
        Ok(())
    }
}
