//! etcd and Sternpost take turns running on one data directory. When one server takes over, it must
//! have every write that the other acknowledged.

use super::database_file::assert_etcd_is_locked_out;
use std::fs;
use std::path::Path;
use sternpost_conformance::cluster::{Cluster, Plan, START_LIMIT};
use sternpost_conformance::environment::Environment;
use sternpost_conformance::etcdctl::run::etcdctl;
use sternpost_conformance::snapshots::tool;
use sternpost_conformance::target::Kind;
use sternpost_conformance::{seed, size, wait};

const SEED: u64 = 41;
/// How often the three-member cluster switches to etcd and back under load.
const TIMES: usize = 2;
const GAVE_UP: &str = "startup check: no response from some members";

fn ctl(cluster: &Cluster, line: &str) -> String {
    let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let output = etcdctl(cluster.endpoint(0), &words, "", None);
    assert_eq!(output.end, "0", "{line}: {output}");
    output.stdout
}

fn value(cluster: &Cluster, key: &str) -> String {
    let value = ctl(cluster, &format!("get {key} --print-value-only"));
    value.trim_end().to_owned()
}

/// Runs one of the servers on the data directory of a single member while `work` runs.
fn serve(cluster: &mut Cluster, kind: Kind, work: impl FnOnce(&Cluster)) {
    cluster.switch_to(kind);
    cluster.start(0);
    work(cluster);
    cluster.stop(0);
}

/// A single member whose data directory was created by etcd.
fn created_by_etcd(flags: &[String]) -> Cluster {
    let plan = Plan::new(Kind::Etcd, 1).without_fsync();
    let plan = flags.iter().fold(plan, |plan, flag| plan.flag(flag));
    let mut cluster = plan.prepare();
    serve(&mut cluster, Kind::Etcd, |etcd| {
        ctl(etcd, "put a 1");
    });
    cluster
}

/// Starts Sternpost, which must refuse the data, and returns its message.
fn refusal(cluster: &mut Cluster) -> String {
    cluster.switch_to(Kind::Sternpost);
    cluster.spawn(0);
    let (status, line) = cluster.wait_end(0);
    assert_eq!(status.code(), Some(1), "{line}");
    line
}

/// Removes the file `member/handover`, which Sternpost writes when it takes over etcd's data. A
/// stored directory may lack that file.
fn remove_marker(cluster: &Cluster) {
    let note = cluster.member(0).data_dir().join("member/handover");
    fs::remove_file(note).expect("each takeover leaves a note");
}

/// Runs `sternpost unlock-etcd` for the first member.
fn unlock(cluster: &Cluster, flags: &[String]) -> Result<(), String> {
    let dir = cluster.member(0).data_dir().display().to_string();
    let mut words = vec!["unlock-etcd", "--data-dir", &dir];
    words.extend(flags.iter().map(String::as_str));
    let output = tool(Kind::Sternpost, &words);
    (output.code == 0).then_some(()).ok_or(output.errors)
}

/// Either member could form a quorum with the third, which still runs etcd and lacks the write.
#[test]
fn no_member_that_acknowledged_a_write_can_be_rolled_back() {
    let mut cluster = Plan::new(Kind::Etcd, 3).without_fsync().start();
    ctl(&cluster, "put a old");
    let switch_two = |cluster: &mut Cluster| {
        cluster.switch_to(Kind::Sternpost);
        (0..2).for_each(|nth| cluster.spawn(nth));
        (0..2).for_each(|nth| cluster.wait_healthy(nth));
    };
    (0..2).for_each(|nth| cluster.kill(nth));
    switch_two(&mut cluster);
    ctl(&cluster, "put a new");
    (0..2).for_each(|nth| cluster.kill(nth));
    (0..2).for_each(|nth| assert_etcd_is_locked_out(&mut cluster, nth));
    switch_two(&mut cluster);
    assert_eq!(value(&cluster, "a"), "new");
}

#[test]
fn locked_files_are_taken_over_again_only_after_they_are_unlocked() {
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    let wal = dir.path().join("wal");
    let flags = [format!("--wal-dir={}", wal.display())];
    let mut cluster = created_by_etcd(&flags);
    serve(&mut cluster, Kind::Sternpost, |ours| {
        ctl(ours, "put a ours");
        let why = unlock(ours, &flags).expect_err("the member runs");
        assert!(why.contains("stop the member first"), "{why}");
    });
    fs::remove_dir_all(cluster.member(0).data_dir().join("member/state")).expect("it is there");
    remove(&wal, "log");
    let why = refusal(&mut cluster);
    assert!(why.contains("unlock-etcd"), "{why}");
    let why = unlock(&cluster, &[]).expect_err("the log is elsewhere");
    assert!(why.contains("--wal-dir"), "{why}");
    for _ in 0..2 {
        unlock(&cluster, &flags).expect("the member is stopped");
    }
    serve(&mut cluster, Kind::Sternpost, |ours| {
        assert_eq!(value(ours, "a"), "1")
    });
}

#[test]
fn writes_by_etcd_after_a_trial_are_taken_over() {
    let log = tempfile::tempdir().expect("the temporary directory is writable");
    let elsewhere = format!("--wal-dir={}", log.path().join("wal").display());
    let last: u32 = size(3, 4);
    for (flags, has_note) in [(vec![], true), (vec![], false), (vec![elsewhere], true)] {
        let mut cluster = created_by_etcd(&flags);
        for round in 2..=last {
            serve(&mut cluster, Kind::Sternpost, |ours| {
                assert_eq!(value(ours, "a"), (round - 1).to_string());
            });
            if !has_note {
                remove_marker(&cluster);
            }
            serve(&mut cluster, Kind::Etcd, |etcd| {
                ctl(etcd, &format!("put a {round}"));
                // Without a note, the logs must share an entry. The next takeover keeps only those
                // after the end of Sternpost's log.
                for _ in 0..5 {
                    ctl(etcd, &format!("put b{round} x"));
                }
            });
        }
        serve(&mut cluster, Kind::Sternpost, |ours| {
            assert_eq!(
                (value(ours, "a"), value(ours, &format!("b{last}"))),
                (last.to_string(), "x".into())
            );
            ctl(ours, "put ours 1");
        });
        // This time etcd has not run in between, so Sternpost continues with its own data.
        serve(&mut cluster, Kind::Sternpost, |ours| {
            assert_eq!(
                (value(ours, "ours"), value(ours, "a")),
                ("1".into(), last.to_string())
            );
        });
    }
}

/// If both servers have written, Sternpost refuses to start. The operator chooses which server's
/// data to keep by removing the other server's files.
#[test]
fn writes_on_both_sides_are_left_to_the_operator() {
    for (lease_only, has_note) in [(false, true), (true, true), (false, false)] {
        let mut cluster = created_by_etcd(&[]);
        serve(&mut cluster, Kind::Sternpost, |ours| {
            ctl(
                ours,
                if lease_only {
                    "lease grant 900"
                } else {
                    "put a ours"
                },
            );
        });
        if !has_note {
            remove_marker(&cluster);
        }
        assert_etcd_is_locked_out(&mut cluster, 0);
        unlock(&cluster, &[]).expect("the member is stopped");
        serve(&mut cluster, Kind::Etcd, |etcd| {
            ctl(etcd, "put a theirs");
        });
        let member = cluster.member(0).data_dir().join("member");
        let why = refusal(&mut cluster);
        let shown = member.display();
        for path in [
            format!("{shown}/state*"),
            format!("{shown}/wal/*.log"),
            format!("{shown}/snap"),
            format!("{shown}/wal/*.wal"),
        ] {
            assert!(why.contains(&path), "{why}");
        }
        let keeps_ours = has_note;
        if keeps_ours {
            fs::remove_dir_all(member.join("snap")).expect("it is there");
            remove(&member.join("wal"), "wal");
        } else {
            fs::remove_dir_all(member.join("state")).expect("it is there");
            remove(&member.join("wal"), "log");
        }
        let expected = match (keeps_ours, lease_only) {
            (true, true) => "1",
            (true, false) => "ours",
            (false, _) => "theirs",
        };
        serve(&mut cluster, Kind::Sternpost, |ours| {
            assert_eq!(value(ours, "a"), expected);
        });
    }
}

fn remove(dir: &Path, extension: &str) {
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("a name").path();
        if path.extension().is_some_and(|found| found == extension) {
            fs::remove_file(path).expect("it is ours");
        }
    }
}

/// If etcd is unlocked and started, but receives no writes, Sternpost keeps its own data.
#[test]
fn an_etcd_without_clients_changes_nothing() {
    let mut cluster = created_by_etcd(&[]);
    serve(&mut cluster, Kind::Sternpost, |ours| {
        ctl(ours, "put a ours");
    });
    for _ in 0..2 {
        // The second time, Sternpost has locked etcd out because of the write in its log.
        assert_etcd_is_locked_out(&mut cluster, 0);
        unlock(&cluster, &[]).expect("the member is stopped");
        serve(&mut cluster, Kind::Etcd, |etcd| {
            assert_eq!(value(etcd, "a"), "1");
        });
        serve(&mut cluster, Kind::Sternpost, |ours| {
            assert_eq!(value(ours, "a"), "ours");
        });
    }
}

/// If etcd finds neither its files nor the placeholder, it starts a new cluster and deletes the log
/// directory, including Sternpost's log. Sternpost must not replace its remaining data with the new
/// cluster's.
#[test]
fn a_new_etcd_on_the_same_directory_replaces_nothing() {
    let mut cluster = created_by_etcd(&[]);
    serve(&mut cluster, Kind::Sternpost, |_| {});
    let member = cluster.member(0).data_dir().join("member");
    fs::remove_dir_all(member.join("snap")).expect("it is there");
    remove(&member.join("wal"), "wal");
    serve(&mut cluster, Kind::Sternpost, |ours| {
        assert_eq!(value(ours, "a"), "1");
    });
    assert_etcd_is_locked_out(&mut cluster, 0);
    fs::remove_dir_all(member.join("snap")).expect("it is there again");
    serve(&mut cluster, Kind::Etcd, |etcd| {
        assert_eq!(value(etcd, "a"), "");
        ctl(etcd, "put a new");
    });
    let why = refusal(&mut cluster);
    assert!(why.contains("contains no raft log"), "{why}");
    assert!(member.join("state/CURRENT").exists());
}

#[test]
fn three_members_switch_between_servers_under_load() {
    let seed = seed(SEED);
    // etcd starts first, and can't use the root of a volume for its log.
    let plan = Plan::new(Kind::Etcd, 3).flag("--snapshot-count=100");
    let mut cluster = plan.inside(&Environment::of_run(seed)).prepare();
    cluster.alternate_servers(TIMES, seed);
}

/// A member that lags far behind at the takeover receives a snapshot. Its log then can't show
/// whether clients have written to Sternpost, so it must not discard its data at the next takeover.
#[test]
fn a_member_that_received_a_snapshot_leaves_the_choice_to_the_operator() {
    let plan = Plan::new(Kind::Etcd, 3).flag("--snapshot-catchup-entries=5");
    let mut cluster = plan.without_fsync().prepare();
    let start_all = |cluster: &mut Cluster, kind| {
        cluster.switch_to(kind);
        (0..3).for_each(|nth| cluster.spawn(nth));
        cluster.wait_healthy_all();
    };
    start_all(&mut cluster, Kind::Etcd);
    cluster.stop(0);
    for number in 0..20 {
        let words = ["put", "a", &number.to_string()].map(str::to_owned);
        assert_eq!(etcdctl(cluster.endpoint(1), &words, "", None).end, "0");
    }
    cluster.stop(1);
    cluster.stop(2);
    for kind in [Kind::Sternpost, Kind::Etcd] {
        start_all(&mut cluster, kind);
        assert_eq!(value(&cluster, "a"), "19");
        if kind == Kind::Etcd {
            ctl(&cluster, "put a theirs");
        }
        for nth in 0..3 {
            cluster.stop(nth);
        }
    }
    let why = refusal(&mut cluster);
    assert!(why.contains("may have accepted writes"), "{why}");
}

/// Two of three members go back to etcd after a trial of Sternpost. The third member stays down
/// during that time, and its log from the trial is longer than the logs of the other two. When all
/// three run Sternpost again, the third must neither win an election with its stale trial data nor
/// serve that data.
#[test]
fn a_member_that_missed_the_rollback_to_etcd_exits() {
    miss_the_rollback(|cluster| [2, 0, 1].iter().for_each(|nth| cluster.spawn(*nth)));
}

/// The third member has stopped asking the others about their data by the time that they start.
#[test]
fn a_member_that_missed_the_rollback_exits_although_it_starts_long_before_the_others() {
    miss_the_rollback(|cluster| {
        let earlier = cluster.member(2).log_text().matches(GAVE_UP).count();
        cluster.spawn(2);
        wait::until("the startup check ends", START_LIMIT, || {
            (cluster.member(2).log_text().matches(GAVE_UP).count() > earlier).then_some(())
        });
        [0, 1].iter().for_each(|nth| cluster.spawn(*nth));
    });
}

/// `start` starts Sternpost on all members after the rollback.
fn miss_the_rollback(start: impl Fn(&mut Cluster)) {
    let mut cluster = Plan::new(Kind::Etcd, 3).without_fsync().prepare();
    let serve = |cluster: &mut Cluster, kind, members: &[usize], work: &dyn Fn(&Cluster)| {
        cluster.switch_to(kind);
        members.iter().for_each(|nth| cluster.spawn(*nth));
        cluster.wait_healthy_all();
        work(cluster);
        members.iter().for_each(|nth| {
            cluster.stop(*nth);
        });
    };
    serve(&mut cluster, Kind::Etcd, &[0, 1, 2], &|etcd| {
        ctl(etcd, "put a 1");
    });
    // Each restart causes an election, which lengthens the log without counting as a client write.
    for _ in 0..3 {
        serve(&mut cluster, Kind::Sternpost, &[0, 1, 2], &|ours| {
            assert_eq!(value(ours, "a"), "1");
        });
    }
    serve(&mut cluster, Kind::Etcd, &[0, 1], &|etcd| {
        ctl(etcd, "put a 2");
    });
    cluster.switch_to(Kind::Sternpost);
    start(&mut cluster);
    let (status, last) = cluster.wait_end(2);
    assert_eq!(status.code(), Some(1), "{last}");
    assert!(
        last.contains("etcd has served this cluster again"),
        "{last}"
    );
    cluster.wait_healthy_all();
    assert_eq!(value(&cluster, "a"), "2");
    // Follow the instructions in the error message.
    let member = cluster.member(2).data_dir().join("member");
    fs::remove_dir_all(member.join("state")).expect("it is there");
    remove(&member.join("wal"), "log");
    cluster.start(2);
    let words = ["get", "a", "--print-value-only"].map(str::to_owned);
    let found = etcdctl(cluster.endpoint(2), &words, "", None);
    assert_eq!(found.stdout.trim_end(), "2", "{found}");
}
