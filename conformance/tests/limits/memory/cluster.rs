//! Three members stay below their memory limit under every kind of request at the largest sizes, with
//! clients that stall, cancel or time out, with a slow peer, and during a replay.
//!
//! Odd seeds have a limit of 256 MiB, and even seeds one of 500 MiB. Every third has 32 cores.

use super::cores::ManyCores;
use bytes::Bytes;
use futures_util::{StreamExt as _, future::join_all};
use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::seeds;
use sternpost_conformance::target::Kind;
use sternpost_conformance::usage::rss_peak_mib;
use sternpost_conformance::work::greedy::huge_txn;
use sternpost_conformance::work::raw::{RawGrpcClient, framed};
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request, watch_request::RequestUnion};
use tokio::time::{sleep, timeout};

const VALUE_BYTES: usize = 1_500_000;
const KEYS: u32 = 12;
const WAVES: usize = 4;
const CALLS_PER_WAVE: usize = 120;
/// How long a client that doesn't give up waits for its response, or leaves it unread.
const PATIENCE: Duration = Duration::from_secs(4);

struct Requests {
    rng: StdRng,
    value: Bytes,
    huge_txn: Bytes,
}

/// A call of the service KV, encoded, or another kind of call.
enum Call {
    Kv(&'static str, Bytes),
    Watch,
    Snapshot,
    Lease,
}

impl Requests {
    fn key(&mut self) -> Bytes {
        format!("k{}", self.rng.random_range(0..KEYS)).into()
    }

    fn put(&mut self, key: Bytes) -> pb::PutRequest {
        pb::PutRequest {
            key,
            value: self.value.clone(),
            prev_kv: self.rng.random(),
            ..Default::default()
        }
    }

    fn range(&mut self) -> pb::RangeRequest {
        let (key, range_end) = if self.rng.random() {
            (self.key(), "")
        } else {
            ("k".into(), "l")
        };
        pb::RangeRequest {
            key,
            range_end: range_end.into(),
            ..Default::default()
        }
    }

    fn call(&mut self) -> Call {
        let txn = |requests: [Request; 2]| {
            let success = requests
                .map(|it| pb::RequestOp { request: Some(it) })
                .into();
            framed(&pb::TxnRequest {
                success,
                ..Default::default()
            })
        };
        let (key, range) = (self.key(), self.range());
        let small = pb::PutRequest {
            key: "small".into(),
            ..Default::default()
        };
        match self.rng.random_range(0..40) {
            0..10 => Call::Kv("Put", framed(&self.put(key))),
            10..16 => Call::Kv("Range", framed(&range)),
            16..19 => Call::Kv("RangeStream", framed(&range)),
            19..25 => Call::Kv(
                "Txn",
                txn([Request::RequestPut(small), Request::RequestRange(range)]),
            ),
            25..29 => Call::Kv(
                "Txn",
                txn([
                    Request::RequestPut(self.put(key)),
                    Request::RequestRange(range),
                ]),
            ),
            29..31 => Call::Kv(
                "Txn",
                txn([
                    Request::RequestRange(self.range()),
                    Request::RequestRange(range),
                ]),
            ),
            31..33 => Call::Kv(
                "DeleteRange",
                framed(&pb::DeleteRangeRequest {
                    key,
                    range_end: "".into(),
                    prev_kv: true,
                }),
            ),
            33 => Call::Kv("Txn", self.huge_txn.clone()),
            34..37 => Call::Watch,
            37 => Call::Snapshot,
            _ => Call::Lease,
        }
    }
}

/// Errors are expected: a member refuses what it has no memory for.
async fn send(mut raw: RawGrpcClient, mut client: Client, call: Call, reads: bool) {
    match call {
        Call::Kv(method, request) if reads => drop(raw.call(method, request).await),
        Call::Kv(method, request) => keep(raw.send(method, request).await).await,
        Call::Watch => {
            let create = pb::WatchCreateRequest {
                key: "k".into(),
                range_end: "l".into(),
                start_revision: 1,
                prev_kv: true,
                ..Default::default()
            };
            let request_union = Some(RequestUnion::CreateRequest(create));
            match client
                .watch
                .watch(tokio_stream::iter([pb::WatchRequest { request_union }]))
                .await
            {
                Ok(events) if reads => drop(events.into_inner().count().await),
                unread => keep(unread).await,
            }
        }
        Call::Snapshot => keep(client.maintenance.snapshot(pb::SnapshotRequest {}).await).await,
        Call::Lease => drop(
            client
                .lease
                .lease_grant(pb::LeaseGrantRequest { ttl: 2, id: 0 })
                .await,
        ),
    }
}

async fn keep<T>(_unread: T) {
    std::future::pending().await
}

/// Sends calls to all members at once. Meanwhile, a follower pauses.
async fn wave(cluster: &mut Cluster, requests: &mut Requests) {
    let mut calls = Vec::new();
    for _ in 0..CALLS_PER_WAVE {
        let nth = requests.rng.random_range(0..3);
        let patience = *[PATIENCE, PATIENCE, PATIENCE / 4, PATIENCE / 40]
            .choose(&mut requests.rng)
            .expect("a choice");
        let raw = RawGrpcClient::connect(cluster.endpoint(nth)).await;
        let call = send(
            raw,
            cluster.client(nth),
            requests.call(),
            requests.rng.random_bool(0.7),
        );
        calls.push(async move { timeout(patience, call).await });
    }
    let slow = (cluster.wait_leader().await + requests.rng.random_range(1..3)) % 3;
    cluster.pause(slow);
    let resume = async {
        sleep(PATIENCE / 2).await;
        cluster.resume(slow);
    };
    tokio::join!(join_all(calls), resume);
}

fn check(cluster: &Cluster, limit_mib: u32, when: &str) {
    let peaks = [0, 1, 2].map(|nth| rss_peak_mib(cluster.member(nth).pid()));
    println!("{when}: {peaks:.0?} of {limit_mib} MiB");
    assert!(peaks.iter().all(|peak| *peak < f64::from(limit_mib)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_stays_below_its_limit() {
    let cores = ManyCores::build();
    for seed in seeds("1", "1-6") {
        let environment = if seed % 3 == 0 {
            cores.environment()
        } else {
            Vec::new()
        };
        let limit_mib = if seed % 2 == 1 { 256 } else { 500 };
        let plan = Plan::new(Kind::Sternpost, 3)
            .without_fsync()
            .environment(environment)
            .flag("--election-timeout=5000");
        let mut cluster = plan
            .flag(&format!("--sternpost-memory-limit={limit_mib}MiB"))
            .start();
        let (mut rng, mut value) = (StdRng::seed_from_u64(seed), vec![0; VALUE_BYTES]);
        rng.fill_bytes(&mut value);
        let mut requests = Requests {
            rng,
            value: value.into(),
            huge_txn: framed(&huge_txn()),
        };
        for key in 0..KEYS {
            let put = requests.put(format!("k{key}").into());
            cluster.client(0).kv.put(put).await.unwrap();
        }
        for _ in 0..WAVES {
            wave(&mut cluster, &mut requests).await;
        }
        check(&cluster, limit_mib, &format!("seed {seed}, under load"));
        cluster.kill_all();
        (0..3).for_each(|nth| cluster.spawn(nth));
        cluster.wait_healthy_all();
        check(
            &cluster,
            limit_mib,
            &format!("seed {seed}, after the replay"),
        );
    }
}

/// Decoded, such a transaction is more than ten times as large as its message.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn huge_transactions_that_arrive_together_fit_into_the_limit() {
    let limit_mib = 500;
    let plan = Plan::new(Kind::Sternpost, 3).without_fsync();
    let cluster = plan
        .flag("--election-timeout=5000")
        .flag(&format!("--sternpost-memory-limit={limit_mib}MiB"))
        .start();
    let request = framed(&huge_txn());
    let follower = (cluster.wait_leader().await + 1) % 3;
    let calls = (0..40).map(async |_| {
        let mut raw = RawGrpcClient::connect(cluster.endpoint(follower)).await;
        raw.call("Txn", request.clone()).await
    });
    let answers = join_all(calls).await;
    assert!(answers.iter().any(Result::is_ok), "{answers:?}");
    check(&cluster, limit_mib, "after the burst");
}

/// Copies of a transaction, nested with these numbers of operations on each level.
fn nested(widths: &[usize], innermost: pb::TxnRequest) -> pb::TxnRequest {
    let nest = |inner, width: &usize| pb::TxnRequest {
        success: vec![
            pb::RequestOp {
                request: Some(Request::RequestTxn(inner))
            };
            *width
        ],
        ..Default::default()
    };
    widths.iter().rfold(innermost, nest)
}

/// No valid operation is smaller than an empty transaction. A member with more memory may accept
/// more of them, and then the others must apply them too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_most_operations_of_a_message_fit_into_the_limit() {
    let chains = |width| {
        nested(
            &[&[24, 24, width][..], &[1; 28]].concat(),
            Default::default(),
        )
    };
    let plan = Plan::new(Kind::Sternpost, 3).without_fsync();
    let mut cluster = plan.flag("--election-timeout=5000").prepare();
    for (nth, limit) in ["1GiB", "256MiB", "256MiB"].into_iter().enumerate() {
        let variable = ("ETCD_STERNPOST_MEMORY_LIMIT".to_owned(), limit.into());
        cluster.set_environment(nth, vec![variable]);
        cluster.spawn(nth);
    }
    cluster.wait_healthy_all();
    let (largest, largest_for_all) = (chains(22), chains(15));
    for (nth, request) in [(0, &largest), (1, &largest_for_all)] {
        let mut raw = RawGrpcClient::connect(cluster.endpoint(nth)).await;
        raw.call("Txn", framed(request)).await.unwrap();
    }
    let invalid = pb::TxnRequest {
        success: vec![pb::RequestOp::default(); 1_000_000],
        ..Default::default()
    };
    for request in [largest, invalid] {
        let refusal = cluster.client(1).kv.txn(request).await.unwrap_err();
        assert_eq!(
            refusal.message(),
            "etcdserver: too many operations in txn request"
        );
    }
    cluster.wait_equal().await;
    check(&cluster, 256, "after the transactions");
    cluster.kill_all();
    (0..3).for_each(|nth| cluster.spawn(nth));
    cluster.wait_healthy_all();
    check(&cluster, 256, "after the replay");
}

/// A returned key of one byte takes thirty times its encoded size.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_most_ranges_of_a_message_fit_into_the_limit() {
    let plan = Plan::new(Kind::Sternpost, 3)
        .without_fsync()
        .flag("--election-timeout=5000");
    let cluster = plan.flag("--sternpost-memory-limit=256MiB").start();
    let put = pb::PutRequest {
        key: "a".into(),
        ..Default::default()
    };
    cluster.client(0).kv.put(put).await.unwrap();
    let range = pb::RangeRequest {
        key: "a".into(),
        ..Default::default()
    };
    let operation = pb::RequestOp {
        request: Some(Request::RequestRange(range)),
    };
    let ranges = |count| {
        let innermost = pb::TxnRequest {
            success: vec![operation.clone(); count],
            ..Default::default()
        };
        nested(&[21; 3], innermost)
    };
    cluster.client(0).kv.txn(ranges(11)).await.unwrap();
    let refusal = cluster.client(0).kv.txn(ranges(21)).await.unwrap_err();
    assert_eq!(refusal.code(), tonic::Code::ResourceExhausted);
    check(&cluster, 256, "after the transactions");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_pays_for_the_deleted_keys_that_it_reads_at_an_old_revision() {
    let plan = Plan::new(Kind::Sternpost, 1).without_fsync();
    let cluster = plan.flag("--sternpost-memory-limit=256MiB").start();
    let mut kv = cluster.client(0).kv;
    let txn = |requests: Vec<Request>| pb::TxnRequest {
        success: Vec::from_iter(requests.into_iter().map(|request| pb::RequestOp {
            request: Some(request),
        })),
        ..Default::default()
    };
    let put = |number: usize| {
        Request::RequestPut(pb::PutRequest {
            key: format!("a{number}").into(),
            ..Default::default()
        })
    };
    for first in (0..5000).step_by(100) {
        let puts = (first..first + 100).map(put).collect();
        kv.txn(txn(puts)).await.unwrap();
    }
    let delete = pb::DeleteRangeRequest {
        key: "a".into(),
        range_end: "b".into(),
        ..Default::default()
    };
    let deleted = kv.delete_range(delete).await.unwrap().into_inner();
    let range = Request::RequestRange(pb::RangeRequest {
        key: "a".into(),
        range_end: "b".into(),
        revision: deleted.header.unwrap().revision - 1,
        ..Default::default()
    });
    let write = |ranges| txn([vec![range.clone(); ranges], vec![put(0)]].concat());
    kv.txn(write(2)).await.unwrap();
    let refusal = kv.txn(write(127)).await.map(drop).unwrap_err();
    assert_eq!(refusal.code(), tonic::Code::ResourceExhausted);
}
