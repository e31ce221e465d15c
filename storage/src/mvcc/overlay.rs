//! The pending changes of the current batch of log entries. They consist of a write batch and an
//! index of the rows in that batch.
//!
//! The index contains all of the batch's rows for the column families `cur` (current key versions)
//! and `meta`, so that later entries of the batch see the changes of earlier ones. It contains a
//! row for `log` (the history) only if the value is large and thus not stored in `cur`. The other
//! `log` rows and all rows for `ver` (the index of older versions) are not indexed, because only
//! reads at an old revision need them. The writer commits the batch to the engine before it applies
//! an entry with such a read.
//!
//! The index of `cur` is built only when an entry scans keys or reads a changed key. Most batches
//! do neither.

use super::{header_cache::HeaderCache, key_filter::KeyFilter, prefetched_keys::PrefetchedKeys};
use crate::{
    backend::{Layered, Read, Scan, WriteBatch},
    error::Fault,
    schema::{
        Family, meta,
        rows::{Header, LOG_KEY_BYTES},
    },
};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, btree_map},
    ops::{Bound, Range},
    sync::OnceLock,
};

/// The position of a row's value in the batch; `None` for a deleted row.
type ValuePosition = Option<Range<usize>>;

/// The write batch and its index.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    batch: WriteBatch,
    /// Built on first use, and updated from then on.
    current: OnceLock<BTreeMap<Bytes, ValuePosition>>,
    /// The keys of all `cur` rows in the batch.
    current_keys: KeyFilter,
    meta: BTreeMap<Bytes, ValuePosition>,
    /// The `log` rows with large values. Used only for lookups: a scan would miss the other rows.
    large: BTreeMap<Bytes, ValuePosition>,
    /// The headers of recently written keys. Unlike the other fields, this cache is kept from batch
    /// to batch.
    headers: HeaderCache,
}

impl Overlay {
    /// Puts a `cur` row, whose value starts with `header`.
    pub(crate) fn put_current(
        &mut self,
        key: &Bytes,
        header: &Header,
        value: impl FnOnce(&mut Vec<u8>),
    ) {
        let position = self
            .batch
            .put_with(Family::Cur, |out| out.extend_from_slice(key), value);
        self.headers.insert(key, *header);
        self.index_current(key, Some(position));
    }

    /// Deletes a `cur` row.
    pub(crate) fn delete_current(&mut self, key: &Bytes) {
        self.batch.delete(Family::Cur, key);
        self.headers.remove(key);
        self.index_current(key, None);
    }

    fn index_current(&mut self, key: &Bytes, position: ValuePosition) {
        self.current_keys.insert(key);
        if let Some(current) = self.current.get_mut() {
            current.insert(key.clone(), position);
        }
    }

    /// Puts a `meta` row.
    pub(crate) fn put_meta(&mut self, key: &[u8], value: &[u8]) {
        let position = self.batch.put(Family::Meta, key, value);
        self.meta
            .insert(Bytes::copy_from_slice(key), Some(position));
    }

    /// Deletes a `meta` row.
    pub(crate) fn delete_meta(&mut self, key: &[u8]) {
        self.batch.delete(Family::Meta, key);
        self.meta.insert(Bytes::copy_from_slice(key), None);
    }

    /// Puts a `log` row. Returns the position of its value in the batch.
    pub(crate) fn put_log(
        &mut self,
        key: &[u8; LOG_KEY_BYTES],
        value: impl FnOnce(&mut Vec<u8>),
    ) -> Range<usize> {
        self.batch
            .put_with(Family::Log, |out| out.extend_from_slice(key), value)
    }

    /// Lets lookups find a pending `log` row, because a `cur` row refers to its value.
    pub(crate) fn index_log(&mut self, key: &[u8; LOG_KEY_BYTES], position: Range<usize>) {
        self.large
            .insert(Bytes::copy_from_slice(key), Some(position));
    }

    /// The write batch, for rows that aren't indexed.
    pub(crate) fn batch(&mut self) -> &mut WriteBatch {
        &mut self.batch
    }

    /// The changes to be written.
    pub(crate) fn changes(&self) -> &WriteBatch {
        &self.batch
    }

    /// Copies the changes that the rest of an entry may read. Only a revocation reads which keys a
    /// lease has, and it doesn't return to those that it has deleted.
    pub(crate) fn copy_readable(&self, to: &Layered) {
        let readable = self.batch.operations().filter(|row| match row.family {
            Family::Cur => true,
            Family::Log => self.large.contains_key(row.key),
            Family::Ver => false,
            Family::Meta => row.key.first() != Some(&meta::LEASE_KEY),
        });
        readable.for_each(|row| to.write_row(row));
    }

    /// Removes all changes after they have been written.
    pub(crate) fn clear(&mut self) {
        self.batch.clear();
        self.current.take();
        self.current_keys.clear();
        self.meta.clear();
        self.large.clear();
    }

    /// Returns `base` with the pending changes layered on top.
    pub(crate) fn over<'a>(&'a self, base: &'a dyn Read) -> Pending<'a> {
        Pending {
            overlay: self,
            base,
            prefetched: None,
        }
    }

    /// The pending change of a row, if the row is indexed and has changed.
    fn change(&self, family: Family, key: &[u8]) -> Option<&ValuePosition> {
        if family == Family::Cur && !self.current_keys.may_contain(key) {
            return None;
        }
        self.index(family)?.get(key)
    }

    fn index(&self, family: Family) -> Option<&BTreeMap<Bytes, ValuePosition>> {
        match family {
            Family::Cur => Some(self.current.get_or_init(|| {
                let mut current = BTreeMap::new();
                for (key, position) in self.batch.positions(family) {
                    current.insert(Bytes::copy_from_slice(key), position);
                }
                current
            })),
            Family::Meta => Some(&self.meta),
            Family::Log => Some(&self.large),
            Family::Ver => None,
        }
    }
}

/// A state that includes the pending changes.
pub(crate) struct Pending<'a> {
    overlay: &'a Overlay,
    base: &'a dyn Read,
    /// The keys that exist in `base` within a prefetched range. Any other key in that range is
    /// known to be missing, and needn't be looked up.
    prefetched: Option<&'a PrefetchedKeys>,
}

impl<'a> Pending<'a> {
    /// Attaches the prefetched list of keys that exist in `base`.
    pub(crate) fn with_prefetched(self, prefetched: Option<&'a PrefetchedKeys>) -> Self {
        Self { prefetched, ..self }
    }

    /// Whether the prefetched list shows that a key doesn't exist, and no pending change concerns
    /// that key.
    pub(crate) fn is_known_absent(&self, key: &[u8]) -> bool {
        self.prefetched.is_some_and(|keys| keys.is_absent(key))
            && self.overlay.change(Family::Cur, key).is_none()
    }
}

impl Read for Pending<'_> {
    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, Fault> {
        match self.overlay.change(family, key) {
            Some(Some(position)) => {
                found(self.overlay.batch.slice(position.clone()));
                Ok(true)
            }
            Some(None) => Ok(false),
            None if family == Family::Cur && self.is_known_absent(key) => Ok(false),
            None => self.base.get(family, key, found),
        }
    }

    fn cached_header(&self, key: &[u8]) -> Option<Header> {
        self.overlay.headers.get(key)
    }

    fn scan<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        let base = self.base.scan(family, from, until)?;
        let rows = match self.overlay.index(family) {
            Some(rows) if family != Family::Log && !rows.is_empty() => rows,
            _ => return Ok(base),
        };
        let upper = until.map_or(Bound::Unbounded, |until| {
            Bound::Excluded(Bytes::copy_from_slice(until))
        });
        let mut scan = PendingScan {
            batch: &self.overlay.batch,
            rows,
            upper,
            base,
            over: Default::default(),
            top: None,
        };
        scan.restart(from);
        scan.select_next()?;
        Ok(Box::new(scan))
    }
}

/// Merges the scans of the overlay and of the base. If both have a row, the
/// overlay's takes precedence.
struct PendingScan<'a> {
    batch: &'a WriteBatch,
    rows: &'a BTreeMap<Bytes, ValuePosition>,
    upper: Bound<Bytes>,
    base: Box<dyn Scan + 'a>,
    over: btree_map::Range<'a, Bytes, ValuePosition>,
    /// The current row if it comes from the overlay; `None` if it comes from the base.
    top: Option<(&'a Bytes, Range<usize>)>,
}

impl PendingScan<'_> {
    fn restart(&mut self, from: &[u8]) {
        let upper = match &self.upper {
            Bound::Excluded(until) => Bound::Excluded(until.as_ref()),
            _ => Bound::Unbounded,
        };
        // `BTreeMap::range` panics if the start is beyond the end.
        let from = match upper {
            Bound::Excluded(until) => from.min(until),
            _ => from,
        };
        self.over = self.rows.range::<[u8], _>((Bound::Included(from), upper));
    }

    /// Determines which scan has the next row. Peeks at the first row of `over`
    /// by cloning the iterator, which only copies two positions.
    fn select_next(&mut self) -> Result<(), Fault> {
        self.top = None;
        while let Some((key, position)) = self.over.clone().next() {
            match self.base.item() {
                Some((base_key, _)) if base_key < key.as_ref() => return Ok(()),
                Some((base_key, _)) if base_key == key.as_ref() => self.base.advance()?,
                _ => {}
            }
            self.over.next();
            if let Some(position) = position {
                self.top = Some((key, position.clone()));
                return Ok(());
            }
        }
        Ok(())
    }
}

impl Scan for PendingScan<'_> {
    fn item(&self) -> Option<(&[u8], &[u8])> {
        match &self.top {
            Some((key, position)) => Some((key.as_ref(), self.batch.slice(position.clone()))),
            None => self.base.item(),
        }
    }

    fn advance(&mut self) -> Result<(), Fault> {
        if self.top.is_none() {
            self.base.advance()?;
        }
        self.select_next()
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        self.base.seek(key)?;
        self.restart(key);
        self.select_next()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        backend::{Backend, Memory, get_owned},
        mvcc::metered::Metered,
    };

    fn keys(read: &dyn Read, from: &[u8], until: Option<&[u8]>) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut scan = read.scan(Family::Meta, from, until).unwrap();
        let mut rows = Vec::new();
        while let Some((key, value)) = scan.item() {
            rows.push((key.to_vec(), value.to_vec()));
            scan.advance().unwrap();
        }
        rows
    }

    fn row(key: &str, value: &str) -> (Vec<u8>, Vec<u8>) {
        (key.into(), value.into())
    }

    #[test]
    fn pending_changes_take_precedence_over_the_base() {
        let base = Memory::default();
        let mut batch = WriteBatch::default();
        for key in ["b", "d", "f"] {
            batch.put(Family::Meta, key.as_bytes(), b"old");
        }
        base.write(&batch).unwrap();
        let mut overlay = Overlay::default();
        overlay.put_meta(b"a", b"new");
        overlay.delete_meta(b"b");
        overlay.put_meta(b"d", b"new");
        overlay.put_meta(b"e", b"new");
        overlay.delete_meta(b"e");
        overlay.put_meta(b"g", b"new");
        let pending = overlay.over(&base);
        assert_eq!(
            keys(&pending, b"", None),
            [
                row("a", "new"),
                row("d", "new"),
                row("f", "old"),
                row("g", "new")
            ]
        );
        assert_eq!(
            keys(&pending, b"b", Some(b"g")),
            [row("d", "new"), row("f", "old")]
        );
        assert_eq!(keys(&pending, b"g", Some(b"b")), []);
        assert_eq!(get_owned(&pending, Family::Meta, b"b").unwrap(), None);
        assert_eq!(
            get_owned(&pending, Family::Meta, b"f").unwrap(),
            Some(b"old".to_vec())
        );
        let mut scan = pending.scan(Family::Meta, b"", Some(b"c")).unwrap();
        scan.seek(b"e").unwrap();
        assert_eq!(scan.item(), None);
        let mut scan = pending.scan(Family::Meta, b"", None).unwrap();
        scan.seek(b"e").unwrap();
        assert_eq!(scan.item(), Some((b"f".as_slice(), b"old".as_slice())));
        scan.advance().unwrap();
        scan.advance().unwrap();
        assert_eq!(scan.item(), None);
    }

    #[test]
    fn changed_keys_are_seen_whenever_the_index_was_built() {
        let changes = [("b", Some(1)), ("a", Some(2)), ("b", None), ("a", Some(3))];
        for first_read in 0..=changes.len() {
            let (base, mut overlay) = (Memory::default(), Overlay::default());
            for (number, (key, value)) in changes.into_iter().enumerate() {
                if number == first_read {
                    overlay.over(&base).scan(Family::Cur, b"", None).unwrap();
                }
                let key = Bytes::from(key);
                match value {
                    Some(value) => {
                        overlay.put_current(&key, &Header::default(), |row| row.push(value));
                    }
                    None => overlay.delete_current(&key),
                }
            }
            let get = |overlay: &Overlay, key| get_owned(&overlay.over(&base), Family::Cur, key);
            assert_eq!(get(&overlay, b"c").unwrap(), None);
            assert_eq!(overlay.current.get().is_some(), first_read < changes.len());
            assert_eq!(get(&overlay, b"a").unwrap(), Some(vec![3]));
            assert_eq!(get(&overlay, b"b").unwrap(), None);
            overlay.clear();
            assert_eq!(get(&overlay, b"a").unwrap(), None);
            assert!(overlay.current.get().is_none());
        }
    }

    #[test]
    fn a_scan_of_the_history_omits_pending_rows_even_if_they_are_indexed() {
        let (base, mut overlay) = (Memory::default(), Overlay::default());
        let position = overlay.put_log(&[1; LOG_KEY_BYTES], |row| row.push(7));
        overlay.index_log(&[1; LOG_KEY_BYTES], position);
        let pending = overlay.over(&base);
        assert_eq!(pending.scan(Family::Log, b"", None).unwrap().item(), None);
    }

    #[test]
    fn a_header_stays_cached_after_its_batch_until_the_key_is_deleted() {
        let (base, mut overlay) = (Memory::default(), Overlay::default());
        let (key, header) = (Bytes::from("a"), Header::default());
        overlay.put_current(&key, &header, |_| {});
        overlay.clear();
        assert_eq!(overlay.over(&base).cached_header(&key), Some(header));
        overlay.delete_current(&key);
        assert_eq!(overlay.over(&base).cached_header(&key), None);
    }

    #[test]
    fn a_scan_of_an_empty_range_stays_empty_after_a_seek() {
        let base = Memory::default();
        let mut overlay = Overlay::default();
        overlay.put_meta(b"d", b"new");
        overlay.put_meta(b"e", b"new");
        let pending = overlay.over(&base);
        let mut scan = pending.scan(Family::Meta, b"d", Some(b"d")).unwrap();
        assert_eq!(scan.item(), None);
        scan.seek(b"e").unwrap();
        assert_eq!(scan.item(), None);
    }

    #[test]
    fn prefetched_keys_save_only_the_lookups_of_missing_keys_in_their_range() {
        let base = Memory::default();
        let mut batch = WriteBatch::default();
        batch.put(Family::Cur, b"c", b"old");
        batch.put(Family::Cur, b"x", b"old");
        batch.put(Family::Meta, b"b", b"old");
        base.write(&batch).unwrap();
        let prefetched = PrefetchedKeys {
            first: "b".into(),
            last: "d".into(),
            keys: vec!["c".into()],
        };
        let (overlay, metered) = (Overlay::default(), Metered::new(&base));
        let pending = overlay.over(&metered).with_prefetched(Some(&prefetched));
        let exists = |family, key| get_owned(&pending, family, key).unwrap().is_some();
        assert!(!exists(Family::Cur, b"b") && !exists(Family::Cur, b"d"));
        assert_eq!(metered.reads(Family::Cur).lookups, 0);
        assert!(exists(Family::Cur, b"c") && exists(Family::Cur, b"x"));
        assert!(exists(Family::Meta, b"b"));
    }
}
