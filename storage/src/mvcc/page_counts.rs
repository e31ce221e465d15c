//! Remembers where paged lists have got to, and how many keys they have left.
//!
//! Each page reports the number of keys from its start to the end of the range, at the revision of
//! the first page. Counting them at an old revision takes time in proportion to the range or to the
//! changes since then, so a whole list would take quadratic time. But the number of keys in a range at
//! a revision never changes, and a later page can derive its count from an earlier one.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// Beyond this number, the oldest page count is forgotten.
const PAGE_COUNTS_MAX: usize = 256;
/// Longer keys get no page count, which limits the memory.
const KEY_BYTES_MAX: usize = 2048;

/// The counts of the latest pages. All views of a store share them.
#[derive(Debug, Default)]
pub(crate) struct PageCounts(Mutex<VecDeque<PageCount>>);

/// `[from, until)` had `keys` keys at `revision`.
#[derive(Clone, Debug)]
pub(crate) struct PageCount {
    pub revision: i64,
    pub from: Vec<u8>,
    pub until: Option<Vec<u8>>,
    pub keys: i64,
}

impl PageCounts {
    pub(crate) fn add(&self, page_count: PageCount) {
        let until_bytes = page_count.until.as_ref().map_or(0, Vec::len);
        if page_count.from.len().max(until_bytes) <= KEY_BYTES_MAX {
            let mut all = self.lock();
            all.truncate(PAGE_COUNTS_MAX - 1);
            all.push_front(page_count);
        }
    }

    /// The closest page count at or before `from`. It may be several pages away, because clients
    /// spread their requests over the members.
    pub(crate) fn before(
        &self,
        revision: i64,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Option<PageCount> {
        self.lock()
            .iter()
            .filter(|it| it.revision == revision && it.until.as_deref() == until)
            .filter(|it| it.from.as_slice() <= from)
            .max_by_key(|it| &it.from)
            .cloned()
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<PageCount>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
