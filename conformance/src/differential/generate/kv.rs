//! Generates puts, ranges, deletes and compactions.

use super::Generator;
use crate::differential::op::{Op, RpcKind};
use crate::differential::watch::FUTURE_STREAM;
use bytes::Bytes;
use rand::RngExt;
use sternpost_proto::etcdserverpb as pb;

/// A value size above `--max-request-bytes` and below the limit of gRPC.
const TOO_LARGE: usize = 1_600_000;
/// A value size above the limit of gRPC.
const MUCH_TOO_LARGE: usize = 2_100_000;
/// A number of keys and a value size in bytes. A revision that changes this many keys with such
/// values is larger than a gRPC message.
const LARGE_REVISION: (usize, usize) = (26, 100_000);

impl Generator {
    pub(super) fn put(&mut self) -> Op {
        Op::Put(self.put_request())
    }

    pub(super) fn put_request(&mut self) -> pb::PutRequest {
        let ignore_value = self.one_in(25);
        let ignore_lease = self.one_in(if ignore_value { 3 } else { 25 });
        pb::PutRequest {
            key: self.key(),
            value: if ignore_value {
                Bytes::new()
            } else {
                self.value()
            },
            lease: if ignore_lease {
                0
            } else {
                self.lease_for_put()
            },
            prev_kv: self.one_in(3),
            ignore_value,
            ignore_lease,
        }
    }

    pub(super) fn range(&mut self) -> Op {
        Op::Range(self.range_request())
    }

    pub(super) fn range_request(&mut self) -> pb::RangeRequest {
        let (key, range_end) = self.span();
        pb::RangeRequest {
            key,
            range_end,
            limit: self.limit(),
            revision: self.read_revision(),
            sort_order: match self.rng.random_range(0..100) {
                0..60 => 0,
                60..80 => 1,
                80..99 => 2,
                _ => 3,
            },
            sort_target: match self.rng.random_range(0..100) {
                0..50 => 0,
                50..99 => self.rng.random_range(0..5),
                _ => 5,
            },
            serializable: self.one_in(3),
            keys_only: self.one_in(6),
            count_only: self.one_in(8),
            min_mod_revision: self.bound(),
            max_mod_revision: self.bound(),
            min_create_revision: self.bound(),
            max_create_revision: self.bound(),
        }
    }

    fn limit(&mut self) -> i64 {
        match self.rng.random_range(0..100) {
            0..50 => 0,
            50..90 => self.rng.random_range(1..15),
            90..95 => -1,
            95..97 => i64::MIN,
            97..99 => 1000,
            _ => i64::MAX,
        }
    }

    /// Draws a bound for a revision filter. It is usually 0, which disables the filter.
    fn bound(&mut self) -> i64 {
        match self.rng.random_range(0..100) {
            0..92 => 0,
            92..99 => self.rng.random_range(1..=self.revision + 1),
            _ => -3,
        }
    }

    /// Like [`Self::range`], but usually omits the options that RangeStream rejects.
    pub(super) fn range_stream(&mut self) -> Op {
        let mut request = self.range_request();
        if !self.one_in(10) {
            request.sort_order = i32::from(self.one_in(4));
            if request.sort_order == 1 || !request.serializable {
                request.sort_target = 0;
            }
            request.min_mod_revision = 0;
            request.max_mod_revision = 0;
            request.min_create_revision = 0;
            request.max_create_revision = 0;
        }
        // With a sort target but no sort order, etcd sorts and truncates each chunk (one response
        // message of the stream) separately, and therefore omits or repeats keys. Its result is
        // correct only if the range fits into the first chunk, so use a small range.
        if request.sort_order == 0 && (1..5).contains(&request.sort_target) {
            request.key = Bytes::from_static(b"a0");
            request.range_end = Bytes::from_static(b"a:");
            request.limit = 0;
        }
        Op::RangeStream(request)
    }

    pub(super) fn delete(&mut self) -> Op {
        Op::Delete(self.delete_request())
    }

    pub(super) fn delete_request(&mut self) -> pb::DeleteRangeRequest {
        let (key, range_end) = if self.one_in(4) {
            self.span()
        } else {
            (self.key(), Bytes::new())
        };
        pb::DeleteRangeRequest {
            key,
            range_end,
            prev_kv: self.one_in(3),
        }
    }

    /// Generates a compaction, preceded by a wait for all watch events. Without the wait, timing
    /// would decide whether an undelivered event still has its `prev_kv`, which the compaction may
    /// remove.
    pub(super) fn compact(&mut self) -> Op {
        let oldest = self.compacted.max(1);
        let revision = match self.rng.random_range(0..100) {
            0..20 if self.last_delete > oldest => self.last_delete,
            0..60 => self.rng.random_range(oldest..=self.revision),
            60..70 => self.revision,
            70..80 => self.compacted,
            80..85 => self.revision + 1,
            85..90 => 0,
            90..93 => -1,
            93..95 => i64::MAX,
            95..97 => self.rng.random_range(1..=oldest),
            _ => oldest + 1,
        };
        if self.deleted_and_rewritten.contains(&revision) {
            return Op::Settle;
        }
        let physical = self.one_in(2) || self.rewritten_by_nested.contains(&revision);
        let request = pb::CompactionRequest { revision, physical };
        self.compact_settled(request);
        if revision > oldest && revision <= self.revision {
            self.watch_from(revision);
        }
        Op::Settle
    }

    /// Queues a wait until all watchers have caught up, and then a compaction.
    ///
    /// The wait is needed because etcd catches lagging watchers up only ten times a second. Until
    /// then, a compaction would cancel any lagging watcher that starts below the compacted
    /// revision. The wait ends when each stream has sent a progress response, which shows that its
    /// watchers have caught up.
    pub(super) fn compact_settled(&mut self, request: pb::CompactionRequest) {
        self.queue.push_back(Op::Settle);
        self.queue.extend((0..FUTURE_STREAM).map(Op::WatchProgress));
        self.queue.push_back(Op::Compact(request));
    }

    /// Requests that must be rejected, and unusual requests that are valid.
    pub(super) fn invalid(&mut self) -> Op {
        let range = self.range_request();
        let empty = Bytes::new();
        match self.rng.random_range(0..16) {
            0 => Op::Put(pb::PutRequest::default()),
            1 => Op::Range(pb::RangeRequest {
                key: empty,
                ..range
            }),
            2 => Op::RangeStream(pb::RangeRequest {
                key: empty,
                ..range
            }),
            3 => Op::Delete(pb::DeleteRangeRequest {
                range_end: self.key(),
                ..Default::default()
            }),
            4..7 => self.invalid_put(),
            7 => Op::Range(pb::RangeRequest {
                sort_order: -1,
                ..range
            }),
            8 => Op::Range(pb::RangeRequest {
                revision: self.revision + 10,
                ..range
            }),
            9 => {
                let calls = [
                    RpcKind::Range,
                    RpcKind::RangeStream,
                    RpcKind::Watch,
                    RpcKind::KeepAlive,
                ];
                Op::BadClientVersion(calls[self.rng.random_range(0..4)], range)
            }
            10 => Op::RequireLeader(range),
            11 => self.large(),
            _ => self.invalid_txn(),
        }
    }

    fn invalid_put(&mut self) -> Op {
        let request = self.put_request();
        Op::Put(match self.rng.random_range(0..4) {
            0 => pb::PutRequest {
                ignore_value: true,
                value: Bytes::from_static(b"x"),
                ..request
            },
            1 => pb::PutRequest {
                ignore_lease: true,
                lease: 1,
                ..request
            },
            // This request has several errors, so the response shows which check runs first.
            2 => pb::PutRequest {
                key: if self.one_in(3) {
                    Bytes::new()
                } else {
                    self.key()
                },
                ignore_lease: true,
                lease: 1,
                ignore_value: true,
                value: Bytes::from_static(b"x"),
                ..request
            },
            _ => pb::PutRequest {
                key: Bytes::from_static(b"never written"),
                value: Bytes::new(),
                ignore_value: true,
                ..Default::default()
            },
        })
    }

    /// Requests at and above the size limits.
    fn large(&mut self) -> Op {
        let size = match self.rng.random_range(0..4) {
            0 => TOO_LARGE,
            1 => MUCH_TOO_LARGE,
            2 => {
                let (keys, bytes) = LARGE_REVISION;
                let fragment = !self.one_in(4);
                return Op::LargeRevision {
                    keys,
                    bytes,
                    fragment,
                };
            }
            _ => return self.invalid_put(),
        };
        Op::Put(pb::PutRequest {
            key: self.key(),
            value: Bytes::from(vec![b'x'; size]),
            ..Default::default()
        })
    }
}
