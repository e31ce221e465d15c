//! `history` and `undo` as an operator uses them, with Sternpost and with etcd.

use super::undo_model::{delete, put, txn};
use super::{LIMIT, etcdctl, json, put_all, server, sternpost};
use std::path::Path;
use sternpost_conformance::snapshots::{self, ToolOutput};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::wait;

pub const KINDS: [Kind; 2] = [Kind::Sternpost, Kind::Etcd];

pub fn run(target: &Target, line: &str) -> ToolOutput {
    sternpost(&format!("{line} --endpoints {}", target.endpoint()))
}

pub fn done(target: &Target, line: &str) -> String {
    let output = run(target, line);
    assert_eq!(output.code, 0, "{line}: {}", output.errors);
    output.answer
}

fn assert_fails(target: &Target, line: &str, cause: &str) {
    let output = run(target, line);
    assert!(
        output.code == 1 && output.errors.contains(cause),
        "{line}: {output:?}"
    );
}

/// Runs etcdctl's commands, and returns the words that the last one prints.
pub fn ctl(target: &Target, lines: &str) -> String {
    let mut output = String::new();
    for line in lines.split("; ") {
        output = etcdctl(target.endpoint(), line);
    }
    Vec::from_iter(output.split_whitespace()).join(" ")
}

#[test]
fn a_deleted_prefix_is_found_and_put_back() {
    for kind in KINDS {
        let target = Target::fresh(kind);
        ctl(
            &target,
            "put /a 1; put /b\x1b[2J 2; put /c 3; put /d 4; put other 5",
        );
        ctl(&target, "del --prefix /; put /c new; put /d new; del /d");
        assert_eq!(
            done(&target, "history /a"),
            "7, -, 0 put, 1 deleted, 4 in the whole store, /a\n\
             2, -, 1 put, 0 deleted, 1 in the whole store, /a\n"
        );
        let listed = json(&done(&target, "history --prefix / --limit 4 -w json"));
        assert_eq!(listed[3]["deletions"], 4, "{listed}");
        assert_eq!(listed[3]["keys"][1], r"/b\u{1b}[2J");
        assert_fails(&target, "undo 7", "nothing was changed");
        assert_fails(&target, "undo 99 --yes", "only at revision 10");
        assert_fails(&target, "undo 6 --prefix / --yes", "none of these keys");
        let report = done(&target, "undo 7 --yes");
        assert!(report.contains("skip (changed since)\t/d\n") && !report.contains('\x1b'));
        assert!(report.contains("2 keys reverted, 0 were as before already, 2 skipped"));
        ctl(&target, "del /a");
        assert!(done(&target, "undo 7 --yes").contains("0 keys reverted, 1 were as before"));
        assert_eq!(ctl(&target, "get --prefix / --print-value-only"), "2 new");
        ctl(&target, "compact 7");
        assert_fails(&target, "undo 7 --yes", "compacted: name the backups");
    }
}

#[test]
fn a_key_gets_its_lease_back_or_is_skipped() {
    for kind in KINDS {
        let target = Target::fresh(kind);
        let id = ctl(&target, "lease grant 600");
        let id = id.split(' ').nth(1).unwrap();
        ctl(&target, &format!("put lock 1 --lease {id}; del lock"));
        done(&target, "undo 3 --yes");
        assert_eq!(ctl(&target, &format!("lease revoke {id}; get lock")), "");
        assert!(done(&target, "undo 5 --yes").contains("skip (its lease has ended)\tlock"));
        assert_eq!(ctl(&target, "get lock"), "");
        done(&target, "undo 5 --yes --include-leased");
        assert_eq!(ctl(&target, "get lock"), "lock 1");
    }
}

#[test]
fn a_user_needs_only_the_permission_for_the_keys() {
    for kind in KINDS {
        let target = Plan::new(kind).flag("--bcrypt-cost=4").start();
        ctl(&target, "put /app/a 1; put /secret 2; del --prefix /");
        ctl(
            &target,
            "user add app:app; role add app; user grant-role app app",
        );
        ctl(
            &target,
            "role grant-permission app --prefix readwrite /app/",
        );
        ctl(&target, "user add root:root; auth enable");
        let listed = done(&target, "history --prefix /app/ --user app:app --limit 1");
        assert_eq!(listed, "4, -, 0 put, 1 deleted, -, /app/a\n");
        assert_fails(
            &target,
            "history /secret --user app:app",
            "permission denied",
        );
        ctl(
            &target,
            "role grant-permission app read /app --user root:root",
        );
        assert_fails(
            &target,
            "undo 4 --yes --prefix /app --user app:app",
            "name only keys that the user may access",
        );
        assert_fails(&target, "undo 4 --yes --user app:app", "add --prefix");
        done(&target, "undo 4 --yes --prefix /app/ --user app:app");
        assert_eq!(ctl(&target, "get --prefix / --user root:root"), "/app/a 1");
    }
}

#[test]
fn a_key_that_the_user_may_not_write_stops_no_other() {
    let target = server("--bcrypt-cost=4").start();
    ctl(&target, "put /a 1; put /b 2; put /c 3; del --prefix /");
    ctl(
        &target,
        "user add app:app; role add app; user grant-role app app",
    );
    ctl(
        &target,
        "role grant-permission app --prefix read /; role grant-permission app write /c",
    );
    ctl(&target, "user add root:root; auth enable");
    assert_fails(
        &target,
        "undo 5 --yes --prefix / --user app:app",
        "1 keys reverted",
    );
    assert_eq!(ctl(&target, "get --prefix / --user root:root"), "/c 3");
}

#[tokio::test]
async fn a_key_that_one_revision_deleted_and_put_gets_its_value_back() {
    for kind in KINDS {
        let target = Target::fresh(kind);
        ctl(&target, "put /a old");
        let requests = vec![delete("/", "\0"), put("/a", "new", 0)];
        assert_eq!(txn(&target.client().await, requests).await, 3);
        assert!(done(&target, "undo 3 --yes").starts_with("revert\t/a\nrevision 3 deleted 0"));
        assert_eq!(ctl(&target, "get /a"), "/a old");
    }
}

#[tokio::test]
async fn a_revision_beyond_the_limits_of_one_message_is_undone() {
    for kind in KINDS {
        let plan = Plan::new(kind).without_fsync();
        let target = plan.flag("--max-request-bytes=150000").start();
        let keys = (0..3000).map(|nth| (format!("k{nth}"), 1000));
        put_all(&target.client().await, keys).await;
        let deleted = json(&etcdctl(target.endpoint(), "del --prefix k -w json"));
        let report = done(
            &target,
            &format!("undo {} --yes", deleted["header"]["revision"]),
        );
        assert!(report.contains("\n3000 keys reverted"), "{report}");
    }
}

fn archiving_to(backups: &Path) -> Target {
    let flags = format!(
        "--bcrypt-cost=4 --sternpost-backup-url={} --sternpost-backup-archive-interval=1s",
        backups.display()
    );
    let target = server(&flags)
        .flag("--sternpost-backup-schedule=0 0 1 1 *")
        .start();
    wait_archived(backups, 1);
    target
}

fn wait_archived(backups: &Path, revision: i64) {
    let line = format!("backup extract --url {} --prefix /", backups.display());
    let text = format!("at revision {revision} ");
    wait::until(&text, LIMIT, || {
        sternpost(&line).errors.contains(&text).then_some(())
    });
}

fn run_while_stopped(target: &mut Target, dir: &Path, script: &str) {
    target.stop();
    let script = format!("cd {}; {script}", dir.display());
    let output = snapshots::run(Path::new("/bin/sh"), &["-ec", &script]);
    assert_eq!(output.code, 0, "{output:?}");
    target.restart();
}

#[test]
fn a_backup_that_is_ahead_of_the_archive_hides_no_history_that_the_cluster_continues() {
    let dir = tempfile::tempdir().unwrap();
    let backups = dir.path().join("backups");
    std::fs::create_dir(&backups).unwrap();
    let mut target = archiving_to(&backups);
    let (home, data) = (
        dir.path().display(),
        target.data_dir().display().to_string(),
    );
    let while_stopped =
        |target: &mut Target, script: &str| run_while_stopped(target, dir.path(), script);
    let save_and_count = |target: &Target, copy: &str| {
        done(target, &format!("backup save --url {home}/{copy}"));
        let listed = done(target, &format!("history /a --url {home}/{copy}"));
        listed.lines().count()
    };
    ctl(&target, "put /a 1; del /a");
    wait_archived(&backups, 3);
    while_stopped(
        &mut target,
        &format!("cp -a {data} data3; cp -a backups backups3"),
    );
    ctl(&target, "put /b 1");
    wait_archived(&backups, 4);
    while_stopped(
        &mut target,
        "for it in one two three; do cp -a backups $it; done",
    );

    ctl(&target, "compact 4; put /c 1");
    assert_eq!(save_and_count(&target, "one"), 2);
    done(&target, &format!("undo 3 --url {home}/one --yes"));
    assert_eq!(ctl(&target, "get /a"), "/a 1");
    ctl(&target, "del /a; compact 7");
    assert_eq!(save_and_count(&target, "two"), 0, "nothing fills the gap");

    let roll_back = format!("rm -r {data} backups; mv data3 {data}; mv backups3 backups");
    while_stopped(&mut target, &roll_back);
    ctl(&target, "put /b 2; compact 4; put /c 1");
    assert_eq!(
        save_and_count(&target, "three"),
        0,
        "its revision 4 is lost"
    );
}

/// The lost history differs only in a value that is overwritten, so no key shows the rollback.
#[test]
fn the_backups_of_lost_writes_are_not_taken_for_the_history() {
    let dir = tempfile::tempdir().unwrap();
    let backups = dir.path().join("backups");
    std::fs::create_dir(&backups).unwrap();
    let mut target = archiving_to(&backups);
    let (home, data) = (
        dir.path().display(),
        target.data_dir().display().to_string(),
    );
    let while_stopped =
        |target: &mut Target, script: &str| run_while_stopped(target, dir.path(), script);
    ctl(&target, "put /a 1; put /a 2");
    wait_archived(&backups, 3);
    while_stopped(
        &mut target,
        &format!("cp -a {data} data3; cp -a backups backups3"),
    );
    ctl(&target, "put /b lost; put /b last");
    wait_archived(&backups, 5);
    done(&target, &format!("backup save --url {home}/saved"));
    let roll_back = format!("mv backups lost; mv backups3 backups; rm -r {data}; mv data3 {data}");
    while_stopped(&mut target, &roll_back);
    ctl(&target, "put /b kept; put /b last; put /c 1; compact 5");

    for url in ["lost", "saved"].map(|it| format!("--url {home}/{it}")) {
        let cause = "after revision 3 aren't known to be this cluster's history";
        assert_fails(&target, &format!("undo 5 {url} --yes"), cause);
        let listed = json(&done(&target, &format!("history --prefix / {url} -w json")));
        let listed = listed.as_array().unwrap().iter();
        assert_eq!(Vec::from_iter(listed.map(|it| &it["revision"])), [6, 3, 2]);
    }
    done(&target, &format!("undo 3 --url {home}/lost --yes"));
    wait_archived(&backups, 7);
    done(&target, &format!("undo 5 --url {home}/backups --yes"));
    assert_eq!(ctl(&target, "get --prefix /"), "/a 1 /b kept /c 1");
}

#[test]
fn a_cluster_confirms_its_backups_in_the_term_of_its_takeover() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let mut etcd = Plan::new(Kind::Etcd).data_dir(&data).start();
    ctl(&etcd, "put /a 1");
    etcd.stop();
    let target = Plan::new(Kind::Sternpost).data_dir(&data).start();
    let url = format!("--url {}/backups", dir.path().display());
    ctl(&target, "put /a 2");
    done(&target, &format!("backup save {url}"));
    ctl(&target, "compact 3");
    done(&target, &format!("undo 3 {url} --yes"));
    assert_eq!(ctl(&target, "get /a"), "/a 1");
}

#[test]
fn backups_that_the_cluster_cannot_confirm_are_refused() {
    for (kind, cause) in [
        (Kind::Sternpost, "aren't known to be this cluster's history"),
        (Kind::Etcd, "can confirm that backups are its own"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let url = format!("--url {}/backups", dir.path().display());
        let mut target = Target::fresh(kind);
        ctl(&target, "put /a lost; put /a last");
        done(&target, &format!("backup save {url}"));
        let empty = format!("rm -r {}", target.data_dir().display());
        run_while_stopped(&mut target, dir.path(), &empty);
        ctl(&target, "put /a kept; put /a last; compact 3");
        assert_fails(&target, &format!("undo 3 {url} --yes"), cause);
        assert_fails(&target, &format!("history /a {url}"), cause);
    }
}

#[test]
fn the_backups_stand_in_for_a_compacted_history() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("--url {}", dir.path().display());
    let target = archiving_to(dir.path());
    ctl(
        &target,
        "put /a 1; put /b 2; put /c 3; del --prefix /; put /b new",
    );
    ctl(&target, "put /c new; del /c; compact 8");
    wait_archived(dir.path(), 8);
    done(&target, &format!("backup save {url}"));
    let listed = json(&done(&target, &format!("history /a {url} -w json")));
    assert!(
        listed[0]["revision"] == 5 && listed[1]["time"].is_string(),
        "{listed}"
    );
    let other = Target::fresh(Kind::Sternpost);
    assert_fails(
        &other,
        &format!("history /a {url}"),
        "no backups of the cluster",
    );
    done(&target, &format!("undo 5 {url} --yes"));
    assert_eq!(ctl(&target, "get --prefix /"), "/a 1 /b new");

    check_extract(&target, &url);
}

/// The backups have the keys /a, /b and /c. The cluster lacks /c, and has a newer /b.
fn check_extract(target: &Target, url: &str) {
    let extract = |flags: &str| {
        let into = target.endpoint();
        sternpost(&format!(
            "backup extract {url} --prefix / --at-revision 4 --dry-run=false --into {into} {flags}"
        ))
    };
    for (flags, answer, keys) in [
        ("--prefix /c --dry-run", "create\t/c\n1 keys", "/a 1 /b new"),
        ("", "since)\t/b\ncreate\t/c\n1 keys", "/a 1 /b new /c 3"),
        ("--overwrite", "replace\t/b\n1 keys", "/a 1 /b 2 /c 3"),
    ] {
        let output = extract(flags);
        assert!(
            output.code == 0 && output.answer.contains(answer),
            "{output:?}"
        );
        assert_eq!(ctl(target, "get --prefix /"), keys);
    }
    // This user may write each key, but may not read the range between them.
    ctl(
        target,
        "del --prefix /; user add app:app; role add app; user grant-role app app",
    );
    for key in ["/a", "/b", "/c"] {
        ctl(
            target,
            &format!("role grant-permission app readwrite {key}"),
        );
    }
    ctl(target, "user add root:root; auth enable");
    let output = extract("--user app:app");
    assert!(output.answer.ends_with("3 keys changed\n"), "{output:?}");
}
