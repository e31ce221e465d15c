//! Deletes any number of keys in bounded memory (ADR 0046).
//!
//! The keys are read and deleted in parts. After each full part, the writer spills the pending changes
//! to files. The entry then keeps no events, and watchers read them from the history.

use super::WriteTxn;
use crate::{
    error::Fault,
    ids::LeaseId,
    lease,
    mvcc::{
        current,
        visit::{Values, Version},
    },
    read::DELETION_COPIES,
    schema::{Family, corrupt, meta},
    span::KeySpan,
};
use bytes::Bytes;
use std::ops::ControlFlow;

/// The memory of a pending row besides its key, with its share of the event.
const ROW_BYTES: usize = 80;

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
        let (mut from, count_before) = (key.clone(), self.event_count);
        loop {
            let (mut part, mut room) = (Vec::new(), self.deletion_room);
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
                self.emptied.push((first.clone(), last.clone()));
                self.deletion_room = room;
                if room == 0 {
                    self.writer.spill(&std::mem::take(&mut self.emptied))?;
                    self.begin_part();
                    from = after(last);
                    continue;
                }
            }
            return Ok(self.event_count - count_before);
        }
    }

    /// Deletes the keys of a lease in key order. They must be the entry's only changes to keys.
    pub(crate) fn delete_attached(&mut self, id: LeaseId) -> Result<(), Fault> {
        let mut from = Bytes::new();
        loop {
            let (mut part, mut room) = (Vec::new(), self.deletion_room);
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
                return Ok(());
            };
            self.writer.spill_unread()?;
            self.begin_part();
            from = after(last);
        }
    }

    fn begin_part(&mut self) {
        self.deletion_room = self.writer.spill_bytes;
        if self.writer.has_spilled() {
            self.events = Vec::new();
            // The list lacks the new keys of this entry, which have left the overlay.
            self.prefetched = None;
        }
    }
}

/// Subtracts the memory for the deletion of a key. Breaks if none is left.
fn take_room(room: &mut usize, key: &[u8]) -> ControlFlow<()> {
    *room = room.saturating_sub(DELETION_COPIES as usize * (key.len() + ROW_BYTES));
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
