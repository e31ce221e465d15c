//! Collects the changes of one log entry. They share a main revision, and get
//! sub-revisions in the order in which they are made.

mod spilling;

use super::{
    count::CountTable, current, digest, digest::DigestRecord, overlay::Pending,
    prefetched_keys::PrefetchedKeys, source::Source, visit::Values, writer::Writer,
};
use crate::{
    auth::AuthStore,
    cluster::ClusterState,
    error::Fault,
    event::{Change, Event, RevisionEvents, StateChange},
    ids::{LeaseId, Revision},
    lease::{self, LeaseInfo},
    limits::size,
    schema::{
        Family, meta,
        rows::{self, CurrentValue, Header, LogChange, LogRow, VerRow},
    },
    span::KeySpan,
};
use bytes::Bytes;
use prost::Message as _;
use std::{
    ops::{ControlFlow, Range},
    sync::Arc,
};
use sternpost_proto::internal::LeaseRecord;

/// The entry that is being applied.
pub(crate) struct WriteTxn<'w> {
    writer: &'w mut Writer,
    begin: i64,
    /// Empty once changes were spilled to files.
    events: Vec<Event>,
    /// The number of events, including those that are not kept.
    event_count: i64,
    changes: Vec<StateChange>,
    /// The memory that deletions and copied values may still take before they are spilled.
    room: usize,
    /// The first and the last key of each range that was deleted since the last spill.
    emptied: Vec<(Bytes, Bytes)>,
    /// Each version since the last spill that has the value of an older one, and that older one.
    copies: Vec<(Revision, Revision)>,
    /// The keys that existed in the prefetched range before this entry. Set by `prefetch`.
    prefetched: Option<PrefetchedKeys>,
    /// See [`crate::Entry::is_awaited`].
    pub is_awaited: bool,
}

/// The results of an entry.
pub(crate) struct Finished {
    pub revision: i64,
    pub events: Option<RevisionEvents>,
    pub omitted_events: usize,
    pub changes: Vec<StateChange>,
}

impl<'w> WriteTxn<'w> {
    /// Starts an entry at the current revision.
    pub(crate) fn begin(writer: &'w mut Writer) -> Self {
        let begin = writer.state.revision;
        Self {
            room: writer.spill_bytes,
            emptied: Vec::new(),
            copies: Vec::new(),
            writer,
            begin,
            events: Vec::new(),
            event_count: 0,
            changes: Vec::new(),
            prefetched: None,
            is_awaited: true,
        }
    }

    /// Prefetches the existing keys from `first` to `last`, both inclusive, for
    /// an entry that is about to look up many keys. Does nothing if the range
    /// may contain more than `keys_max` keys, or if they are too long for memory.
    pub(crate) fn prefetch(
        &mut self,
        (first, last): (&Bytes, &Bytes),
        keys_max: u64,
    ) -> Result<(), Fault> {
        let beyond = [last, [0].as_slice()].concat();
        let span = KeySpan::Range {
            from: first,
            until: Some(&beyond),
        };
        // The count table may include pending changes (applied, but not yet written to the engine),
        // while the scan below doesn't see them. That is harmless, because lookups check the
        // pending changes first.
        let counts = self.counts();
        if counts.count_at_most(span) > keys_max {
            return Ok(());
        }
        let (mut keys, mut bytes) = (Vec::new(), 0);
        let written = &*self.writer.backend;
        current::walk(written, Some(counts), span, Values::Skip, &mut |version| {
            keys.push(Bytes::copy_from_slice(version.key));
            bytes += version.key.len();
            Ok(if bytes <= self.writer.spill_bytes {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            })
        })?;
        self.prefetched = (bytes <= self.writer.spill_bytes).then(|| PrefetchedKeys {
            first: first.clone(),
            last: last.clone(),
            keys,
        });
        Ok(())
    }

    /// Completes the entry. The revision increases if any key has changed.
    pub(crate) fn finish(self) -> Finished {
        let revision = self.revision();
        self.writer.state.revision = revision;
        let omitted_events = self.event_count as usize - self.events.len();
        let events = (!self.events.is_empty()).then_some(RevisionEvents {
            revision,
            events: self.events,
        });
        Finished {
            revision,
            events,
            omitted_events,
            changes: self.changes,
        }
    }

    /// The revision that reads within this entry see. It increases by one as soon as the entry has
    /// changed a key.
    pub(crate) fn revision(&self) -> i64 {
        self.begin + i64::from(self.event_count > 0)
    }

    /// The revision before this entry.
    pub(crate) fn begin_revision(&self) -> i64 {
        self.begin
    }

    /// Continues at a later revision. The entry must not have changed a key.
    pub(crate) fn skip_to(&mut self, revision: i64) {
        assert!(self.event_count == 0 && revision > self.begin);
        self.begin = revision;
    }

    /// The writer, for changing state other than keys.
    pub(crate) fn writer(&mut self) -> &mut Writer {
        self.writer
    }

    /// The state other than keys and leases, including pending changes.
    pub(crate) fn cluster(&self) -> &ClusterState {
        &self.writer.cluster
    }

    /// The users and roles, including pending changes.
    pub(crate) fn auth(&self) -> &Arc<AuthStore> {
        &self.writer.cluster.auth
    }

    /// The state, including pending changes.
    pub(crate) fn pending(&self) -> Pending<'_> {
        self.writer
            .pending()
            .with_prefetched(self.prefetched.as_ref())
    }

    /// The count table (the number of live keys per key range) for the state that [`Self::pending`]
    /// returns.
    pub(crate) fn counts(&self) -> &CountTable {
        self.writer.counts.table()
    }

    /// The current state for range requests; `pending` must come from [`Self::pending`].
    pub(crate) fn source<'a>(&'a self, pending: &'a Pending<'a>) -> Source<'a> {
        Source {
            read: pending,
            revision: self.revision(),
            compact_revision: self.writer.state.compact_revision,
            jumps: &self.writer.cluster.jumps.made,
            counts: Some(self.counts()),
            page_counts: None,
        }
    }

    /// The state before the entry, for reads at an old revision. The caller
    /// must first write the pending changes of earlier entries to the engine.
    pub(crate) fn before(&self) -> Source<'_> {
        self.writer.written()
    }

    /// Records a change to state other than keys.
    pub(crate) fn changed(&mut self, change: StateChange) {
        self.changes.push(change);
    }

    /// Updates the state digest with a change that is not in the MVCC history, such as a change to
    /// a lease or an alarm.
    pub(crate) fn digest(&mut self, record: DigestRecord<'_>) {
        self.writer.state.digest = digest::record(self.writer.state.digest, record);
    }

    /// Writes a key. `old` is its current version, which the caller has read.
    pub(crate) fn put(&mut self, key: &Bytes, value: &Bytes, lease: i64, old: Option<Header>) {
        let revision = self.next_revision();
        let header = Header {
            create_revision: old.map_or(revision.main, |old| old.create_revision),
            modified: revision,
            version: old.map_or(1, |old| old.version.saturating_add(1)),
            lease,
        };
        self.put_version(key, value, &header, old);
        self.move_lease(key, old.map_or(0, |old| old.lease), lease);
        self.add_event(Event {
            revision,
            key: key.clone(),
            change: Change::Put {
                value: value.clone(),
                create_revision: header.create_revision,
                version: header.version,
                lease,
            },
            previous: old.map(|old| old.modified),
        });
    }

    /// Writes all rows of a version that replaces `old`.
    pub(crate) fn put_version(
        &mut self,
        key: &Bytes,
        value: &[u8],
        header: &Header,
        old: Option<Header>,
    ) {
        let current = CurrentValue::of(value);
        self.writer.overlay.put_current(key, header, |out| {
            rows::encode_current(out, header, current);
        });
        let change = LogChange::Put {
            create_revision: header.create_revision,
            version: header.version,
            lease: header.lease,
            value,
        };
        let position = self.log(
            header.modified,
            &LogRow {
                key,
                previous: old.map(|old| old.modified),
                change,
            },
        );
        if current == CurrentValue::InLog {
            let log_key = rows::log_key(header.modified);
            self.writer.overlay.index_log(&log_key, position);
        }
        match old {
            Some(old) => self.supersede(key, &old),
            None => self.writer.counts.created(key),
        }
    }

    /// Deletes a key whose current version is `old`.
    fn delete(&mut self, key: &Bytes, old: &Header) -> Result<(), Fault> {
        let revision = self.next_revision();
        size::count(self.writer, key, None)?;
        self.put_deletion(key, revision, Some(old))?;
        self.move_lease(key, old.lease, 0);
        self.add_event(Event {
            revision,
            key: key.clone(),
            change: Change::Delete,
            previous: Some(old.modified),
        });
        Ok(())
    }

    /// Writes all rows of a deletion. `old` is the deleted version, unless it has been compacted.
    pub(crate) fn put_deletion(
        &mut self,
        key: &Bytes,
        revision: Revision,
        old: Option<&Header>,
    ) -> Result<(), Fault> {
        self.writer.overlay.delete_current(key);
        self.log(
            revision,
            &LogRow {
                key,
                previous: old.map(|old| old.modified),
                change: LogChange::Delete,
            },
        );
        self.writer.overlay.batch().put_with(
            Family::Ver,
            |out| rows::put_ver_key(out, key, revision),
            |out| rows::encode_ver(out, VerRow::Tombstone),
        );
        let Some(old) = old else {
            return Ok(());
        };
        // After the tombstone, so that the rows of a deleted range are already in key order.
        self.supersede(key, old);
        self.writer.counts.deleted(key, revision.main)
    }

    fn next_revision(&self) -> Revision {
        Revision::new(self.begin + 1, self.event_count)
    }

    fn add_event(&mut self, event: Event) {
        self.event_count += 1;
        if !self.writer.has_spilled() {
            self.events.push(event);
        }
    }

    /// Writes a row of the history and adds it to the state digest. Returns the row's position in
    /// the write batch.
    pub(crate) fn log(&mut self, revision: Revision, row: &LogRow<'_>) -> Range<usize> {
        let key = rows::log_key(revision);
        let overlay = &mut self.writer.overlay;
        let value = overlay.put_log(&key, |out| rows::encode_log(out, row));
        // The row's key directly precedes its value in the batch, so one slice covers both.
        let both = overlay.changes().slice(value.start - key.len()..value.end);
        self.writer.state.digest = digest::event(self.writer.state.digest, both);
        value
    }

    /// Adds the replaced version to `ver`, the column family that indexes older versions.
    fn supersede(&mut self, key: &[u8], old: &Header) {
        let row = VerRow::Live {
            create_revision: old.create_revision,
            version: old.version,
        };
        self.writer.overlay.batch().put_with(
            Family::Ver,
            |out| rows::put_ver_key(out, key, old.modified),
            |out| rows::encode_ver(out, row),
        );
    }

    /// Detaches a key from the lease `from` and attaches it to `to`; 0 means no lease.
    pub(crate) fn move_lease(&mut self, key: &[u8], from: i64, to: i64) {
        if from == to {
            return;
        }
        if from != 0 {
            self.writer
                .overlay
                .delete_meta(&meta::lease_key(LeaseId(from), key));
        }
        if to != 0 {
            self.writer
                .overlay
                .put_meta(&meta::lease_key(LeaseId(to), key), &[]);
        }
    }

    /// Returns the header of a key's current version.
    pub(crate) fn header(&self, key: &[u8]) -> Result<Option<Header>, Fault> {
        current::header(&self.pending(), key)
    }

    /// A lease, if it exists.
    pub(crate) fn lease(&self, id: LeaseId) -> Result<Option<LeaseInfo>, Fault> {
        lease::get(&self.pending(), id)
    }

    /// Stores a new lease.
    pub(crate) fn add_lease(&mut self, lease: LeaseInfo) {
        self.writer.leases.growth += 1;
        self.put_lease(lease);
    }

    /// Stores a changed or imported lease.
    pub(crate) fn put_lease(&mut self, lease: LeaseInfo) {
        let record = LeaseRecord {
            ttl_secs: lease.ttl_secs,
            remaining_secs: lease.remaining_secs,
            granted_index: lease.granted_index,
        };
        self.writer
            .overlay
            .put_meta(&meta::lease(lease.id), &record.encode_to_vec());
        let LeaseInfo {
            id,
            ttl_secs,
            remaining_secs,
            granted_index: _,
        } = lease;
        self.digest(DigestRecord::Lease {
            id,
            ttl_secs,
            remaining_secs,
        });
    }

    /// Removes a lease. Its keys must already have been deleted.
    pub(crate) fn remove_lease(&mut self, id: LeaseId) {
        self.writer.leases.growth -= 1;
        self.writer.overlay.delete_meta(&meta::lease(id));
        self.digest(DigestRecord::LeaseRevoked { id });
        self.changed(StateChange::LeaseRevoked(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        backend::{Memory, get_owned},
        fixture::bytes,
    };

    #[test]
    fn a_medium_value_is_stored_once_and_can_be_read_at_once() {
        let mut writer = Writer::open(Arc::new(Memory::default())).unwrap();
        let value = Bytes::from(vec![7; 600]);
        let mut txn = WriteTxn::begin(&mut writer);
        txn.put(&bytes("k"), &value, 0, None);
        txn.finish();
        // First from the pending changes, then from the engine.
        for _ in 0..2 {
            let read = writer.pending();
            let row = get_owned(&read, Family::Cur, b"k").unwrap();
            assert!(row.unwrap().len() < value.len());
            let found = current::get(&read, b"k", Values::Load, |version| version.value == value);
            assert_eq!(found.unwrap(), Some(true));
            writer.write_out().unwrap();
        }
    }

    #[test]
    fn keys_are_prefetched_unless_the_range_may_contain_too_many() {
        let mut writer = Writer::open(Arc::new(Memory::default())).unwrap();
        let keys = ["a", "c", "e"].map(bytes);
        let mut txn = WriteTxn::begin(&mut writer);
        for key in &keys {
            txn.put(key, &Bytes::new(), 0, None);
        }
        txn.finish();
        writer.write_out().unwrap();
        for (keys_max, expected) in [(2, None), (3, Some(&keys[..])), (4, Some(&keys[..]))] {
            let mut txn = WriteTxn::begin(&mut writer);
            txn.prefetch((&keys[0], &keys[2]), keys_max).unwrap();
            let found = txn.prefetched.as_ref().map(|found| found.keys.as_slice());
            assert_eq!(found, expected, "at most {keys_max}");
        }
        writer.spill_bytes = 1;
        let mut txn = WriteTxn::begin(&mut writer);
        txn.prefetch((&keys[0], &keys[2]), 4).unwrap();
        assert!(txn.prefetched.is_none());
    }
}
