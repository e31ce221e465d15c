//! An engine that keeps all writes in memory, on top of a store that it only reads.
//!
//! Unlike those of other engines, its snapshots see later writes. So [`crate::offline::Replay`]
//! hands out a view only after the last write.

use super::{Backend, EngineSizes, FlushPace, Read, Scan, WriteBatch, batch::Operation};
use crate::{error::Fault, schema::Family};
use bytes::Bytes;
use std::{
    collections::BTreeMap,
    ops::Bound,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// The changes of one column family.
#[derive(Default)]
struct Rows {
    /// `None` for a deleted row.
    written: BTreeMap<Bytes, Option<Bytes>>,
    /// The first and the last key of each range in which the base is hidden. They don't overlap.
    hidden: BTreeMap<Bytes, Bytes>,
    /// The keys whose lookups find another row, and the key of that row.
    aliases: BTreeMap<Bytes, Bytes>,
}

impl Rows {
    /// The last key of the hidden range that contains `key`.
    fn hidden_until(&self, key: &[u8]) -> Option<&Bytes> {
        let mut before = (self.hidden).range::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        let (_, last) = before.next_back()?;
        (key <= &last[..]).then_some(last)
    }
}

/// The engine. Clones share the rows.
#[derive(Clone)]
pub(crate) struct Layered {
    base: Option<Arc<dyn Read>>,
    written: Arc<[Mutex<Rows>; Family::ALL.len()]>,
}

impl Layered {
    /// Starts with the rows of `base`, or without any.
    pub(crate) fn new(base: Option<Arc<dyn Read>>) -> Self {
        let written = Arc::default();
        Self { base, written }
    }

    /// Hides the rows of the base from `first` to `last`. Deletions in that range then take no memory.
    pub(crate) fn hide(&self, family: Family, mut first: Bytes, mut last: Bytes) {
        let hidden = &mut self.rows(family).hidden;
        while let Some((from, to)) = hidden.range(..=last.clone()).next_back()
            && *to >= first
        {
            let from = from.clone();
            last = last.max(to.clone());
            hidden.remove(&from);
            first = first.min(from);
        }
        hidden.insert(first, last);
    }

    /// Lets lookups of `key` find the row `original`. Its own row then takes no memory, and scans miss it.
    pub(crate) fn alias(&self, family: Family, key: &[u8], original: &[u8]) {
        let aliases = &mut self.rows(family).aliases;
        let original = aliases.get(original).map_or(original, Bytes::as_ref);
        let original = Bytes::copy_from_slice(original);
        aliases.insert(Bytes::copy_from_slice(key), original);
    }

    /// Puts or deletes one row.
    pub(crate) fn write_row(&self, row: Operation<'_>) {
        let mut rows = self.rows(row.family);
        if row.value.is_none() && rows.hidden_until(row.key).is_some() {
            rows.written.remove(row.key);
        } else if !rows.aliases.contains_key(row.key) {
            let value = row.value.map(Bytes::copy_from_slice);
            rows.written.insert(Bytes::copy_from_slice(row.key), value);
        }
    }

    fn rows(&self, family: Family) -> MutexGuard<'_, Rows> {
        let rows = self.written[family as usize].lock();
        rows.unwrap_or_else(PoisonError::into_inner)
    }
}

impl Read for Layered {
    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, Fault> {
        let rows = self.rows(family);
        let original = rows.aliases.get(key).cloned();
        let key = original.as_deref().unwrap_or(key);
        let written = rows.written.get(key).cloned();
        let written = written.or_else(|| rows.hidden_until(key).map(|_| None));
        drop(rows);
        match (written, &self.base) {
            (Some(value), _) => Ok(value.as_deref().map(found).is_some()),
            (None, Some(base)) => base.get(family, key, found),
            (None, None) => Ok(false),
        }
    }

    fn scan<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        let base = self.base.as_ref().map(|it| it.scan(family, from, until));
        let mut scan = LayeredScan {
            engine: self,
            family,
            until: until.map(Bytes::copy_from_slice),
            base: base.transpose()?,
            written: None,
        };
        scan.find_written(Bound::Included(from));
        scan.skip_hidden()?;
        Ok(Box::new(scan))
    }
}

impl Backend for Layered {
    fn snapshot(&self) -> Arc<dyn Read> {
        Arc::new(self.clone())
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), Fault> {
        batch.operations().for_each(|row| self.write_row(row));
        Ok(())
    }

    fn try_write(&self, batch: &WriteBatch) -> Result<bool, Fault> {
        self.write(batch).map(|()| true)
    }

    fn flush_at(&self, _: FlushPace) -> Result<(), Fault> {
        Ok(())
    }

    fn sizes(&self) -> Result<EngineSizes, Fault> {
        Ok(EngineSizes::default())
    }

    fn unflushed_bytes(&self) -> u64 {
        0
    }

    fn write_stalled(&self) -> bool {
        false
    }

    fn checkpoint(&self, _: &Path) -> Result<(), Fault> {
        Err(Fault::Backend("a replayed store has no files".to_owned()))
    }

    fn snapshots_held(&self) -> usize {
        Arc::strong_count(&self.written) - 1
    }
}

/// Merges the written rows with those of the base.
struct LayeredScan<'a> {
    engine: &'a Layered,
    family: Family,
    until: Option<Bytes>,
    base: Option<Box<dyn Scan + 'a>>,
    /// The next written row that isn't deleted.
    written: Option<(Bytes, Bytes)>,
}

impl LayeredScan<'_> {
    fn find_written(&mut self, from: Bound<&[u8]>) {
        let rows = self.engine.rows(self.family);
        self.written = rows
            .written
            .range::<[u8], _>((from, Bound::Unbounded))
            .take_while(|(key, _)| self.until.as_ref().is_none_or(|until| *key < until))
            .find_map(|(key, value)| Some((key.clone(), value.clone()?)));
    }

    /// Moves the base past rows that were replaced or deleted.
    fn skip_hidden(&mut self) -> Result<(), Fault> {
        let rows = self.engine.rows(self.family);
        while let Some(base) = &mut self.base
            && let Some((key, _)) = base.item()
        {
            if let Some(last) = rows.hidden_until(key) {
                base.seek(&[&last[..], &[0]].concat())?;
            } else if rows.written.contains_key(key) {
                base.advance()?;
            } else {
                break;
            }
        }
        Ok(())
    }
}

impl Scan for LayeredScan<'_> {
    fn item(&self) -> Option<(&[u8], &[u8])> {
        let base = self.base.as_ref().and_then(|base| base.item());
        let written = self
            .written
            .as_ref()
            .map(|(key, value)| (&key[..], &value[..]));
        base.into_iter().chain(written).min()
    }

    fn advance(&mut self) -> Result<(), Fault> {
        let Some((current, _)) = self.item() else {
            return Ok(());
        };
        if let Some((key, _)) = self.written.clone().filter(|(key, _)| &key[..] == current) {
            self.find_written(Bound::Excluded(&key[..]));
        } else if let Some(base) = &mut self.base {
            base.advance()?;
        }
        self.skip_hidden()
    }

    fn seek(&mut self, key: &[u8]) -> Result<(), Fault> {
        self.base.as_mut().map_or(Ok(()), |base| base.seek(key))?;
        self.find_written(Bound::Included(key));
        self.skip_hidden()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::{Memory, get_owned};

    /// The rows from `from` on, read once after a start there and once after a seek.
    fn scanned(read: &dyn Read, from: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut scan = read.scan(Family::Cur, from, Some(&[3])).unwrap();
        let mut rows = Vec::new();
        for _ in 0..2 {
            while let Some((key, value)) = scan.item() {
                rows.push((key.to_vec(), value.to_vec()));
                scan.advance().unwrap();
            }
            scan.seek(from).unwrap();
        }
        rows
    }

    /// Each of four keys is in the base or not, and is then kept, put or deleted.
    #[test]
    fn all_combinations_of_two_layers_read_as_one_store() {
        for combination in 0..6_u32.pow(4) {
            let (mut old, mut new) = (WriteBatch::default(), WriteBatch::default());
            for key in 0..4_u8 {
                let case = combination / 6_u32.pow(key.into()) % 6;
                if case >= 3 {
                    old.put(Family::Cur, &[key], b"old");
                }
                if case % 3 == 1 {
                    new.put(Family::Cur, &[key], b"new");
                } else if case % 3 == 2 {
                    new.delete(Family::Cur, &[key]);
                }
            }
            let plain = Memory::default();
            plain.write(&old).unwrap();
            let layered = Layered::new(Some(plain.snapshot()));
            layered.write(&new).unwrap();
            plain.write(&new).unwrap();
            for key in [[0], [1], [2], [3]] {
                assert_eq!(scanned(&layered, &key), scanned(&plain, &key));
                let get = |read: &dyn Read| get_owned(read, Family::Cur, &key).unwrap();
                assert_eq!(get(&layered), get(&plain));
            }
        }
    }
}
