//! A consistent read from Kubernetes' watch cache: it asks for the revision, then requests progress
//! until its watch has reached that revision.

use crate::budget::{Check, Limit};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::requests::{WatchStream, create, get, list, put};
use crate::stats::Latencies;
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use tokio::time::{interval, timeout};

const OTHER_WATCHES: u64 = 5000;
/// The interval of the reads, and of the writes to the other watches' keys.
const INTERVAL: Duration = Duration::from_millis(4);
/// The API server repeats an unanswered request for progress after this time.
const REPEAT_AFTER: Duration = Duration::from_millis(100);
const WINDOW_SECS: u64 = 10;

/// Measures the servers in turn.
pub async fn section(options: &Options) -> Section {
    let window = Duration::from_secs(options.secs.unwrap_or(WINDOW_SECS));
    let etcd = measure(Kind::Etcd, window).await;
    let ours = measure(Kind::Sternpost, window).await;
    let load = "Revision, then watch progress, beside 5,000 watches";
    let row = Row {
        name: "watch-progress",
        load: load.to_owned(),
        p99: compare(etcd, ours, " ms"),
        ..Row::default()
    };
    let check = Check::ratio("watch-progress: p99", ours, etcd, Limit::AtMost(0.5));
    Section::of_rows(load.to_owned(), vec![row], vec![check])
}

fn other(number: u64) -> String {
    format!("/other/{}", number % OTHER_WATCHES)
}

/// Returns the p99 in milliseconds.
async fn measure(kind: Kind, window: Duration) -> f64 {
    let target = Plan::new(kind).start();
    let (reader, mut writer) = (target.client().await, target.client().await);
    let mut others = WatchStream::open(&writer, get(other(0))).await;
    for number in 1..OTHER_WATCHES {
        others.send(create(get(other(number))));
        assert!(others.next().await.created);
    }
    let writes = tokio::spawn(async move {
        let mut ticks = interval(INTERVAL);
        for number in 0..u64::MAX {
            ticks.tick().await;
            writer
                .kv
                .put(put(other(number), ""))
                .await
                .expect("it writes");
            others.next().await;
        }
    });
    let mut cache = WatchStream::open(&reader, list("/registry/pods/")).await;
    let (mut latencies, mut ticks, begun) =
        (Latencies::default(), interval(INTERVAL), Instant::now());
    while begun.elapsed() < window {
        ticks.tick().await;
        let asked = Instant::now();
        read(&reader, &mut cache).await;
        latencies.push(asked.elapsed());
    }
    assert!(!writes.is_finished(), "the writes go on");
    writes.abort();
    latencies.quantile_ms(0.99)
}

async fn read(client: &Client, cache: &mut WatchStream) {
    let revision = |header: Option<pb::ResponseHeader>| header.expect("it has a header").revision;
    let request = pb::RangeRequest {
        limit: 1,
        ..get("/registry/pods")
    };
    let answer = client.kv.clone().range(request).await;
    let wanted = revision(answer.expect("it is answered").into_inner().header);
    loop {
        cache.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
        let progress = timeout(REPEAT_AFTER, cache.next()).await;
        if progress.is_ok_and(|progress| revision(progress.header) >= wanted) {
            return;
        }
    }
}
