//! Reads with a budget of rows and bytes. The server first runs a range request on the thread that
//! received it. If the request exceeds the budget, the server restarts it on a reader thread.

use super::view::ReadView;
use crate::{
    backend::{Prefetch, Read, Scan},
    error::Fault,
    schema::{Family, rows::LOG_KEY_BYTES},
};
use std::{
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

/// The maximum number of consecutive deleted rows that a scan may skip. Skipping this many takes a
/// tenth of a millisecond.
const DELETED_ROWS_MAX: u64 = 512;

/// A read with a smaller budget doesn't wait for other threads to read ahead.
const PREFETCH_ROWS_MIN: u64 = 2048;

/// The budget of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadBudget {
    /// The number of rows that may be read, including those that are only counted.
    pub rows: u64,
    /// The number of bytes that may be read. The row that exceeds the budget is still read.
    pub bytes: u64,
}

/// A view whose reads share one budget. Reads stop early once the budget is exceeded, so their
/// results are valid only if [`BoundedView::budget_exceeded`] returns false afterwards.
pub struct BoundedView {
    view: ReadView,
    remaining: Arc<RemainingBudget>,
}

impl ReadView {
    /// Returns a view of the same state whose reads are limited by `budget`.
    pub fn with_budget(&self, budget: ReadBudget) -> BoundedView {
        let remaining = Arc::new(RemainingBudget::new(budget));
        let view = self.wrap_snapshot(|read| {
            let remaining = remaining.clone();
            Arc::new(BoundedRead { read, remaining })
        });
        BoundedView { view, remaining }
    }
}

impl BoundedView {
    /// Whether the budget was exceeded. If so, results may lack rows, and errors may be spurious,
    /// so the caller must discard both.
    pub fn budget_exceeded(&self) -> bool {
        self.remaining.is_exceeded()
    }
}

impl Deref for BoundedView {
    type Target = ReadView;

    fn deref(&self) -> &ReadView {
        &self.view
    }
}

/// The remaining budget. Only one thread reads at a time.
struct RemainingBudget {
    rows: AtomicU64,
    bytes: AtomicU64,
    is_exceeded: AtomicBool,
}

impl RemainingBudget {
    fn new(budget: ReadBudget) -> Self {
        Self {
            rows: AtomicU64::new(budget.rows),
            bytes: AtomicU64::new(budget.bytes),
            is_exceeded: AtomicBool::new(false),
        }
    }

    fn set_exceeded(&self) {
        self.is_exceeded.store(true, Ordering::Relaxed);
    }

    fn is_exceeded(&self) -> bool {
        self.is_exceeded.load(Ordering::Relaxed)
    }

    fn take_row(&self, bytes: usize) {
        let take = |remaining: &AtomicU64, amount: u64| {
            let rest = remaining.load(Ordering::Relaxed).checked_sub(amount);
            remaining.store(rest.unwrap_or(0), Ordering::Relaxed);
            rest.is_some()
        };
        if !take(&self.rows, 1) | !take(&self.bytes, bytes as u64) {
            self.set_exceeded();
        }
    }
}

/// A state whose reads are charged to a budget.
struct BoundedRead {
    read: Arc<dyn Read>,
    remaining: Arc<RemainingBudget>,
}

impl Read for BoundedRead {
    fn has_skipped_rows(&self) -> bool {
        self.remaining.is_exceeded()
    }

    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, Fault> {
        // Once the budget is exceeded, only lookups in the column family `cur` (current key
        // versions) are skipped. A row in another family must still be found, because a row that
        // was already read may refer to it.
        if family == Family::Cur && self.remaining.is_exceeded() {
            return Ok(false);
        }
        let mut bytes = 0;
        let exists = self.read.get(family, key, &mut |row| {
            bytes = row.len();
            found(row);
        })?;
        self.remaining.take_row(bytes);
        Ok(exists)
    }

    fn get_referenced(
        &self,
        key: &[u8; LOG_KEY_BYTES],
        found: &mut dyn FnMut(&[u8]),
    ) -> Result<bool, Fault> {
        self.read.get_referenced(key, &mut |row| {
            self.remaining.take_row(row.len());
            found(row);
        })
    }

    fn prefetcher(&self) -> Option<&dyn Prefetch> {
        let is_long = self.remaining.rows.load(Ordering::Relaxed) >= PREFETCH_ROWS_MIN;
        self.read.prefetcher().filter(|_| is_long)
    }

    fn scan<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        let scan = self
            .read
            .scan_limited(family, from, until, DELETED_ROWS_MAX)?;
        let remaining = &self.remaining;
        let scan = BoundedScan { scan, remaining };
        scan.charge_row();
        Ok(Box::new(scan))
    }
}

struct BoundedScan<'a> {
    scan: Box<dyn Scan + 'a>,
    remaining: &'a RemainingBudget,
}

impl BoundedScan<'_> {
    /// Charges the current row to the budget.
    fn charge_row(&self) {
        match self.scan.item() {
            Some((key, row)) => self.remaining.take_row(key.len() + row.len()),
            None if self.scan.hit_limit() => self.remaining.set_exceeded(),
            None => {}
        }
    }
}

impl Scan for BoundedScan<'_> {
    fn item(&self) -> Option<(&[u8], &[u8])> {
        if self.remaining.is_exceeded() {
            return None;
        }
        self.scan.item()
    }

    fn advance(&mut self) -> Result<(), Fault> {
        self.scan.advance()?;
        self.charge_row();
        Ok(())
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        self.scan.seek(key)?;
        self.charge_row();
        Ok(())
    }

    fn hit_limit(&self) -> bool {
        self.remaining.is_exceeded()
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::{
        backend::get_owned,
        fixture::{Store, put_op, range_request, success},
        ids::Revision,
        schema::rows::log_key,
    };

    const UNLIMITED: u64 = u64::MAX;

    /// Returns a view of the keys `a`, `b` and `c`, written at revisions 2 to 4.
    fn three_keys() -> Arc<ReadView> {
        let mut store = Store::memory();
        for key in ["a", "b", "c"] {
            store.put(key, "value");
        }
        store.view()
    }

    fn current(view: &ReadView, key: &[u8]) -> Option<Vec<u8>> {
        get_owned(view.snapshot(), Family::Cur, key).unwrap()
    }

    #[test]
    fn a_scan_stops_at_the_first_row_beyond_the_budget() {
        let view = three_keys();
        let all = 3 * (1 + current(&view, b"a").unwrap().len() as u64);
        for (rows, bytes, expected) in [
            (3, all, "abc"),
            (2, all, "ab"),
            (3, all - 1, "ab"),
            (2, all - 1, "ab"),
            (0, all, ""),
        ] {
            let bounded = view.with_budget(ReadBudget { rows, bytes });
            let mut scan = bounded.snapshot().scan(Family::Cur, b"", None).unwrap();
            for key in expected.as_bytes().chunks(1) {
                let row = current(&view, key).unwrap();
                assert_eq!(scan.item(), Some((key, row.as_slice())));
                scan.advance().unwrap();
            }
            assert_eq!(scan.item(), None, "{rows} rows, {bytes} bytes");
            let is_truncated = expected != "abc";
            assert_eq!(scan.hit_limit(), is_truncated);
            assert_eq!(bounded.budget_exceeded(), is_truncated);
        }
    }

    #[test]
    fn a_seek_is_charged_only_for_the_row_that_it_finds() {
        let bounded = three_keys().with_budget(ReadBudget {
            rows: 2,
            bytes: UNLIMITED,
        });
        let mut scan = bounded.snapshot().scan(Family::Cur, b"", None).unwrap();
        scan.seek(b"c").unwrap();
        assert_eq!(scan.item().unwrap().0, b"c");
        assert!(!bounded.budget_exceeded());
        scan.seek(b"b").unwrap();
        assert!(bounded.budget_exceeded());
    }

    #[test]
    fn an_exceeded_budget_skips_only_lookups_of_current_versions() {
        let view = three_keys();
        let bounded = view.with_budget(ReadBudget {
            rows: 1,
            bytes: UNLIMITED,
        });
        assert_eq!(current(&bounded, b"a"), current(&view, b"a"));
        assert!(!bounded.budget_exceeded());
        assert_eq!(current(&bounded, b"b"), current(&view, b"b"));
        assert!(bounded.budget_exceeded());
        let exists = |family, key: &[u8]| bounded.snapshot().get(family, key, &mut |_| {}).unwrap();
        assert!(!exists(Family::Cur, b"c"));
        assert!(exists(Family::Log, &log_key(Revision::new(4, 0))));
    }

    #[test]
    fn many_consecutive_tombstones_exceed_any_budget() {
        let mut store = Store::rocks();
        let puts = (0..2 * DELETED_ROWS_MAX).map(|number| put_op(&format!("k{number}"), ""));
        store.txn(success(puts.collect())).unwrap();
        store.put("z", "");
        store.delete("k", "l");
        let request = range_request("a", "\0");
        let view = store.view();
        assert_eq!(view.range(&request).unwrap().kvs.len(), 1);
        let bounded = view.with_budget(ReadBudget {
            rows: UNLIMITED,
            bytes: UNLIMITED,
        });
        assert!(bounded.range(&request).unwrap().kvs.is_empty());
        assert!(bounded.budget_exceeded());
    }
}
