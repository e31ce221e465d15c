//! The cluster of one seed, and its writes.

use super::flags;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::sync::Arc;
use sternpost_conformance::cluster::{Addresses, Cluster, Plan, START_LIMIT};
use sternpost_conformance::environment::security::{ROOT, Security};
use sternpost_conformance::target::Kind;
use sternpost_conformance::tls::{authority::Subject, pki::Pki};
use sternpost_conformance::{binaries, wait};
use sternpost_proto::etcdserverpb as pb;
use tonic::Code;

const QUOTA_BYTES: usize = 16 << 20;
const VALUE_BYTES: usize = 512 << 10;

pub struct World {
    pub cluster: Cluster,
    pub rng: StdRng,
    /// The certificates, the backups and all other files outside the data directories.
    pub files: Arc<Pki>,
    /// With TLS, clients have root's certificate, so a flag may enable authentication.
    pub has_tls: bool,
    /// Whether the switched members have `--sternpost-join`.
    pub joins: bool,
    switched: Vec<usize>,
    /// The revision and the term of the last write.
    last: pb::ResponseHeader,
}

impl World {
    pub fn start(seed: u64, version: &str) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let (files, addresses) = (Arc::new(Pki::new()), Addresses::loopback());
        let (has_tls, joins) = (rng.random(), rng.random());
        let mut plan = Plan::new(Kind::Etcd, 3)
            .program(binaries::etcd_of(version))
            .on(&addresses)
            .without_fsync()
            .flag("--bcrypt-cost=4")
            .flag("--strict-reconfig-check=false")
            .flag(&format!("--quota-backend-bytes={QUOTA_BYTES}"));
        if has_tls {
            let flags = files.mutual((0..3).map(|nth| addresses.host(nth)));
            plan = plan.secured(&Security::by(&files, flags, files.client(ROOT)));
            files.issue(ROOT, &Subject::client(ROOT));
        }
        Self {
            cluster: plan.start(),
            rng,
            files,
            has_tls,
            joins,
            switched: Vec::new(),
            last: pb::ResponseHeader::default(),
        }
    }

    pub fn path(&self, name: &str) -> String {
        self.files.path(name).display().to_string()
    }

    pub fn peer_urls(&self) -> String {
        [0, 1, 2].map(|nth| self.cluster.urls(nth).0).join(",")
    }

    pub fn any_switched(&mut self) -> usize {
        self.switched[self.rng.random_range(0..self.switched.len())]
    }

    /// Switches a member in place, or replaces it with a learner.
    pub async fn switch(&mut self, nth: usize) {
        let (variables, is_new) = (flags::draw(self), self.rng.random_ratio(1, 4));
        println!("  member {nth}, new: {is_new}, {variables:?}");
        let cluster = &mut self.cluster;
        let mut learner = None;
        if is_new {
            cluster.make_leader((nth + 1) % 3).await;
            cluster.remove(nth).await;
            learner = Some(cluster.request_addition(nth, true).await);
            cluster.prepare_rejoin(nth).await;
        } else {
            cluster.stop(nth);
        }
        if self.joins {
            cluster.join_by(nth, String::new());
        }
        cluster.set_environment(nth, variables);
        cluster.run_as(nth, Kind::Sternpost);
        cluster.spawn(nth);
        if let Some(id) = learner {
            self.promote(nth, id).await;
        }
        self.cluster.wait_healthy_all();
        self.switched.push(nth);
    }

    /// A user with a certificate must ask the leader. A flag may promote the learner first.
    async fn promote(&self, nth: usize, id: u64) {
        wait::until_async("the learner is promoted", START_LIMIT, || async {
            let mut leader = self.cluster.client(self.cluster.leader().await?).cluster;
            let _ = leader.member_promote(pb::MemberPromoteRequest { id }).await;
            (!self.cluster.status(nth).await?.is_learner).then_some(())
        })
        .await;
    }

    pub async fn write_through_all(&mut self) {
        for nth in 0..3 {
            self.put(nth, &format!("key{}", self.last.revision), 16)
                .await;
        }
        let mut client = self.cluster.client(0).maintenance;
        let listed = client.alarm(pb::AlarmRequest::default()).await;
        assert_eq!(listed.expect("alarms are listed").into_inner().alarms, []);
    }

    /// Only an election excuses a failure, as in etcd.
    async fn put(&mut self, nth: usize, key: &str, bytes: usize) {
        let mut value = vec![0; bytes];
        aws_lc_rs::rand::fill(&mut value).expect("the system has random bytes");
        let request = pb::PutRequest {
            key: key.to_owned().into(),
            value: value.into(),
            ..Default::default()
        };
        self.last = loop {
            let status = match self.cluster.client(nth).kv.put(request.clone()).await {
                Ok(done) => break done.into_inner().header.expect("it has a header"),
                Err(status) => status,
            };
            let leader = self.cluster.wait_leader().await;
            let now = wait::until_async("a status", START_LIMIT, || self.cluster.status(leader));
            let term = now.await.raft_term;
            let is_excused = status.code() == Code::Unavailable && term > self.last.raft_term;
            assert!(is_excused, "member {nth} refuses a write: {status}");
            println!("  repeating a write after an election: {status}");
            self.last.raft_term = term;
        };
    }

    pub async fn compact(&self, nth: usize) {
        let request = pb::CompactionRequest {
            revision: self.last.revision,
            physical: true,
        };
        wait::until_async("a compaction", START_LIMIT, || async {
            let compacted = self.cluster.client(nth).kv.compact(request).await;
            compacted
                .err()
                .is_none_or(|it| it.code() == Code::OutOfRange)
                .then_some(())
        })
        .await;
    }

    /// Writes a quarter more than the quota. The history never exceeds an eighth of it.
    pub async fn churn(&mut self) {
        for _ in 0..10 {
            let nth = self.rng.random_range(0..3);
            for _ in 0..QUOTA_BYTES / 8 / VALUE_BYTES {
                self.put(nth, "large", VALUE_BYTES).await;
            }
            self.compact(nth).await;
        }
    }
}
