//! Deletes or copies any number of keys in bounded memory (ADR 0046).
//!
//! The keys are read and changed in parts. After each full part, the writer spills the pending changes
//! to files. The entry then keeps no events, and watchers read them from the history.

use super::WriteTxn;
use crate::{
    error::Fault,
    ids::{LeaseId, Revision},
    lease,
    mvcc::{
        count::SortedDeletion,
        current,
        visit::{Values, Version},
    },
    read::DELETION_COPIES,
    schema::{Family, corrupt, meta, rows::Header},
    span::KeySpan,
};
use bytes::Bytes;
use std::ops::ControlFlow;

/// The memory of a pending row besides its key, with its share of the event.
const ROW_BYTES: usize = 80;
/// A pending value is in its row and in its event.
const VALUE_COPIES: usize = 2;

impl WriteTxn<'_> {
    /// Deletes the keys of a range in key order, and returns their number. Each version is passed to
    /// `found` first.
    pub(crate) fn delete_range(
        &mut self,
        key: &Bytes,
        range_end: &[u8],
        values: Values,
        mut found: impl FnMut(&Bytes, &Version<'_>),
    ) -> Result<i64, Fault> {
        let (mut from, first_event) = (key.clone(), self.next_revision());
        let mut part_end: Option<Bytes> = None;
        loop {
            let (mut part, mut room) = (Vec::new(), self.room);
            let (span, counts) = (KeySpan::new(&from, range_end), Some(self.counts()));
            current::walk(&self.pending(), counts, span, values, &mut |version| {
                let key = Bytes::copy_from_slice(version.key);
                found(&key, &version);
                part.push((key, version.header));
                Ok(take_room(&mut room, version.key))
            })?;
            for (key, header) in &part {
                self.delete(key, header)?;
            }
            // The size of a request limits the number of single keys.
            if let (KeySpan::Range { .. }, Some((first, _)), Some((last, _))) =
                (span, part.first(), part.last())
            {
                // The parts overlap, so that they are remembered as one range.
                let first = part_end
                    .replace(last.clone())
                    .unwrap_or_else(|| first.clone());
                self.emptied.push((first, last.clone()));
                self.room = room;
                if room == 0 {
                    self.spill()?;
                    from = after(last);
                    continue;
                }
            }
            return Ok(self.end_deletion(first_event));
        }
    }

    /// Deletes the keys of a lease in key order. They must be the entry's only changes to keys.
    pub(crate) fn delete_attached(&mut self, id: LeaseId) -> Result<(), Fault> {
        let (mut from, first_event) = (Bytes::new(), self.next_revision());
        loop {
            let (mut part, mut room) = (Vec::new(), self.room);
            lease::each_key_from(&self.pending(), id, &from, &mut |key| {
                part.push(Bytes::copy_from_slice(key));
                Ok::<_, Fault>(take_room(&mut room, key))
            })?;
            let last = part.last().filter(|_| room == 0);
            if last.is_some() && self.event_count == 0 {
                // Scattered deletions can't be read back once they are spilled. The keys of earlier
                // entries may have overfilled a count block, whose split would read them.
                self.writer.write_out()?;
            }
            for key in &part {
                let header = self.header(key)?.ok_or_else(|| {
                    let row = meta::lease_key(id, key);
                    corrupt(Family::Meta, &row, "the attached key does not exist")
                })?;
                self.delete(key, &header)?;
            }
            let Some(last) = last else {
                self.end_deletion(first_event);
                return Ok(());
            };
            self.writer.spill_unread()?;
            self.begin_part();
            from = after(last);
        }
    }

    /// Like [`Self::put`], for the value of the version `old`.
    pub(crate) fn put_copy(
        &mut self,
        key: &Bytes,
        value: &Bytes,
        lease: i64,
        old: Header,
    ) -> Result<(), Fault> {
        // Before the put, so that a single one never waits for files.
        if self.room == 0 {
            self.spill()?;
        }
        self.copies.push((self.next_revision(), old.modified));
        self.put(key, value, lease, Some(old));
        let bytes = rows_bytes(key) + VALUE_COPIES * value.len();
        self.room = self.room.saturating_sub(bytes);
        Ok(())
    }

    /// Records that the events from `first` on have deleted keys in order. Returns their number.
    fn end_deletion(&mut self, first: Revision) -> i64 {
        let keys = self.event_count - first.sub;
        (self.writer.counts).deleted_in_order(SortedDeletion { first, keys });
        keys
    }

    fn spill(&mut self) -> Result<(), Fault> {
        self.writer.spill(&self.emptied, &self.copies)?;
        self.emptied.clear();
        self.copies.clear();
        self.begin_part();
        Ok(())
    }

    fn begin_part(&mut self) {
        self.room = self.writer.spill_bytes;
        if self.writer.has_spilled() {
            self.events = Vec::new();
            // The list lacks the new keys of this entry, which have left the overlay.
            self.prefetched = None;
        }
    }
}

/// The memory of the pending rows of a key, without its value.
fn rows_bytes(key: &[u8]) -> usize {
    DELETION_COPIES as usize * (key.len() + ROW_BYTES)
}

/// Subtracts the memory for the deletion of a key. Breaks if none is left.
fn take_room(room: &mut usize, key: &[u8]) -> ControlFlow<()> {
    *room = room.saturating_sub(rows_bytes(key));
    match room {
        0 => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    }
}

/// The smallest key that is greater than `key`.
fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

#[cfg(test)]
mod tests;
