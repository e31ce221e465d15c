//! A consistent state of the store.

use super::wire::{self, EncodedResponse, Grow, Growth};
use crate::{
    auth::{AuthInfo, AuthStore, Rights},
    backend::Read,
    cluster::ClusterState,
    error::{Fault, ReadError, Rejection},
    etcd_rules::EtcdMembers,
    event::{Event, RevisionEvents},
    ids::{LeaseId, LogMark, MemberId},
    lease::{self, LeaseCount, LeaseInfo},
    mvcc::{
        compaction::{self, CompactionPlan},
        compare::{self, TxnPath},
        count::CountTable,
        history,
        page_counts::PageCounts,
        range::revision_header,
        source::Source,
        writer::Writer,
    },
    schema::{
        Family,
        meta::{self, StateRow, TakeoverTerms},
    },
    span::KeySpan,
};
use bytes::Bytes;
use std::ops::ControlFlow;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use sternpost_proto::{
    etcdserverpb::{self as pb, request_op::Request, response_op::Response},
    internal::MemberRecord,
    mvccpb,
};

/// A consistent state of the store: a snapshot with its revision, its table of key counts, its
/// members and its users. Immutable.
pub struct ReadView {
    snapshot: Arc<dyn Read>,
    state: StateRow,
    counts: CountTable,
    page_counts: Arc<PageCounts>,
    cluster: ClusterState,
    leases: LeaseCount,
    live_views: Arc<AtomicU64>,
}

impl Drop for ReadView {
    fn drop(&mut self) {
        self.live_views.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ReadView {
    /// Creates the view of everything that `writer` has written, and increases `live_views`.
    pub(crate) fn of(writer: &Writer, live_views: &Arc<AtomicU64>) -> Self {
        live_views.fetch_add(1, Ordering::Relaxed);
        Self {
            snapshot: writer.backend.snapshot(),
            state: writer.state,
            counts: writer.counts.table().clone(),
            page_counts: writer.page_counts.clone(),
            cluster: writer.cluster.clone(),
            leases: writer.leases.clone(),
            live_views: live_views.clone(),
        }
    }

    /// Returns a view of the same state that reads through `wrap(snapshot)`, for example to charge
    /// reads to a budget.
    pub(super) fn wrap_snapshot(&self, wrap: impl FnOnce(Arc<dyn Read>) -> Arc<dyn Read>) -> Self {
        self.live_views.fetch_add(1, Ordering::Relaxed);
        Self {
            snapshot: wrap(self.snapshot.clone()),
            state: self.state,
            counts: self.counts.clone(),
            page_counts: self.page_counts.clone(),
            cluster: self.cluster.clone(),
            leases: self.leases.clone(),
            live_views: self.live_views.clone(),
        }
    }

    /// The state for range requests.
    pub(crate) fn source(&self) -> Source<'_> {
        Source {
            read: &*self.snapshot,
            revision: self.state.revision,
            compact_revision: self.state.compact_revision,
            jumps: &self.cluster.jumps.made,
            counts: Some(&self.counts),
            page_counts: Some(&self.page_counts),
        }
    }

    /// The revisions and the state digest.
    pub(super) fn state(&self) -> &StateRow {
        &self.state
    }

    /// The state other than keys and leases.
    pub(crate) fn cluster(&self) -> &ClusterState {
        &self.cluster
    }

    /// The stored rows.
    pub(crate) fn snapshot(&self) -> &dyn Read {
        &*self.snapshot
    }

    /// The current revision; 1 on a new store.
    pub fn revision(&self) -> i64 {
        self.state.revision
    }

    /// The compact revision; -1 if there was no compaction.
    pub fn compact_revision(&self) -> i64 {
        self.state.compact_revision
    }

    /// The last applied entry.
    pub fn applied(&self) -> Option<LogMark> {
        self.state.applied
    }

    /// The rolling digest of all applied entries.
    pub fn state_digest(&self) -> u32 {
        self.state.digest
    }

    /// Whether members that have applied the same entries have the same [`Self::state_digest`]. A
    /// migration from etcd ends at a different entry on each member. So after a migration, this is
    /// false until the leader's `DigestBase` command, which resets the digest on all members, is
    /// applied.
    pub fn digest_is_comparable(&self) -> bool {
        self.etcd_members() == EtcdMembers::None
    }

    /// Whether etcd members may apply the same log.
    pub fn etcd_members(&self) -> EtcdMembers {
        self.cluster.etcd_members
    }

    /// The terms at which etcd's raft log ended, if the data was migrated from etcd. At first, they
    /// describe the log that this member migrated. Once the leader's `DigestBase` is applied (see
    /// [`Self::digest_is_comparable`]), they describe the log that the leader migrated.
    pub fn takeover_terms(&self) -> Option<TakeoverTerms> {
        self.cluster.takeover_terms
    }

    /// Whether all rows that are obsolete at the compact revision have been deleted.
    pub fn compaction_finished(&self) -> bool {
        self.state.finished_compaction >= self.state.compact_revision
    }

    /// Finds the rows for the next step of the compaction, at most `rows_max`. This may read several
    /// MiB from disk.
    pub fn plan_compaction(&self, rows_max: usize) -> Result<CompactionPlan, Fault> {
        compaction::plan(self.snapshot(), &self.state, rows_max)
    }

    /// Whether the history still has every change after `revision`. Compactions delete changes that
    /// later ones have superseded.
    pub fn has_every_change_after(&self, revision: i64) -> bool {
        self.state.compaction_position.main <= revision
    }

    /// Answers a range request. The response has no header. The caller must have checked that the
    /// sort options are known and that the key isn't empty. This function checks the revision.
    pub fn range(&self, request: &pb::RangeRequest) -> Result<pb::RangeResponse, ReadError> {
        self.source().range(request)
    }

    /// Like [`Self::range`], but appends the encoded fields of the response to `answer`, without
    /// the header. With `grow`, the caller can limit the memory of a long read, and throttle it.
    pub fn encode_range(
        &self,
        request: &pb::RangeRequest,
        answer: &mut EncodedResponse,
        grow: &mut Grow<'_>,
    ) -> Result<(), ReadError> {
        let mut sink = wire::GrowingSink { answer, grow };
        let found = self.source().range_into(request, &mut sink)?;
        answer.put_message(&wire::tail(found));
        Ok(())
    }

    /// Executes a read-only transaction, including its conditions. The response has no outer
    /// header.
    pub fn read_txn(&self, request: &pb::TxnRequest) -> Result<pb::TxnResponse, ReadError> {
        let source = self.source();
        let mut path = TxnPath::decide(&source, request)?;
        self.check_txn(&source, request, &mut path)?;
        path.rewind();
        self.execute_txn(&source, request, &mut path)
    }

    /// Like [`Self::read_txn`], but appends the encoded fields of the response to `answer`, without
    /// the header. The transaction must not contain nested transactions. Returns the number of
    /// range requests that were executed. `grow` is called as in [`Self::encode_range`].
    pub fn encode_read_txn(
        &self,
        request: &pb::TxnRequest,
        answer: &mut EncodedResponse,
        grow: &mut Grow<'_>,
    ) -> Result<usize, ReadError> {
        let source = self.source();
        let mut path = TxnPath::decide(&source, request)?;
        self.check_txn(&source, request, &mut path)?;
        path.rewind();
        let succeeded = path.step();
        answer.put_message(&pb::TxnResponse {
            succeeded,
            ..Default::default()
        });
        let operations = compare::branch(request, succeeded);
        for operation in operations {
            let Some(Request::RequestRange(range)) = &operation.request else {
                return Err(Rejection::KeyNotFound.into());
            };
            let header = Some(revision_header(source.revision));
            let mut inner = EncodedResponse::new(&pb::RangeResponse {
                header,
                ..Default::default()
            });
            self.encode_range(range, &mut inner, &mut |bytes| grow(answer.bytes() + bytes))?;
            answer.put_operation(inner);
            if answer.report(0, grow) == Growth::Stop {
                break;
            }
        }
        Ok(operations.len())
    }

    fn check_txn(
        &self,
        source: &Source<'_>,
        txn: &pb::TxnRequest,
        path: &mut TxnPath,
    ) -> Result<(), ReadError> {
        for operation in compare::branch(txn, path.step()) {
            match &operation.request {
                Some(Request::RequestRange(range)) => compare::check_range(source, range)?,
                Some(Request::RequestTxn(nested)) => self.check_txn(source, nested, path)?,
                // Not expected: a transaction with writes is proposed as a log entry, and is never
                // passed to this function.
                _ => return Err(Rejection::KeyNotFound.into()),
            }
        }
        Ok(())
    }

    fn execute_txn(
        &self,
        source: &Source<'_>,
        txn: &pb::TxnRequest,
        path: &mut TxnPath,
    ) -> Result<pb::TxnResponse, ReadError> {
        let succeeded = path.step();
        let mut responses = Vec::new();
        for operation in compare::branch(txn, succeeded) {
            let response = match &operation.request {
                Some(Request::RequestRange(range)) => {
                    let mut answer = source.range(range)?;
                    answer.header = Some(revision_header(source.revision));
                    Some(Response::ResponseRange(answer))
                }
                Some(Request::RequestTxn(nested)) => {
                    let mut answer = self.execute_txn(source, nested, path)?;
                    answer.header = Some(pb::ResponseHeader::default());
                    Some(Response::ResponseTxn(answer))
                }
                _ => None,
            };
            responses.push(pb::ResponseOp { response });
        }
        Ok(pb::TxnResponse {
            header: None,
            succeeded,
            responses,
        })
    }

    /// The number of live keys in `[key, range_end)`; `range_end` is interpreted as in a range
    /// request.
    pub fn count(&self, key: &[u8], range_end: &[u8]) -> Result<i64, Fault> {
        self.source()
            .count(KeySpan::new(key, range_end), self.state.revision)
    }

    /// An upper bound for the number of live keys in `[key, range_end)`. It exceeds the exact count
    /// by at most about a thousand. Doesn't read the store.
    pub fn count_at_most(&self, key: &[u8], range_end: &[u8]) -> u64 {
        self.counts.count_at_most(KeySpan::new(key, range_end))
    }

    /// The number of live keys in the store, from the count table.
    pub fn keys_total(&self) -> i64 {
        self.counts.total() as i64
    }

    /// Returns the events of consecutive revisions, starting at `from`. Stops once `revisions_max`
    /// or `bytes_max` is reached, but never in the middle of a revision. The result is empty if
    /// `from` is after the current revision. Rejected with `Compacted` if `from` is before the
    /// compact revision.
    ///
    /// A revision that takes several MiB, and more than `bytes_max`, is listed without events and
    /// ends the result. [`Self::revision_part`] reads such a revision.
    pub fn history(
        &self,
        from: i64,
        revisions_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<RevisionEvents>, ReadError> {
        if from < self.state.compact_revision {
            return Err(Rejection::Compacted.into());
        }
        Ok(history::revisions(
            &*self.snapshot,
            from,
            self.state.revision,
            revisions_max,
            bytes_max,
        )?)
    }

    /// Returns the version of the event's key at the previous revision,
    /// `event.revision.main - 1`. `None` if the event created the key, or if
    /// the previous revision is compacted in this view.
    ///
    /// As in etcd, earlier changes in the same revision don't count as previous versions. However,
    /// if the key was deleted earlier in the same revision, the event counts as creating the key,
    /// so the result is `None`.
    pub fn previous(&self, event: &Event) -> Result<Option<mvccpb::KeyValue>, Fault> {
        let before = event.revision.main - 1;
        if before < self.state.compact_revision {
            return Ok(None);
        }
        match event.previous {
            Some(previous) if previous.main <= before => {
                history::version_at(&*self.snapshot, previous).map(Some)
            }
            // The key was changed earlier in the same revision.
            Some(_) => self.key_at(&event.key, before),
            None => Ok(None),
        }
    }

    fn key_at(&self, key: &Bytes, revision: i64) -> Result<Option<mvccpb::KeyValue>, Fault> {
        let request = pb::RangeRequest {
            key: key.clone(),
            revision,
            ..Default::default()
        };
        match self.range(&request) {
            Ok(mut response) => Ok(response.kvs.pop()),
            Err(ReadError::Fault(fault)) => Err(fault),
            // Not expected: `previous` has already checked that the revision is readable.
            Err(ReadError::Rejected(_)) => Ok(None),
        }
    }

    /// The hash of all data on this member (etcd's Hash RPC). It leaves out the member's
    /// bookkeeping, so restarts and elections don't change it. It can't be compared with the hashes
    /// of other members. Calls `pause` after every `step_rows` rows, so that the caller can
    /// throttle the work.
    pub fn hash_all(&self, step_rows: usize, pause: &mut dyn FnMut()) -> Result<u32, Fault> {
        let revisions = [self.state().revision, self.state().compact_revision];
        let mut sum = crc32c::crc32c(revisions.map(i64::to_be_bytes).as_flattened());
        let mut rows = 0;
        for family in Family::ALL {
            sum = crc32c::crc32c_append(sum, family.name().as_bytes());
            let mut scan = self.snapshot.scan(family, &[], None)?;
            while let Some((key, value)) = scan.item() {
                if family != Family::Meta || !meta::is_bookkeeping(key) {
                    sum = crc32c::crc32c_append(sum, key);
                    sum = crc32c::crc32c_append(sum, value);
                }
                scan.advance()?;
                rows += 1;
                if rows % step_rows.max(1) == 0 {
                    pause();
                }
            }
        }
        Ok(sum)
    }

    /// All leases, sorted by ID.
    pub fn leases(&self) -> Result<Vec<LeaseInfo>, Fault> {
        lease::all(&*self.snapshot)
    }

    /// The number of leases. The first call on a store reads all of them.
    pub fn lease_count(&self) -> Result<u64, Fault> {
        self.leases.count(&*self.snapshot)
    }

    /// Like [`Self::lease_count`], if that needs no read.
    pub fn known_lease_count(&self) -> Option<u64> {
        self.leases.known()
    }

    /// One lease.
    pub fn lease(&self, id: LeaseId) -> Result<Option<LeaseInfo>, Fault> {
        lease::get(&*self.snapshot, id)
    }

    /// The keys attached to a lease, sorted.
    pub fn lease_keys(&self, id: LeaseId) -> Result<Vec<Bytes>, Fault> {
        lease::keys(&*self.snapshot, id)
    }

    /// Whether any key is attached to a lease.
    pub fn lease_has_keys(&self, id: LeaseId) -> Result<bool, Fault> {
        let mut has_keys = false;
        lease::each_key_from(&*self.snapshot, id, &[], &mut |_| {
            has_keys = true;
            Ok::<_, Fault>(ControlFlow::Break(()))
        })?;
        Ok(has_keys)
    }

    /// Appends the keys of a lease to a `LeaseTimeToLiveResponse`. `grow` is called as in
    /// [`Self::encode_range`].
    pub fn encode_lease_keys(
        &self,
        id: LeaseId,
        answer: &mut EncodedResponse,
        grow: &mut Grow<'_>,
    ) -> Result<(), Fault> {
        lease::each_key_from(&*self.snapshot, id, &[], &mut |key| {
            answer.put_lease_key(key);
            Ok(match answer.report(0, grow) {
                Growth::Keep | Growth::Measure => ControlFlow::Continue(()),
                Growth::Stop => ControlFlow::Break(()),
            })
        })
    }

    /// Active alarms, sorted by member and type.
    pub fn alarms(&self) -> &[pb::AlarmMember] {
        &self.cluster.alarms
    }

    /// Whether the CORRUPT alarm names this member, but not all voters. If it names all, none is known
    /// to be right.
    pub fn is_diverged(&self, member: u64) -> bool {
        let corrupt = self
            .alarms()
            .iter()
            .filter(|it| it.alarm() == pb::AlarmType::Corrupt);
        let is_named = |id| corrupt.clone().any(|it| it.member_id == id);
        let mut voters = self.members().iter().filter(|it| it.1.votes());
        is_named(member) && !voters.all(|(id, _)| is_named(id.0))
    }

    /// The last compact revision whose obsolete rows have all been deleted; -1 if there is none.
    pub fn finished_compaction(&self) -> i64 {
        self.state.finished_compaction
    }

    /// The removed members, sorted by ID.
    pub fn removed_members(&self) -> impl Iterator<Item = MemberId> {
        self.cluster.removed.iter().copied()
    }

    /// Whether a member with this ID was removed. Its ID must never be reused.
    pub fn is_removed_member(&self, id: MemberId) -> bool {
        self.cluster.removed.contains(&id)
    }

    /// All members, sorted by ID.
    pub fn members(&self) -> &[(MemberId, MemberRecord)] {
        &self.cluster.members
    }

    /// Users and roles.
    pub fn auth(&self) -> &AuthStore {
        &self.cluster.auth
    }

    /// The permissions of a user in this view.
    pub fn rights<'a>(&'a self, caller: AuthInfo<'a>) -> Rights<'a> {
        Rights::new(&self.cluster, &*self.snapshot, caller)
    }

    /// The cluster version (major.minor.patch), if it has been set.
    pub fn cluster_version(&self) -> Option<&str> {
        self.cluster.version.as_deref()
    }

    /// The cluster's [feature level](crate::feature_level).
    pub fn feature_level(&self) -> u32 {
        self.cluster.feature_level()
    }

    /// The target version of a downgrade in progress.
    pub fn downgrade_target(&self) -> Option<&str> {
        self.cluster.downgrade.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        EntryPayload, ReadBudget,
        fixture::{Store, op, range_op, success},
    };
    use prost::Message as _;
    use sternpost_proto::internal;

    #[test]
    fn a_nested_read_only_transaction_returns_its_ranges() {
        let mut store = Store::memory();
        store.put("k", "v");
        let nested = Request::RequestTxn(success(vec![range_op("k", "")]));
        let mut outer = store.view().read_txn(&success(vec![op(nested)])).unwrap();
        let Some(Response::ResponseTxn(mut inner)) = outer.responses.remove(0).response else {
            panic!("no response for the nested transaction");
        };
        let Some(Response::ResponseRange(range)) = inner.responses.remove(0).response else {
            panic!("no response for the range");
        };
        assert_eq!(range.kvs[0].value, "v");
    }

    #[test]
    fn the_history_is_complete_until_a_compaction_deletes_rows() {
        let mut store = Store::memory();
        let [first, second, third] = ["1", "2", "3"].map(|value| store.put("k", value));
        let progress = |view: Arc<ReadView>| {
            let is_complete =
                [first - 1, second, third].map(|after| view.has_every_change_after(after));
            (view.finished_compaction(), is_complete)
        };
        store.compact(second).unwrap();
        assert_eq!(progress(store.view()), (-1, [true, true, true]));
        store.run_compaction();
        assert_eq!(progress(store.view()), (second, [false, true, true]));
    }

    #[test]
    fn the_previous_version_from_an_earlier_revision_takes_one_lookup() {
        let mut store = Store::memory();
        let [_, second] = ["1", "2"].map(|value| store.put("k", value));
        let view = store.view();
        let history = view.history(second, 1, usize::MAX).unwrap();
        let bounded = view.with_budget(ReadBudget {
            rows: 1,
            bytes: u64::MAX,
        });
        let previous = bounded.previous(&history[0].events[0]).unwrap();
        assert!(!bounded.budget_exceeded());
        assert_eq!(previous.unwrap().value, "1");
    }

    #[test]
    fn hashing_all_rows_pauses_once_per_step() {
        let mut store = Store::memory();
        for key in ["a", "b", "c", "d"] {
            store.put(key, "v");
        }
        let hash = |step_rows| {
            let mut pauses = 0;
            let hash = store.view().hash_all(step_rows, &mut || pauses += 1);
            (hash.unwrap(), pauses)
        };
        let (sum, rows) = hash(1);
        assert!(rows >= 8, "each key has a row in `cur` and in `log`");
        assert_eq!(hash(3), (sum, rows / 3));
        assert_eq!(hash(usize::MAX), (sum, 0));
    }

    /// After a restart, a member applies entries of a new term that repeat what it has stored.
    #[test]
    fn the_hash_of_all_rows_changes_only_with_the_data() {
        let mut store = Store::memory();
        let hash = |store: &Store| store.view().hash_all(usize::MAX, &mut || {}).unwrap();
        let publish = |store: &mut Store| {
            let version = "3.7.0".to_owned();
            store.run(internal::command::Verb::ClusterVersion(
                internal::ClusterVersion { version },
            ));
        };
        publish(&mut store);
        let revision = store.put("a", "v");
        let mut hashes = vec![hash(&store)];
        store.term += 1;
        publish(&mut store);
        assert_eq!(hashes, [hash(&store)]);

        store.grant(7);
        hashes.push(hash(&store));
        store.compact(revision).unwrap();
        hashes.push(hash(&store));
        store.put("a", "v");
        hashes.push(hash(&store));
        hashes.dedup();
        assert_eq!(hashes.len(), 4);
    }

    #[test]
    fn removed_members_are_listed_by_id() {
        let mut store = Store::memory();
        for ids in [&[3, 5, 7][..], &[3, 5], &[5]] {
            let nodes = ids.iter().map(|&id| internal::Node {
                id,
                ..Default::default()
            });
            let stored = internal::StoredMembership {
                log_id: None,
                membership: Some(internal::Membership {
                    configs: vec![internal::VoterSet { ids: ids.to_vec() }],
                    nodes: nodes.collect(),
                }),
            };
            let entry = store.next(EntryPayload::Membership(stored.encode_to_vec().into()));
            store.apply(entry);
        }
        let removed: Vec<_> = store.view().removed_members().collect();
        assert_eq!(removed, [MemberId(3), MemberId(7)]);
    }
}
