//! Measures the console, and the background scan that counts usage per prefix, in a store with ten
//! million keys.

use crate::budget::{Check, Limit};
use crate::load;
use crate::open_loop::{Calls, OpenLoopLoad};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::stats::median;
use std::sync::Arc;
use std::time::{Duration, Instant};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage;
use sternpost_proto::etcdserverpb as pb;
use sternpost_proto::sternpostpb::{BrowseRequest, UsageRequest, inspect_client::InspectClient};

const KEYS: u64 = 10_000_000;
/// Prefixes to browse, starting at the root. `/flat/` has no folders, and `/tree/` has 10,000.
/// `/flat/004` and `/tree/7777/` each select a subset of the keys under these two prefixes.
const PREFIXES: [&str; 6] = ["", "/", "/flat/", "/flat/004", "/tree/", "/tree/7777/"];
const RATE: u64 = 1000;
const WINDOW_SECS: u64 = 5;
const ROUNDS: usize = 3;

/// Measures Sternpost without and with the console.
pub async fn section(options: &Options) -> Section {
    let keys = options.keys.unwrap_or(KEYS);
    let mut target = Plan::new(Kind::Sternpost).flag(load::QUOTA_FLAG).start();
    load::in_transactions(&target.client().await, keys, put).await;
    load::settle(&target).await;
    let (page_ms, count_secs) = read(&target, keys).await;
    let window = Duration::from_secs(options.secs.unwrap_or(WINDOW_SECS));
    let (mut percent, mut p99) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for round in 0..2 * options.rounds.unwrap_or(ROUNDS) {
        target.stop();
        target.set_environment(vec![(
            "ETCD_STERNPOST_CONSOLE".into(),
            ["off", "read"][round % 2].into(),
        )]);
        target.restart();
        let before = usage::cpu_secs(target.pid());
        tokio::time::sleep(window).await;
        percent[round % 2]
            .push((usage::cpu_secs(target.pid()) - before) * 100. / window.as_secs_f64());
        let load = OpenLoopLoad::start(&target, RATE, Calls::Puts(Arc::new(put))).await;
        let from = Instant::now();
        tokio::time::sleep(window).await;
        p99[round % 2].push(load.window(from, from + window).await.quantile_ms(0.99));
        let _all_answered = load.finish().await;
    }
    let text = format!(
        "Without and with the console: idle CPU {percent:.1?} %, p99 of puts {p99:.2?} ms.\n"
    );
    let (percent, p99) = (percent.map(|all| median(&all)), p99.map(|all| median(&all)));
    Section {
        title: "The console on a large store".to_owned(),
        text,
        rows: vec![Row {
            name: "console",
            load: "Ten million keys: Sternpost without → with the background count; p99 of puts"
                .to_owned(),
            cpu: format!("idle: {:.1} → {:.1} % of a core", percent[0], percent[1]),
            throughput: format!("slowest first page {page_ms:.0} ms; full count {count_secs:.1} s"),
            p99: compare(p99[0], p99[1], " ms"),
            ..Row::default()
        }],
        checks: vec![
            Check::absolute("console: first page", page_ms, " ms", Limit::AtMost(200.)),
            Check::absolute(
                "console: CPU of the count",
                percent[1] - percent[0],
                " %",
                Limit::AtMost(2.),
            ),
            Check::absolute(
                "console: p99 of puts",
                p99[1] / p99[0],
                "x",
                Limit::AtMost(1.05),
            ),
        ],
    }
}

fn put(number: u64) -> pb::PutRequest {
    let key = match number.checked_sub(KEYS / 2) {
        None => format!("/flat/{number:09}"),
        Some(number) => format!("/tree/{:04}/{number:09}", number / 500),
    };
    pb::PutRequest {
        value: key.repeat(2).into(),
        key: key.into(),
        ..Default::default()
    }
}

/// Browses the first page of each prefix, then recounts all keys. Returns the time for the slowest
/// page in milliseconds, and the time for the count in seconds.
async fn read(target: &Target, keys: u64) -> (f64, f64) {
    let mut inspect = InspectClient::new(target.client().await.wire);
    let mut slowest = Duration::ZERO;
    for prefix in PREFIXES {
        let begun = Instant::now();
        inspect
            .browse(BrowseRequest {
                prefix: prefix.into(),
                ..Default::default()
            })
            .await
            .expect("a page");
        slowest = slowest.max(begun.elapsed());
    }
    let begun = Instant::now();
    let counted = inspect
        .usage(UsageRequest { recount: true })
        .await
        .expect("a count");
    assert_eq!(counted.into_inner().prefixes[0].keys, keys);
    (slowest.as_secs_f64() * 1e3, begun.elapsed().as_secs_f64())
}
