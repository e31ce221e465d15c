//! Three members under a load that never repeats a key, connection, watch, lease or user. The live
//! data keeps its size, so memory, descriptors, threads and disk must level off.

use bytes::Bytes;
use rand::Rng as _;
use std::time::{Duration, Instant};
use std::{array, fs};
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::target::Kind;
use sternpost_conformance::usage;
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request, watch_request::RequestUnion};
use tokio::time::{MissedTickBehavior, interval};
use tonic::Status;

/// The run has three such periods, with at most one round a second. The first warms up.
const PERIOD: Duration = Duration::from_secs(100);
const PODS_PER_ROUND: usize = 100;
const LIVE_PODS: usize = 500;
const POD_BYTES: usize = 15_000;
const VISITS_PER_ROUND: usize = 6;
const ROUNDS_PER_COMPACTION: usize = 5;

/// What is measured, summed over the members, and by which share its mean may grow from the second
/// period to the third. Disk space is reclaimed in large steps.
const MEASURES: [(&str, f64); 4] = [
    ("anonymous MiB", 0.1),
    ("descriptors", 0.1),
    ("threads", 0.1),
    ("MiB on disk", 0.25),
];

fn sample(cluster: &Cluster) -> [f64; MEASURES.len()] {
    let of_member = |nth| {
        let (member, pid) = (cluster.member(nth), cluster.member(nth).pid());
        let count = |dir| {
            fs::read_dir(format!("/proc/{pid}/{dir}"))
                .expect("it runs")
                .count() as f64
        };
        let disk = usage::disk_mib(&member.data_dir());
        [usage::rss_anon_mib(pid), count("fd"), count("task"), disk]
    };
    let members = [0, 1, 2].map(of_member);
    array::from_fn(|measure| members.iter().map(|it| it[measure]).sum())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: make conformance"]
async fn memory_descriptors_threads_and_disk_level_off() {
    let plan = Plan::new(Kind::Sternpost, 3).without_fsync();
    let cluster = plan.flag("--bcrypt-cost=4").start();
    enable_auth(cluster.client(0)).await.unwrap();
    let mut clients = Vec::new();
    for nth in 0..3 {
        clients.push(log_in(&cluster, nth).await.unwrap());
    }
    let mut events = watch(&clients[0], "/", "0").await.unwrap();
    let watcher = tokio::spawn(async move {
        while events
            .message()
            .await
            .is_ok_and(|it| it.is_some_and(|it| !it.canceled))
        {}
    });

    let mut ticks = interval(Duration::from_secs(1));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut samples, mut compactable, began) = ([const { Vec::new() }; 3], 0, Instant::now());
    for round in 0.. {
        ticks.tick().await;
        let Some(period) = samples.get_mut(began.elapsed().div_duration_f64(PERIOD) as usize)
        else {
            break;
        };
        let revision = replace_pods(&clients, round).await.unwrap();
        for number in round * VISITS_PER_ROUND..(round + 1) * VISITS_PER_ROUND {
            visit(&cluster, number).await.unwrap();
        }
        // A member refuses calls that race with a change of the users. A login waits for them.
        for nth in 0..3 {
            log_in(&cluster, nth).await.unwrap();
        }
        if round % ROUNDS_PER_COMPACTION == 0 {
            let revision = std::mem::replace(&mut compactable, revision);
            let physical = false;
            let request = pb::CompactionRequest { revision, physical };
            clients[0].kv.compact(request).await.unwrap();
        }
        let found = sample(&cluster);
        if round % 20 == 19 {
            println!("round {round}: {found:.0?}");
        }
        period.push(found);
    }
    let means: [[f64; MEASURES.len()]; 3] = samples.map(|period| {
        array::from_fn(|nth| period.iter().map(|it| it[nth]).sum::<f64>() / period.len() as f64)
    });
    assert!(!watcher.is_finished(), "the watch has ended");
    println!("means of {MEASURES:?}: {means:.0?}");
    for (nth, (name, growth_max)) in MEASURES.into_iter().enumerate() {
        let [_, before, after] = means.map(|period| period[nth]);
        assert!(
            after <= before * (1.0 + growth_max),
            "{name}: {before:.0}, then {after:.0}"
        );
    }
}

fn user(name: &str) -> pb::AuthUserAddRequest {
    pb::AuthUserAddRequest {
        name: name.into(),
        password: "soak".into(),
        ..Default::default()
    }
}

async fn enable_auth(mut client: Client) -> Result<(), Status> {
    client.auth.user_add(user("root")).await?;
    let (user, role) = ("root".into(), "root".into());
    let grant = pb::AuthUserGrantRoleRequest { user, role };
    client.auth.user_grant_role(grant).await?;
    client
        .auth
        .auth_enable(pb::AuthEnableRequest {})
        .await
        .map(drop)
}

async fn log_in(cluster: &Cluster, nth: usize) -> Result<Client, Status> {
    let mut client = Client::connect(cluster.endpoint(nth)).await;
    let (name, password) = ("root".into(), "soak".into());
    let login = client
        .auth
        .authenticate(pb::AuthenticateRequest { name, password });
    let token = login.await?.into_inner().token;
    Ok(client.with_token(&token))
}

fn put(key: String, value_bytes: usize, lease: i64) -> pb::PutRequest {
    let mut value = vec![0; value_bytes];
    rand::rng().fill_bytes(&mut value);
    pb::PutRequest {
        key: key.into(),
        value: value.into(),
        lease,
        ..Default::default()
    }
}

/// Creates pods, deletes the oldest, and lists all of them on each member. Returns the revision.
async fn replace_pods(clients: &[Client], round: usize) -> Result<i64, Status> {
    let key = |number: usize| format!("/pods/{}/{number}", number / 100);
    for number in round * PODS_PER_ROUND..(round + 1) * PODS_PER_ROUND {
        let delete = pb::DeleteRangeRequest {
            key: key(number).into(),
            ..Default::default()
        };
        // Small values are stored in other files than large ones.
        let value_bytes = [POD_BYTES, POD_BYTES / 10][number % 2];
        let requests = [
            Request::RequestPut(put(key(number + LIVE_PODS), value_bytes, 0)),
            Request::RequestDeleteRange(delete),
        ];
        let txn = pb::TxnRequest {
            success: requests
                .map(|it| pb::RequestOp { request: Some(it) })
                .into(),
            ..Default::default()
        };
        clients[number % 3].kv.clone().txn(txn).await?;
    }
    let mut revision = 0;
    for client in clients {
        let list = pb::RangeRequest {
            key: "/pods/".into(),
            range_end: "/pods0".into(),
            ..Default::default()
        };
        let header = client.kv.clone().range(list).await?.into_inner().header;
        revision = header.expect("a response has a header").revision;
    }
    Ok(revision)
}

/// A client that connects, leaves a key to its lease and a watch to the server, and disconnects.
async fn visit(cluster: &Cluster, number: usize) -> Result<(), Status> {
    let (mut client, name) = (
        log_in(cluster, number % 3).await?,
        format!("visitor-{number}"),
    );
    let _watch = watch(&client, &format!("/watched/{name}"), "").await?;
    let grant = client
        .lease
        .lease_grant(pb::LeaseGrantRequest { id: 0, ttl: 10 });
    let lease = grant.await?.into_inner().id;
    client
        .kv
        .put(put(format!("/{name}/event"), 600, lease))
        .await?;
    client.auth.user_add(user(&name)).await?;
    client
        .auth
        .user_delete(pb::AuthUserDeleteRequest { name })
        .await
        .map(drop)
}

async fn watch(
    client: &Client,
    key: &str,
    range_end: &'static str,
) -> Result<tonic::Streaming<pb::WatchResponse>, Status> {
    let request_union = Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
        key: Bytes::from(key.to_owned()),
        range_end: range_end.into(),
        prev_kv: true,
        ..Default::default()
    }));
    let requests = tokio_stream::iter([pb::WatchRequest { request_union }]);
    let mut stream = client.watch.clone().watch(requests).await?.into_inner();
    stream.message().await?;
    Ok(stream)
}
