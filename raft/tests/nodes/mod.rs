//! Shared code for the tests of a node.
#![allow(clippy::unwrap_used, dead_code)]

use parking_lot::Mutex;
use std::{
    fs,
    future::Future,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use sternpost_proto::{
    etcdserverpb as pb,
    internal::{Command, CommandHeader, Node, command::Verb},
};
use sternpost_raft::{
    Bootstrap, Identity, NodeOptions, Observer, Published, RaftNode, peer::NoTransport,
};
use sternpost_storage::StorageOptions;
use tempfile::TempDir;

/// How long a failed test waits for its nodes to stop.
pub const STOP_LIMIT: Duration = Duration::from_secs(20);

/// A temporary directory that is deleted only after its nodes have stopped.
///
/// A dropped node stops in the background, and flushes its store. Without its directory that is a fatal
/// error, which would abort the process before it has reported the failed test.
pub struct NodeDir(TempDir);

impl NodeDir {
    pub fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for NodeDir {
    fn drop(&mut self) {
        let deadline = Instant::now() + STOP_LIMIT;
        while has_open_log(self.path()) {
            if Instant::now() > deadline {
                eprintln!("a node still runs in {}", self.path().display());
                return self.0.disable_cleanup(true);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

/// A log locks its directory, and a stopping node closes it after the last flush.
fn has_open_log(dir: &Path) -> bool {
    let is_locked = |it: fs::File| matches!(it.try_lock(), Err(fs::TryLockError::WouldBlock));
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut inner = entries.map(|it| it.path()).filter(|it| it.is_dir());
    fs::File::open(dir).is_ok_and(is_locked) || inner.any(|it| has_open_log(&it))
}

/// Keeps the texts of fatal errors.
#[derive(Default)]
pub struct Faults(Mutex<Vec<String>>);

impl Faults {
    pub fn texts(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}

impl Observer for Faults {
    fn fatal(&self, text: &str) {
        self.0.lock().push(text.to_owned());
    }
}

/// Aborts on a fatal error, for tests that expect none.
struct NoFaults;

impl Observer for NoFaults {
    fn fatal(&self, text: &str) {
        eprintln!("fatal: {text}");
        std::process::abort();
    }
}

pub fn identity() -> Identity {
    Identity {
        member_id: 1,
        cluster_id: 7,
    }
}

pub fn member(id: u64) -> Node {
    Node {
        id,
        name: format!("member-{id}"),
        peer_urls: vec![format!("http://127.0.0.1:{}", 2380 + id)],
        ..Node::default()
    }
}

/// Options for a single member that has its data in `dir` and uses etcd's defaults.
pub fn options(dir: &Path) -> NodeOptions {
    NodeOptions {
        wal_dir: dir.join("wal"),
        storage: StorageOptions::at(dir.join("db")),
        force_new_cluster: false,
        bootstrap: Bootstrap::New {
            identity: identity(),
            members: vec![member(1)],
        },
        heartbeat_interval: Duration::from_millis(100),
        election_timeout: Duration::from_millis(1000),
        leader_preference: Default::default(),
        snapshot_entries: 10_000,
        catchup_entries: 5_000,
        unsafe_no_fsync: false,
        compaction_batch: 1000,
        compaction_sleep: Duration::from_millis(10),
        append_guard: None,
        transport: Arc::new(NoTransport),
        observer: Arc::new(NoFaults),
    }
}

/// Opens a node and waits until it leads.
pub async fn leading(options: NodeOptions) -> RaftNode {
    let node = RaftNode::open(options).unwrap();
    node.leadership()
        .wait_for(|leadership| leadership.leads)
        .await
        .unwrap();
    node
}

pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
}

/// Waits for all futures, which are polled in order.
pub async fn join<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    futures_util::future::join_all(futures).await
}

/// Polls until the condition holds. Use this to wait for state changes that send no notification.
pub async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::task::yield_now().await;
    }
}

pub fn command(verb: Verb) -> Command {
    static NEXT_COMMAND_ID: AtomicU64 = AtomicU64::new(1);
    Command {
        header: Some(CommandHeader {
            // A follower uses this ID to recognize its own commands when it applies them.
            id: NEXT_COMMAND_ID.fetch_add(1, Ordering::Relaxed),
            feature_level: 1,
            ..Default::default()
        }),
        verb: Some(verb),
    }
}

pub fn put(key: &str, value: &str) -> Command {
    let request = pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    };
    command(Verb::Put(request))
}

/// A put with an incompressible value, which is different for each seed.
pub fn put_random(key: &str, bytes: usize, seed: u64) -> Command {
    let mut state = seed.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let value: Vec<u8> = (0..bytes)
        .map(|_| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            (state >> 32) as u8
        })
        .collect();
    let request = pb::PutRequest {
        key: key.to_owned().into(),
        value: value.into(),
        ..Default::default()
    };
    command(Verb::Put(request))
}

pub fn delete(key: &str) -> Command {
    command(Verb::DeleteRange(pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    }))
}

pub fn compact(revision: i64) -> Command {
    command(Verb::Compaction(pb::CompactionRequest {
        revision,
        physical: false,
    }))
}

pub fn value_of(node: &RaftNode, key: &str) -> Option<String> {
    let request = pb::RangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    };
    let response = node.reads().view().range(&request).unwrap();
    response
        .kvs
        .first()
        .map(|kv| String::from_utf8(kv.value.to_vec()).unwrap())
}

pub fn revisions_of(chunk: &Published) -> Vec<i64> {
    chunk
        .revisions
        .iter()
        .map(|revision| revision.revision)
        .collect()
}

/// The number of the log's oldest segment. It grows when segments are purged.
pub fn first_segment(wal_dir: &Path) -> u64 {
    let files = fs::read_dir(wal_dir).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let numbers = names.filter_map(|name| u64::from_str_radix(name.strip_suffix(".log")?, 16).ok());
    numbers.min().unwrap()
}
