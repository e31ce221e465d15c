//! A cluster and the etcd beside it, and the requests that keep them equal.

use super::load::{self, Load};
use super::volumes::Volumes;
use bytes::Bytes;
use futures_util::future::join_all;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::target::{self, Kind, Target};
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb::{self as pb, alarm_request::AlarmAction};
use tonic::{Code, Status};

pub const MIB: u64 = 1 << 20;
/// Time limit for one request with its retries, on a busy machine.
pub const LIMIT: Duration = Duration::from_secs(90);
const QUOTAS_MIB: [u64; 8] = [64, 64, 64, 64, 64, 64, 96, 128];
/// The promised volume has this much more than twice the quota.
const FIXED_BYTES: u64 = 512 * MIB;
/// etcd's estimate for a put, besides its key and value.
const PUT_OVERHEAD_BYTES: usize = 256;

pub struct Run {
    pub rng: StdRng,
    pub quota: u64,
    pub volume_bytes: u64,
    pub load: Load,
    // Declared before `volumes`, because the members must exit before these are unmounted.
    pub cluster: Cluster,
    pub volumes: Volumes,
    /// The member that gets the requests, and a client for it.
    pub member: usize,
    pub ours: Client,
    pub etcd: Client,
    pub revision: i64,
    compact_revision: i64,
    _reference: Target,
}

impl Run {
    pub async fn start(seed: u64) -> Option<Self> {
        let mut rng = StdRng::seed_from_u64(seed);
        // Only with a large quota is the promised volume ever short of space.
        let scale = if seed.is_multiple_of(10) { 8 } else { 1 };
        let quota = *QUOTAS_MIB.choose(&mut rng).expect("there is one") * scale * MIB;
        let volume_bytes = 2 * quota + (1 - seed % 2) * FIXED_BYTES;
        let size = if rng.random_bool(0.3) { 3 } else { 1 };
        println!("  {size} members with a quota of {} MiB", quota / MIB);
        let plan = Plan::new(Kind::Sternpost, size).flag(&format!("--quota-backend-bytes={quota}"));
        // A member that is down for a moment needs a snapshot.
        let mut cluster = plan.flag("--snapshot-catchup-entries=40").prepare();
        let volumes = Volumes::mount(&cluster, volume_bytes);
        let volumes = volumes
            .map_err(|why| sternpost_conformance::skip(&format!("no mounts here: {why}")))
            .ok()?;
        (0..size).for_each(|nth| cluster.spawn(nth));
        let reference = target::Plan::new(Kind::Etcd).without_fsync().start();
        cluster.wait_healthy_all();
        let member = rng.random_range(0..size);
        Some(Self {
            quota,
            volume_bytes,
            load: Load::draw(&mut rng),
            rng,
            ours: cluster.client(member),
            etcd: reference.client().await,
            cluster,
            volumes,
            member,
            revision: 1,
            compact_revision: 0,
            _reference: reference,
        })
    }

    pub fn has_promised_volume(&self) -> bool {
        self.volume_bytes >= 2 * self.quota + FIXED_BYTES
    }

    /// Goes to the next member if this one sheds its clients.
    fn fail_over(&mut self, status: &Status) {
        if status.message() == "there is no connection available" {
            self.member = (self.member + 1) % self.cluster.size();
            self.ours = self.cluster.client(self.member);
        }
    }

    /// Sends transactions at once, and those that took effect to etcd. Returns false if one was refused
    /// for lack of space.
    pub async fn send(&mut self, mut txns: Vec<pb::TxnRequest>) -> bool {
        let (began, mut has_space) = (Instant::now(), true);
        // A transaction that has timed out may still be applied. Its repetition must then have no effect.
        for txn in &mut txns {
            txn.compare = vec![pb::Compare {
                key: load::first_key(txn),
                target: pb::compare::CompareTarget::Mod.into(),
                result: pb::compare::CompareResult::Less.into(),
                target_union: Some(pb::compare::TargetUnion::ModRevision(self.revision + 1)),
                ..Default::default()
            }];
        }
        let (before, mut applied) = (self.revision, Vec::new());
        while has_space && !txns.is_empty() {
            let send = |txn: &pb::TxnRequest| {
                let (mut kv, txn) = (self.ours.kv.clone(), txn.clone());
                async move { kv.txn(txn).await }
            };
            let answers = join_all(txns.iter().map(send)).await;
            for (txn, answer) in std::mem::take(&mut txns).into_iter().zip(answers) {
                if let Err(status) = &answer {
                    assert!(began.elapsed() < LIMIT, "{status}");
                    has_space &= !is_no_space(status);
                }
                let revision = match answer.map(tonic::Response::into_inner) {
                    Ok(answer) if answer.succeeded => answer.header.expect("it has one").revision,
                    _ => self.mod_revision(&load::first_key(&txn)).await,
                };
                if revision > before {
                    applied.push((revision, txn))
                } else {
                    txns.push(txn)
                }
            }
        }
        applied.sort_by_key(|(revision, _)| *revision);
        for (revision, txn) in applied {
            let answer = self
                .etcd
                .kv
                .txn(txn)
                .await
                .expect("it is served")
                .into_inner();
            assert_eq!(answer.header.expect("it has one").revision, revision);
            self.revision = revision;
        }
        has_space
    }

    pub async fn mod_revision(&mut self, key: &Bytes) -> i64 {
        let request = pb::RangeRequest {
            key: key.clone(),
            keys_only: true,
            ..Default::default()
        };
        let began = Instant::now();
        loop {
            match self.ours.kv.range(request.clone()).await {
                Ok(answer) => return answer.get_ref().kvs.first().map_or(0, |kv| kv.mod_revision),
                Err(status) if began.elapsed() < LIMIT => self.fail_over(&status),
                Err(status) => panic!("{status}"),
            }
        }
    }

    /// Puts about `bytes`, in at most `puts_max` puts. Returns false after a justified refusal.
    pub async fn put(&mut self, bytes: u64, puts_max: usize, overwrites: bool) -> bool {
        let (mut written, mut count) = (0, 0);
        while written < bytes && count < puts_max {
            let txns = self.load.burst(&mut self.rng, overwrites);
            let sizes = txns
                .iter()
                .flat_map(load::puts)
                .map(|put| put.key.len() + put.value.len());
            let (puts, size) = sizes.fold((0, 0), |(puts, all), size| (puts + 1, all + size));
            if !self.send(txns).await {
                self.assert_justified((size + puts * PUT_OVERHEAD_BYTES) as u64)
                    .await;
                return false;
            }
            (written, count) = (written + size as u64, count + puts);
        }
        true
    }

    /// A refusal is right if the data doesn't fit the quota in etcd either. A small volume must hold
    /// files of half its size.
    async fn assert_justified(&mut self, cost: u64) {
        // This makes etcd commit its batch.
        self.etcd
            .maintenance
            .hash(pb::HashRequest {})
            .await
            .expect("it is served");
        let status = self
            .etcd
            .maintenance
            .status(pb::StatusRequest {})
            .await
            .expect("it is served");
        let in_etcd = status.into_inner().db_size_in_use as u64 + cost;
        let metric = |name| {
            self.cluster
                .metric(self.member, name)
                .expect("the member has the metric") as u64
        };
        let (data, files) = (
            metric("etcd_mvcc_db_total_size_in_use_in_bytes"),
            metric("sternpost_db_disk_bytes"),
        );
        let has_alarm = !self.alarms().await.is_empty();
        let figures = format!(
            "{} % of the quota in etcd, dbSize {} MiB, files {} MiB, alarm: {has_alarm}",
            in_etcd * 100 / self.quota,
            data / MIB,
            files / MIB
        );
        println!("  refused at {figures}");
        let is_exception = !has_alarm && !self.has_promised_volume() && files >= self.quota;
        assert!(
            in_etcd >= self.quota || is_exception,
            "refused at {figures}"
        );
    }

    /// Deletes a range. If it is too large for the volume, compacts and deletes it in halves.
    pub async fn delete(&mut self, key: Bytes, range_end: Bytes) {
        let (mut ranges, mut progressed) = (vec![(key, range_end)], Instant::now());
        while let Some((key, range_end)) = ranges.pop() {
            let request = pb::DeleteRangeRequest {
                key: key.clone(),
                range_end: range_end.clone(),
                prev_kv: false,
            };
            let Err(status) = self.ours.kv.delete_range(request.clone()).await else {
                let answer = self
                    .etcd
                    .kv
                    .delete_range(request)
                    .await
                    .expect("it is served")
                    .into_inner();
                (self.revision, progressed) =
                    (answer.header.expect("it has one").revision, Instant::now());
                continue;
            };
            assert!(progressed.elapsed() < LIMIT, "{status}");
            self.fail_over(&status);
            let middle = if is_no_space(&status) {
                self.compact(true).await;
                self.middle_key(&key, &range_end).await
            } else {
                None
            };
            match middle {
                Some(middle) => ranges.extend([(middle.clone(), range_end), (key, middle)]),
                None => ranges.push((key, range_end)),
            }
        }
    }

    async fn middle_key(&mut self, key: &Bytes, range_end: &Bytes) -> Option<Bytes> {
        let request = pb::RangeRequest {
            key: key.clone(),
            range_end: range_end.clone(),
            keys_only: true,
            ..Default::default()
        };
        let kvs = self
            .etcd
            .kv
            .range(request)
            .await
            .expect("it is served")
            .into_inner()
            .kvs;
        (kvs.len() > 1).then(|| kvs[kvs.len() / 2].key.clone())
    }

    /// Compacts at the newest revision.
    pub async fn compact(&mut self, physical: bool) {
        let revision = self.revision;
        if std::mem::replace(&mut self.compact_revision, revision) == revision {
            return;
        }
        let ours = wait::until_async("a compaction", LIMIT, || async {
            let answer = self
                .ours
                .kv
                .clone()
                .compact(pb::CompactionRequest { revision, physical })
                .await;
            answer
                .err()
                .is_none_or(|status| status.code() == Code::OutOfRange)
                .then_some(())
        });
        let mut etcd = self.etcd.kv.clone();
        let (_, answer) = tokio::join!(
            ours,
            etcd.compact(pb::CompactionRequest {
                revision,
                physical: true
            })
        );
        answer.expect("it is served");
    }

    pub async fn alarms(&self) -> Vec<pb::AlarmMember> {
        self.alarm(pb::AlarmRequest::default()).await
    }

    pub async fn disarm(&self) {
        for pb::AlarmMember { member_id, alarm } in self.alarms().await {
            let action = AlarmAction::Deactivate.into();
            self.alarm(pb::AlarmRequest {
                action,
                member_id,
                alarm,
            })
            .await;
        }
    }

    async fn alarm(&self, request: pb::AlarmRequest) -> Vec<pb::AlarmMember> {
        let call = || async { self.ours.maintenance.clone().alarm(request).await.ok() };
        wait::until_async("an alarm call", LIMIT, call)
            .await
            .into_inner()
            .alarms
    }

    pub async fn finish(mut self) {
        let ours = self.cluster.wait_equal().await;
        let etcd = self
            .etcd
            .maintenance
            .hash_kv(pb::HashKvRequest { revision: 0 })
            .await;
        let etcd = etcd.expect("it is served").into_inner();
        assert_eq!((ours.revision, ours.hash), (self.revision, etcd.hash));
        println!(
            "  passed; the least free space was {} KiB",
            self.volumes.least_free() >> 10
        );
    }
}

pub fn is_no_space(status: &Status) -> bool {
    status.code() == Code::ResourceExhausted
        && status.message() == "etcdserver: mvcc: database space exceeded"
}
