//! The cluster of StorageOS with the settings of its vendor's chart (`docs/start/storageos.md`),
//! from the takeover of etcd 3.5's data to the first automatic compaction, five minutes later.

mod limits;

use futures_util::future::join_all;
use limits::{Limits, MEMORY_BYTES};
use std::sync::Arc;
use std::time::Duration;
use sternpost_conformance::binaries::{self, Kind, etcd_of};
use sternpost_conformance::cluster::{Addresses, Cluster, Plan, START_LIMIT};
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::process::Process;
use sternpost_conformance::snapshots::compare;
use sternpost_conformance::tls::authority::Subject;
use sternpost_conformance::tls::pki::Pki;
use sternpost_conformance::{command, usage, wait};
use sternpost_proto::etcdserverpb as pb;

const MEMBERS: usize = 5;
const RETENTION: i64 = 20_000;
const SETTINGS: [&str; 8] = [
    "--heartbeat-interval=500",
    "--election-timeout=5000",
    "--quota-backend-bytes=8589934592",
    "--auto-compaction-mode=revision",
    "--auto-compaction-retention=20000",
    "--snapshot-count=100000",
    "--max-snapshots=10",
    "--max-wals=10",
];

const PREFIX: &str = "storageos/";
const KEYS: usize = 2_000;
const VALUE_BYTES: usize = 2_048;
const WRITERS: usize = 40;
/// The revisions that one load adds. Two loads exceed the retention.
const PUTS: usize = 12_000;
/// How long a mirror may take to catch up; long enough for a very busy machine.
const MIRROR_LIMIT: Duration = Duration::from_secs(300);
/// Two intervals of the automatic compaction: the first may end before the last write.
const COMPACTION_LIMIT: Duration = Duration::from_secs(660);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_vendors_cluster_is_taken_over_and_serves_its_clients() {
    let mut limits = Limits::default();
    let files = Arc::new(Pki::new());
    let mut cluster = start_etcd(&files);
    run_client(&cluster, &files);
    load(&cluster, "etcd").await;
    take_over(&mut cluster, &mut limits).await;
    run_client(&cluster, &files);

    // A mirror to etcd follows the cluster through the loss of the leader.
    let spare = Plan::new(Kind::Etcd, 1).program(etcd_of("3.5"));
    let spare = spare.without_fsync().start();
    let mirror = make_mirror(&cluster, &spare, PREFIX, &files);
    load(&cluster, "five members").await;
    let leader = cluster.wait_leader().await;
    check_memory(&cluster);
    cluster.kill(leader);
    cluster.wait_leader().await;
    load(&cluster, "four members").await;
    cluster.start(leader);
    wait_mirrored(&cluster, &spare, PREFIX).await;
    drop(mirror);

    // Sternpost is the destination of a mirror, too.
    let mirror = make_mirror(&spare, &cluster, "copy/", &files);
    wait_mirrored(&spare, &cluster, "copy/").await;
    drop(mirror);

    wait_compacted(&cluster).await;
    run_client(&cluster, &files);
    cluster.wait_equal().await;
    assert_eq!(compare::alarms(&mut cluster.client(0)).await, []);
    check_memory(&cluster);
    let members = cluster
        .credentials()
        .get(cluster.endpoint(0), "/v2/members");
    assert_eq!(members.expect("a response").status, 404);
}

fn start_etcd(files: &Arc<Pki>) -> Cluster {
    let addresses = Addresses::loopback();
    let flags = files.mutual((0..MEMBERS).map(|nth| addresses.host(nth)));
    files.issue("client", &Subject::client("storageos"));
    let security = Security::by(files, flags, files.client("storageos"));
    let plan = Plan::new(Kind::Etcd, MEMBERS).program(etcd_of("3.5"));
    let plan = SETTINGS.into_iter().fold(plan, Plan::flag);
    plan.on(&addresses).secured(&security).start()
}

/// Stops all etcd members, and starts Sternpost on their data.
async fn take_over(cluster: &mut Cluster, limits: &mut Limits) {
    let before = cluster.wait_equal().await;
    for nth in 0..MEMBERS {
        cluster.stop(nth);
    }
    cluster.switch_to(Kind::Sternpost);
    limits.apply(cluster);
    for nth in 0..MEMBERS {
        cluster.spawn(nth);
    }
    cluster.wait_healthy_all();
    assert_eq!(cluster.wait_equal().await, before);
    for nth in 0..MEMBERS {
        let log = cluster.member(nth).log_text();
        let line = log.lines().find(|line| line.contains("\"memory limit\""));
        let line = line.expect("the member logs its memory limit");
        assert!(line.contains(&MEMORY_BYTES.to_string()), "{line}");
        let quota = cluster.metric(nth, "etcd_server_quota_backend_bytes");
        assert_eq!(quota, Some((8_u64 << 30) as f64));
    }
}

/// Runs the scenarios of the Go client 3.3.13. One of them compacts the whole history.
fn run_client(cluster: &Cluster, files: &Pki) {
    let path = |name| files.path(name).display().to_string();
    let variables = [
        ("ETCDCTL_ENDPOINTS", urls(cluster)),
        ("ETCDCTL_CACERT", path("ca.crt")),
        ("ETCDCTL_CERT", path("client.crt")),
        ("ETCDCTL_KEY", path("client.key")),
    ];
    let program = binaries::conformance_dir().join("clients/go33/run");
    let output = command::run_with(&program, &[], &variables);
    assert_eq!(output.code, 0, "{}{}", output.answer, output.errors);
}

/// Overwrites the keys through all running members. No put may fail, and the load must not cause
/// an election.
async fn load(cluster: &Cluster, label: &str) {
    let leader = cluster.wait_leader().await;
    let term = || async { cluster.status(leader).await.map(|it| it.raft_term) };
    let before = wait::until_async("the term", START_LIMIT, term).await;
    let running = cluster.running();
    let writers = (0..WRITERS).map(|writer| {
        let mut client = cluster.client(running[writer % running.len()]);
        async move {
            for number in (writer..PUTS).step_by(WRITERS) {
                let mut value = format!("{label} {number} ").into_bytes();
                value.resize_with(VALUE_BYTES, rand::random);
                let put = pb::PutRequest {
                    key: format!("{PREFIX}{}", number % KEYS).into(),
                    value: value.into(),
                    ..Default::default()
                };
                client.kv.put(put).await.expect("the put succeeds");
            }
        }
    });
    join_all(writers).await;
    let after = wait::until_async("the term", START_LIMIT, term).await;
    assert_eq!(after, before, "{label}: the term");
}

/// Starts `etcdctl make-mirror`, which copies the keys below [`PREFIX`] to `prefix`.
fn make_mirror(from: &Cluster, to: &Cluster, prefix: &str, files: &Pki) -> Process {
    let mut words = vec![
        "make-mirror".to_owned(),
        format!("--endpoints={}", urls(from)),
        format!("--prefix={PREFIX}"),
        format!("--dest-prefix={prefix}"),
        to.urls(0).1,
    ];
    let side = if urls(from).starts_with("https") {
        ""
    } else {
        "dest-"
    };
    for (flag, file) in [
        ("cacert", "ca.crt"),
        ("cert", "client.crt"),
        ("key", "client.key"),
    ] {
        words.push(files.flag(&format!("{side}{flag}"), file));
    }
    let log = to.member(0).dir().join("mirror.log");
    Process::start(&binaries::etcdctl(), &words, &[], &log)
}

async fn wait_mirrored(from: &Cluster, to: &Cluster, prefix: &str) {
    let expected = pairs(from, PREFIX).await;
    assert_eq!(expected.len(), KEYS);
    wait::until_async("the mirror has all changes", MIRROR_LIMIT, || async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        (pairs(to, prefix).await == expected).then_some(())
    })
    .await;
}

/// The keys below `prefix`, without the prefix, and their values.
async fn pairs(cluster: &Cluster, prefix: &str) -> Vec<(Vec<u8>, Vec<u8>)> {
    let range = pb::RangeRequest {
        key: prefix.to_owned().into(),
        range_end: prefix.replace('/', "0").into(),
        ..Default::default()
    };
    let found = cluster.client(0).kv.range(range).await;
    let found = found.expect("a list").into_inner().kvs.into_iter();
    let pairs = found.map(|it| (it.key[prefix.len()..].to_vec(), it.value.to_vec()));
    pairs.collect()
}

async fn wait_compacted(cluster: &Cluster) {
    let expected = cluster.wait_equal().await.revision - RETENTION;
    wait::until_async("the automatic compaction", COMPACTION_LIMIT, || async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let compacted = cluster.metric(0, "etcd_debugging_mvcc_compact_revision")?;
        (compacted >= expected as f64).then_some(())
    })
    .await;
    assert_eq!(cluster.wait_equal().await.compacted, expected);
}

fn check_memory(cluster: &Cluster) {
    let peaks = (0..MEMBERS).map(|nth| usage::rss_peak_mib(cluster.member(nth).pid()));
    let peak = peaks.fold(0.0, f64::max);
    println!("the largest member has used up to {peak:.0} MiB");
    assert!(peak < (MEMORY_BYTES >> 20) as f64);
}

fn urls(cluster: &Cluster) -> String {
    let all = (0..cluster.size()).map(|nth| cluster.urls(nth).1);
    all.collect::<Vec<_>>().join(",")
}
