//! Generates random operations from a seed.
//!
//! The generator reads the responses ([`Generator::observe`]) and uses the revisions, leases and
//! watches in them, so that most operations refer to existing data. The sequence depends only on
//! the seed and the responses: if the servers respond the same way, the same seed reproduces it.

mod auth_state;
mod kv;
mod lease;
mod txn;
mod upkeep;
pub mod users;
mod watch;

use super::coverage::StoreState;
use super::op::{Op, Reply};
use auth_state::AuthState;
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeSet, VecDeque};
use sternpost_proto::etcdserverpb::{TxnRequest, request_op::Request};
use sternpost_proto::every_operation;

/// Number of operations between two comparisons of HashKV.
const HASH_EVERY: usize = 1000;

/// Generates operations and tracks their effect.
pub struct Generator {
    rng: StdRng,
    drawn: usize,
    hash_next: usize,
    /// Operations that must come next.
    queue: VecDeque<Op>,
    /// The newest revision.
    revision: i64,
    /// The revision of the last compaction; -1 before the first.
    compacted: i64,
    compacted_physically: bool,
    /// Revisions whose hash the reference (etcd) has cached during a compaction. etcd returns such
    /// a hash with an outdated `compact_revision`. Sternpost doesn't imitate this, so these
    /// revisions are not hashed.
    cached_hashes: BTreeSet<i64>,
    /// Revisions in which one transaction may have deleted a key and written it again. After a
    /// compaction at such a revision, the reference drops the new value and panics later ("range
    /// failed to find revision pair"). The reference's hash of that revision also omits the key.
    /// Sternpost doesn't imitate this, so the generator neither compacts nor hashes at these
    /// revisions.
    deleted_and_rewritten: BTreeSet<i64>,
    /// Revisions in which one nested transaction may have deleted a key that another has put. A
    /// compaction at such a revision removes the put's event, so it must finish before a watch.
    rewritten_by_nested: BTreeSet<i64>,
    /// The revision of the last delete.
    last_delete: i64,
    leases: BTreeSet<i64>,
    /// Active watches on the long-lived streams, as stream and watch id.
    watches: BTreeSet<(usize, i64)>,
    /// Whether the last operation came from the queue.
    queued: bool,
    users: Option<AuthState>,
}

impl Generator {
    /// Creates a generator for this seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed),
            drawn: 0,
            hash_next: HASH_EVERY,
            queue: VecDeque::new(),
            revision: 1,
            compacted: -1,
            compacted_physically: true,
            cached_hashes: BTreeSet::new(),
            deleted_and_rewritten: BTreeSet::new(),
            rewritten_by_nested: BTreeSet::new(),
            last_delete: 0,
            leases: BTreeSet::new(),
            watches: BTreeSet::new(),
            queued: false,
            users: None,
        }
    }

    /// Generates the next operation.
    pub fn draw(&mut self) -> Op {
        self.drawn += 1;
        if self.queue.is_empty() && self.drawn >= self.hash_next {
            self.hash_next = self.drawn + HASH_EVERY;
            self.hashes();
        }
        self.queued = !self.queue.is_empty();
        if let Some(op) = self.queue.pop_front() {
            return op;
        }
        if let Some(op) = self.next_auth_op() {
            return op;
        }
        match self.rng.random_range(0..1000) {
            0..260 => self.put(),
            260..430 => self.range(),
            430..500 => self.range_stream(),
            500..570 => self.delete(),
            570..735 => self.txn(),
            735..750 => self.invalid(),
            750..840 => self.lease(),
            840..870 => self.watch_create(),
            870..885 => self.watch_cancel(),
            885..905 => self.watch_progress(),
            905..925 => self.watch_once(),
            925..950 => Op::Settle,
            950..965 => self.compact(),
            965..970 => self.alarms(),
            970..985 => self.upkeep(),
            _ => self.invalid(),
        }
    }

    /// The next queued operation. The queue holds the remaining steps of a sequence that has
    /// already begun, such as a wait for events followed by a compaction.
    pub fn next_queued(&mut self) -> Option<Op> {
        self.queued = true;
        self.queue.pop_front()
    }

    /// Generates the last operations of the sequence. Call this only after
    /// [`Generator::next_queued`] has returned `None`, because the choice of revisions to hash
    /// depends on all earlier compactions.
    pub fn finish(&mut self) -> Vec<Op> {
        self.hashes();
        self.queue.push_back(Op::Settle);
        self.queue.drain(..).collect()
    }

    /// Updates the generator with a response that was the same on both servers.
    pub fn observe(&mut self, op: &Op, reply: &Reply) {
        self.revision = self.revision.max(reply.revision().unwrap_or(0));
        self.observe_users(op, reply);
        match (op, reply) {
            (Op::Compact(request), Reply::Compact(_)) => {
                self.compacted = request.revision;
                self.compacted_physically = request.physical;
                self.cached_hashes.insert(request.revision);
            }
            (Op::Txn(request), Reply::Txn(reply)) if deletes_to_the_end(request) => {
                let header = reply.header.as_ref();
                self.deleted_and_rewritten
                    .extend(header.map(|header| header.revision));
            }
            (Op::Txn(request), Reply::Txn(reply)) if deletes_own_put(request) => {
                let revision = reply.header.map(|header| header.revision);
                self.rewritten_by_nested.extend(revision);
            }
            (Op::Delete(_), Reply::Delete(reply)) if reply.deleted > 0 => {
                let header = reply.header.as_ref();
                self.last_delete = header.map_or(0, |header| header.revision);
            }
            (Op::Grant(request), Reply::Grant(_)) => {
                self.leases.insert(request.id);
            }
            (Op::Revoke(request), Reply::Revoke(_)) => {
                self.leases.remove(&request.id);
            }
            (Op::WatchCreate(stream, _), Reply::Watch(replies)) => {
                let alive = replies.iter().filter(|reply| !reply.canceled);
                self.watches
                    .extend(alive.map(|reply| (*stream, reply.watch_id)));
            }
            (Op::WatchCancel(stream, id), Reply::Watch(_)) => {
                self.watches.remove(&(*stream, *id));
            }
            _ => {}
        }
    }

    /// The state of the store for the next operation.
    #[must_use]
    pub fn now(&self) -> StoreState {
        StoreState {
            revision: self.revision,
            compacted: self.compacted,
        }
    }

    fn one_in(&mut self, n: u32) -> bool {
        self.rng.random_ratio(1, n)
    }

    /// Usually a key from a small set, so that operations hit the same keys. Sometimes a key with
    /// the extreme bytes `0x00` or `0xff`.
    fn key(&mut self) -> Bytes {
        const ODD: [&[u8]; 7] = [
            b"\0",
            b"\0\0",
            b"a\0",
            b"\xff",
            b"\xff\xff",
            b"b\xff",
            b"p/\xff",
        ];
        match self.rng.random_range(0..20) {
            0 => Bytes::from_static(ODD[self.rng.random_range(0..ODD.len())]),
            1..8 => Bytes::from(format!("p/{}", self.rng.random_range(0..30))),
            8..12 => Bytes::from(format!("a{}", self.rng.random_range(0..10))),
            _ => Bytes::from(vec![self.rng.random_range(b'a'..=b'z')]),
        }
    }

    fn value(&mut self) -> Bytes {
        let size = match self.rng.random_range(0..100) {
            0..5 => 0,
            5..60 => return Bytes::from(format!("v{}", self.rng.random_range(0..5))),
            60..97 => self.rng.random_range(1..200),
            97..99 => self.rng.random_range(1000..10_000),
            _ => self.rng.random_range(10_000..60_000),
        };
        let mut value = vec![0; size];
        self.rng.fill(&mut value[..]);
        Bytes::from(value)
    }

    /// Draws the start and end of a range. The range covers a single key, a prefix, an interval,
    /// all keys from a given key onward, all keys, or nothing.
    fn span(&mut self) -> (Bytes, Bytes) {
        let key = self.key();
        match self.rng.random_range(0..100) {
            0..35 => (key, Bytes::new()),
            35..50 => (Bytes::from_static(b"p/"), Bytes::from_static(b"p0")),
            50..75 => {
                let end = self.key();
                if key < end || self.one_in(5) {
                    (key, end)
                } else {
                    (end, key)
                }
            }
            75..85 => (key, Bytes::from_static(b"\0")),
            85..95 => (Bytes::from_static(b"\0"), Bytes::from_static(b"\0")),
            95..97 => (key.clone(), key),
            _ => (Bytes::from_static(b"q"), Bytes::from_static(b"c")),
        }
    }

    /// Draws a revision to read at. It is usually 0 (the newest), and otherwise a past revision, a
    /// boundary value or an invalid revision.
    fn read_revision(&mut self) -> i64 {
        let oldest = self.compacted.max(1);
        match self.rng.random_range(0..100) {
            0..55 => 0,
            55..85 => self.rng.random_range(oldest..=self.revision),
            85..90 => oldest,
            90..93 => self.compacted - 1,
            93..95 => self.revision,
            95..97 => self.revision + 1,
            97..98 => self.rng.random_range(1..=oldest),
            98..99 => -1,
            _ => i64::MAX,
        }
    }

    /// Draws the lease ID for a put: none, an existing lease, or a lease that does not exist.
    fn lease_for_put(&mut self) -> i64 {
        match self.rng.random_range(0..100) {
            0..75 => 0,
            75..97 => self.known_lease().unwrap_or(0),
            _ => 999,
        }
    }

    fn known_lease(&mut self) -> Option<i64> {
        if self.leases.is_empty() {
            return None;
        }
        let nth = self.rng.random_range(0..self.leases.len());
        self.leases.iter().nth(nth).copied()
    }
}

/// Whether a transaction has a put and a delete for the same key, in any of its branches.
fn deletes_own_put(txn: &TxnRequest) -> bool {
    let is_put = |start: &Bytes, end: &Bytes| {
        every_operation(txn).any(|it| {
            matches!(it, Request::RequestPut(put) if put.key == start || (start..end).contains(&&put.key))
        })
    };
    every_operation(txn).any(|it| {
        matches!(it, Request::RequestDeleteRange(delete) if is_put(&delete.key, &delete.range_end))
    })
}

/// Whether a transaction deletes a range without an upper end. The server's check for duplicate
/// keys ignores such a delete, so the transaction can write one of the deleted keys again.
fn deletes_to_the_end(txn: &TxnRequest) -> bool {
    let ops = txn.success.iter().chain(&txn.failure);
    ops.filter_map(|op| op.request.as_ref())
        .any(|request| match request {
            Request::RequestDeleteRange(delete) => delete.range_end == b"\0"[..],
            Request::RequestTxn(txn) => deletes_to_the_end(txn),
            _ => false,
        })
}
