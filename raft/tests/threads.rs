//! Tests that a node ends all of its threads. This test has a separate binary, because the nodes of
//! other tests would have threads with the same names.
#![allow(clippy::unwrap_used)]

mod nodes;

use nodes::{NodeDir, leading, options, put};

/// The names of the running threads that were started by a node.
fn node_threads() -> Vec<String> {
    const NAMES: [&str; 7] = [
        "raft",
        "raft-log",
        "apply",
        "housekeeper",
        "defragment",
        "stop",
        "watchdog",
    ];
    let tasks = std::fs::read_dir("/proc/self/task").unwrap();
    let names =
        tasks.filter_map(|task| std::fs::read_to_string(task.unwrap().path().join("comm")).ok());
    let mut found: Vec<String> = names
        .map(|name| name.trim().to_owned())
        .filter(|name| NAMES.contains(&name.as_str()))
        .collect();
    found.sort();
    found
}

// One test runs both cases in sequence, because their threads have the same names.
#[tokio::test]
async fn nodes_leave_no_thread() {
    of_a_node_that_was_shut_down_or_dropped().await;
    of_a_node_that_could_not_start().await;
}

async fn of_a_node_that_was_shut_down_or_dropped() {
    let dir = NodeDir::new();
    let node = leading(options(dir.path())).await;
    let running = ["apply", "housekeeper", "raft", "raft-log", "watchdog"];
    assert_eq!(node_threads(), running);
    node.propose(put("key", "value")).await.unwrap();
    node.defragment().await.unwrap();
    node.shutdown().await;
    // Poll, because the thread that joins the others notifies this test just before its own exit.
    nodes::until(|| node_threads().is_empty()).await;
    drop(node);

    let node = leading(options(dir.path())).await;
    node.propose(put("key", "value")).await.unwrap();
    drop(node);
    nodes::until(|| node_threads().is_empty()).await;
}

async fn of_a_node_that_could_not_start() {
    let dir = NodeDir::new();
    let mut options = options(dir.path());
    options.bootstrap = sternpost_raft::Bootstrap::New {
        identity: nodes::identity(),
        members: vec![nodes::member(2)],
    };
    assert!(
        sternpost_raft::RaftNode::open(options).is_err(),
        "this member is not in the initial cluster"
    );
    nodes::until(|| node_threads().is_empty()).await;
}
