//! The number of cores doesn't multiply memory.

use super::deletions::{delete_prefix, fill, watch_prefix};
use futures_util::future::join_all;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use sternpost_conformance::skip;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::usage::rss_peak_mib;
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;
use tonic::Streaming;

const CORES: usize = 32;
const SOURCE: &str = "
#define _GNU_SOURCE
#include <sched.h>
int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set) {
  CPU_ZERO_S(size, set);
  for (int core = 0; core < CORES; core++) CPU_SET_S(core, size, set);
  return 0;
}";

/// A library that makes a server see 32 cores.
pub struct ManyCores(TempDir);

impl ManyCores {
    pub fn build() -> Self {
        let dir = TempDir::new().expect("a directory");
        fs::write(dir.path().join("cores.c"), SOURCE).expect("the source is written");
        let mut compiler = Command::new("cc");
        compiler.args([
            "-std=gnu23",
            "-shared",
            "-fPIC",
            "-o",
            "cores.so",
            "cores.c",
        ]);
        let status = compiler
            .arg(format!("-DCORES={CORES}"))
            .current_dir(&dir)
            .status();
        assert!(status.expect("cc is installed").success());
        Self(dir)
    }

    /// The variables that load the library.
    pub fn environment(&self) -> Vec<(String, PathBuf)> {
        vec![("LD_PRELOAD".to_owned(), self.0.path().join("cores.so"))]
    }
}

fn rpc_threads(pid: u32) -> usize {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).expect("the server runs");
    let names = tasks
        .flatten()
        .flat_map(|it| fs::read_to_string(it.path().join("comm")));
    names.filter(|name| name.starts_with("rpc-")).count()
}

/// The size of the previous values in the next response.
async fn previous_bytes(mut stream: Streaming<pb::WatchResponse>) -> usize {
    let response = stream.message().await.expect("the watch goes on");
    let events = response.expect("the stream is open").events;
    let values = events.iter().flat_map(|it| &it.prev_kv);
    values.map(|it| it.value.len()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_on_many_threads_share_the_previous_values_of_a_deletion() {
    let cores = ManyCores::build();
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    let plan = plan.flag("--sternpost-memory-limit=1GiB");
    let target = plan.environment(cores.environment()).start();
    if rpc_threads(target.pid()) < CORES {
        return skip("a CPU quota limits the server's threads");
    }
    let client = target.client().await;
    fill(&client, "k", 1500, (100, 10_000), 0).await;
    let mut streams = Vec::new();
    for _ in 0..24 {
        streams.push(watch_prefix(&target.client().await, "k", 0, true).await);
    }
    delete_prefix(client, "k").await.expect("it is served");
    let received = join_all(streams.into_iter().map(previous_bytes)).await;
    assert_eq!(received, [15_000_000; 24]);
    let peak = rss_peak_mib(target.pid());
    println!("{peak:.0} MiB");
    assert!(peak < 256.0, "{peak:.0} MiB");
}

#[test]
fn a_small_limit_allows_fewer_threads_than_cores() {
    let cores = ManyCores::build();
    let plan = Plan::new(Kind::Sternpost).flag("--sternpost-memory-limit=256MiB");
    let target = plan.environment(cores.environment()).start();
    let threads = rpc_threads(target.pid());
    assert!((2..=8).contains(&threads), "{threads}");
}
