//! Builds a store from etcd's data: history rows, leases, alarms, users and roles.
//!
//! Used for restoring a snapshot, for migrating a data directory, and for
//! migrating from a running cluster. In the last case, the source cluster keeps
//! changing: leases, users and compactions may be updated between rows.
//!
//! Members that import the same data get the same state and the same state digest (a rolling
//! checksum that members compare to detect divergence). The caller must never use a store whose
//! import is incomplete.
//!
//! An interrupted import can be resumed. The storage engine reopens at its last flush, which
//! contains all rows up to some revision. The caller passes in all rows again, and the importer
//! skips the rows that are already stored.

mod archive;
mod limits;
mod raise;
mod restored;

pub use restored::Restored;

use crate::{
    backend::{self, Backend, FlushPace, Read, Reclaim},
    cluster,
    error::Fault,
    ids::{LeaseId, LogMark, MemberId, Revision},
    lease::{self, LeaseInfo},
    mvcc::{
        compaction, current,
        digest::{self, DigestRecord},
        write_txn::WriteTxn,
        writer::Writer,
    },
    options::{Compression, StorageOptions},
    read::ReadView,
    schema::{
        Family, etcd,
        meta::{self, TakeoverTerms},
        rows::{Header, LogChange, LogRow, decode_log_key, log_key},
    },
};
use bytes::Bytes;
use prost::Message as _;
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::AtomicU64},
};
use sternpost_proto::{
    etcdserverpb::AlarmMember,
    internal::{
        AuthStatusRecord, MemberRecord, RevisionJump, RoleRecord, StoredMembership, UserRecord,
    },
    sternpostpb::LimitRule,
};

/// Pending rows are written when they reach this size.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// RocksDB moves the first few files of a store to the last level without compressing them again. Up
/// to this size of the store, that matters enough to rewrite the whole history.
const REWRITTEN_BYTES_MAX: u64 = 128 << 20;

/// A store that is being built.
pub struct Importer {
    writer: Writer,
    leases: BTreeSet<LeaseId>,
    /// The keys of the imported auth rows in the column family `meta`.
    auth: BTreeSet<Vec<u8>>,
    /// The revision of the newest row so far.
    last: Option<Revision>,
    /// The revision of the last row written by an earlier, interrupted import.
    kept: Option<Revision>,
    /// The revision of the last row without a key. A revision bump (see `bump`) writes such a row.
    /// HashKV treats these rows as versions of an empty key.
    bumped: Option<Revision>,
    /// The jumps among the rows so far.
    jumps: Vec<RevisionJump>,
    /// Set for a store that is restored, and so has no etcd members.
    restored: Option<Restored>,
    /// Whether the store uses zstd, which only the last level of its files gets.
    uses_zstd: bool,
    /// The rules of `sternpost limit`, which are stored once the keys are complete.
    rules: Vec<LimitRule>,
}

impl Importer {
    /// Creates a store at the path of `options`, which must not contain a store yet.
    pub fn create(options: &StorageOptions) -> Result<Self, Fault> {
        let importer = Self::open(options)?;
        match importer.writer.state.applied {
            None => Ok(importer),
            Some(_) => Err(Fault::Backend(format!(
                "{} already contains data",
                options.path.display()
            ))),
        }
    }

    /// Opens the store of an interrupted import, or creates a new one. Returns
    /// `None` if the earlier import had already finished. The state digest of a resumed store can't
    /// be compared with the digests of other members, so the caller must call
    /// [`Self::mark_digest_local`].
    pub fn resume(options: &StorageOptions) -> Result<Option<Self>, Fault> {
        let importer = Self::open(options)?;
        let is_finished = importer.writer.state.applied.is_some();
        Ok((!is_finished).then_some(importer))
    }

    fn open(options: &StorageOptions) -> Result<Self, Fault> {
        Ok(Self {
            uses_zstd: options.compression == Some(Compression::Zstd),
            ..Self::on(backend::open(options)?)?
        })
    }

    pub(crate) fn on(backend: Arc<dyn Backend>) -> Result<Self, Fault> {
        Ok(Self {
            kept: newest_row(&*backend)?,
            writer: Writer::open(backend)?,
            leases: BTreeSet::new(),
            auth: BTreeSet::new(),
            last: None,
            bumped: None,
            jumps: Vec::new(),
            restored: None,
            uses_zstd: false,
            rules: Vec::new(),
        })
    }

    /// Adds or updates a lease. Call this before adding the history rows of the lease's keys: as in
    /// etcd, a key is attached only to an existing lease.
    pub fn lease(&mut self, lease: LeaseInfo) -> Result<(), Fault> {
        self.leases.insert(lease.id);
        WriteTxn::begin(&mut self.writer).put_lease(lease);
        self.write_if_full()
    }

    /// Removes a revoked lease. Returns false and changes nothing if the lease
    /// still has keys: the rows that delete them must be added first.
    pub fn end_lease(&mut self, id: LeaseId) -> Result<bool, Fault> {
        let has_keys = lease::each_key(&self.writer.pending(), id, &mut |_| Err(SearchEnd::Key));
        match has_keys {
            Err(SearchEnd::Key) => return Ok(false),
            Err(SearchEnd::Fault(fault)) => return Err(fault),
            Ok(()) => {}
        }
        self.leases.remove(&id);
        WriteTxn::begin(&mut self.writer).remove_lease(id);
        Ok(true)
    }

    /// Adds an active alarm.
    pub fn alarm(&mut self, alarm: AlarmMember) {
        let key = meta::alarm(alarm.member_id, alarm.alarm);
        let record = DigestRecord::Alarm {
            member: alarm.member_id,
            kind: alarm.alarm,
            raised: true,
        };
        self.put(&key, &[], record);
    }

    /// Sets the authentication status.
    pub fn auth_status(&mut self, status: &AuthStatusRecord) {
        self.put_auth(meta::AUTH, &status.encode_to_vec());
    }

    /// Adds a user.
    pub fn user(&mut self, name: &str, user: &UserRecord) {
        self.put_auth(&meta::user(name), &user.encode_to_vec());
    }

    /// Adds a role.
    pub fn role(&mut self, name: &str, role: &RoleRecord) {
        self.put_auth(&meta::role(name), &role.encode_to_vec());
    }

    /// Marks the state digest as specific to this member, because each member's
    /// import ends at a different log entry. The digest can't be compared until
    /// the next `DigestBase` command resets it. `takeover_terms` holds the terms of the last
    /// committed entry and of the last entry in etcd's raft log.
    pub fn mark_digest_local(&mut self, takeover_terms: TakeoverTerms) {
        let overlay = &mut self.writer.overlay;
        overlay.put_meta(meta::ETCD_MEMBERS, crate::EtcdMembers::FOLLOWED_ROW);
        overlay.put_meta(meta::TAKEOVER_TERMS, &takeover_terms.encode());
    }

    /// Adds the attributes that a member has published.
    pub fn attributes(&mut self, member: MemberId, published: &MemberRecord) {
        let row = published.encode_to_vec();
        let key = meta::attributes(member);
        let record = DigestRecord::Attributes {
            member,
            record: &row,
        };
        self.put(&key, &row, record);
    }

    /// Adds a removed member. Its ID must never be reused.
    pub fn removed_member(&mut self, member: MemberId) {
        self.writer.overlay.put_meta(&meta::removed(member), &[]);
    }

    /// Sets the cluster version.
    pub fn cluster_version(&mut self, version: &str) {
        let record = DigestRecord::ClusterVersion(version);
        self.put(meta::CLUSTER_VERSION, version.as_bytes(), record);
    }

    /// Removes all users and roles and the authentication status. The caller
    /// then adds the new ones.
    pub fn clear_auth(&mut self) {
        for key in std::mem::take(&mut self.auth) {
            self.writer.overlay.delete_meta(&key);
            let record = DigestRecord::Auth {
                key: &key,
                row: None,
            };
            self.writer.state.digest = digest::record(self.writer.state.digest, record);
        }
    }

    fn put_auth(&mut self, key: &[u8], row: &[u8]) {
        self.auth.insert(key.to_vec());
        let record = DigestRecord::Auth {
            key,
            row: Some(row),
        };
        self.put(key, row, record);
    }

    fn put(&mut self, key: &[u8], row: &[u8], record: DigestRecord<'_>) {
        self.writer.overlay.put_meta(key, row);
        self.writer.state.digest = digest::record(self.writer.state.digest, record);
    }

    /// Adds a row of etcd's bucket `key`. Rows must be added in order.
    pub fn history_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), Fault> {
        let Some((revision, row)) = etcd::decode(key, value) else {
            return Err(invalid(key, "not a valid row of etcd's history"));
        };
        if self.last.is_some_and(|last| revision <= last) {
            return Err(invalid(key, "rows are out of order"));
        }
        if self.kept.is_some_and(|kept| revision <= kept) {
            self.last = Some(revision);
            if row.key.is_empty() {
                self.bumped = (row.change == LogChange::Bump).then_some(revision);
            }
            return Ok(());
        }
        self.add(revision, &row)?;
        self.write_if_full()
    }

    fn add(&mut self, revision: Revision, row: &LogRow<'_>) -> Result<(), Fault> {
        if row.key.is_empty() {
            self.add_bump(revision, row);
            return Ok(());
        }
        self.last = Some(revision);
        let key = Bytes::copy_from_slice(row.key);
        let old = current::header(&self.writer.pending(), &key)?;
        let attached = |lease: i64| {
            if self.leases.contains(&LeaseId(lease)) {
                lease
            } else {
                0
            }
        };
        let before = old.map_or(0, |old| attached(old.lease));
        let mut txn = WriteTxn::begin(&mut self.writer);
        match row.change {
            LogChange::Put {
                create_revision,
                version,
                lease,
                value,
            } => {
                let header = Header {
                    create_revision,
                    modified: revision,
                    version,
                    lease,
                };
                txn.put_version(&key, value, &header, old);
                txn.move_lease(&key, before, attached(lease));
            }
            LogChange::Delete | LogChange::Bump => {
                txn.put_deletion(&key, revision, old.as_ref())?;
                txn.move_lease(&key, before, 0);
            }
        }
        Ok(())
    }

    /// Adds the row that a revision bump writes. It has no key, so it is stored only in the
    /// history.
    fn add_bump(&mut self, revision: Revision, row: &LogRow<'_>) {
        let (from, to) = (self.revision(), revision.main);
        self.jumps.push(RevisionJump { from, to });
        self.last = Some(revision);
        let previous = self.bumped.take();
        self.bumped = (row.change == LogChange::Bump).then_some(revision);
        WriteTxn::begin(&mut self.writer).log(revision, &LogRow { previous, ..*row });
    }

    /// Raises the store's revision by `by`, by adding a revision that changes no key. Returns the
    /// new revision. This implements etcd's `--bump-revision`, which keeps the restored store from
    /// reusing revisions that clients saw before the restore.
    pub fn bump(&mut self, by: i64) -> Result<i64, Fault> {
        let last = self.last.unwrap_or_default();
        let main = last.main.checked_add(by);
        let main = main.filter(|main| by > 0 && *main <= etcd::NUMBER_MAX);
        let main = main.ok_or_else(|| Fault::Backend(format!("can't bump revision by {by}")))?;
        let row = LogRow {
            key: &[],
            previous: None,
            change: LogChange::Bump,
        };
        self.add(Revision::new(main, 0), &row)?;
        Ok(main)
    }

    /// The last revision that an interrupted import wrote. Some rows of that revision may be
    /// missing.
    pub fn kept(&self) -> Option<i64> {
        self.kept.map(|kept| kept.main)
    }

    /// The newest revision; 1 if there is none.
    pub fn revision(&self) -> i64 {
        self.last.map_or(1, |last| last.main)
    }

    /// Returns a view of the keys as if the import ended here, compacted as in
    /// [`Self::finish`]. The view doesn't contain users, alarms or members.
    pub fn view(&mut self, compactions: (i64, i64)) -> Result<Arc<ReadView>, Fault> {
        self.set_compaction(compactions);
        self.writer.write_out()?;
        // The import may go on in the middle of a revision, which outdates its counts.
        self.writer.page_counts = Arc::default();
        Ok(Arc::new(ReadView::of(
            &self.writer,
            &Arc::new(AtomicU64::new(0)),
        )))
    }

    /// Deletes the rows that are obsolete after the scheduled compaction.
    /// `compactions` has the same meaning as in [`Self::finish`].
    pub fn delete_compacted(&mut self, compactions: (i64, i64)) -> Result<(), Fault> {
        self.set_compaction(compactions);
        self.writer.write_out()?;
        while !compaction::step(&mut self.writer, compaction::OFFLINE_STEP_ROWS)?.done {}
        Ok(())
    }

    /// Makes everything imported so far durable, so that the final flush has little to do.
    pub fn flush(&mut self) -> Result<(), Fault> {
        self.writer.write_out()?;
        self.writer.backend.flush()
    }

    /// Sets the store's current revision, its compact revision, and the progress of the compaction.
    fn set_compaction(&mut self, (finished, scheduled): (i64, i64)) {
        let newest = self.revision();
        let state = &mut self.writer.state;
        state.compact_revision = scheduled.max(finished).max(-1);
        state.revision = newest.max(state.compact_revision).max(1);
        state.finished_compaction = finished.max(-1);
        state.compaction_position = Revision::new(finished.max(0), 0);
    }

    /// Completes the store, and makes it durable. Returns the state digest,
    /// which identifies the imported data.
    ///
    /// - `compactions`: the revisions of the last finished compaction (-1 for none) and of the last
    ///   scheduled compaction. A compaction is finished when its obsolete rows have been deleted.
    /// - `applied`: the log entry that the data corresponds to.
    /// - `membership`: an encoded `internal::StoredMembership`.
    pub fn finish(
        mut self,
        compactions: (i64, i64),
        applied: LogMark,
        membership: &Bytes,
    ) -> Result<u32, Fault> {
        self.set_compaction(compactions);
        self.store_limits()?;
        self.store_restored();
        let state = &mut self.writer.state;
        let revision = state.compact_revision;
        state.digest = digest::record(state.digest, DigestRecord::Compaction { revision });
        state.applied = Some(applied);
        let stored = StoredMembership::decode(membership.clone());
        let stored = stored.map_err(|error| invalid(meta::MEMBERSHIP, &error.to_string()))?;
        let record = cluster::without_names(stored);
        self.put(
            meta::MEMBERSHIP,
            membership,
            DigestRecord::Membership(&record),
        );
        self.flush()?;
        if self.uses_zstd {
            self.compress()?;
        }
        Ok(self.writer.state.digest)
    }

    /// Compresses the newest files of the history like the others.
    fn compress(&self) -> Result<(), Fault> {
        let backend = &self.writer.backend;
        let goal = if backend.sizes()?.data_bytes <= REWRITTEN_BYTES_MAX {
            Reclaim::Compress
        } else {
            Reclaim::Garbage { tolerated_bytes: 0 }
        };
        match backend.reclaim(goal, FlushPace::Full) {
            // The store is complete without it.
            Err(Fault::DiskFull(_)) => Ok(()),
            result => result,
        }
    }

    fn write_if_full(&mut self) -> Result<(), Fault> {
        if self.writer.overlay.changes().bytes() < BATCH_BYTES_MAX {
            return Ok(());
        }
        self.writer.write_out()
    }
}

/// Finds the newest row of the history by binary search, because the engine only iterates forwards.
fn newest_row(read: &dyn Read) -> Result<Option<Revision>, Fault> {
    let from = |main| {
        let key = log_key(Revision::new(main, 0));
        read.scan(Family::Log, &key, None)
    };
    if from(0)?.item().is_none() {
        return Ok(None);
    }
    // Invariant: there is a row at or after `low`, and none at or after `high`.
    let (mut low, mut high) = (0, i64::MAX);
    while high - low > 1 {
        let middle = low + (high - low) / 2;
        match from(middle)?.item() {
            Some(_) => low = middle,
            None => high = middle,
        }
    }
    let (mut rows, mut newest) = (from(low)?, None);
    while let Some((key, _)) = rows.item() {
        newest = Some(decode_log_key(key)?);
        rows.advance()?;
    }
    Ok(newest)
}

/// The reason why the search for a key attached to a lease stopped.
enum SearchEnd {
    Key,
    Fault(Fault),
}

impl From<Fault> for SearchEnd {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

fn invalid(key: &[u8], detail: &str) -> Fault {
    Fault::Corrupt {
        place: format!("row {}", hex::encode(key)),
        detail: detail.to_owned(),
    }
}

#[cfg(test)]
mod tests;
