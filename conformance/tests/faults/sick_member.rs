//! One member that can't serve must cost etcd's Go client nothing, and must come back by itself. A
//! member that is only slow must keep serving.

use futures_util::{StreamExt as _, TryStreamExt as _};
use std::time::Duration;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::disk::faults::{Fault, Faults};
use sternpost_conformance::etcdctl::run::etcdctl;
use sternpost_conformance::http2::{HEADERS, Http2Connection};
use sternpost_conformance::target::Kind;
use sternpost_conformance::volume::space::Space;
use sternpost_conformance::work::content::{self, Content};
use sternpost_conformance::{http, wait};
use sternpost_proto::etcdserverpb as pb;
use tokio::time::timeout;
use tonic::{Code, Status};

const LIMIT: Duration = Duration::from_secs(90);
const LEADER: usize = 0;
const SICK: usize = 2;
const SHEDDING: &str = "clients are sent to other members";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_follower_serves_while_it_can_and_then_sheds_its_clients() {
    let volume = match Space::create(256 << 20) {
        Ok(volume) => volume,
        Err(why) => return sternpost_conformance::skip(&format!("no mounts here: {why}")),
    };
    let mut cluster = Plan::new(Kind::Sternpost, 3).prepare();
    cluster.place_data(SICK, volume.path());
    start(&mut cluster).await;
    let silent = futures_util::stream::iter([pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(
            pb::WatchCreateRequest {
                key: "quiet".into(),
                ..Default::default()
            },
        )),
    }]);
    let watch = cluster.client(SICK).watch.watch(silent).await;
    let mut watch = watch.expect("it is served").into_inner();
    watch.message().await.expect("the watch is created");

    volume.fill();
    wait_for_page(&cluster, "/health", "NOSPACE");
    for key in 0..10 {
        put(&cluster, SICK, key, 100)
            .await
            .expect("the others have room");
    }
    for key in 0..40 {
        put(&cluster, LEADER, key, 1 << 20)
            .await
            .expect("a quorum has room");
    }
    assert_sheds(&cluster, "no space left on device").await;
    let ended = timeout(LIMIT, watch.message())
        .await
        .expect("the watch ends");
    assert_eq!(
        ended.expect_err("it has no events").code(),
        Code::Unavailable
    );
    volume.release();
    assert_returns(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_can_not_write_its_log_sheds_its_clients() {
    let (cluster, faults) = with_faults().await;
    faults[SICK].arm(Fault::Write(libc::ENOSPC), "/member/wal/");
    put(&cluster, LEADER, 0, 100)
        .await
        .expect("a quorum can write");
    assert_sheds(&cluster, "no space left on device").await;
    faults[SICK].disarm();
    assert_returns(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_added_beside_a_follower_that_can_not_write() {
    let (cluster, faults) = with_faults().await;
    faults[SICK].arm(Fault::Write(libc::ENOSPC), "/member/wal/");
    put(&cluster, LEADER, 0, 100)
        .await
        .expect("a quorum can write");
    cluster.request_addition(3, false).await;
    put(&cluster, LEADER, 1, 100)
        .await
        .expect("the new member has no vote yet");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_sync_hangs_sheds_its_clients() {
    let (cluster, faults) = with_faults().await;
    faults[SICK].arm(Fault::Slow(3 * LIMIT), "/member/wal/");
    put(&cluster, LEADER, 0, 100)
        .await
        .expect("a quorum can write");
    assert_sheds(&cluster, "fallen behind").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_can_not_read_its_files_sheds_its_clients() {
    let (cluster, faults) = with_faults().await;
    fail_a_read(&cluster, &faults[SICK]).await;
    assert_sheds(&cluster, "stored data can't be read").await;
}

/// The sick member sheds no clients here, because the other one alone is no quorum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_can_not_read_its_files_hands_over() {
    let (mut cluster, faults) = with_faults().await;
    cluster.make_leader(SICK).await;
    cluster.kill(1);
    fail_a_read(&cluster, &faults[SICK]).await;
    let has_moved = || async { cluster.leader().await.filter(|nth| *nth != SICK) };
    wait::until_async("another leader", LIMIT, has_moved).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_are_renewed_although_a_new_leader_can_not_load_them() {
    let (cluster, faults) = with_faults().await;
    let mut client = cluster.client(SICK);
    // Enough for blocks that no other read brings into the cache.
    let grants = (1..=2000).map(|id| {
        let mut lease = client.lease.clone();
        async move {
            lease
                .lease_grant(pb::LeaseGrantRequest { id, ttl: 600 })
                .await
        }
    });
    let grants = futures_util::stream::iter(grants).buffer_unordered(100);
    grants.try_collect::<Vec<_>>().await.expect("all is well");
    let flushed = client.maintenance.defragment(pb::DefragmentRequest {});
    flushed.await.expect("all is well");
    faults[SICK].arm(Fault::Read(libc::EIO), ".sst");
    let target_id = cluster.id(SICK).await;
    wait::until_async("the leases fail to load", LIMIT, || async {
        // The member exits if a read of its own fails too, and then `leader` returns `None`.
        if let Some(leader) = cluster.leader().await {
            let mut leader = cluster.client(leader).maintenance;
            let request = pb::MoveLeaderRequest { target_id };
            let _ = leader.move_leader(request).await;
        }
        let log = cluster.member(SICK).log_text();
        log.contains("cannot read stored data").then_some(())
    })
    .await;
    let renewed = wait::until_async("a keep-alive", LIMIT, || async {
        let request = futures_util::stream::iter([pb::LeaseKeepAliveRequest { id: 1 }]);
        let answers = cluster.client(LEADER).lease.lease_keep_alive(request).await;
        answers.ok()?.into_inner().message().await.ok()?
    });
    assert_eq!(renewed.await.ttl, 600);
}

async fn fail_a_read(cluster: &Cluster, faults: &Faults) {
    put(cluster, SICK, 0, 1 << 20).await.expect("all is well");
    let mut client = cluster.client(SICK);
    let flushed = client
        .maintenance
        .defragment(pb::DefragmentRequest {})
        .await;
    flushed.expect("all is well");
    faults.arm(Fault::Read(libc::EIO), ".blob");
    let read = client
        .kv
        .range(pb::RangeRequest {
            key: "0".into(),
            ..Default::default()
        })
        .await;
    assert_eq!(
        read.map(drop).expect_err("the value is in a file").code(),
        Code::Internal
    );
}

/// The puts fill several segments of the log, and cause flushes and purges.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn syncs_of_a_second_are_no_stall() {
    let (cluster, faults) = with_faults().await;
    for millis in [300, 1000] {
        let slow = Fault::Slow(Duration::from_millis(millis));
        faults.iter().for_each(|it| it.arm(slow, "/member/"));
        put(&cluster, LEADER, 0, 100)
            .await
            .expect("it is only slow");
    }
    for round in 0..45 {
        let puts = (0..3).map(|nth| put(&cluster, nth, 3 * round + nth as u64, 1 << 20));
        futures_util::future::try_join_all(puts)
            .await
            .expect("it is only slow");
    }
    for nth in 0..3 {
        let log = cluster.member(nth).log_text();
        for line in [
            "disk writes stalled",
            "sending clients",
            "created snapshot for peer",
        ] {
            assert!(
                !log.contains(line),
                "{line}:\n{}",
                cluster.member(nth).log_tail()
            );
        }
    }
}

async fn assert_sheds(cluster: &Cluster, reason: &str) {
    wait_for_page(cluster, "/readyz", reason);
    wait_for_page(cluster, "/readyz", SHEDDING);
    // Each call picks a member at random.
    for command in [
        "put a b",
        "get a",
        "del a",
        "lease grant 600",
        "member list",
    ]
    .repeat(3)
    {
        let words = command
            .split(' ')
            .chain(["--command-timeout=60s", "--dial-timeout=60s"]);
        let words: Vec<_> = words.map(str::to_owned).collect();
        let endpoints = [SICK, LEADER].map(|nth| cluster.endpoint(nth)).join(",");
        let output = etcdctl(&endpoints, &words, "", None);
        assert_eq!(output.end, "0", "{command}: {output}");
    }
    let refused = put(cluster, SICK, 0, 1).await.expect_err("it sheds");
    assert_eq!(refused.message(), "there is no connection available");
    let json = http::request(
        cluster.endpoint(SICK),
        "POST",
        "/v3/kv/put",
        r#"{"key":"YQ=="}"#,
    );
    assert!(
        json.is_err(),
        "JSON clients fail over only if the connection breaks"
    );
    let status = wait::until_async("a status", LIMIT, || cluster.status(SICK)).await;
    assert!(status.errors.concat().contains(SHEDDING), "{status:?}");
    assert_eq!(
        http::get(cluster.endpoint(SICK), "/livez")
            .expect("it answers")
            .status,
        200
    );
    assert_closes_connections(cluster);
}

/// A client behind a load balancer gets to another member only with a new connection.
fn assert_closes_connections(cluster: &Cluster) {
    const GOAWAY: u8 = 7;
    let mut connection = Http2Connection::connect(cluster.endpoint(SICK), &[]).expect("it listens");
    wait::until("the member closes the connection", LIMIT, || {
        connection
            .ask("/etcdserverpb.KV/Put", &[])
            .expect("it is open");
        let mut kinds = std::iter::repeat_with(|| connection.read().expect("it is open").kind);
        kinds
            .find(|kind| [HEADERS, GOAWAY].contains(kind))
            .filter(|kind| *kind == GOAWAY)
    });
}

async fn assert_returns(cluster: &Cluster) {
    let accepted = || async { put(cluster, SICK, 0, 1).await.ok() };
    wait::until_async("a put through the member", LIMIT, accepted).await;
    cluster.wait_healthy(SICK);
    cluster.wait_equal().await;
}

fn wait_for_page(cluster: &Cluster, path: &str, text: &str) {
    wait::until(text, LIMIT, || {
        let page = http::get(cluster.endpoint(SICK), path).ok()?;
        (page.status == 503 && page.body.contains(text)).then_some(())
    });
}

async fn with_faults() -> (Cluster, [Faults; 3]) {
    let faults = [(); 3].map(|()| Faults::new());
    let mut cluster = Plan::new(Kind::Sternpost, 3).prepare();
    for (nth, faults) in faults.iter().enumerate() {
        cluster.set_environment(nth, faults.environment());
    }
    start(&mut cluster).await;
    (cluster, faults)
}

async fn start(cluster: &mut Cluster) {
    (0..cluster.size()).for_each(|nth| cluster.spawn(nth));
    cluster.wait_healthy_all();
    cluster.make_leader(LEADER).await;
}

async fn put(cluster: &Cluster, nth: usize, key: u64, bytes: usize) -> Result<(), Status> {
    let content = Content {
        kind: content::Kind::Random,
        bytes,
        seed: 1,
    };
    let request = pb::PutRequest {
        key: key.to_string().into(),
        value: content.value(key).into(),
        ..Default::default()
    };
    cluster.client(nth).kv.put(request).await.map(drop)
}
