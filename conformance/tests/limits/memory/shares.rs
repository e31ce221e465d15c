//! Whatever clients can grow has a share of the memory limit, and all shares fit into it together.

use super::{deletions::fill, fillers};
use futures_util::future::join_all;
use std::time::Duration;
use sternpost_conformance::cgroup::{Group, Limit};
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{self, Cluster};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::{Sampler, rss_anon_mib};
use sternpost_conformance::{metrics, process, skip, wait};
use sternpost_proto::etcdserverpb as pb;
use tonic::{Code, Status};

const PATIENCE: Duration = Duration::from_secs(120);

fn start() -> Target {
    process::raise_descriptors();
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    plan.flag("--sternpost-memory-limit=128MiB").start()
}

async fn get(client: &Client, key: &str, range_end: &str) -> Result<(), Status> {
    let request = pb::RangeRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        ..Default::default()
    };
    client.kv.clone().range(request).await.map(drop)
}

/// Uses a new connection, as `etcdctl` does. The lease 1 must exist.
async fn operate(endpoint: &str) -> Result<(), Status> {
    let mut client = Client::connect(endpoint).await;
    client.maintenance.status(pb::StatusRequest {}).await?;
    get(&client, "health", "").await?;
    let members = pb::MemberListRequest::default();
    client.cluster.member_list(members).await?;
    let renewal = tokio_stream::iter([pb::LeaseKeepAliveRequest { id: 1 }]);
    let mut renewed = client.lease.lease_keep_alive(renewal).await?.into_inner();
    assert!(renewed.message().await?.is_some_and(|it| it.ttl > 0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_beyond_their_share_serve_only_operators_until_there_is_room() {
    let target = start();
    let early = target.client().await;
    fillers::grant(&early, 1).await.unwrap();
    let open = fillers::connections(target.endpoint());
    assert!((1600..1700).contains(&open.len()), "{}", open.len());

    let late = target.client().await;
    let refusal = get(&late, "k", "").await.unwrap_err();
    assert_eq!(refusal.code(), Code::Unavailable);
    assert!(refusal.message().contains("connections"), "{refusal}");
    let is_logged = || target.log_text().contains("can't hold more connections");
    wait::until("the refusal is logged", PATIENCE, || {
        is_logged().then_some(())
    });
    operate(target.endpoint()).await.unwrap();
    assert_eq!(target.get("/health").status, 200);
    fill(&early, "k", 1, (1, 1_000_000), 0).await;

    drop(open);
    let is_served = || async { get(&late, "k", "l").await.ok() };
    wait::until_async("the connection has a place", PATIENCE, is_served).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ranges_whose_requests_never_come_leave_the_reserve_to_operators() {
    let target = start();
    fillers::grant(&target.client().await, 1).await.unwrap();
    let _open = fillers::connections(target.endpoint());
    let _late = fillers::late_requests(target.endpoint(), "/etcdserverpb.KV/Range");
    operate(target.endpoint()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn vital_calls_whose_requests_never_come_are_ended() {
    let target = start();
    fillers::grant(&target.client().await, 1).await.unwrap();
    let _open = fillers::connections(target.endpoint());
    let _late = fillers::late_requests(target.endpoint(), "/etcdserverpb.Maintenance/Status");
    let is_served = || async { operate(target.endpoint()).await.ok() };
    wait::until_async("operators get through", PATIENCE, is_served).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn leases_beyond_their_share_are_refused_until_some_end() {
    let mut target = start();
    let granted = fillers::leases(&target.client().await).await;
    assert!((64_000..66_000).contains(&granted), "{granted}");
    target.kill();
    target.restart();

    let mut client = target.client().await;
    // Grants that are in flight count twice for a moment, so a few more may fit.
    let mut added = 0;
    while fillers::grant(&client, 0).await.is_ok() {
        added += 1;
        assert!(added <= 1000, "the restart has forgotten the leases");
    }
    operate(target.endpoint()).await.unwrap();
    let sampler = Sampler::anonymous(target.pid());
    let lists = (0..20).map(async |_| {
        let mut lease = target.client().await.lease;
        let list = lease.lease_leases(pb::LeaseLeasesRequest {}).await;
        assert!(list.unwrap().into_inner().leases.len() >= granted + added);
    });
    join_all(lists).await;
    assert!(sampler.take_peak_mib() < 96.0);
    let revocation = client.lease.lease_revoke(pb::LeaseRevokeRequest { id: 1 });
    revocation.await.unwrap();
    fillers::grant(&client, 0).await.expect("the advice helps");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_requests_stay_within_the_pool() {
    let target = start();
    fillers::grant(&target.client().await, 1).await.unwrap();
    let _unread = [(); 2].map(|()| fillers::unread_keep_alives(target.endpoint()));
    operate(target.endpoint()).await.unwrap();
    let used = rss_anon_mib(target.pid());
    assert!(used < 96.0, "{used:.0} MiB");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_requests_in_a_full_pool_keep_out_no_keep_alives() {
    let target = start();
    fillers::grant(&target.client().await, 1).await.unwrap();
    let _open = fillers::connections(target.endpoint());
    let _unread = fillers::unread_keep_alives(target.endpoint());
    operate(target.endpoint()).await.unwrap();
}

/// Each member runs in its own group.
fn spawn_all(cluster: &mut Cluster, groups: &[Group]) {
    for (nth, group) in groups.iter().enumerate() {
        cluster.spawn(nth);
        group.add(cluster.member(nth).pid()).expect("it runs");
    }
    cluster.wait_healthy_all();
}

fn lasting_mib(cluster: &Cluster, nth: usize, part: &str) -> f64 {
    let page = cluster.credentials().get(cluster.endpoint(nth), "/metrics");
    let parts = metrics::samples(&page.expect("metrics").body, &["sternpost_memory_bytes"]);
    parts[&format!("sternpost_memory_bytes{{part=\"{part}\"}}")] / f64::from(1 << 20)
}

/// Fills the shares of the lasting state through the first member.
async fn fill_store(cluster: &Cluster) {
    let client = cluster.client(0);
    fill(&client, "k", 1000, (50, 15_000), 0).await;
    get(&client, "k", "l").await.expect("a list");
    fillers::leases(&client).await;
    fillers::long_keys(&client).await;
    fillers::roles(&client).await;
    for (part, mib) in [("tokens", 9.0), ("leases", 40.0), ("users", 31.0)] {
        let is_full = || (0..3).all(|nth| lasting_mib(cluster, nth, part) > mib);
        wait::until(part, PATIENCE, || is_full().then_some(()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn all_shares_fit_into_the_limit_at_once() {
    process::raise_descriptors();
    let groups = (0..3).map(|_| Group::create(&[Limit::Memory(256 << 20)]));
    let groups = match groups.collect::<Result<Vec<_>, _>>() {
        Ok(groups) => groups,
        Err(why) => return skip(&format!("no cgroup: {why}")),
    };
    let backups = tempfile::tempdir().unwrap();
    let mut cluster = cluster::Plan::new(Kind::Sternpost, 3)
        .without_fsync()
        .flag("--election-timeout=5000")
        .flag("--bcrypt-cost=4")
        .flag("--auth-token-ttl=3600")
        .flag("--sternpost-memory-limit=256MiB")
        .flag(&format!(
            "--sternpost-backup-url=file://{}",
            backups.path().display()
        ))
        .flag("--sternpost-backup-schedule=* * * * *")
        .prepare();
    spawn_all(&mut cluster, &groups);
    cluster.make_leader(1).await;
    let samplers = [0, 1, 2].map(|nth| Sampler::anonymous(cluster.member(nth).pid()));
    let check = |when: &str| {
        let peaks = samplers.each_ref().map(Sampler::take_peak_mib);
        println!("{when}: {peaks:.0?} MiB");
        assert!(!groups.iter().any(Group::has_killed), "{when}");
    };

    // First, because authentication cancels the watches of anonymous clients.
    fillers::tokens(&cluster.client(0), 46_000).await;
    // These pools are full before the state grows, which the first member admits without asking.
    let mut connections = fillers::connections(cluster.endpoint(1));
    let mut watches = vec![fillers::watches(&cluster.client(2)).await];
    check("full pools");
    fill_store(&cluster).await;
    check("a full store");

    let mut lists = Vec::new();
    for nth in 0..3 {
        let (endpoint, client) = (cluster.endpoint(nth), cluster.client(nth));
        // A pool that has just shrunk admits no stream until it has closed its heaviest connections.
        let has_settled = || async { operate(endpoint).await.ok() };
        wait::until_async("the pool has settled", PATIENCE, has_settled).await;
        connections.extend(fillers::connections(endpoint));
        connections.push(fillers::unread_keep_alives(endpoint));
        // What finds no memory is refused.
        lists.extend((0..4).map(|_| client.clone()).map(async |mut it| {
            let leases = it.lease.lease_leases(pb::LeaseLeasesRequest {}).await;
            (leases.is_ok(), get(&it, "k", "l").await.is_ok())
        }));
    }
    println!("lists that were served: {:?}", join_all(lists).await);
    for nth in 0..3 {
        operate(cluster.endpoint(nth)).await.unwrap();
    }
    cluster.make_leader(2).await;
    operate(cluster.endpoint(2)).await.unwrap();
    check("everything");
    for nth in [1, 2] {
        assert!(cluster.member(nth).log_text().contains("pool has shrunk"));
    }

    cluster.kill_all();
    connections.clear();
    watches.clear();
    spawn_all(&mut cluster, &groups);
    for nth in 0..3 {
        operate(cluster.endpoint(nth)).await.unwrap();
    }
    assert!(!groups.iter().any(Group::has_killed), "the restart");
}
