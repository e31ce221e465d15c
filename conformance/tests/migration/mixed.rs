//! Clusters in which some members run etcd and others Sternpost.

use super::database_file::assert_etcd_is_locked_out;
use futures_util::{StreamExt as _, stream};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};
use sternpost_conformance::backup_tool::BackupTool;
use sternpost_conformance::cluster::{Cluster, Plan, START_LIMIT};
use sternpost_conformance::command::{run, tool};
use sternpost_conformance::etcdctl::run::{Output, etcdctl};
use sternpost_conformance::http::Request;
use sternpost_conformance::target::Kind;
use sternpost_conformance::volume::power::Disk;
use sternpost_conformance::{differential, metrics, wait};
use sternpost_proto::etcdserverpb as pb;

const SETTLE_TIME: Duration = Duration::from_secs(1);
const MODE: &str = "sternpost_mixed_mode";
/// In a cluster from `mixed`, a member of each kind.
const OURS: usize = 0;
const THEIRS: usize = 2;

fn plan(size: usize) -> Plan {
    let settle_time = format!("--sternpost-mixed-settle-time={SETTLE_TIME:?}");
    let flags = [
        "--strict-reconfig-check=false",
        "--snapshot-count=20",
        "--snapshot-catchup-entries=5",
        "--bcrypt-cost=4",
        &settle_time,
    ];
    let plan = Plan::new(Kind::Etcd, size).without_fsync();
    flags.into_iter().fold(plan, Plan::flag)
}

/// Three members, of which the first `switched` run Sternpost.
fn mixed(switched: usize) -> Cluster {
    let mut cluster = plan(3).start();
    (0..switched).for_each(|nth| cluster.switch_in_place(nth));
    cluster
}

fn attempt(cluster: &Cluster, nth: usize, line: &str) -> Output {
    let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
    etcdctl(cluster.endpoint(nth), &words, "", None)
}

fn ctl(cluster: &Cluster, nth: usize, line: &str) -> String {
    let output = attempt(cluster, nth, line);
    assert_eq!(output.end, "0", "{line} at member {nth}: {output}");
    output.stdout
}

/// Writes more entries than a log keeps.
async fn write_many(cluster: &Cluster, nth: usize) {
    let client = cluster.client(nth).kv;
    let put = async |number: usize| {
        let request = pb::PutRequest {
            key: format!("key{}", number % 50).into(),
            value: vec![b'v'; 100].into(),
            ..Default::default()
        };
        client
            .clone()
            .put(request)
            .await
            .expect("the member writes");
    };
    stream::iter(0..1500).for_each_concurrent(32, put).await;
}

/// Puts a key with a lease of `secs` through one member, and waits until it has expired there.
fn let_lease_expire(cluster: &Cluster, nth: usize, secs: u32) {
    let granted = ctl(cluster, nth, &format!("lease grant {secs}"));
    let id = granted.split(' ').nth(1).expect("it names the lease");
    ctl(cluster, nth, &format!("put leased 1 --lease {id}"));
    wait::until("the lease expires", START_LIMIT, || {
        ctl(cluster, nth, "get leased").is_empty().then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_follows_etcd_from_a_snapshot_and_takes_its_place() {
    let mut cluster = plan(1).start();
    write_many(&cluster, 0).await;
    ctl(&cluster, 0, "compaction 100");
    let learner = cluster.join().await;
    let id = cluster.add_learner(learner, Kind::Sternpost).await;
    write_many(&cluster, 0).await;
    wait::until("the hashes match", START_LIMIT, || {
        let matched = cluster.metric(learner, "sternpost_mixed_hash_matched_timestamp_seconds");
        matched.filter(|time| *time > 0.0)
    });
    let log = cluster.member(learner).log_text();
    assert!(log.contains("receiving a snapshot from etcd"), "{log}");
    assert!(ctl(&cluster, learner, "get key7 --consistency=s").contains("vvv"));
    let refused = attempt(&cluster, learner, "put a 1 --command-timeout=1s");
    assert_ne!(refused.end, "0");
    let doctor = ["doctor", "--endpoints", cluster.endpoint(learner)];
    let findings = tool(Kind::Sternpost, &doctor).answer;
    assert!(findings.contains("mixed-mode"), "{findings}");
    let usage = tool(Kind::Sternpost, &["usage", doctor[1], doctor[2]]);
    assert!(usage.answer.contains("key"), "{usage:?}");

    cluster.promote(learner, id).await;
    cluster.wait_equal().await;
    cluster.make_leader(learner).await;
    cluster.remove(0).await;
    cluster.wait_native();
    cluster.kill(learner);
    cluster.start(learner);
    ctl(&cluster, learner, "put a 1");
    assert_eq!(cluster.metric(learner, MODE), None);
}

/// Each member's etcd files would end at another entry.
#[test]
fn etcd_stays_locked_out_after_mixed_mode_has_ended() {
    let mut cluster = mixed(3);
    cluster.wait_native();
    cluster.stop(OURS);
    let dir = cluster.member(OURS).data_dir().display().to_string();
    let unlocked = tool(Kind::Sternpost, &["unlock-etcd", "--data-dir", &dir]);
    assert!(
        unlocked.errors.contains("restore a snapshot"),
        "{unlocked:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_of_leader_sends_the_other_kind_a_snapshot() {
    let mut cluster = mixed(1);
    let turns = [
        (OURS, THEIRS, "restored snapshot"),
        (THEIRS, OURS, "receiving a snapshot from etcd"),
    ];
    for (leader, lagging, line) in turns {
        cluster.make_leader(leader).await;
        ctl(&cluster, leader, "lease grant 600");
        cluster.kill(lagging);
        write_many(&cluster, leader).await;
        ctl(&cluster, leader, &format!("compaction {}", 150 + leader));
        cluster.start(lagging);
        assert!(cluster.member(lagging).log_text().contains(line));
        cluster.wait_equal().await;
        // The snapshot's member list and leases must survive a restart too.
        cluster.kill(lagging);
        cluster.start(lagging);
        assert_same_state(&cluster, &["member list", "lease list"]);
    }
}

/// etcd proposes nothing if the last entry that it has applied is more than 5,000 entries old.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_writes_after_a_snapshot_in_an_idle_cluster() {
    let mut cluster = mixed(1);
    cluster.make_leader(OURS).await;
    cluster.kill(THEIRS);
    for _ in 0..4 {
        write_many(&cluster, OURS).await;
    }
    cluster.start(THEIRS);
    let log = cluster.member(THEIRS).log_text();
    assert!(log.contains("restored snapshot"));
    ctl(&cluster, THEIRS, "put key value");
    cluster.wait_equal().await;
}

fn assert_same_state(cluster: &Cluster, queries: &[&str]) {
    for query in queries {
        let [ours, theirs] = [OURS, THEIRS].map(|nth| {
            // The read waits until the member has applied all entries.
            let login = query.find(" --user").map_or("", |at| &query[at..]);
            ctl(cluster, nth, &format!("get a{login}"));
            let output = ctl(cluster, nth, query);
            let mut lines: Vec<String> = output.lines().map(str::to_owned).collect();
            lines.sort();
            lines
        });
        assert_eq!(ours, theirs, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kind_of_write_has_the_same_effect_on_both_kinds() {
    let cluster = mixed(1);
    let turns = [(OURS, OURS), (OURS, THEIRS), (THEIRS, OURS)];
    for (turn, (leader, through)) in turns.into_iter().enumerate() {
        cluster.make_leader(leader).await;
        let script = "put a# 1; put b# 2; del b --prefix; lease grant 600; role add r#; \
            role grant-permission r# readwrite a b; role grant-permission r# read x; \
            role revoke-permission r# x; user add u#:p; user grant-role u# r#; role add gone; \
            user grant-role u# gone; user revoke-role u# gone; role delete gone; \
            user add gone --no-password; user delete gone; alarm disarm";
        for line in script.replace('#', &turn.to_string()).split("; ") {
            ctl(&cluster, through, line);
        }
        let id = cluster.id(1).await;
        let urls = format!("{},{}", cluster.urls(1).0, cluster.urls(5 + turn).0);
        ctl(
            &cluster,
            through,
            &format!("member update {id:x} --peer-urls {urls}"),
        );
        let refused = attempt(&cluster, through, "member remove 1234");
        assert!(refused.errors.contains("member not found"), "{refused}");
        let_lease_expire(&cluster, through, 2);
        let (role, user) = (format!("role get r{turn}"), format!("user get u{turn}"));
        let queries = [
            "member list",
            "lease list",
            "user list",
            "auth status",
            &role,
            &user,
        ];
        assert_same_state(&cluster, &queries);
    }
    cluster.wait_equal().await;
    let refused = attempt(&cluster, OURS, "downgrade enable 3.6");
    assert!(refused.errors.contains("mixed"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_requests_leave_all_members_equal() {
    differential::mixed::run(&Kind::Etcd.program()).await;
}

/// The transaction is deeper than the 49 levels that prost decodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deep_transaction_through_etcd_is_applied_and_taken_over() {
    let mut cluster = mixed(1);
    let txn = |request| pb::TxnRequest {
        success: vec![pb::RequestOp {
            request: Some(request),
        }],
        ..Default::default()
    };
    let put = txn(pb::request_op::Request::RequestPut(pb::PutRequest {
        key: "deep".into(),
        ..Default::default()
    }));
    let deep = (0..120).fold(put, |inner, _| {
        txn(pb::request_op::Request::RequestTxn(inner))
    });
    // This client can't decode the response.
    cluster.client(THEIRS).kv.txn(deep).await.unwrap_err();
    assert!(ctl(&cluster, OURS, "get deep").contains("deep"));
    cluster.kill(1);
    cluster.switch_in_place(1);
    assert_eq!(cluster.wait_equal().await.revision, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_from_either_kind_is_valid_on_both() {
    let cluster = mixed(1);
    for line in [
        "user add root:p",
        "user grant-role root root",
        "auth enable",
    ] {
        ctl(&cluster, OURS, line);
    }
    for (issuer, user) in [(OURS, THEIRS), (THEIRS, OURS)] {
        ctl(&cluster, issuer, "get a --user root:p");
        let login = pb::AuthenticateRequest {
            name: "root".into(),
            password: "p".into(),
        };
        let token = cluster.client(issuer).auth.authenticate(login).await;
        let token = token.unwrap().into_inner().token;
        let put = pb::PutRequest {
            key: "a".into(),
            ..Default::default()
        };
        for nth in [user, issuer] {
            let mut client = cluster.client(nth).with_token(&token);
            client.kv.put(put.clone()).await.unwrap();
        }
        cluster.client(user).kv.put(put).await.unwrap_err();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_etcd_leader_counts_switched_members_as_active() {
    let mut cluster = plan(3).start();
    cluster.make_leader(THEIRS).await;
    (0..2).for_each(|nth| cluster.switch_in_place(nth));
    // The streams to the old processes have failed by the time that this lease expires.
    let_lease_expire(&cluster, THEIRS, 4);
    wait::until("both peers are active", START_LIMIT, || {
        let page = cluster
            .credentials()
            .get(cluster.endpoint(THEIRS), "/metrics");
        let active = metrics::samples(&page.ok()?.body, &["etcd_network_active_peers"]);
        active.into_values().eq([1.0, 1.0]).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_comes_back_after_all_members_were_switched() {
    let mut cluster = plan(3).flag("--sternpost-keep-mixed").start();
    (0..3).for_each(|nth| cluster.switch_in_place(nth));
    for nth in 0..3 {
        ctl(&cluster, nth, &format!("put a{nth} 1"));
        cluster.make_leader((nth + 1) % 3).await;
        cluster.remove(nth).await;
        let id = cluster.add_learner(nth, Kind::Etcd).await;
        cluster.promote(nth, id).await;
    }
    assert_eq!(cluster.wait_equal().await.revision, 4);
}

/// Two such members would form a second cluster under the same ID.
#[test]
fn a_member_without_its_data_is_refused_among_etcd_members() {
    let mut cluster = mixed(1);
    cluster.kill(OURS);
    cluster.empty(OURS);
    cluster.spawn(OURS);
    let (_, line) = cluster.wait_end(OURS);
    assert!(line.contains("has already been bootstrapped"), "{line}");
}

/// etcd's files lack the votes and entries that the member has acknowledged since.
#[test]
fn etcd_does_not_start_on_the_files_of_a_member_that_has_taken_part() {
    let mut cluster = mixed(1);
    cluster.kill(OURS);
    let dir = cluster.member(OURS).data_dir().display().to_string();
    let unlocked = tool(Kind::Sternpost, &["unlock-etcd", "--data-dir", &dir]);
    assert!(unlocked.errors.contains("remove"), "{}", unlocked.errors);
    assert_etcd_is_locked_out(&mut cluster, OURS);
    // The placeholder may be missing after a full disk. The names of etcd's log files suffice.
    std::fs::remove_file(format!("{dir}/member/snap/db")).expect("it is there");
    cluster.run_as(OURS, Kind::Etcd);
    cluster.spawn(OURS);
    let (status, line) = cluster.wait_end(OURS);
    assert!(
        !status.success() && line.contains("wal: file not found"),
        "{line}"
    );
}

/// Only the directory of the logs is on the disk, and Sternpost's log is not synced. So no other
/// sync can make the lock durable by chance. Needs root for the loop device.
#[test]
fn etcd_stays_locked_out_after_a_power_cut() {
    let disk = match Disk::create() {
        Ok(disk) => disk,
        Err(why) => {
            return sternpost_conformance::skip(&format!(
                "no disk that can lose power here: {why}"
            ));
        }
    };
    let mut cluster = mixed(0);
    cluster.stop(OURS);
    let (wal, moved) = (
        cluster.member(OURS).wal_dir(),
        disk.mount_point().join("wal"),
    );
    let [from, to] = [&wal, &moved].map(|path| path.display().to_string());
    assert_eq!(run(Path::new("mv"), &[&from, &to]).code, 0);
    assert_eq!(run(Path::new("sync"), &["--file-system", &to]).code, 0);
    std::os::unix::fs::symlink(&moved, wal).expect("the name is free");
    cluster.switch_in_place(OURS);
    disk.lose_power();
    cluster.kill(OURS);
    disk.power_on();
    let database = cluster.member(OURS).data_dir().join("member/snap/db");
    std::fs::remove_file(database).expect("the placeholder is there");
    cluster.run_as(OURS, Kind::Etcd);
    cluster.spawn(OURS);
    let (_, line) = cluster.wait_end(OURS);
    assert!(line.contains("wal: file not found"), "{line}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_lost_one_acknowledged_entry_stops_under_an_etcd_leader() {
    let mut cluster = mixed(1);
    let term = async |cluster: &Cluster| cluster.status(THEIRS).await.map(|it| it.raft_term);
    for attempts in 1.. {
        assert!(attempts <= 10, "the leader keeps changing");
        cluster.make_leader(THEIRS).await;
        let led_in = term(&cluster).await;
        ctl(&cluster, OURS, "get a");
        let copy = cluster.copy_data(OURS);
        // Without the third member, the put needs the acknowledgement of ours.
        cluster.pause(1);
        let put = attempt(&cluster, THEIRS, "put a 1");
        cluster.resume(1);
        if put.end != "0" {
            continue;
        }
        cluster.restore_data(&copy);
        cluster.spawn(OURS);
        let member = cluster.member(OURS);
        let has_ended = wait::until("the member exits or serves", START_LIMIT, || {
            (member.has_ended() || member.is_healthy()).then(|| member.has_ended())
        });
        if has_ended {
            break;
        }
        // Only the leader of that term knows of the acknowledgement.
        assert_ne!(term(&cluster).await, led_in, "the member serves");
    }
    let (_, line) = cluster.wait_end(OURS);
    assert!(line.contains("older copy"), "{line}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_with_automatic_membership_joins_after_a_member_add() {
    let mut cluster = plan(1).start();
    ctl(&cluster, 0, "put a old");
    let learner = cluster.join().await;
    let url = cluster.member(0).peer_url();
    cluster.set_environment(learner, vec![("ETCD_STERNPOST_JOIN".into(), url.into())]);
    cluster.join_by(learner, String::new());
    cluster.run_as(learner, Kind::Sternpost);
    cluster.spawn(learner);
    let id = cluster.request_addition(learner, true).await;
    cluster.promote(learner, id).await;
    assert!(ctl(&cluster, learner, "get a").contains("old"));
    assert_eq!(cluster.metric(learner, MODE), Some(1.0));
}

#[test]
fn an_idle_cluster_confirms_the_hash_at_its_compact_revision() {
    let mut cluster = plan(2).start();
    for line in ["put a 1", "put a 2", "compaction 3 --physical"] {
        ctl(&cluster, 1, line);
    }
    cluster.switch_in_place(OURS);
    wait::until("the hashes match", START_LIMIT, || {
        let matched = cluster.metric(OURS, "sternpost_mixed_hash_matched_timestamp_seconds");
        matched.filter(|time| *time > 0.0)
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_takes_full_backups_under_an_etcd_leader() {
    let backups = tempfile::tempdir().expect("the temporary directory is writable");
    let url = backups.path().display().to_string();
    let mut cluster = plan(3)
        .flag(&format!("--sternpost-backup-url={url}"))
        .start();
    cluster.make_leader(THEIRS).await;
    let put = pb::PutRequest {
        key: "a".into(),
        ..Default::default()
    };
    let written = cluster.client(THEIRS).kv.put(put).await;
    written.expect("etcd accepts the write");
    cluster.switch_in_place(OURS);
    wait::until("there is a backup", START_LIMIT, || {
        let log = cluster.member(OURS).log_text();
        log.contains("saved a backup").then_some(())
    });
    let tool = BackupTool::default();
    tool.done(&["backup", "verify", "--url", &url]);
    let keys = tool.done(&["backup", "extract", "--url", &url, "--prefix", "a"]);
    assert_eq!(keys.lines().count(), 1, "{keys}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mixed_mode_waits_for_a_silent_etcd_until_it_is_removed() {
    let mut cluster = mixed(2);
    cluster.make_leader(OURS).await;
    cluster.kill(THEIRS);
    // This takes several times as long as the members need to settle.
    let_lease_expire(&cluster, OURS, 4);
    assert_eq!(cluster.metric(OURS, MODE), Some(1.0));
    cluster.start(THEIRS);
    cluster.wait_equal().await;
    let removed = Instant::now();
    cluster.remove(THEIRS).await;
    cluster.wait_native();
    assert!(
        removed.elapsed() >= SETTLE_TIME,
        "the operator may be about to add an etcd"
    );
    ctl(&cluster, 1, "put a 1");
}

/// An etcd leader writes no entry that ends a joint configuration. The cluster must still tolerate
/// one failure after it has shrunk from four voters to three.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_three_voters_go_on_after_etcd_has_removed_a_fourth() {
    let mut cluster = plan(4).start();
    (0..2).for_each(|nth| cluster.switch_in_place(nth));
    cluster.make_leader(THEIRS).await;
    cluster.remove(3).await;
    (0..2).for_each(|nth| drop(ctl(&cluster, nth, "put a 1")));
    cluster.kill_all();
    (0..2).for_each(|nth| cluster.spawn(nth));
    cluster.wait_healthy_all();
    ctl(&cluster, OURS, "put a 2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_malformed_peer_message_gets_an_error() {
    let cluster = mixed(1);
    let header = cluster.status(THEIRS).await.unwrap().header.unwrap();
    let ids = [header.cluster_id, header.member_id].map(|id| format!("{id:x}"));
    let url = cluster.member(OURS).peer_url();
    let host = url.trim_start_matches("http://");
    for path in ["/raft", "/raft/snapshot", "/leases", "/leases/internal"] {
        let request = Request {
            host,
            method: "POST",
            path,
            headers: &[("X-Etcd-Cluster-ID", &ids[0]), ("X-Server-From", &ids[1])],
            body: "this is no message",
        };
        let answer = request.send(cluster.credentials().open(host).unwrap());
        assert_eq!(answer.unwrap().status, 400, "{path}");
    }
    ctl(&cluster, OURS, "put a 1");
}

/// Answers as etcd 3.4 does, at this peer URL.
fn serve_as_old_etcd(url: &str) {
    let etcd = TcpListener::bind(url.trim_start_matches("http://")).expect("the port is free");
    std::thread::spawn(move || {
        for mut connection in etcd.incoming().flatten() {
            let mut lines = BufReader::new(&connection).lines().map_while(Result::ok);
            let body = if lines.next().unwrap_or_default().contains("/version") {
                r#"{"etcdserver":"3.4.23"}"#
            } else {
                "[]"
            };
            lines.find(String::is_empty);
            let head = "HTTP/1.1 200 OK\r\nX-Etcd-Cluster-ID: 1\r\nConnection: close";
            let _ = write!(
                connection,
                "{head}\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
        }
    });
}

#[test]
fn a_start_beside_an_unsupported_etcd_writes_nothing() {
    for joins in [true, false] {
        let mut cluster = Plan::new(Kind::Sternpost, 2).prepare();
        let [own, old] = [0, 1].map(|nth| cluster.member(nth).peer_url());
        serve_as_old_etcd(&old);
        if joins {
            cluster.join_by(0, format!("m1={own},old={old}"));
        }
        cluster.spawn(0);
        let (_, line) = cluster.wait_end(0);
        assert!(line.contains("only etcd 3.5 to 3.7"), "{joins}: {line}");
        let store = cluster.member(0).data_dir().join("member/state/CURRENT");
        assert!(!store.exists(), "{joins}");
    }
}
