//! Measures range requests that return a few small keys, when those keys are adjacent to large
//! values, and when many deleted keys lie between them.

use crate::budget::{Check, Limit, number};
use crate::load;
use crate::open_loop::{Calls, OpenLoopLoad};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::stats::{Latencies, median_of};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::work::content::{Content, Kind as Values};
use sternpost_proto::etcdserverpb as pb;

/// Number of small keys in the ranges.
const LISTED: u64 = 100;
const LIMIT: i64 = 10;
const SMALL_BYTES: usize = 100;
/// Number of large values on each side of the small keys.
const NEIGHBOURS: u64 = 150;
const NEIGHBOUR_BYTES: usize = 1 << 20;
/// Keys that are created and deleted between the small ones.
const DELETED: u64 = 40_000;
const TXN_PUTS: u64 = 100;
/// Gets per second of other clients during the ranges.
const RATE: u64 = 200;
/// Number of range requests in a measurement. They are sent one after the other.
const LISTS: usize = 200;
const ROUNDS: usize = 3;
/// Pause after loading.
const PAUSE: Duration = Duration::from_secs(1);

/// The names of the measurements. All times are in milliseconds.
const ROWS: [&str; 5] = [
    "100 small keys between values of 1 MiB",
    "the first 10 of them",
    "only their count",
    "100 small keys among 40,000 deleted ones",
    "gets of other clients meanwhile",
];

/// Median and 99th percentile.
type Figures = [(f64, f64); ROWS.len()];

/// Measures the servers in turn.
pub async fn section(options: &Options) -> Section {
    let (mut etcd, mut ours) = (Vec::new(), Vec::new());
    let rounds = options.rounds.unwrap_or(ROUNDS);
    for _ in 0..rounds {
        if options.reference {
            etcd.push(measure(Kind::Etcd, options).await);
        }
        ours.push(measure(Kind::Sternpost, options).await);
    }
    let mut text = format!(
        "{LISTED} keys with {SMALL_BYTES} bytes each; {NEIGHBOURS} values of a mebibyte before them and as many after them. Then {DELETED} keys among \
         them are put and deleted, and nothing is compacted. {LISTS} lists one after the other; medians of {rounds} rounds, servers in \
         turn.\n\n| | etcd p50, ms | p99 | Sternpost p50, ms | p99 |\n|---|---:|---:|---:|---:|\n"
    );
    let (mut rows, mut checks) = (Vec::new(), Vec::new());
    for (row, name) in ROWS.into_iter().enumerate() {
        let theirs = median_of(&etcd, |figures| figures[row].0);
        let their_p99 = median_of(&etcd, |figures| figures[row].1);
        let own = median_of(&ours, |figures| figures[row].0);
        let own_p99 = median_of(&ours, |figures| figures[row].1);
        let _ = writeln!(
            text,
            "| {name} | {} | {} | {} | {} |",
            number(theirs),
            number(their_p99),
            number(own),
            number(own_p99)
        );
        // The summary shows only the first measurement. The rest appear only in the detailed
        // report.
        if row == 0 {
            rows.push(Row {
                name: "small-lists",
                load: format!("Ranges of {name}"),
                p99: compare(their_p99, own_p99, " ms"),
                ..Row::default()
            });
        }
        if options.reference {
            let most = |what: &str, value| {
                let text = format!("{name}: {what} compared with etcd");
                Check::absolute(&text, value, "x", Limit::AtMost(1.0))
            };
            checks.push(most("p50", own / theirs));
            checks.push(most("p99", own_p99 / their_p99));
        }
    }
    Section {
        title: "Short ranges next to large values and after deletes".to_owned(),
        text,
        rows,
        checks,
    }
}

async fn measure(kind: Kind, options: &Options) -> Figures {
    let target = Plan::new(kind).flag(load::QUOTA_FLAG).start();
    let mut client = target.client().await;
    prepare(&mut client).await;
    tokio::time::sleep(PAUSE).await;
    let all = pb::RangeRequest {
        key: "m/".into(),
        range_end: "m0".into(),
        ..Default::default()
    };
    let few = pb::RangeRequest {
        limit: LIMIT,
        ..all.clone()
    };
    let counted = pb::RangeRequest {
        count_only: true,
        ..all.clone()
    };
    let mut figures = Figures::default();
    figures[0] = lists(&mut client, &all).await;
    figures[1] = lists(&mut client, &few).await;
    figures[2] = lists(&mut client, &counted).await;
    delete(&mut client).await;
    (figures[3], figures[4]) = ranges_during_gets(&target, &mut client, &all, options).await;
    println!("{}: lists: {figures:.2?}", kind.name());
    figures
}

async fn prepare(client: &mut Client) {
    let neighbour = Content {
        kind: Values::Random,
        bytes: NEIGHBOUR_BYTES,
        seed: 21,
    };
    for number in 0..NEIGHBOURS {
        for side in ["l", "n"] {
            put(client, format!("{side}/{number:05}"), neighbour, number).await;
        }
    }
    let small = Content {
        bytes: SMALL_BYTES,
        ..neighbour
    };
    for number in 0..LISTED {
        put(client, format!("m/{number:05}"), small, number).await;
    }
}

async fn put(client: &mut Client, key: String, content: Content, number: u64) {
    let request = pb::PutRequest {
        key: key.into(),
        value: content.value(number).into(),
        ..Default::default()
    };
    client.kv.put(request).await.expect("a put is answered");
}

/// Creates many keys between two of the small ones and deletes them.
async fn delete(client: &mut Client) {
    for first in (0..DELETED).step_by(usize::try_from(TXN_PUTS).expect("a small number")) {
        let put = |number: u64| pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(pb::PutRequest {
                key: format!("m/00050/{number:08}").into(),
                value: vec![b'x'; SMALL_BYTES].into(),
                ..Default::default()
            })),
        };
        let txn = pb::TxnRequest {
            success: (first..first + TXN_PUTS).map(put).collect(),
            ..Default::default()
        };
        client.kv.txn(txn).await.expect("a txn is answered");
    }
    let request = pb::DeleteRangeRequest {
        key: "m/00050/".into(),
        range_end: "m/000500".into(),
        ..Default::default()
    };
    let answer = client.kv.delete_range(request).await;
    let deleted = answer.expect("a delete is answered").into_inner().deleted;
    assert_eq!(u64::try_from(deleted), Ok(DELETED));
}

/// Median and 99th percentile of repeated ranges. Each response must report the exact key count.
async fn lists(client: &mut Client, request: &pb::RangeRequest) -> (f64, f64) {
    let mut latencies = Latencies::default();
    for _ in 0..LISTS {
        let start = Instant::now();
        let answer = client.kv.range(request.clone()).await;
        latencies.push(start.elapsed());
        let count = answer.expect("a list is answered").into_inner().count;
        assert_eq!(u64::try_from(count), Ok(LISTED), "the count is exact");
    }
    (latencies.quantile_ms(0.5), latencies.quantile_ms(0.99))
}

/// Latencies of ranges, and of concurrent gets from other clients.
async fn ranges_during_gets(
    target: &Target,
    client: &mut Client,
    request: &pb::RangeRequest,
    options: &Options,
) -> ((f64, f64), (f64, f64)) {
    let get = |number: u64| pb::RangeRequest {
        key: format!("m/{:05}", number % LISTED).into(),
        ..Default::default()
    };
    let gets = Calls::Ranges(Arc::new(get), 1);
    let gets = OpenLoopLoad::start(target, options.rate.unwrap_or(RATE), gets).await;
    let from = Instant::now();
    let listed = lists(client, request).await;
    let mut latencies = gets.window(from, Instant::now()).await;
    let _all_answered = gets.finish().await;
    (
        listed,
        (latencies.quantile_ms(0.5), latencies.quantile_ms(0.99)),
    )
}
