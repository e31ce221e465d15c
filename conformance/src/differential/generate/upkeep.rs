//! Generates requests for hashes, alarms, status, members and defragmentation.

use super::Generator;
use crate::differential::op::Op;
use bytes::Bytes;
use rand::RngExt;
use sternpost_proto::etcdserverpb as pb;

use pb::alarm_request::AlarmAction;

/// Member ids for alarms. These ids belong to no member, but an alarm for such an id has the same
/// effect as an alarm for the server itself. The real member ids can't be used, because they differ
/// between the two servers.
const MEMBER_IDS: [u64; 3] = [7, 0, u64::MAX];
/// Target versions for a downgrade from 3.7. Only the first two are valid.
const VERSIONS: [&str; 6] = ["3.6", "3.6.0", "3.5.0", "x.y", "", "3.7.0"];

impl Generator {
    /// Queues HashKV requests for the newest revision, for some past ones, and for revisions that
    /// must be rejected.
    ///
    /// etcd's hash can include revisions that a running compaction has yet to delete. So if the
    /// last compaction was not `physical`, a physical compaction is queued first.
    pub(super) fn hashes(&mut self) {
        self.queue.push_back(Op::Settle);
        let mut compacted = self.compacted;
        if !self.compacted_physically {
            let put = Op::Put(pb::PutRequest {
                key: Bytes::from_static(b"h"),
                ..Default::default()
            });
            self.queue.extend([put.clone(), put.clone(), put]);
            self.compact_settled(pb::CompactionRequest {
                revision: self.revision + 1,
                physical: true,
            });
            compacted = self.revision + 1;
            self.queue.push_back(Op::HashKv(self.revision + 3));
        }
        let mut revisions = vec![self.revision, -3, compacted - 1, self.revision + 1000];
        for _ in 0..4 {
            revisions.push(
                self.rng
                    .random_range(compacted.max(1)..=self.revision.max(compacted)),
            );
        }
        revisions.retain(|revision| {
            *revision != compacted
                && !self.cached_hashes.contains(revision)
                && !self.deleted_and_rewritten.contains(revision)
        });
        if self.compacted_physically
            && !self.cached_hashes.contains(&0)
            && !self.cached_hashes.contains(&self.revision)
            && !self.deleted_and_rewritten.contains(&self.revision)
        {
            revisions.push(0);
        }
        self.queue.extend(revisions.into_iter().map(Op::HashKv));
    }

    /// Activates an alarm, sends requests that the alarm may block, and deactivates the alarm.
    pub(super) fn alarms(&mut self) -> Op {
        let alarm = 1 + i32::from(self.one_in(3));
        let member_id = MEMBER_IDS[self.rng.random_range(0..MEMBER_IDS.len())];
        let alarm_op = |action: AlarmAction, alarm: i32| {
            Op::Alarm(pb::AlarmRequest {
                action: action as i32,
                member_id,
                alarm,
            })
        };
        let during_alarm = [
            self.put(),
            self.range(),
            self.delete(),
            self.txn(),
            self.invalid(),
            Op::Grant(pb::LeaseGrantRequest { ttl: 5000, id: 9 }),
            Op::Revoke(pb::LeaseRevokeRequest { id: 9 }),
            Op::KeepAlive(vec![1]),
            Op::Status,
            alarm_op(AlarmAction::Get, 0),
            alarm_op(AlarmAction::Get, alarm),
            alarm_op(AlarmAction::Get, 3 - alarm),
        ];
        self.queue.push_back(alarm_op(AlarmAction::Activate, alarm));
        self.queue.push_back(alarm_op(AlarmAction::Activate, alarm));
        self.queue.extend(during_alarm);
        self.queue
            .push_back(alarm_op(AlarmAction::Deactivate, 3 - alarm));
        self.queue
            .push_back(alarm_op(AlarmAction::Deactivate, alarm));
        self.queue
            .push_back(alarm_op(AlarmAction::Deactivate, alarm));
        self.queue.push_back(alarm_op(AlarmAction::Activate, 0));
        alarm_op(AlarmAction::Get, 0)
    }

    pub(super) fn upkeep(&mut self) -> Op {
        match self.rng.random_range(0..10) {
            0..2 => Op::Members(self.one_in(2)),
            2 if self.one_in(4) => Op::Defragment,
            3 => Op::Hash,
            4 => Op::AuthStatus,
            5 => Op::Authenticate(pb::AuthenticateRequest {
                name: self.word(),
                password: self.word(),
            }),
            6 => Op::MoveLeader(match self.rng.random_range(0..3) {
                0 => None,
                1 => Some(0),
                _ => Some(self.rng.random_range(1..100)),
            }),
            7..9 => Op::Downgrade(self.downgrade_request()),
            _ => Op::Status,
        }
    }

    fn word(&mut self) -> String {
        ["", "root", "nobody"][self.rng.random_range(0..3)].to_owned()
    }

    /// Generates a Downgrade request that never actually starts a downgrade.
    fn downgrade_request(&mut self) -> pb::DowngradeRequest {
        let action = [0, 0, 1, 2, 9][self.rng.random_range(0..5)];
        let harmless = if action == 1 { 2 } else { 0 };
        let version = VERSIONS[self.rng.random_range(harmless..VERSIONS.len())];
        pb::DowngradeRequest {
            action,
            version: version.to_owned(),
        }
    }
}
