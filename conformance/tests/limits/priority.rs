//! No thread has a lower priority than the process. Such a thread would also yield to every other
//! process on a busy host, while a client waits for it.

use std::fs;
use sternpost_conformance::environment::{Condition, Environment};
use sternpost_conformance::target::{Kind, Plan};
use sternpost_proto::etcdserverpb as pb;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logins_handshakes_long_reads_and_flushes_have_the_priority_of_the_process() {
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    let target = plan
        .inside(&Environment::with([Condition::Secured]))
        .start();
    let mut client = target.client().await;
    let user = pb::AuthUserAddRequest {
        name: "priority".into(),
        password: "secret".into(),
        ..Default::default()
    };
    client.auth.user_add(user).await.expect("a user is added");
    let hash = client.maintenance.hash_kv(pb::HashKvRequest::default());
    hash.await.expect("the store is hashed");

    let threads = threads(target.pid());
    // Long reads run on Tokio's blocking pool.
    for wanted in [
        "passwords",
        "handshakes",
        "tokio",
        "rocksdb:high",
        "rocksdb:low",
    ] {
        let runs = threads.iter().any(|(name, _)| name.starts_with(wanted));
        assert!(runs, "no thread {wanted}: {threads:?}");
    }
    let is_uniform = threads.iter().all(|(_, nice)| *nice == threads[0].1);
    assert!(is_uniform, "{threads:?}");
}

/// The name and the nice value of each thread.
fn threads(pid: u32) -> Vec<(String, i32)> {
    let describe = |thread: fs::DirEntry| {
        // A thread may have ended meanwhile.
        let stat = fs::read_to_string(thread.path().join("stat")).ok()?;
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
        Some((name.to_owned(), fields.split(' ').nth(16)?.parse().ok()?))
    };
    let threads = fs::read_dir(format!("/proc/{pid}/task")).expect("the server runs");
    threads.flatten().filter_map(describe).collect()
}
