//! Tools look at `member/snap/db`. Every member has that file, and it never passes for a current
//! database.

use super::rolling_upgrade::keep_feature_level;
use std::path::PathBuf;
use sternpost_conformance::binaries;
use sternpost_conformance::cluster::{Cluster, Plan, START_LIMIT};
use sternpost_conformance::etcdctl::run::etcdctl;
use sternpost_conformance::snapshots::{restore, save, tool};
use sternpost_conformance::target::Kind;

fn ctl(cluster: &Cluster, line: &str) -> String {
    let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let output = etcdctl(cluster.endpoint(0), &words, "", None);
    assert_eq!(output.end, "0", "{line}: {output}");
    output.stdout.trim_end().to_owned()
}

fn database(cluster: &Cluster, nth: usize) -> PathBuf {
    cluster.member(nth).data_dir().join("member/snap/db")
}

/// The file exists, and neither etcdutl nor Sternpost restores it.
fn assert_placeholder(cluster: &Cluster, nth: usize) {
    let file = database(cluster, nth);
    assert!(file.is_file(), "{} is missing", file.display());
    for kind in [Kind::Etcd, Kind::Sternpost] {
        let target = tempfile::tempdir().expect("the temporary directory is writable");
        let file = file.display().to_string();
        let into = format!("--data-dir={}", target.path().join("data").display());
        let words = ["snapshot", "restore", &file, "--skip-hash-check", &into];
        assert_ne!(tool(kind, &words).code, 0, "{file} was restored");
    }
}

/// Starts etcd on the directory of a stopped member, and expects it to exit.
pub fn assert_etcd_is_locked_out(cluster: &mut Cluster, nth: usize) {
    let refusals = |cluster: &Cluster| {
        let log = cluster.member(nth).log_text();
        log.matches("failed to open database").count()
    };
    let earlier = refusals(cluster);
    cluster.run_as(nth, Kind::Etcd);
    cluster.spawn(nth);
    let (status, line) = cluster.wait_end(nth);
    assert!(!status.success() && refusals(cluster) > earlier, "{line}");
    cluster.run_as(nth, cluster.kind());
}

/// A stopped member whose key `a` has the value `first`.
fn written_by(plan: Plan) -> Cluster {
    let mut cluster = plan.without_fsync().start();
    ctl(&cluster, "put a first");
    cluster.stop(0);
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_joined_and_restored_members_have_a_placeholder() {
    let mut cluster = Plan::new(Kind::Sternpost, 1).without_fsync().start();
    ctl(&cluster, "put a first");
    let joined = cluster.join().await;
    cluster.add_learner(joined, Kind::Sternpost).await;
    cluster.wait_caught_up(joined, 0, START_LIMIT).await;
    assert_placeholder(&cluster, 0);
    assert_placeholder(&cluster, joined);

    let file = cluster.member(0).dir().join("backup.db");
    save(cluster.endpoint(0), &file);
    let mut restored = Plan::new(Kind::Sternpost, 1).without_fsync().prepare();
    restore(&restored, 0..1, &file, &[]);
    assert_placeholder(&restored, 0);
    assert_etcd_is_locked_out(&mut restored, 0);
    restored.start(0);
    assert_eq!(ctl(&restored, "get a --print-value-only"), "first");
}

#[test]
fn etcds_database_makes_way_at_the_first_write() {
    let mut cluster = written_by(Plan::new(Kind::Etcd, 1));
    let read = |cluster: &Cluster| std::fs::read(database(cluster, 0)).expect("it is there");
    let of_etcd = read(&cluster);
    cluster.switch_to(Kind::Sternpost);
    cluster.start(0);
    assert!(read(&cluster) == of_etcd);
    ctl(&cluster, "put a second");
    assert_placeholder(&cluster, 0);
    cluster.stop(0);

    // A version without placeholders leaves etcd's database in place.
    let aside = database(&cluster, 0).with_file_name("taken-over-by-sternpost-db");
    std::fs::rename(aside, database(&cluster, 0)).expect("etcd's database is kept");
    cluster.start(0);
    assert_placeholder(&cluster, 0);
    assert_eq!(ctl(&cluster, "get a --print-value-only"), "second");
    cluster.stop(0);

    let dir = cluster.member(0).data_dir().display().to_string();
    let unlocked = tool(Kind::Sternpost, &["unlock-etcd", "--data-dir", &dir]);
    assert_eq!(unlocked.code, 0, "{}", unlocked.errors);
    assert!(read(&cluster) == of_etcd);
}

#[test]
#[ignore = "long: make conformance"]
fn the_previous_release_starts_next_to_a_placeholder() {
    let (old, new) = (binaries::previous_release(), binaries::sternpost());
    let of_release = Plan::new(Kind::Sternpost, 1).program(old.clone());
    let of_etcd = || Plan::new(Kind::Etcd, 1);
    for (plan, programs) in [
        (of_release, [&new, &old, &new]),
        (of_etcd(), [&new, &old, &new]),
        (of_etcd(), [&old, &new, &old]),
    ] {
        let mut cluster = written_by(plan);
        cluster.switch_to(Kind::Sternpost);
        keep_feature_level(&mut cluster, 0);
        let mut expected = "first".to_owned();
        for program in programs {
            cluster.set_program(program.clone());
            cluster.start(0);
            assert_eq!(ctl(&cluster, "get a --print-value-only"), expected);
            expected.push('+');
            ctl(&cluster, &format!("put a {expected}"));
            cluster.stop(0);
        }
        assert_placeholder(&cluster, 0);
    }
}
