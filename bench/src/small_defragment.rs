//! How long a maintenance script waits for a small store: it compacts the history, then defragments.

use crate::budget::{Check, Limit};
use crate::load;
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::stats::median_of;
use std::time::Instant;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::work::content::{Content, Kind as Values};
use sternpost_proto::etcdserverpb as pb;

/// Each key is written `VERSIONS` times, which makes 200 MB.
const KEYS: u64 = 50_000;
const VERSIONS: u64 = 4;
const CONTENT: Content = Content {
    kind: Values::Json,
    bytes: 1024,
    seed: 13,
};

/// Measures both servers in turn.
pub async fn section(options: &Options) -> Section {
    let keys = options.keys.unwrap_or(KEYS);
    let mut samples = [Vec::new(), Vec::new()];
    for _ in 0..options.rounds.unwrap_or(3) {
        for (kind, samples) in [Kind::Etcd, Kind::Sternpost].into_iter().zip(&mut samples) {
            samples.push(measure(kind, keys).await);
        }
    }
    let [compact, defragment] = [0, 1].map(|step| {
        samples
            .each_ref()
            .map(|all| median_of(all, |secs| secs[step]))
    });
    let cell = format!(
        "{}; the compaction before it {}",
        compare(defragment[0], defragment[1], " s"),
        compare(compact[0], compact[1], " s")
    );
    let what = "duration of a defragmentation in a small store";
    Section {
        title: "Defragmentation of a small store".to_owned(),
        text: format!("{keys} keys with {VERSIONS} versions of 1 KiB each: {cell}."),
        rows: vec![Row {
            name: "defragment-small",
            load: "Defragmentation of 200 MB, three quarters of it compacted".to_owned(),
            throughput: cell,
            ..Row::default()
        }],
        checks: vec![Check::ratio(
            what,
            defragment[1],
            defragment[0],
            Limit::AtMost(1.0),
        )],
    }
}

/// Returns the seconds that the compaction and the defragmentation take.
async fn measure(kind: Kind, keys: u64) -> [f64; 2] {
    let target = Plan::new(kind).start();
    load::prepare(&target, CONTENT, keys, keys * VERSIONS).await;
    load::settle(&target).await;
    let mut client = target.client().await;
    let request = pb::CompactionRequest {
        revision: load::revision(&mut client).await,
        physical: true,
    };
    let begun = Instant::now();
    client.kv.compact(request).await.expect("it compacts");
    let compacted = Instant::now();
    let defragment = client.maintenance.defragment(pb::DefragmentRequest {});
    defragment.await.expect("it defragments");
    let secs = [compacted - begun, compacted.elapsed()].map(|took| took.as_secs_f64());
    println!("{}: compaction, defragmentation: {secs:.2?} s", kind.name());
    secs
}
