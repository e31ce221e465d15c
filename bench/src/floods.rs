//! Measures a calm client beside floods on three members. Its floor is the same client on an idle
//! cluster while another cluster is flooded: what sharing the processors and the disk costs by itself.

use crate::budget::{Check, Limit, number};
use crate::open_loop::{Calls, OpenLoopLoad};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::requests::{list, put};
use bytes::Bytes;
use futures_util::future::{join, join_all};
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::target::Kind;
use sternpost_conformance::work::content::{self, Content};
use sternpost_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use tokio::time::{sleep, timeout};

const PODS: u64 = 10_000;
/// The calm client's puts a second. It makes as many lists of ten keys.
const CALM_RATE: u64 = 25;
const WINDOW_SECS: u64 = 6;
/// The flood begins this long before the window, and ends this long after it.
const MARGIN: Duration = Duration::from_secs(1);
/// The TTL of the flood's leases.
const LEASE_SECS: i64 = 5;

#[derive(Clone, Copy)]
enum Work {
    Put(usize),
    List,
    Grant,
    Replay,
}

struct Flood {
    name: &'static str,
    /// 0 for the calm client's own connection.
    connections: usize,
    workers: usize,
    work: Work,
}

const fn flood(name: &'static str, connections: usize, workers: usize, work: Work) -> Flood {
    Flood {
        name,
        connections,
        workers,
        work,
    }
}

const FLOODS: [Flood; 8] = [
    flood("puts on one connection", 1, 1536, Work::Put(1024)),
    flood("puts on 64 connections", 64, 8192, Work::Put(1024)),
    flood("lists on one connection", 1, 16, Work::List),
    flood("lists on 64 connections", 64, 128, Work::List),
    flood("values of 1 MiB", 1, 32, Work::Put(1 << 20)),
    flood("lease grants", 1, 1536, Work::Grant),
    flood("1,000 watch replays", 8, 1000, Work::Replay),
    flood(
        "puts to another prefix on the same connection",
        0,
        1536,
        Work::Put(1024),
    ),
];

/// Adds the floods to the section `neighbours`.
///
/// # Panics
/// When a request of the calm client fails on Sternpost.
pub async fn add_to(section: &mut Section, options: &Options) {
    let window = Duration::from_secs(options.secs.unwrap_or(WINDOW_SECS));
    section.text += "\nThe p99 of a calm client beside a flood of the leader of three members. The floor is its p99 on an idle \
        cluster while another one is flooded.\n\n| flood | p99 ms | floor | etcd | flood per second | etcd |\n|---|---:|---:|---:|---:|---:|\n";
    let idle = filled(Kind::Sternpost).await;
    for flood in &FLOODS {
        let ours = filled(Kind::Sternpost).await;
        let (p99, rate) = measure(flood, &ours, &ours, window).await;
        let (floor, _) = measure(flood, &ours, &idle, window).await;
        drop(ours);
        let mut theirs = (f64::NAN, f64::NAN);
        if options.reference {
            let etcd = filled(Kind::Etcd).await;
            theirs = measure(flood, &etcd, &etcd, window).await;
        }
        let cells = [p99, floor, theirs.0, rate, theirs.1]
            .map(number)
            .join(" | ");
        println!("{}: {cells}", flood.name);
        let _ = writeln!(section.text, "| {} | {cells} |", flood.name);
        let name = format!("p99 beside {}, compared with the floor", flood.name);
        section
            .checks
            .push(Check::absolute(&name, p99 / floor, "x", Limit::AtMost(2.0)));
        section.rows.push(Row {
            name: "neighbours",
            load: format!("A calm client beside {}, three members", flood.name),
            p99: compare(theirs.0, p99, " ms"),
            ..Row::default()
        });
    }
}

fn value(bytes: usize) -> Bytes {
    Content {
        kind: content::Kind::Random,
        bytes,
        seed: 1,
    }
    .value(0)
    .into()
}

fn pod(number: u64) -> String {
    format!("/registry/pods/{:05}", number % PODS)
}

fn pods(limit: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        limit,
        ..list("/registry/pods/")
    }
}

async fn filled(kind: Kind) -> Cluster {
    let cluster = Plan::new(kind, 3).flag(crate::load::QUOTA_FLAG).start();
    let (client, value) = (cluster.client(0), value(1024));
    let writers = (0..100).map(async |first| {
        for number in (first..PODS).step_by(100) {
            client
                .kv
                .clone()
                .put(put(pod(number), value.clone()))
                .await
                .expect("a put is answered");
        }
    });
    join_all(writers).await;
    cluster
}

/// Returns the calm client's p99 on `measured` in milliseconds, and the rate of the flood.
async fn measure(
    flood: &Flood,
    flooded: &Cluster,
    measured: &Cluster,
    window: Duration,
) -> (f64, f64) {
    let (calm, leader) = (
        measured.client(measured.wait_leader().await),
        flooded.wait_leader().await,
    );
    let clients = match flood.connections {
        0 if std::ptr::eq(flooded, measured) => vec![calm.clone()],
        count => Vec::from_iter((0..count.max(1)).map(|_| flooded.client(leader))),
    };
    let (done, work, workers) = (Arc::new(AtomicU64::new(0)), flood.work, flood.workers);
    let (counted, time) = (done.clone(), window + 2 * MARGIN);
    // The flood has its own thread, so that it doesn't share the calm client's scheduler.
    let flooding = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let value = value(if let Work::Put(bytes) = work {
            bytes
        } else {
            0
        });
        let all = (0..workers).map(|nth| {
            repeat(
                clients[nth % clients.len()].clone(),
                work,
                put(format!("/flood/{nth}"), value.clone()),
                &counted,
            )
        });
        let flood = async { drop(timeout(time, join_all(all)).await) };
        runtime.expect("a runtime starts").block_on(flood);
    });
    let (p99, flooded) = join(calm_p99(measured.kind(), calm, window), flooding).await;
    flooded.expect("the flood ends");
    if matches!(work, Work::Grant) {
        sleep(Duration::from_secs(LEASE_SECS as u64) + 2 * MARGIN).await;
    }
    (p99, done.load(Relaxed) as f64 / time.as_secs_f64())
}

async fn calm_p99(kind: Kind, client: Client, window: Duration) -> f64 {
    let value = value(1024);
    let calls = [
        Calls::Puts(Arc::new(move |number| put(pod(number), value.clone()))),
        Calls::Ranges(Arc::new(|_| pods(10)), PODS as i64),
    ];
    let [puts, lists] =
        calls.map(|calls| OpenLoopLoad::over(kind, vec![client.clone()], CALM_RATE, calls));
    sleep(MARGIN).await;
    let from = Instant::now();
    sleep(window).await;
    let mut latencies = puts.window(from, from + window).await;
    latencies.merge(&lists.window(from, from + window).await);
    let _answered = join(puts.finish(), lists.finish()).await;
    latencies.quantile_ms(0.99)
}

/// Counts each successful call, and each response of a replay.
async fn repeat(mut client: Client, work: Work, put: pb::PutRequest, done: &AtomicU64) {
    loop {
        let is_done = match work {
            Work::Put(_) => client.kv.put(put.clone()).await.is_ok(),
            Work::List => client.kv.range(pods(0)).await.is_ok(),
            Work::Grant => {
                let grant = pb::LeaseGrantRequest {
                    ttl: LEASE_SECS,
                    id: 0,
                };
                client.lease.lease_grant(grant).await.is_ok()
            }
            Work::Replay => replay(&mut client, done).await.is_some(),
        };
        done.fetch_add(is_done.into(), Relaxed);
    }
}

/// Watches all pods from the first revision, until the stream fails.
async fn replay(client: &mut Client, done: &AtomicU64) -> Option<()> {
    let pb::RangeRequest { key, range_end, .. } = pods(0);
    let create = pb::WatchCreateRequest {
        key,
        range_end,
        start_revision: 1,
        ..Default::default()
    };
    let request_union = Some(RequestUnion::CreateRequest(create));
    let stream = client
        .watch
        .watch(futures_util::stream::iter([pb::WatchRequest {
            request_union,
        }]));
    let mut stream = stream.await.ok()?.into_inner();
    loop {
        stream.message().await.ok()??;
        done.fetch_add(1, Relaxed);
    }
}
