//! A member's caches shrink to a lowered limit, also those of a store that a snapshot brings.

use super::deletions::fill;
use std::fs;
use std::path::Path;
use std::time::Duration;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::target::Kind;
use sternpost_conformance::{command, metrics, wait};
use sternpost_proto::etcdserverpb as pb;

const LEADER: usize = 0;
const FOLLOWER: usize = 1;
const LOWERED_BYTES: u64 = 768 << 20;
/// The share of that limit for the cache of values.
const SHARE_BYTES: f64 = (LOWERED_BYTES / 32) as f64;
/// These keys take 39 MiB in that cache.
const KEYS: usize = 2000;
const KEYS_PER_CALL: usize = 50;
const VALUE_BYTES: usize = 16 << 10;
const LIMIT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lowered_limit_is_reached_and_still_holds_after_a_snapshot() {
    // A process that starts under `ulimit` gives itself this setting.
    let unmaps = vec![("MALLOC_CONF".to_owned(), "retain:false".into())];
    let mut cluster = Plan::new(Kind::Sternpost, 3)
        .without_fsync()
        .environment(unmaps)
        .flag("--snapshot-count=10")
        .flag("--snapshot-catchup-entries=1")
        .start();
    cluster.make_leader(LEADER).await;
    let client = cluster.client(LEADER);
    fill(&client, "k", KEYS, (KEYS_PER_CALL, VALUE_BYTES), 0).await;
    read_all(&cluster).await;
    assert!(cached_bytes(&cluster) > SHARE_BYTES);

    let pid = format!("--pid={}", cluster.member(FOLLOWER).pid());
    let data = format!("--data={LOWERED_BYTES}");
    let lowered = command::run(Path::new("prlimit"), &[&pid, &data]);
    assert_eq!(lowered.code, 0, "{lowered:?}");
    wait_shrunk(&cluster, "the cache shrinks to the lowered limit");

    cluster.pause(FOLLOWER);
    // The follower's socket may still take some entries, but less than two segments.
    let needed_max = segments(&cluster).max().expect("a log has a segment") + 2;
    wait::until_async("the leader purges its log", LIMIT, || async {
        fill(
            &client,
            "other",
            KEYS_PER_CALL,
            (KEYS_PER_CALL, VALUE_BYTES),
            0,
        )
        .await;
        segments(&cluster).min().filter(|it| *it > needed_max)
    })
    .await;
    cluster.resume(FOLLOWER);
    wait::until("a snapshot is installed", LIMIT, || {
        let log = cluster.member(FOLLOWER).log_text();
        log.contains("installed snapshot").then_some(())
    });
    read_all(&cluster).await;
    wait_shrunk(&cluster, "the cache of the new store keeps the limit");
}

/// Reads all values on the follower. A follower that catches up may refuse a call.
async fn read_all(cluster: &Cluster) {
    let mut from = b"k".to_vec();
    for _ in 0..KEYS / KEYS_PER_CALL {
        let page = wait::until_async("the follower answers", LIMIT, || async {
            let request = pb::RangeRequest {
                key: from.clone().into(),
                range_end: "l".into(),
                limit: KEYS_PER_CALL as i64,
                ..Default::default()
            };
            cluster.client(FOLLOWER).kv.range(request).await.ok()
        });
        let kvs = page.await.into_inner().kvs;
        assert_eq!(kvs.len(), KEYS_PER_CALL);
        from = [&kvs[KEYS_PER_CALL - 1].key[..], b"\0"].concat();
    }
}

fn wait_shrunk(cluster: &Cluster, what: &str) {
    wait::until(what, LIMIT, || {
        (cached_bytes(cluster) <= SHARE_BYTES).then_some(())
    });
}

fn cached_bytes(cluster: &Cluster) -> f64 {
    let page = cluster
        .credentials()
        .get(cluster.endpoint(FOLLOWER), "/metrics");
    let page = page.expect("the follower runs").body;
    let parts = metrics::samples(&page, &["sternpost_memory_bytes"]);
    parts[r#"sternpost_memory_bytes{part="value_cache"}"#]
}

/// The numbers of the segments of the leader's log.
fn segments(cluster: &Cluster) -> impl Iterator<Item = u64> {
    let files = fs::read_dir(cluster.member(LEADER).wal_dir()).expect("the leader has a log");
    files.flatten().filter_map(|file| {
        u64::from_str_radix(file.file_name().to_str()?.strip_suffix(".log")?, 16).ok()
    })
}
