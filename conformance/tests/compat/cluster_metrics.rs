//! Compares the metrics of cluster members with etcd's. Network metrics are compared after a member
//! was down and has received a snapshot. Request metrics are compared on the member that serves the
//! client, and on another member.

use std::collections::BTreeMap;
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::metrics::{self, Family};
use sternpost_conformance::target::Kind;
use sternpost_conformance::work::fill::fill;
use sternpost_conformance::{http, wait};
use sternpost_proto::etcdserverpb::{
    self as pb,
    request_op::Request::{self, RequestDeleteRange, RequestPut, RequestRange},
};

/// The number of keys to write. It exceeds the number of entries that the log keeps for a stopped
/// member, so that member needs a snapshot. It stays below 5,000, because an etcd member that is
/// 5,000 entries behind retries publishing its attributes without a pause, and may need more than a
/// minute to catch up.
const KEYS: u64 = 4000;
/// Time limit for applying `KEYS` entries on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Prefix of the metrics about other members.
const PEER_PREFIX: &str = "etcd_network_";
const ACTIVE_PEERS: &str = "etcd_network_active_peers{";
const DISCONNECTS: &str = "etcd_network_disconnected_peers_total";
const SEND_FAILURES: &str = "etcd_network_peer_sent_failures_total";
const SENT: &str = "etcd_network_snapshot_send_success";
const RECEIVED: &str = "etcd_network_snapshot_receive_success";
const COMPACTED: &str = "etcd_debugging_mvcc_db_compaction_keys_total";

/// Metrics that every member updates when it applies an entry.
const APPLIED: [&str; 12] = [
    "etcd_mvcc_put_total",
    "etcd_mvcc_delete_total",
    "etcd_mvcc_range_total",
    "etcd_mvcc_txn_total",
    "etcd_debugging_mvcc_total_put_size_in_bytes",
    "etcd_debugging_mvcc_keys_total",
    "etcd_debugging_mvcc_current_revision",
    "etcd_debugging_mvcc_compact_revision",
    COMPACTED,
    "etcd_debugging_lease_granted_total",
    "etcd_debugging_lease_revoked_total",
    "etcd_server_apply_duration_seconds",
];
/// Metrics that are updated only on the member that receives the request.
const LOCAL_METRICS: [&str; 8] = [
    "etcd_server_request_duration_seconds",
    "etcd_server_range_duration_seconds",
    "etcd_server_client_requests_total",
    "etcd_server_proposals_failed_total",
    "grpc_server_started_total",
    "grpc_server_handled_total",
    "grpc_server_msg_received_total",
    "grpc_server_msg_sent_total",
];

type Page = BTreeMap<String, Family>;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_requests_make_the_same_counts_on_every_member() {
    let (etcd, ours) = (counted(Kind::Etcd).await, counted(Kind::Sternpost).await);
    let mut wrong = Vec::new();
    for (place, (theirs, found)) in ["first", "other"].iter().zip(etcd.iter().zip(&ours)) {
        for series in theirs.keys().chain(found.keys()) {
            let count =
                |page: &BTreeMap<String, f64>| page.get(series).copied().unwrap_or_default();
            if count(theirs) != count(found) {
                let (wanted, own) = (count(theirs), count(found));
                wrong.push(format!("{place}: {series} {own}, not {wanted}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Sends requests to the leader. Returns how much the metrics increased on the leader and on a
/// follower.
async fn counted(kind: Kind) -> [BTreeMap<String, f64>; 2] {
    let cluster = Plan::new(kind, 3).without_fsync().start();
    let asked = cluster.wait_leader().await;
    let another = (asked + 1) % 3;
    wait::until("members and version are known", TIMEOUT, || {
        let known = |nth| page(&cluster, nth).contains("etcd_cluster_version{cluster_version=\"3.");
        (known(asked) && known(another)).then_some(())
    });
    let names = [&APPLIED[..], &LOCAL_METRICS[..]].concat();
    let sample = |nth| metrics::samples(&page(&cluster, nth), &names);
    let before = [asked, another].map(sample);
    let last = requests(&mut cluster.client(asked)).await;
    let revision = format!("etcd_debugging_mvcc_current_revision {last}");
    wait::until("another member has applied it all", TIMEOUT, || {
        counts(&cluster, another, &revision).then_some(())
    });
    wait::until("both have removed the compacted keys", TIMEOUT, || {
        let removed = |nth| sample(nth).get(COMPACTED).is_some_and(|keys| *keys > 0.0);
        (removed(asked) && removed(another)).then_some(())
    });
    let mut after = [asked, another].map(sample);
    for (after, before) in after.iter_mut().zip(before) {
        for (series, count) in after.iter_mut() {
            *count -= before.get(series).copied().unwrap_or_default();
        }
        // Ignore the requests that members send to publish their attributes.
        after.retain(|series, count| *count != 0.0 && !series.contains("\"Cluster"));
    }
    if kind == Kind::Etcd {
        // etcd performs a range internally when it receives a compaction.
        let ranges = after[0].get_mut("etcd_mvcc_range_total");
        *ranges.expect("there were ranges") -= 1.0;
    }
    after
}

/// Sends requests of every kind, and returns the last revision.
async fn requests(client: &mut Client) -> i64 {
    let (kv, leases) = (&mut client.kv, &mut client.lease);
    for key in ["a", "b", "c"] {
        kv.put(put(key, 0)).await.expect("a put");
    }
    kv.range(range("a")).await.expect("a range");
    let delete = |key: &'static str| pb::DeleteRangeRequest {
        key: key.into(),
        ..Default::default()
    };
    kv.delete_range(delete("a")).await.expect("a delete");
    let reads = [RequestRange(range("a")), RequestRange(range("b"))];
    kv.txn(txn(reads)).await.expect("a transaction that reads");
    let writes = [
        RequestPut(put("d", 0)),
        RequestRange(range("b")),
        RequestDeleteRange(delete("c")),
    ];
    kv.txn(txn(writes)).await.expect("one that writes");
    let grant = pb::LeaseGrantRequest { ttl: 100, id: 7 };
    leases.lease_grant(grant).await.expect("a lease");
    for key in ["e", "f"] {
        kv.put(put(key, 7)).await.expect("a put with a lease");
    }
    let revoke = pb::LeaseRevokeRequest { id: 7 };
    leases.lease_revoke(revoke).await.expect("its end");
    let refused = kv.put(put("g", 8)).await;
    refused.expect_err("there is no such lease");
    let compaction = |revision| pb::CompactionRequest {
        revision,
        ..Default::default()
    };
    kv.compact(compaction(7)).await.expect("a compaction");
    let refused = kv.compact(compaction(99)).await;
    refused.expect_err("there is no such revision");
    let last = kv.put(put("h", 0)).await.expect("a put").into_inner();
    last.header.expect("each answer has one").revision
}

fn put(key: &'static str, lease: i64) -> pb::PutRequest {
    pb::PutRequest {
        key: key.into(),
        value: "value".into(),
        lease,
        ..Default::default()
    }
}

fn range(key: &'static str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.into(),
        ..Default::default()
    }
}

fn txn(operations: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let operations = operations.into_iter().map(|request| pb::RequestOp {
        request: Some(request),
    });
    pb::TxnRequest {
        success: operations.collect(),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_transfer_metrics_match_etcd() {
    let (etcd, ours) = (pages(Kind::Etcd).await, pages(Kind::Sternpost).await);
    let mut wrong = Vec::new();
    for (theirs, found) in etcd.iter().zip(&ours) {
        wrong.extend(metrics::differences(theirs, found));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The leader's network metrics, and those of the follower that received a snapshot from it.
async fn pages(kind: Kind) -> [Page; 2] {
    let mut cluster = Plan::new(kind, 3)
        .flag("--snapshot-count=500")
        .flag("--snapshot-catchup-entries=500")
        .without_fsync()
        .start();
    let leader = cluster.wait_leader().await;
    let away = (leader + 1) % 3;
    wait::until("the leader is connected to its peers", TIMEOUT, || {
        let page = page(&cluster, leader);
        let near = |line: &&str| line.starts_with(ACTIVE_PEERS) && line.ends_with(" 1");
        (page.lines().filter(near).count() == 2).then_some(())
    });
    cluster.kill(away);
    fill(&cluster, leader, KEYS, KEYS).await;
    wait::until("the leader reports a lost connection", TIMEOUT, || {
        counts(&cluster, leader, DISCONNECTS).then_some(())
    });
    cluster.start(away);
    wait::until("a snapshot was sent and received", TIMEOUT, || {
        let sent = counts(&cluster, leader, SENT);
        (sent && counts(&cluster, away, RECEIVED)).then_some(())
    });
    let about_others = |nth| {
        let mut families = metrics::families(&page(&cluster, nth));
        families.retain(|name, _| name.starts_with(PEER_PREFIX));
        families
    };
    let (leads, mut follows) = (about_others(leader), about_others(away));
    // An etcd follower may count a disconnect and a failed message while its connections are being
    // opened, so ignore these metrics. The leader has both.
    follows.remove(DISCONNECTS);
    follows.remove(SEND_FAILURES);
    [leads, follows]
}

fn counts(cluster: &Cluster, nth: usize, name: &str) -> bool {
    page(cluster, nth).contains(name)
}

fn page(cluster: &Cluster, nth: usize) -> String {
    let answer = http::request(cluster.endpoint(nth), "GET", "/metrics", "");
    answer.expect("a page of metrics").body
}
