//! The summary with which `sternpost doctor` begins, in its text, its JSON and the console.

use super::{LIMIT, console, etcdctl, json, server, sternpost};
use serde_json::{Value, json};
use std::fs;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::{binaries, cluster, tls::credentials::Credentials, wait};

/// Waits until the summary has `expected` at a JSON pointer, and returns the whole output.
fn shows(endpoint: &str, pointer: &str, expected: &Value) -> Value {
    wait::until(pointer, LIMIT, || {
        let output = sternpost(&format!("doctor -w json --endpoints {endpoint}"));
        println!("{}{}", output.answer, output.errors);
        let all = json(&output.answer);
        let is_shown = all["summary"].pointer(pointer) == Some(expected);
        is_shown.then_some(all)
    })
}

#[test]
fn a_cluster_without_backups_is_told_so_and_loses_a_member() {
    let mut cluster = cluster::Plan::new(Kind::Sternpost, 3).start();
    let at = cluster.endpoint(0).to_owned();
    // A busy machine can cause a finding for a while.
    let text = wait::until("the exit code is 0", LIMIT, || {
        let output = sternpost(&format!("doctor --cluster --endpoints {at}"));
        println!("{}", output.answer);
        (output.code == 0 && output.answer.contains("3 of 3")).then_some(output.answer)
    });
    let summary = "Members:      3 of 3 voters up; 1 more may fail\n\
                   Backups:      none: set --sternpost-backup-url\n\
                   Certificates: none\n\n";
    assert!(text.starts_with(summary), "{text}");
    assert!(
        text.ends_with("but the cluster takes no backups.\n"),
        "{text}"
    );
    cluster.kill(2);
    let summary = shows(&at, "/members/answering", &json!(2))["summary"].take();
    assert_eq!(summary["members"]["mayFail"], 0);
    assert_eq!(summary["backups"]["state"], "unknown");
}

#[test]
fn etcd_leaves_backups_and_certificates_unknown() {
    let etcd = Plan::new(Kind::Etcd).start();
    let summary = shows(etcd.endpoint(), "/members/voters", &json!(1))["summary"].take();
    assert_eq!(summary["backups"]["state"], "unknown");
    assert_eq!(summary["certificates"]["complete"], false);
    assert!(summary["mixedMode"].is_null(), "{summary}");
}

#[test]
fn encrypted_backups_are_restorable_until_they_are_deleted() {
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    let keys = fs::read_to_string(binaries::conformance_dir().join("testdata/age-key.txt"));
    let keys = keys.expect("the file exists");
    let recipient = keys.split_whitespace().find(|it| it.starts_with("age1"));
    let target = server(&format!(
        "--sternpost-console=read --sternpost-backup-url={} --sternpost-backup-recipients={}",
        dir.path().display(),
        recipient.expect("the file has the public key")
    ))
    .start();
    let at = target.endpoint();
    etcdctl(at, "put a 1");
    let backups = shows(at, "/backups/newest/revision", &json!(2))["summary"]["backups"].take();
    assert_eq!(backups["state"], "restorable");
    assert_eq!(backups["newest"]["encrypted"], true);
    let text = sternpost(&format!("doctor --endpoints {at}")).answer;
    // The second line of each response doesn't depend on the time.
    for method in ["Report", "Backups"] {
        let answer = json(&console::call(&Credentials::default(), at, method, "").body);
        let [title, fact] = ["title", "text"].map(|it| answer["summary"][1][it].as_str());
        let (title, fact) = title.zip(fact).expect("the summary has two lines");
        let is_same = |line: &str| line.starts_with(title) && line.ends_with(fact);
        assert!(text.lines().any(is_same), "{answer}\n{text}");
    }

    // The member replaces lost backups, so each attempt deletes them again.
    wait::until("nothing is restorable", LIMIT, || {
        for folder in fs::read_dir(dir.path()).ok()?.flatten() {
            if folder.path().is_dir() {
                fs::remove_dir_all(folder.path()).ok()?;
            }
        }
        let output = sternpost(&format!("doctor --endpoints {at}"));
        println!("{}{}", output.answer, output.errors);
        output.answer.find("critical: backups-not-restorable")?;
        assert_eq!(output.code, 1);
        Some(())
    });
}

#[test]
fn the_way_back_closes_after_the_last_etcd_has_switched() {
    let mut cluster = cluster::Plan::new(Kind::Etcd, 3)
        .without_fsync()
        .flag("--sternpost-mixed-settle-time=1h")
        .start();
    cluster.switch_in_place(0);
    let at = cluster.endpoint(0).to_owned();
    shows(&at, "/mixedMode/wayBack", &json!("open"));
    (1..3).for_each(|nth| cluster.switch_in_place(nth));
    shows(&at, "/mixedMode/wayBack", &json!("closing"));
    let text = sternpost(&format!("doctor --cluster --endpoints {at}")).answer;
    assert!(text.contains("back to etcd closes in about "), "{text}");
}
