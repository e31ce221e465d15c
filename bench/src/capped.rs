//! Three members under steady updates, each on a volume with capped IOPS and throughput.
//!
//! The *floor* is Sternpost with only its raft log on the volume and its store in memory. It shows
//! the latency that the volume allows if no background write competes with the log.

mod volume;

use crate::budget::{Check, Limit, number};
use crate::load;
use crate::open_loop::{Calls, OpenLoopLoad};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::requests::put;
use crate::stats::{median, median_of};
use futures_util::FutureExt as _;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::target::Kind;
use sternpost_conformance::work::content::{Content, Kind as Values};
use sternpost_proto::etcdserverpb as pb;
use tokio::time::sleep_until;
use volume::{Caps, Volume};

const MEMBERS: usize = 3;
const CONNECTIONS: usize = 6;
const KEYS: u64 = 10_000;
const RATE: u64 = 1000;
const CONTENT: Content = Content {
    kind: Values::Random,
    bytes: 4 << 10,
    seed: 17,
};
const WINDOW_SECS: u64 = 40;
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(20);
/// The goal for Sternpost's p99 relative to the floor's.
const GOAL: Limit = Limit::AtMost(1.5);

const SMALL: Caps = Caps { iops: 500, mib: 25 };
/// The baseline of AWS gp3.
const GP3: Caps = Caps {
    iops: 3000,
    mib: 125,
};
/// The caps of each row, whether the members are compacted and defragmented meanwhile, and the number
/// of rounds. The servers are closest on the small volume.
const ROWS: [(Caps, bool, usize); 3] = [(SMALL, false, 3), (GP3, false, 1), (GP3, true, 1)];

#[derive(Clone, Copy, Debug)]
enum Setup {
    Etcd,
    Sternpost,
    Floor,
}

/// Measures each row on the three setups in turn.
pub async fn section(options: &Options) -> Section {
    let (mut rows, mut checks) = (Vec::new(), Vec::new());
    let rate = options.rate.unwrap_or(RATE);
    for (caps, has_housekeeping, rounds) in ROWS {
        let Caps { iops, mib } = caps;
        let mut what = format!("{rate} updates of 4 KiB a second on {iops} IOPS and {mib} MiB/s");
        if has_housekeeping {
            what += ", compacted and defragmented";
        }
        let p99 = |setup| measure(setup, caps, has_housekeeping, options);
        let (mut ours, mut etcd) = (Vec::new(), Vec::new());
        for _ in 0..options.rounds.unwrap_or(rounds) {
            ours.push(p99(Setup::Sternpost).await);
            etcd.extend(AssertUnwindSafe(p99(Setup::Etcd)).catch_unwind().await);
        }
        if etcd.len() < ours.len() {
            what += "; etcd has failed";
        }
        let (ours, floor) = (median(&ours), p99(Setup::Floor).await);
        checks.push(Check::ratio(&format!("{what}: p99"), ours, floor, GOAL));
        rows.push(Row {
            name: "capped",
            load: what,
            p99: format!(
                "{}; {}x the floor of {} ms",
                compare(median_of(&etcd, |it| *it), ours, " ms"),
                number(ours / floor),
                number(floor)
            ),
            ..Row::default()
        });
    }
    Section::of_rows("Capped volumes".to_owned(), rows, checks)
}

/// Returns the p99 in milliseconds. The window opens once the load has created all keys.
async fn measure(setup: Setup, caps: Caps, has_housekeeping: bool, options: &Options) -> f64 {
    let volumes = [caps; MEMBERS]
        .map(|caps| Volume::create(caps).expect("this section needs root and cgroups"));
    let cluster = start(setup, &volumes);
    cluster.wait_leader().await;
    let connections = (0..CONNECTIONS)
        .map(|nth| cluster.client(nth % MEMBERS))
        .collect();
    let (keys, rate) = (options.keys.unwrap_or(KEYS), options.rate.unwrap_or(RATE));
    let make = move |number: u64| put(CONTENT.key(number % keys), CONTENT.value(number));
    let updates = Calls::Updates(Arc::new(make), Arc::default());
    let mut load = OpenLoopLoad::over(cluster.kind(), connections, rate, updates);
    let from = load.due(keys);
    let to = from + Duration::from_secs(options.secs.unwrap_or(WINDOW_SECS));
    let stop = async {
        sleep_until(to.into()).await;
        load.stop()
    };
    let housekeeping = async {
        let mut next = from + (to - from) / 4;
        while has_housekeeping && next.max(Instant::now()) < to {
            sleep_until(next.into()).await;
            compact_and_defragment(&cluster).await;
            next += HOUSEKEEPING_INTERVAL;
        }
    };
    let (sent, ()) = tokio::join!(stop, housekeeping);
    let mut latencies = load.window(from, load.due(sent)).await;
    let [p50, p99, max] = [0.5, 0.99, 1.0].map(|share| latencies.quantile_ms(share));
    println!("capped {setup:?}: p50 {p50:.1}, p99 {p99:.1}, longest {max:.1} ms");
    p99
}

fn start(setup: Setup, volumes: &[Volume]) -> Cluster {
    let plan = match setup {
        Setup::Etcd => Plan::new(Kind::Etcd, MEMBERS),
        Setup::Sternpost => Plan::new(Kind::Sternpost, MEMBERS),
        Setup::Floor => Plan::new(Kind::Sternpost, MEMBERS).below("/dev/shm".into()),
    };
    let mut cluster = plan.flag(load::QUOTA_FLAG).prepare();
    for (nth, volume) in volumes.iter().enumerate() {
        if let Setup::Floor = setup {
            let wal = volume.path().join("wal");
            cluster.set_environment(nth, vec![("ETCD_WAL_DIR".to_owned(), wal)]);
        } else {
            cluster.place_data(nth, &volume.path());
        }
        cluster.spawn(nth);
        volume.cap(cluster.member(nth).pid()).expect("it runs");
    }
    cluster.wait_healthy_all();
    cluster
}

/// Compacts the whole history, and then defragments one member after the other.
async fn compact_and_defragment(cluster: &Cluster) {
    let mut client = cluster.client(0);
    let request = pb::CompactionRequest {
        revision: load::revision(&mut client).await,
        physical: true,
    };
    client.kv.compact(request).await.expect("it compacts");
    for nth in 0..MEMBERS {
        let mut maintenance = cluster.client(nth).maintenance;
        let defragment = maintenance.defragment(pb::DefragmentRequest {});
        defragment.await.expect("it defragments");
    }
}
