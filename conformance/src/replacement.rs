//! Replaces the members of an etcd cluster one at a time, with mutual TLS and authentication, while
//! the clients of [`crate::robustness`] run.
//!
//! The promise: histories are linearizable, watches have no gap, leases survive, all members have
//! the same HashKV, and writes pause for at most two seconds. The quick size allows ten, for a busy
//! machine.

use crate::cluster::member::MEMBERS_MAX;
use crate::cluster::steady::SteadyLoad;
use crate::cluster::{Addresses, Cluster, Plan, START_LIMIT};
use crate::environment::security::{ROOT, Security};
use crate::robustness::{clients::Clients, linearizable, record::Record, verdict::judge};
use crate::size;
use crate::target::Kind;
use crate::tls::{authority::Subject, pki::Pki};
use crate::{binaries, wait};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use sternpost_proto::etcdserverpb as pb;

const LEASE: i64 = 7;
const LEASED_KEY: &str = "leased";

/// How a member gets another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// Sternpost starts on etcd's directory.
    InPlace,
    /// A learner is added and promoted, and the old member is removed.
    ByAdding,
}

/// Whether the member that is replaced next is the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// The leader goes first.
    LeaderFirst,
    /// An etcd member leads for as long as there is one.
    LeaderLast,
}

/// A cluster whose members are being replaced.
pub struct Replacement {
    /// It has one more member than runs: the address of the next learner.
    pub cluster: Cluster,
    /// The running members of each kind.
    etcds: Vec<usize>,
    sternposts: Vec<usize>,
    spare: usize,
    clients: Clients,
    load: SteadyLoad,
    begun: Instant,
    rng: StdRng,
}

impl Replacement {
    /// Starts `size` members of etcd `version`, and the clients.
    ///
    /// # Panics
    /// When etcd doesn't start.
    pub async fn start(version: &str, size: usize, flag: &str, seed: u64) -> Self {
        Self::start_with(version, size, flag, seed, |_| ()).await.0
    }

    /// Like [`Self::start`], but first calls `start_api_server` with the flags for kube-apiserver.
    /// Under the clients' load and compactions, it can take minutes to become ready on etcd.
    ///
    /// # Panics
    /// When etcd doesn't start.
    pub async fn start_with<T>(
        version: &str,
        size: usize,
        flag: &str,
        seed: u64,
        start_api_server: impl FnOnce(&[String]) -> T,
    ) -> (Self, T) {
        let (files, addresses) = (Arc::new(Pki::new()), Addresses::loopback());
        let mut flags = files.mutual((0..MEMBERS_MAX).map(|nth| addresses.host(nth)));
        flags.push(files.tokens("24h"));
        let security = Security::by(&files, flags, files.client("conformance")).with_users();
        let plan = Plan::new(Kind::Etcd, size).program(binaries::etcd_of(version));
        let plan = plan.on(&addresses).secured(&security).flag(flag);
        let prefix = if version == "3.5" {
            "experimental-"
        } else {
            ""
        };
        let plan = plan.flag(&format!("--{prefix}watch-progress-notify-interval=200ms"));
        let mut cluster = plan.flag("--strict-reconfig-check=false").start();
        let spare = cluster.join().await;
        let api_server = start_api_server(&api_server_flags(&cluster, &files));
        grant_lease(&cluster).await;
        let mut rng = StdRng::seed_from_u64(seed);
        let record = Record::default();
        record
            .has_older_etcd
            .store(version < "3.7", Ordering::Relaxed);
        let clients = Clients::start(&cluster, record, seed, &mut rng);
        let load = SteadyLoad::start(&cluster, "replacement", 100);
        clients.wait_progress().await;
        let replacement = Self {
            cluster,
            etcds: (0..size).collect(),
            sternposts: Vec::new(),
            spare,
            clients,
            load,
            begun: Instant::now(),
            rng,
        };
        (replacement, api_server)
    }

    /// Replaces one etcd member.
    ///
    /// # Panics
    /// When a step fails, or no etcd member is left.
    pub async fn forward(&mut self, way: Way, order: Order) {
        let old = self.etcds.remove(0);
        let leader = match order {
            Order::LeaderFirst => self.sternposts.last(),
            Order::LeaderLast => self.etcds.last(),
        };
        let leader = *leader.unwrap_or(&old);
        self.cluster.make_leader(leader).await;
        let new = match way {
            Way::InPlace => {
                // After SIGTERM, etcd waits many seconds for its watchers to leave.
                if old != leader {
                    self.cluster.kill(old);
                }
                self.cluster.switch_in_place(old);
                old
            }
            Way::ByAdding => self.exchange(old, Kind::Sternpost).await,
        };
        self.clients.note_switched(&self.cluster, new).await;
        self.sternposts.push(new);
        self.check_step().await;
    }

    /// Replaces one Sternpost member with an etcd, under a leader of the kind `led_by` if one runs.
    ///
    /// # Panics
    /// When a step fails, or no Sternpost member is left.
    pub async fn back(&mut self, led_by: Kind) {
        let leader = match led_by {
            Kind::Etcd => self.etcds.last(),
            Kind::Sternpost => None,
        };
        let leader = leader.or(self.sternposts.last()).expect("a member runs");
        self.cluster.make_leader(*leader).await;
        let old = self.sternposts.remove(0);
        let new = self.exchange(old, Kind::Etcd).await;
        self.etcds.push(new);
        self.check_step().await;
    }

    /// Adds a member, and removes `old`. Like Cluster API, first moves the leadership away from it.
    async fn exchange(&mut self, old: usize, kind: Kind) -> usize {
        let (cluster, new) = (&mut self.cluster, std::mem::replace(&mut self.spare, old));
        let id = cluster.add_learner(new, kind).await;
        cluster.promote(new, id).await;
        if cluster.wait_leader().await == old {
            cluster.make_leader(new).await;
        }
        cluster.remove(old).await;
        new
    }

    /// Each member must serve the lease, whoever leads.
    async fn check_step(&self) {
        self.clients.wait_progress().await;
        for nth in self.cluster.running() {
            let renewed = wait::until_async("a renewal", START_LIMIT, || async {
                let requests =
                    futures_util::stream::iter([pb::LeaseKeepAliveRequest { id: LEASE }]);
                let stream = self
                    .cluster
                    .client(nth)
                    .lease
                    .lease_keep_alive(requests)
                    .await;
                stream.ok()?.into_inner().message().await.ok()?
            });
            assert_eq!(renewed.await.ttl, 600);
            let found = wait::until_async("the lease's keys", START_LIMIT, || async {
                let request = pb::LeaseTimeToLiveRequest {
                    id: LEASE,
                    keys: true,
                };
                self.cluster
                    .client(nth)
                    .lease
                    .lease_time_to_live(request)
                    .await
                    .ok()
            });
            let found = found.await.into_inner();
            assert!((500..=602).contains(&found.ttl), "{found:?}");
            assert_eq!(found.keys, [LEASED_KEY]);
        }
    }

    /// Stops the clients and checks the promise. Returns the longest pause.
    ///
    /// # Panics
    /// When the promise is broken.
    pub async fn finish(mut self) -> Duration {
        let pause = self.load.longest_gap(self.begun, usize::MAX);
        let lost = self
            .load
            .lost(&self.cluster, self.cluster.wait_leader().await);
        assert_eq!(lost.await, Vec::<String>::new());
        let (record, wrong) = self.clients.finish(&self.cluster, &mut self.rng).await;
        let dir = tempfile::tempdir().expect("the temporary directory is writable");
        if let Err(wrong) = judge(&record, wrong, &linearizable::build(), dir.path()) {
            panic!("{wrong:#?}, history kept in {}", dir.keep().display());
        }
        let limit = Duration::from_secs(size(10, 2));
        assert!(pause <= limit, "writes paused for {pause:?}");
        pause
    }
}

/// The flags with which kube-apiserver uses a cluster as root.
fn api_server_flags(cluster: &Cluster, files: &Pki) -> Vec<String> {
    files.issue("apiserver", &Subject::client(ROOT));
    let urls = (0..cluster.size()).map(|nth| cluster.urls(nth).1);
    vec![
        format!("--etcd-servers={}", urls.collect::<Vec<_>>().join(",")),
        // The checks must know every compaction.
        "--etcd-compaction-interval=0".to_owned(),
        files.flag("etcd-cafile", "ca.crt"),
        files.flag("etcd-certfile", "apiserver.crt"),
        files.flag("etcd-keyfile", "apiserver.key"),
    ]
}

async fn grant_lease(cluster: &Cluster) {
    let (mut client, id) = (cluster.client(0), LEASE);
    let granted = client
        .lease
        .lease_grant(pb::LeaseGrantRequest { id, ttl: 600 });
    granted.await.expect("etcd grants a lease");
    let request = pb::PutRequest {
        key: LEASED_KEY.into(),
        lease: id,
        ..Default::default()
    };
    client.kv.put(request).await.expect("etcd writes");
}
