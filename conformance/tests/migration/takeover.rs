//! Sternpost is started with etcd's command line and takes over etcd's data directory, no matter
//! when etcd was stopped or killed. No acknowledged write is lost, and etcd's files stay unchanged.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use sternpost_conformance::binaries::conformance_dir;
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::environment::Environment;
use sternpost_conformance::etcdctl::run::etcdctl;
use sternpost_conformance::history::changes::{History, WatchEnd};
use sternpost_conformance::ledger::check;
use sternpost_conformance::ledger::cluster::MemberFault;
use sternpost_conformance::ledger::round::Rounds;
use sternpost_conformance::snapshots::{compare, restore, save, work::work};
use sternpost_conformance::target::{self, Kind};
use sternpost_conformance::wait;
use sternpost_conformance::{seed, seeds};
use sternpost_proto::etcdserverpb as pb;

/// Approximate duration of a takeover of the test's small data set. The test kills the server at a
/// random moment within this time.
const TAKING_OVER: Duration = Duration::from_millis(400);
/// How long to wait for an expected log line; long enough for a busy machine.
const LIMIT: Duration = Duration::from_secs(30);

/// Three etcd members under load are killed together, stopped one by one, or killed one by one.
/// Sternpost then takes over. A ledger records the clients' writes, watches, leases and locks. The
/// cluster's data is compared with the ledger after the takeover, and again after Sternpost was
/// killed and restarted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_are_taken_over_under_load() {
    for seed in seeds("17", "17-19") {
        let plan = Plan::new(Kind::Etcd, 3).flag("--snapshot-count=500");
        let mut cluster = plan.inside(&Environment::of_run(seed)).start();
        let mut run = Rounds::new(seed);
        let way = ["stopped one by one", "killed one by one", "killed"][(seed % 3) as usize];
        let end = |cluster: &mut Cluster| match seed % 3 {
            0 => (0..3).for_each(|nth| {
                cluster.stop(nth);
            }),
            1 => (0..3).for_each(|nth| cluster.kill(nth)),
            _ => cluster.kill_all(),
        };
        let fault = MemberFault {
            members: &[],
            crash: end,
            has_quorum: false,
        };
        run.load_and_kill(&mut cluster, fault).await;
        cluster.switch_to(Kind::Sternpost);
        for nth in 0..3 {
            cluster.spawn(nth);
        }
        cluster.wait_healthy_all();
        let checked = run.check_cluster(&cluster).await;
        check::report(&format!("{way}, seed {seed}"), checked);
        let again = MemberFault {
            members: &[],
            crash: |cluster: &mut Cluster| cluster.kill_all(),
            has_quorum: false,
        };
        run.load_and_kill(&mut cluster, again).await;
        for nth in 0..3 {
            cluster.spawn(nth);
        }
        cluster.wait_healthy_all();
        let checked = run.check_cluster(&cluster).await;
        check::report("killed as Sternpost", checked);
    }
}

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(status.expect("cp is there").success());
}

/// Copies the data of a stopped member to a member that was never started.
fn hand_over(from: &Path, to: &Cluster) {
    let place = to.member(0).data_dir();
    std::fs::create_dir_all(&place).expect("it is ours");
    std::fs::remove_dir(&place).expect("the directory is empty");
    copy(from, &place);
}

fn prepare(kind: Kind) -> Cluster {
    Plan::new(kind, 1).without_fsync().prepare()
}

fn ctl(cluster: &Cluster, line: &str) -> String {
    let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let output = etcdctl(cluster.endpoint(0), &words, "", None);
    assert_eq!(output.end, "0", "{line}: {output}");
    output.stdout
}

/// The content of every file, without the zeros that etcd preallocates at the end.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("a name").path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            let mut bytes = std::fs::read(&path).expect("a file");
            let end = bytes
                .iter()
                .rposition(|byte| *byte != 0)
                .map_or(0, |last| last + 1);
            bytes.truncate(end);
            found.insert(path, bytes);
        }
    }
    found
}

/// A killed etcd is restarted, and Sternpost takes over a copy of its data directory. Both servers
/// must return the same data.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_after_a_takeover_matches_a_restarted_etcd() {
    let mut etcd = Plan::new(Kind::Etcd, 1).start();
    for line in [
        "role add reader",
        "role grant-permission reader read key/ key0",
        "user add ann:secret",
        "user grant-role ann reader",
    ] {
        ctl(&etcd, line);
    }
    work(&mut etcd.client(0), 2, 600).await;
    etcd.kill(0);
    let data = etcd.member(0).data_dir().to_owned();
    let mut ours = prepare(Kind::Sternpost);
    hand_over(&data, &ours);
    let place = ours.member(0).data_dir().to_owned();
    let before = files(&place);
    ours.start(0);
    etcd.start(0);
    let (mut one, mut copy) = (etcd.client(0), ours.client(0));
    compare::check_history(&mut one, &mut copy).await;
    compare::check_leases_and_alarms(&mut one, &mut copy).await;
    for line in ["user get ann", "role get reader", "auth status"] {
        assert_eq!(ctl(&etcd, line), ctl(&ours, line), "{line}");
    }
    let ids = |answer: &pb::StatusResponse| {
        let header = answer.header.expect("an answer has a header");
        (header.cluster_id, header.member_id)
    };
    let (theirs, own) = (etcd.status(0).await, ours.status(0).await);
    let (theirs, own) = (theirs.expect("it runs"), own.expect("it runs"));
    assert_eq!(ids(&theirs), ids(&own));
    assert!(own.raft_term >= theirs.raft_term && own.raft_index + 20 > theirs.raft_index);

    // etcd's files are unchanged, and the next start doesn't take them over again.
    let after = files(&place);
    for (path, bytes) in &before {
        assert!(
            after.get(path) == Some(bytes),
            "{} has changed",
            path.display()
        );
    }
    let log = ours.member(0).log_text();
    assert!(log.contains("its files are unchanged"), "{log}");
    ours.stop(0);
    ours.start(0);
    compare::check_history(&mut etcd.client(0), &mut ours.client(0)).await;
    let log = ours.member(0).log_text();
    assert!(log.matches("taking over the data").count() <= 1, "{log}");
}

/// Sternpost takes over a directory that `etcdutl snapshot restore` created and no etcd has run on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_directory_is_taken_over() {
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    let file = dir.path().join("snapshot");
    let etcd = Plan::new(Kind::Etcd, 1).without_fsync().start();
    work(&mut etcd.client(0), 3, 300).await;
    save(etcd.endpoint(0), &file);
    let mut restored = Plan::new(Kind::Etcd, 3).without_fsync().prepare();
    restore(&restored, 0..3, &file, &[]);
    restored.switch_to(Kind::Sternpost);
    for nth in 0..3 {
        restored.spawn(nth);
    }
    restored.wait_healthy_all();
    for nth in 0..3 {
        // The revision jumps, but the history stays.
        compare::check_history(&mut restored.client(nth), &mut etcd.client(0)).await;
    }
}

/// If the server is killed during a takeover, the next start repeats the takeover from the
/// beginning.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_takeover_that_was_cut_off_starts_over() {
    let mut etcd = Plan::new(Kind::Etcd, 1).without_fsync().start();
    work(&mut etcd.client(0), 4, 600).await;
    etcd.kill(0);
    let mut random = StdRng::seed_from_u64(seed(17));
    let data = etcd.member(0).data_dir().to_owned();
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    let place = dir.path().join("data");
    copy(&data, &place);
    let plan = target::Plan::new(Kind::Sternpost).data_dir(&place);
    let mut ours = plan.start();
    for round in 0..6 {
        ours.kill();
        std::fs::remove_dir_all(&place).expect("it is ours");
        copy(&data, &place);
        for _ in 0..=round % 3 {
            ours.kill_while_starting(TAKING_OVER.mul_f64(random.random_range(0.0..1.0)));
        }
        ours.restart();
    }
    etcd.start(0);
    compare::check_history(&mut etcd.client(0), &mut ours.client().await).await;
}

/// The data directories of killed etcd servers of versions 3.4.23, 3.5.21 and 3.6.4.
/// `testdata/old.sh` creates the directories. The expected hashes are the HashKV responses of
/// those servers.
const OLD: [(&str, u32, i64); 3] = [
    ("3.4", 4_089_384_149, 13),
    ("3.5", 1_660_469_596, 13),
    ("3.6", 1_202_856_779, 13),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_old_versions_are_taken_over() {
    for (version, hash, revision) in OLD {
        let ours = start_on(&format!("etcd-{version}"));
        let mut client = ours.client(0);
        let found = newest(&mut client, revision).await;
        assert_eq!(
            (found.hash, found.hash_revision),
            (hash, revision),
            "{version}"
        );
        let all = client.lease.lease_leases(pb::LeaseLeasesRequest {}).await;
        assert_eq!(
            all.expect("a list").into_inner().leases.len(),
            1,
            "{version}"
        );
        assert!(ctl(&ours, "user get ann").contains("reader"), "{version}");
        let members = client
            .cluster
            .member_list(pb::MemberListRequest { linearizable: true });
        let members = members.await.expect("a list").into_inner().members;
        assert_eq!(members.len(), 1, "{version}: {members:?}");
    }
}

/// etcd 3.4.23 lists such a learner as a voter. `testdata/updated-learner.sh` creates the directories.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_updated_learner_does_not_count_for_the_quorum() {
    for place in ["log", "snapshot"] {
        let ours = start_on(&format!("updated-learner-{place}"));
        assert_eq!(ctl(&ours, "get key"), "key\n8\n");
        let members = ctl(&ours, "member list");
        let is_listed = |line: &str| line.ends_with("http://127.0.0.1:2, , true");
        assert!(members.lines().any(is_listed), "{place}: {members}");
    }
}

/// Starts Sternpost on a packed data directory of etcd from `testdata`.
fn start_on(name: &str) -> Cluster {
    let mut ours = prepare(Kind::Sternpost);
    let place = ours.member(0).data_dir().to_owned();
    std::fs::create_dir_all(&place).expect("it is ours");
    let packed = conformance_dir().join(format!("testdata/{name}.tar.gz"));
    let unpacked = Command::new("tar")
        .arg("-xzf")
        .arg(packed)
        .arg("-C")
        .arg(&place)
        .status();
    assert!(unpacked.expect("tar is there").success());
    ours.start(0);
    ours
}

async fn newest(client: &mut Client, revision: i64) -> pb::HashKvResponse {
    let hash = client.maintenance.hash_kv(pb::HashKvRequest { revision });
    hash.await.expect("a hash").into_inner()
}

/// Sternpost refuses the data directory of a running etcd. Conversely, etcd waits for the file lock
/// while Sternpost uses the directory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_and_sternpost_never_share_a_directory() {
    let mut cluster = Plan::new(Kind::Etcd, 1).without_fsync().start();
    let data = cluster.member(0).data_dir().to_owned();
    let plan = || target::Plan::new(Kind::Sternpost).data_dir(&data);
    let refused = plan().try_start().err().expect("etcd runs there");
    assert!(refused.contains("in use by a running etcd"), "{refused}");
    work(&mut cluster.client(0), 5, 50).await;
    cluster.stop(0);
    let ours = plan().start();
    cluster.spawn(0);
    wait::until("etcd finds that the database is in use", LIMIT, || {
        let log = cluster.member(0).log_text();
        log.contains("flocked by another process").then_some(())
    });
    drop(ours);
}

const MATCHES: &str = "HashKV matches that of the majority";

fn wait_for_line(cluster: &Cluster, nth: usize, text: &str) {
    wait::until(text, LIMIT, || {
        cluster.member(nth).log_text().contains(text).then_some(())
    });
}

/// Three etcd members, of which the last has a different value and is stopped. The others have been
/// switched to Sternpost. Also returns the ID of the last member.
async fn with_a_diverged_member(plan: Plan) -> (Cluster, u64) {
    let mut cluster = plan.without_fsync().start();
    ctl(&cluster, "put account balance-1000");
    cluster.wait_equal().await;
    let id = cluster.id(2).await;
    cluster.stop(2);
    cluster.kill_all();
    let database = cluster.member(2).data_dir().join("member/snap/db");
    let mut bytes = std::fs::read(&database).expect("etcd has written it");
    while let Some(at) = bytes.windows(12).position(|it| it == b"balance-1000") {
        bytes[at..at + 12].copy_from_slice(b"balance-9999");
    }
    std::fs::write(database, bytes).expect("it is ours");
    cluster.switch_to(Kind::Sternpost);
    (0..2).for_each(|nth| cluster.spawn(nth));
    cluster.wait_healthy_all();
    (0..2).for_each(|nth| wait_for_line(&cluster, nth, MATCHES));
    (cluster, id)
}

/// A linearizable read follows the alarm. From then on, the member refuses local reads and watches.
async fn assert_serves_nothing(mut client: Client) {
    let status = || async {
        client
            .maintenance
            .clone()
            .status(pb::StatusRequest {})
            .await
            .ok()
    };
    wait::until_async("the member answers", LIMIT, status).await;
    for serializable in [false, true] {
        let get = pb::RangeRequest {
            key: "account".into(),
            serializable,
            ..Default::default()
        };
        let read = client.kv.range(get).await;
        assert!(read.is_err(), "{read:?}");
    }
    let watched = History::default().follow(&mut client, 2, Some(2)).await;
    assert!(matches!(watched, Err(WatchEnd::Broken(_))), "{watched:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_diverged_member_raises_the_alarm_until_it_is_replaced() {
    let (mut cluster, id) = with_a_diverged_member(Plan::new(Kind::Etcd, 3)).await;
    ctl(&cluster, "put later 1");
    // At the second start, the member's digest has the common base.
    for _ in 0..2 {
        cluster.spawn(2);
        let alarms = wait::until("an alarm is raised", LIMIT, || {
            Some(ctl(&cluster, "alarm list")).filter(|alarms| !alarms.is_empty())
        });
        assert!(
            alarms.contains(&id.to_string()) && alarms.contains("CORRUPT"),
            "{alarms}"
        );
        assert_eq!(alarms.lines().count(), 1, "{alarms}");
        assert_serves_nothing(cluster.client(2)).await;
        assert!(ctl(&cluster, "get account").contains("balance-1000"));
        cluster.stop(2);
        ctl(&cluster, "alarm disarm");
    }
    assert!(!cluster.member(2).log_text().contains(MATCHES));
    let note = std::fs::read_to_string(cluster.member(0).data_dir().join("member/handover"));
    assert!(note.expect("a note").contains(r#""compared":true"#));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_initial_check_refuses_a_diverged_member() {
    let plan = Plan::new(Kind::Etcd, 3).flag("--feature-gates=InitialCorruptCheck=true");
    let (mut cluster, _) = with_a_diverged_member(plan).await;
    cluster.spawn(2);
    let (status, line) = cluster.wait_end(2);
    assert_eq!(status.code(), Some(1), "{line}");
    assert!(line.contains("found data inconsistency"), "{line}");
}
