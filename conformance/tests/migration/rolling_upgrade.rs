//! Upgrades a cluster of the previous release one member at a time under load, and goes back.
//! `STERNPOST_PREVIOUS_BIN` names that release's binary; `scripts/previous-release.sh` builds it.

use futures_util::future::join_all;
use std::{ops::Range, path::Path, sync::Arc, time::Duration};
use sternpost_conformance::{
    binaries::{self, Kind, previous_release},
    client::Client,
    cluster::{Cluster, Plan, steady::SteadyLoad},
    wait,
};
use sternpost_proto::etcdserverpb as pb;
use tokio::{
    sync::{RwLock, watch},
    task::JoinHandle,
    time::sleep,
};

const MEMBERS: usize = 3;
const WRITERS_PER_MEMBER: usize = 4;
/// The number of puts that each writer makes in each mix of versions, at least.
const PUTS_PER_STEP: i64 = 20;
/// After this many puts of each writer, the log no longer has what an absent member needs.
const PUTS_UNTIL_PURGE: i64 = 500;
const PUT_PAUSE: Duration = Duration::from_millis(5);
const LIMIT: Duration = Duration::from_secs(120);
pub const NEWEST_LEVEL: &str = r#"feature level has risen","feature_level":4"#;

/// The connection to a member. The test locks it during a restart, as a load balancer drains a
/// server. Requests to the other members go on, and none of them may fail.
type Route = Arc<RwLock<Client>>;

/// Puts one key again and again, without retries. Its version reveals a lost or repeated put.
async fn write(route: Route, key: String, lease: i64, done: watch::Sender<i64>) {
    for version in 1.. {
        let client = route.read().await;
        let mut kv = client.kv.clone();
        let put = pb::PutRequest {
            key: key.clone().into(),
            value: vec![b'v'; 256].into(),
            lease,
            ..Default::default()
        };
        kv.put(put).await.expect("no put fails");
        let get = pb::RangeRequest {
            key: key.clone().into(),
            ..Default::default()
        };
        let found = loop {
            match kv.range(get.clone()).await {
                // etcd answers the same, and its clients repeat the read.
                Err(status) if status.message() == "etcdserver: leader changed" => {}
                found => break found.expect("no read fails").into_inner(),
            }
        };
        assert_eq!(found.kvs[0].version, version, "{key}");
        drop(client);
        if done.send(version).is_err() {
            return;
        }
        sleep(PUT_PAUSE).await;
    }
}

/// Writers on all members.
#[derive(Default)]
struct Load {
    routes: Vec<Route>,
    writers: Vec<(JoinHandle<()>, watch::Receiver<i64>)>,
}

impl Load {
    async fn start(cluster: &Cluster) -> Self {
        let grant = pb::LeaseGrantRequest { ttl: 3600, id: 7 };
        cluster
            .client(0)
            .lease
            .lease_grant(grant)
            .await
            .expect("the lease is granted");
        let mut load = Self::default();
        for nth in 0..MEMBERS {
            let route = Arc::new(RwLock::new(cluster.client(nth)));
            for writer in 0..WRITERS_PER_MEMBER {
                let (done, progress) = watch::channel(0);
                let puts = write(route.clone(), format!("{nth}/{writer}"), grant.id, done);
                load.writers.push((tokio::spawn(puts), progress));
            }
            load.routes.push(route);
        }
        load
    }

    async fn wait_for_puts(&self) {
        let goals: Vec<i64> = self
            .writers
            .iter()
            .map(|(_, done)| *done.borrow() + PUTS_PER_STEP)
            .collect();
        for ((_, done), goal) in self.writers.iter().zip(goals) {
            let mut done = done.clone();
            done.wait_for(|done| *done >= goal)
                .await
                .expect("no writer fails");
        }
    }

    /// Restarts the members with `program`. In each mix of versions, both versions get to lead, and
    /// the member that stops is the leader.
    async fn roll(&self, cluster: &mut Cluster, program: &Path) {
        cluster.set_program(program.to_owned());
        for (nth, route) in self.routes.iter().enumerate() {
            cluster.make_leader(nth).await;
            self.wait_for_puts().await;
            let mut client = route.write().await;
            cluster.stop(nth);
            cluster.start(nth);
            *client = cluster.client(nth);
            drop(client);
            cluster.make_leader(nth).await;
            self.wait_for_puts().await;
        }
    }

    async fn finish(self) {
        for (task, done) in self.writers {
            drop(done);
            task.await.expect("no writer fails");
        }
    }
}

/// Keeps the way back open.
pub fn keep_feature_level(cluster: &mut Cluster, nth: usize) {
    let variable = "ETCD_STERNPOST_KEEP_FEATURE_LEVEL".to_owned();
    cluster.set_environment(nth, vec![(variable, "true".into())]);
}

fn wait_for_log(cluster: &Cluster, members: Range<usize>, text: &str) {
    let has_logged = |nth| cluster.member(nth).log_text().contains(text);
    wait::until(text, LIMIT, || {
        members.clone().any(has_logged).then_some(())
    });
}

/// Only planned changes of the leader are wanted, even on a busy machine.
fn plan(program: &Path) -> Plan {
    Plan::new(Kind::Sternpost, MEMBERS)
        .program(program.to_owned())
        .flag("--heartbeat-interval=500")
        .flag("--election-timeout=5000")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn an_upgrade_and_the_way_back_lose_no_request() {
    let (old, new) = (previous_release(), binaries::sternpost());
    let mut cluster = plan(&old).start();
    let load = Load::start(&cluster).await;
    keep_feature_level(&mut cluster, 0);
    load.roll(&mut cluster, &new).await;
    load.roll(&mut cluster, &old).await;
    cluster.set_environment(0, Vec::new());
    load.roll(&mut cluster, &new).await;
    wait_for_log(&cluster, 0..MEMBERS, NEWEST_LEVEL);
    load.wait_for_puts().await;
    load.finish().await;
    println!("all members agree on {:?}", cluster.wait_equal().await);
    let alarms = cluster
        .client(0)
        .maintenance
        .alarm(pb::AlarmRequest::default())
        .await;
    assert_eq!(alarms.expect("it answers").into_inner().alarms, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn each_version_installs_a_snapshot_of_the_other() {
    let (old, new) = (previous_release(), binaries::sternpost());
    for (sender, receiver) in [(&old, &new), (&new, &old)] {
        let mut cluster = plan(sender)
            .flag("--snapshot-count=100")
            .flag("--snapshot-catchup-entries=10")
            .prepare();
        keep_feature_level(&mut cluster, 1);
        (0..MEMBERS).for_each(|nth| cluster.spawn(nth));
        cluster.wait_healthy_all();
        let load = Load::start(&cluster).await;
        let mut client = load.routes[0].write().await;
        cluster.stop(0);
        let mut done = load.writers[WRITERS_PER_MEMBER].1.clone();
        done.wait_for(|done| *done >= PUTS_UNTIL_PURGE)
            .await
            .expect("no writer fails");
        // A writer runs as long as anything watches its progress.
        drop(done);
        cluster.set_program(receiver.clone());
        cluster.start(0);
        wait_for_log(&cluster, 0..1, "installed snapshot from leader");
        *client = cluster.client(0);
        drop(client);
        load.wait_for_puts().await;
        load.finish().await;
        cluster.wait_equal().await;
    }
}

/// Each version leads when it is killed, in each mix of versions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn leaders_that_crash_during_an_upgrade_lose_no_write() {
    const PUTS: usize = 50;
    let plan = Plan::new(Kind::Sternpost, MEMBERS).program(previous_release());
    let mut cluster = plan.start();
    let load = SteadyLoad::start(&cluster, "upgrade", 256);
    let wait_for_puts = async |through| {
        let goal = load.acked_through(through) + PUTS;
        let is_reached = || async { (load.acked_through(through) >= goal).then_some(()) };
        wait::until_async("further puts", LIMIT, is_reached).await;
    };
    cluster.set_program(binaries::sternpost());
    for nth in (0..MEMBERS).flat_map(|nth| [nth, nth]) {
        cluster.make_leader(nth).await;
        wait_for_puts(nth).await;
        cluster.kill(nth);
        wait_for_puts((nth + 1) % MEMBERS).await;
        cluster.start(nth);
    }
    assert_eq!(load.lost(&cluster, 0).await, [""; 0]);
    cluster.wait_equal().await;
}

/// The leader changes only between requests, because etcd drops those that it forwards meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn a_mixed_cluster_upgrades_its_sternpost_members_without_a_lost_request() {
    let plan = Plan::new(Kind::Etcd, MEMBERS).flag("--heartbeat-interval=500");
    let mut cluster = plan.flag("--election-timeout=5000").start();
    for nth in 0..2 {
        cluster.stop(nth);
        cluster.run_release(nth, previous_release());
        cluster.start(nth);
    }
    let load = Load::start(&cluster).await;
    // Each kind of member leads during a restart: the previous release, this version, and etcd.
    let (old, new) = (previous_release(), binaries::sternpost());
    for (leader, nth, program) in [(1, 0, &new), (0, 1, &old), (2, 1, &new)] {
        let drained = join_all(load.routes.iter().map(|route| route.write())).await;
        cluster.make_leader(leader).await;
        drop(drained);
        load.wait_for_puts().await;
        let mut client = load.routes[nth].write().await;
        cluster.stop(nth);
        cluster.run_release(nth, program.clone());
        cluster.start(nth);
        *client = cluster.client(nth);
        drop(client);
        load.wait_for_puts().await;
    }
    load.wait_for_puts().await;
    load.finish().await;
    println!("all members agree on {:?}", cluster.wait_equal().await);
}
