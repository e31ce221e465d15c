//! A member runs only on data that belongs together, belongs to its peers' cluster, and still exists.

use super::steps::{get, put, wait_logged};
use std::{fs, time::Duration};
use sternpost_conformance::cluster::{Addresses, Cluster, Plan, START_LIMIT};
use sternpost_conformance::{binaries, command, process::Process, size, target::Kind, wait};

/// Replaces the data directory of a stopped member by a restore of it, without `--wal-dir`.
fn restore(cluster: &Cluster, nth: usize, flags: &[&str]) {
    let member = cluster.member(nth);
    let old = member.dir().join("old");
    fs::rename(member.data_dir(), &old).expect("the directory is ours");
    let (old, own) = (old.display().to_string(), member.restore_flags());
    let mut words = vec!["snapshot", "restore", &old];
    words.extend(own.iter().map(String::as_str).chain(flags.iter().copied()));
    let restored = command::tool(Kind::Sternpost, &words);
    assert_eq!(restored.code, 0, "{}", restored.errors);
}

fn assert_exits(cluster: &mut Cluster, nth: usize, parts: &[&str]) {
    let (status, last) = cluster.wait_end(nth);
    assert_eq!(status.code(), Some(1), "{last}");
    assert!(parts.iter().all(|part| last.contains(part)), "{last}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_store_refuses_the_old_log_and_serves_with_its_own() {
    let mut cluster = Plan::new(Kind::Sternpost, 1).without_fsync().prepare();
    let wal = cluster.member(0).dir().join("wal");
    let name = wal.display().to_string();
    cluster.set_environment(0, vec![("ETCD_WAL_DIR".into(), wal.clone())]);
    cluster.start(0);
    put(&cluster, 0, "key", b"value").await;
    cluster.stop(0);
    restore(&cluster, 0, &["--source-wal-dir", &name]);
    cluster.spawn(0);
    assert_exits(&mut cluster, 0, &["belongs to member", &name]);

    fs::remove_dir_all(&wal).unwrap();
    fs::rename(cluster.member(0).data_dir().join("member/wal"), &wal).unwrap();
    cluster.start(0);
    assert_eq!(get(&cluster, 0, "key").await.unwrap(), b"value");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_members_found_no_cluster_beside_a_restored_one_but_can_join_it() {
    let mut cluster = Plan::new(Kind::Sternpost, 3).without_fsync().start();
    put(&cluster, 0, "key", b"value").await;
    cluster.kill_all();
    restore(&cluster, 0, &[]);
    fs::remove_file(cluster.member(0).dir().join("log")).unwrap();
    cluster.spawn(0);
    wait_logged(&cluster, 0, "serving peer traffic");
    let listed = (0..3).map(|nth| format!("m{}={}", nth + 1, cluster.urls(nth).0));
    let listed = listed.collect::<Vec<_>>().join(",");
    for nth in [1, 2] {
        cluster.empty(nth);
        cluster.spawn(nth);
        let parts = [
            "has the data of cluster",
            "--initial-cluster-state=existing",
        ];
        assert_exits(&mut cluster, nth, &parts);
    }
    cluster.join_by(1, listed);
    cluster.start(1);
    assert_eq!(get(&cluster, 1, "key").await.unwrap(), b"value");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_exits_when_its_original_starts_but_a_member_finds_itself() {
    // Only a first start needs `--initial-advertise-peer-urls`, but a clone has it too.
    for advertises in [false, true] {
        start_copy_then_original(advertises, false).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_original_exits_if_its_copy_has_the_longer_log() {
    start_copy_then_original(true, true).await;
}

async fn start_copy_then_original(advertises: bool, is_copy_longer: bool) {
    let addresses = Addresses::loopback();
    let plan = Plan::new(Kind::Sternpost, 3).on(&addresses).without_fsync();
    let mut cluster = plan.start();
    let older = cluster.copy_data(0);
    put(&cluster, 0, "key", b"value").await;
    cluster.kill_all();
    let (dir, elsewhere) = (cluster.member(0).dir().to_owned(), addresses.host(3));
    let listed = cluster.member(0).peer_url();
    let start = |data: &str, peer_url: &str, client_host: &str| {
        let mut flags = vec![
            format!("--data-dir={}", dir.join(data).display()),
            format!("--listen-peer-urls={peer_url}"),
            format!("--listen-client-urls=http://{client_host}:2379"),
            format!("--advertise-client-urls=http://{client_host}:2379"),
        ];
        flags.extend(advertises.then(|| format!("--initial-advertise-peer-urls={listed}")));
        Process::start(
            &binaries::sternpost(),
            &flags,
            &[],
            &dir.join(format!("{data}.log")),
        )
    };
    let [data, copy] = ["data", "copy"].map(|name| dir.join(name).display().to_string());
    assert_eq!(command::run("cp".as_ref(), &["-a", &data, &copy]).code, 0);
    if is_copy_longer {
        cluster.restore_data(&older);
    }

    let copy = start("copy", &format!("http://{elsewhere}:2380"), &elsewhere);
    let original = start("data", &listed, &addresses.host(0));
    let (exits, stays) = if is_copy_longer {
        (original, copy)
    } else {
        (copy, original)
    };
    wait::until("one of the two exits", START_LIMIT, || {
        (exits.has_ended() || stays.has_ended()).then_some(())
    });
    let tail = exits.tail();
    assert!(tail.contains("another process runs as member"), "{tail}");
    cluster.spawn(1);
    assert!(stays.wait_ready(START_LIMIT), "{}", stays.tail());
}

/// The clone has the member's flags and another address, and has served for a while.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_original_and_its_clone_find_each_other_within_seconds() {
    let addresses = Addresses::loopback();
    let plan = Plan::new(Kind::Sternpost, 3).on(&addresses).without_fsync();
    let mut cluster = plan.start();
    cluster.make_leader(0).await;
    put(&cluster, 2, "key", b"value").await;
    cluster.stop(2);
    let (member, host) = (cluster.member(2), addresses.host(3));
    let [data, copy] = ["data", "copy"].map(|it| member.dir().join(it).display().to_string());
    assert_eq!(command::run("cp".as_ref(), &["-a", &data, &copy]).code, 0);
    let mut flags = member.restore_flags();
    flags.extend([
        format!("--data-dir={copy}"),
        format!("--listen-peer-urls=http://{host}:2380"),
        format!("--listen-client-urls=http://{host}:2379"),
        format!("--advertise-client-urls={}", member.client_url()),
    ]);
    let log = member.dir().join("copy.log");
    let clone = Process::start(&binaries::sternpost(), &flags, &[], &log);
    assert!(clone.wait_ready(START_LIMIT), "{}", clone.tail());
    // The clone must not look for its original less often as it gets older.
    tokio::time::sleep(Duration::from_secs(size(3, 35))).await;
    cluster.spawn(2);
    let original = cluster.member(2);
    wait::until("one of the two exits", Duration::from_secs(10), || {
        (clone.has_ended() || original.has_ended()).then_some(())
    });
    // The remaining one completes the quorum.
    cluster.kill(1);
    put(&cluster, 0, "acknowledged", b"yes").await;
    cluster.kill(0);
    cluster.spawn(1);
    assert_eq!(get(&cluster, 1, "acknowledged").await.unwrap(), b"yes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_exits_when_its_directory_is_deleted() {
    let mut cluster = Plan::new(Kind::Sternpost, 1).without_fsync().start();
    put(&cluster, 0, "key", b"value").await;
    let member = cluster.member(0).data_dir().join("member");
    // Unlike a deletion file by file, a rename can't meet a file that the member is just creating.
    let trash = cluster.member(0).dir().join("trash");
    fs::rename(&member, &trash).unwrap();
    let _ = fs::remove_dir_all(trash);
    assert_exits(
        &mut cluster,
        0,
        &["was deleted", &member.display().to_string()],
    );
}
