//! Memory of an idle and of a busy server, and the priority of its background threads.

#![expect(unsafe_code, reason = "test code calls libc directly")]

mod cluster;
mod limit;
mod writes;

use std::fs;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::usage;

/// Limit for the private memory of an idle server, about twice its actual usage.
const OWN_MAX_MIB: f64 = 12.0;

#[tokio::test]
async fn an_idle_server_is_small() {
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    let mut kv = target.client().await.kv;
    let request = sternpost_proto::etcdserverpb::PutRequest {
        key: "k".into(),
        value: "v".into(),
        ..Default::default()
    };
    kv.put(request).await.expect("a put is answered");
    let own = usage::rss_anon_mib(target.pid());
    println!("{own:.1} MiB of private memory");
    assert!(own < OWN_MAX_MIB, "{own:.1} MiB of private memory");
}

/// On busy cores, a put waits for the CPU each time it is handed to another thread. If flushes had
/// the same priority as requests, each of these waits could take milliseconds.
#[test]
fn flushes_and_compactions_have_lower_priority_than_requests() {
    // Start from a nonzero niceness, as an operator might with `Nice=` in a systemd unit.
    // SAFETY: `setpriority` takes no pointers. The ID 0 means this thread, whose priority the
    // server inherits.
    assert_eq!(unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, 3) }, 0);
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    let tasks = fs::read_dir(format!("/proc/{}/task", target.pid())).expect("it runs");
    let mut found = Vec::new();
    for task in tasks {
        let stat = task.expect("a thread").path().join("stat");
        // A thread may have ended meanwhile.
        let stat = fs::read_to_string(stat).unwrap_or_default();
        if let Some((_, fields)) = stat.split_once("(rocksdb:") {
            // `fields` looks like `high) S 1 ...`: it starts with the end of field 2, the thread's
            // name. The niceness is field 19 of the file.
            found.push(fields.split_whitespace().nth(17).map(str::to_owned));
        }
    }
    assert_eq!(found, vec![Some("8".to_owned()); 2]);
}
