//! Tests a real node, which runs openraft with the log on disk and RocksDB.

use crate::nodes::{
    self, Faults, NodeDir, compact, delete, join, leading, member, options, put, put_random,
    revisions_of, value_of,
};
use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    future::Future as _,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Command as Process, Stdio},
    sync::Arc,
    task::{Context, Waker},
    time::Duration,
};
use sternpost_raft::{
    Bootstrap, FeedItem, Leadership, Observer, OpenError, ProposeError, RaftNode, ReadIndexError,
};
use sternpost_storage::{Rejection, StateChange};

/// The environment variable that passes the data directory to the child process of the kill test.
const CHILD_DIR: &str = "STERNPOST_CHILD";

#[tokio::test]
async fn puts_survive_a_restart() {
    let dir = NodeDir::new();
    let node = leading(options(dir.path())).await;
    for number in 0..100 {
        let applied = node
            .propose(put(&format!("key-{number}"), "value"))
            .await
            .unwrap();
        assert_eq!(applied.revision, 2 + number);
        node.read_index().await.unwrap();
        assert_eq!(
            value_of(&node, &format!("key-{number}")).as_deref(),
            Some("value")
        );
    }
    let (term, status) = (node.term(), node.status());
    assert_eq!(status.committed_index, status.applied_index);
    // The index counts the bootstrap entry, the leader's first entry, and the puts.
    assert_eq!(status.applied_index, 102);
    let digest = node.reads().view().state_digest();
    node.shutdown().await;
    drop(node);

    let node = leading(options(dir.path())).await;
    assert!(node.term() > term, "a restart needs an election");
    assert_eq!(node.identity(), nodes::identity());
    let view = node.reads().view();
    assert_eq!(
        (view.revision(), view.keys_total(), view.state_digest()),
        (101, 100, digest)
    );
    assert_eq!(
        node.propose(put("key-0", "again")).await.unwrap().revision,
        102
    );
    drop(view);
    node.shutdown().await;
}

#[tokio::test]
async fn a_proposal_returns_its_revision_and_events() {
    let dir = NodeDir::new();
    let node = leading(options(dir.path())).await;
    let applied = node.propose(put("key", "value")).await.unwrap();
    let events = applied.events.unwrap();
    assert_eq!((events.revision, events.events.len()), (2, 1));
    assert_eq!(applied.mark.term, node.term());
    let future = node.propose(compact(100)).await;
    assert_eq!(
        future.unwrap_err(),
        ProposeError::Rejected(Rejection::FutureRevision)
    );
    let nothing = node.propose(delete("no such key")).await.unwrap();
    assert_eq!((nothing.revision, nothing.events.is_none()), (2, true));
    node.shutdown().await;
}

#[test]
fn proposals_from_many_threads_are_all_answered_and_keep_their_order() {
    const THREADS: usize = 4;
    const EACH: usize = 250;
    let dir = NodeDir::new();
    let runtime = nodes::runtime();
    let node = runtime.block_on(leading(options(dir.path())));
    let threads: Vec<_> = (0..THREADS)
        .map(|thread| {
            let node = node.clone();
            std::thread::spawn(move || nodes::runtime().block_on(propose_many(&node, thread, EACH)))
        })
        .collect();
    let mut seen = BTreeSet::new();
    for thread in threads {
        let revisions = thread.join().unwrap();
        assert!(
            revisions.is_sorted(),
            "proposals of a thread are applied in order"
        );
        seen.extend(revisions);
    }
    let all: BTreeSet<i64> = (2..2 + (THREADS * EACH) as i64).collect();
    assert_eq!(seen, all);
    runtime.block_on(node.shutdown());
}

async fn propose_many(node: &RaftNode, thread: usize, proposals: usize) -> Vec<i64> {
    let proposed =
        (0..proposals).map(|number| node.propose(put(&format!("{thread}-{number}"), "value")));
    let answers = join(proposed).await;
    answers
        .into_iter()
        .map(|answer| answer.unwrap().revision)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_multi_thread_runtime_may_propose_and_read_as_well() {
    let dir = NodeDir::new();
    let node = leading(options(dir.path())).await;
    let tasks: Vec<_> = (0..300)
        .map(|number| {
            let node = node.clone();
            tokio::spawn(async move {
                let revision = node
                    .propose(put(&format!("key-{number}"), "value"))
                    .await
                    .unwrap()
                    .revision;
                node.read_index().await.unwrap();
                assert!(node.reads().view().revision() >= revision);
                revision
            })
        })
        .collect();
    let mut seen = BTreeSet::new();
    for task in tasks {
        seen.insert(task.await.unwrap());
    }
    assert_eq!(seen, (2..302).collect());
    node.shutdown().await;
}

#[tokio::test]
async fn the_feed_has_every_revision_once_and_in_order() {
    let dir = NodeDir::new();
    let node = leading(options(dir.path())).await;
    let (before, mut reader) = node.feed().subscribe();
    assert_eq!(before.revision(), 1);
    drop(before);
    let proposer = tokio::spawn({
        let node = node.clone();
        async move { propose_many(&node, 0, 500).await }
    });
    let mut seen = Vec::new();
    while seen.len() < 500 {
        let FeedItem::Next(chunk) = reader.next().await.unwrap() else {
            panic!("the reader must not lag")
        };
        seen.extend(revisions_of(&chunk));
        assert_eq!(
            chunk.view.revision(),
            *seen.last().unwrap_or(&1),
            "the view is the state after the chunk"
        );
    }
    assert_eq!(seen, (2..502).collect::<Vec<i64>>());
    assert!(reader.try_next().is_none());
    proposer.await.unwrap();
    node.shutdown().await;
    assert!(reader.next().await.is_none(), "the feed ends with the node");
}

#[tokio::test]
async fn a_lagging_feed_reader_resumes_from_a_new_view() {
    let dir = NodeDir::new();
    let node = leading(options(dir.path())).await;
    let (_, mut reader) = node.feed().subscribe();
    // Each sequential proposal produces one chunk (a batch of applied entries). The feed, which
    // passes chunks to subscribers, has a ring buffer for fewer than 1100 chunks.
    for _ in 0..1100 {
        node.propose(put("key", "value")).await.unwrap();
    }
    let Some(FeedItem::Lagged(view)) = reader.try_next() else {
        panic!("the reader must lag after 1100 chunks")
    };
    assert_eq!(view.revision(), 1101);
    assert!(reader.try_next().is_none());
    node.propose(put("key", "value")).await.unwrap();
    let Some(FeedItem::Next(chunk)) = reader.next().await else {
        panic!("the feed must continue after the new view")
    };
    assert_eq!(revisions_of(&chunk), [1102]);
    node.shutdown().await;
}

#[tokio::test]
async fn only_a_waiting_feed_reader_passes_chunks() {
    let dir = NodeDir::new();
    let node = leading(options(dir.path())).await;
    node.propose(put("key", "value")).await.unwrap();
    let (_, mut reader) = node.feed().subscribe();
    reader.pass_if(|chunk| revisions_of(chunk) != [4]);
    assert!(futures_util::poll!(std::pin::pin!(reader.next())).is_pending());
    for _ in 3..=5 {
        node.propose(put("key", "value")).await.unwrap();
    }
    // Revision 5 is not passed, because it would overtake revision 4.
    let mut revisions = Vec::new();
    while let Some(FeedItem::Next(chunk)) = reader.try_next() {
        revisions.extend(revisions_of(&chunk));
    }
    assert_eq!(revisions, [4, 5]);
    node.shutdown().await;
}

#[tokio::test]
async fn compaction_runs_during_traffic() {
    let dir = NodeDir::new();
    let node = leading(options(dir.path())).await;
    let (_, mut reader) = node.feed().subscribe();
    for _ in 0..300 {
        node.propose(put("key", "value")).await.unwrap();
    }
    node.propose(compact(300)).await.unwrap();
    node.propose(put("key", "after")).await.unwrap();
    // A reader that still held its chunks would lag, because they pin the compacted rows.
    let mut changes = Vec::new();
    while let Some(FeedItem::Next(chunk)) = reader.try_next() {
        changes.extend(chunk.changes.iter().copied());
    }
    assert_eq!(changes, [StateChange::Compacted(300)]);
    node.wait_compacted().await.unwrap();
    let view = node.reads().view();
    assert!(view.compaction_finished());
    assert_eq!(view.compact_revision(), 300);
    drop(view);
    node.shutdown().await;
}

/// Records the housekeeper's flushes and compaction steps.
#[derive(Default)]
struct Housekeeping(Mutex<Vec<&'static str>>);

impl Observer for Housekeeping {
    fn state_flushed(&self, _took: Duration) {
        self.0.lock().push("flush");
    }

    fn versions_removed(&self, _versions: u64, _took: Duration) {
        self.0.lock().push("step");
    }

    fn fatal(&self, text: &str) {
        panic!("{text}");
    }
}

#[tokio::test]
async fn a_compaction_ends_with_a_flush_and_a_large_one_also_begins_with_one() {
    for (revision, first) in [(100, "step"), (10_000, "flush")] {
        let dir = NodeDir::new();
        let work = Arc::new(Housekeeping::default());
        let mut options = options(dir.path());
        options.snapshot_entries = 100_000;
        options.observer = work.clone();
        let node = leading(options).await;
        for _ in 0..revision / 100 {
            let answers = join((0..100).map(|_| node.propose(put("key", "value")))).await;
            assert!(answers.iter().all(Result::is_ok));
        }
        node.propose(compact(revision)).await.unwrap();
        node.wait_compacted().await.unwrap();
        assert_eq!(work.0.lock().first(), Some(&first));
        assert_eq!(work.0.lock().last(), Some(&"flush"));
        node.shutdown().await;
    }
}

/// RocksDB's own flush of a full memtable isn't paced.
#[tokio::test]
async fn a_routine_flush_begins_before_a_memtable_is_full() {
    const VALUE_BYTES: usize = 64 << 10;
    for memtable_bytes in [4 << 20, 16 << 20] {
        let dir = NodeDir::new();
        let work = Arc::new(Housekeeping::default());
        let mut options = options(dir.path());
        options.snapshot_entries = 100_000;
        options.storage.write_buffer_bytes = memtable_bytes;
        options.observer = work.clone();
        let node = leading(options).await;
        for seed in 0..memtable_bytes / 8 * 7 / VALUE_BYTES {
            let put = put_random("key", VALUE_BYTES, seed as u64);
            node.propose(put).await.unwrap();
        }
        let flush = nodes::until(|| work.0.lock().contains(&"flush"));
        let flushed = tokio::time::timeout(Duration::from_secs(60), flush).await;
        assert!(flushed.is_ok(), "no flush of {memtable_bytes} bytes");
        node.shutdown().await;
    }
}

#[tokio::test]
async fn a_nearly_full_memtable_does_not_interrupt_a_compaction() {
    let dir = NodeDir::new();
    let work = Arc::new(Housekeeping::default());
    let mut options = options(dir.path());
    options.snapshot_entries = 100_000;
    options.storage.write_buffer_bytes = 4 << 20;
    options.compaction_batch = 2;
    options.compaction_sleep = Duration::from_millis(100);
    options.observer = work.clone();
    let node = leading(options).await;
    let answers = join((0..500).map(|_| node.propose(put("key", "value")))).await;
    assert!(answers.iter().all(Result::is_ok));
    node.propose(compact(500)).await.unwrap();
    for seed in 0..7 {
        let eighth = put_random("large", 512 << 10, seed);
        node.propose(eighth).await.unwrap();
    }
    let before = work.0.lock().len();
    nodes::until(|| work.0.lock().len() >= before + 2).await;
    assert!(!node.reads().view().compaction_finished());
    assert!(!work.0.lock().contains(&"flush"));
    node.shutdown().await;
}

#[tokio::test]
async fn an_interrupted_compaction_continues_after_the_start() {
    let dir = NodeDir::new();
    let mut options = options(dir.path());
    options.compaction_sleep = Duration::from_secs(3600);
    options.compaction_batch = 1;
    let node = leading(options.clone()).await;
    for _ in 0..20 {
        node.propose(put("key", "value")).await.unwrap();
    }
    node.propose(compact(20)).await.unwrap();
    // The compaction is throttled to one step per hour, so it can't finish before the shutdown.
    node.shutdown().await;
    assert!(!node.reads().view().compaction_finished());
    drop(node);

    options.compaction_batch = 1000;
    options.compaction_sleep = Duration::from_millis(1);
    let node = leading(options).await;
    node.wait_compacted().await.unwrap();
    assert!(node.reads().view().compaction_finished());
    node.shutdown().await;
}

#[test]
fn a_thread_may_change_its_runtime() {
    let dir = NodeDir::new();
    let node = nodes::runtime().block_on(leading(options(dir.path())));
    for revision in 2..5 {
        let applied = nodes::runtime().block_on(async { node.propose(put("key", "value")).await });
        assert_eq!(applied.unwrap().revision, revision);
    }
    // A proposal is submitted even if it is still queued when the caller's runtime shuts down.
    let runtime = nodes::runtime();
    let entered = runtime.enter();
    let mut left = Box::pin(node.propose(put("key", "left behind")));
    let mut context = Context::from_waker(Waker::noop());
    assert!(left.as_mut().poll(&mut context).is_pending());
    drop(entered);
    drop(runtime);
    assert_eq!(nodes::runtime().block_on(left).unwrap().revision, 5);
    nodes::runtime().block_on(node.shutdown());
}

#[tokio::test]
async fn defragmentation_frees_space_on_an_idle_node() {
    let dir = NodeDir::new();
    let node = leading(options(dir.path())).await;
    // One reader consumes all chunks, and the other consumes none. Neither reader may keep an old
    // view (read snapshot) of the store alive.
    let (_, mut reader) = node.feed().subscribe();
    let (_, mut idler) = node.feed().subscribe();
    for round in 0..2000 {
        node.propose(put_random(&format!("key-{}", round % 10), 4096, round))
            .await
            .unwrap();
    }
    while reader.try_next().is_some() {}
    let revision = node.reads().view().revision();
    node.propose(compact(revision)).await.unwrap();
    let before = node.reads().sizes().db_bytes;
    let (one, two) = tokio::join!(node.defragment(), node.defragment());
    one.unwrap();
    two.unwrap();
    let after = node.reads().sizes();
    assert!(node.reads().view().compaction_finished());
    assert!(matches!(idler.try_next(), Some(FeedItem::Lagged(_))));
    assert!(
        after.db_bytes < before / 4,
        "{before} bytes became {}",
        after.db_bytes
    );
    node.shutdown().await;
}

/// The log doesn't grow with the data, because it is purged up to the last flush of the store.
/// Every put must be answered, even though each round of puts fills the small entry cache that a
/// single-member cluster uses.
#[tokio::test]
async fn the_log_is_purged_behind_the_flush() {
    let dir = NodeDir::new();
    let mut options = options(dir.path());
    options.snapshot_entries = 1000;
    options.catchup_entries = 10;
    let node = leading(options.clone()).await;
    let before = nodes::first_segment(&options.wal_dir);
    // 200 MiB of values. The log's segments hold 64 MiB.
    for round in 0..200 {
        let puts = (0..8).map(|number| {
            node.propose(put_random(
                &format!("key-{number}"),
                128 << 10,
                round * 8 + number,
            ))
        });
        join(puts)
            .await
            .into_iter()
            .for_each(|answer| drop(answer.unwrap()));
    }
    nodes::until(|| nodes::first_segment(&options.wal_dir) > before).await;
    node.shutdown().await;
    drop(node);
    let node = leading(options.clone()).await;
    assert_eq!(node.reads().view().revision(), 1601);
    node.shutdown().await;
    drop(node);
    std::fs::remove_dir_all(&options.storage.path).unwrap();
    let Err(OpenError::Mismatch(text)) = RaftNode::open(options) else {
        panic!("a purged log without its store must be refused")
    };
    assert!(text.contains("begins after"), "{text}");
}

#[tokio::test]
async fn requests_fail_after_shutdown() {
    let dir = NodeDir::new();
    let node = leading(options(dir.path())).await;
    let proposed = (0..200).map(|number| node.propose(put(&format!("key-{number}"), "value")));
    let (answers, ()) = tokio::join!(join(proposed), node.shutdown());
    for answer in answers {
        let fine = matches!(
            answer,
            Ok(_) | Err(ProposeError::OutcomeUnknown | ProposeError::Stopped)
        );
        assert!(fine, "{answer:?}");
    }
    node.shutdown().await;
    assert_eq!(
        node.propose(put("key", "value")).await.unwrap_err(),
        ProposeError::Stopped
    );
    assert_eq!(
        node.read_index().await.unwrap_err(),
        ReadIndexError::Stopped
    );
    assert!(node.defragment().await.is_err());
    node.wait_compacted().await.unwrap();
}

#[tokio::test]
async fn without_a_quorum_there_is_no_leader() {
    let dir = NodeDir::new();
    let mut options = options(dir.path());
    options.bootstrap = Bootstrap::New {
        identity: nodes::identity(),
        members: vec![member(1), member(2), member(3)],
    };
    let node = RaftNode::open(options).unwrap();
    // The proposal waits for a leader.
    let proposing = node.clone();
    let proposed = tokio::spawn(async move { proposing.propose(put("key", "value")).await });
    assert_eq!(
        node.read_index().await.unwrap_err(),
        ReadIndexError::NoLeader
    );
    assert_eq!(node.status().leadership.leader, None);
    assert!(!node.leadership().borrow().leads);
    node.shutdown().await;
    assert_eq!(proposed.await.unwrap().unwrap_err(), ProposeError::Stopped);
}

#[tokio::test]
async fn leadership_is_announced() {
    let dir = NodeDir::new();
    let node = RaftNode::open(options(dir.path())).unwrap();
    let mut leadership = node.leadership();
    let Leadership {
        term,
        leader,
        leads,
    } = *leadership.wait_for(|it| it.leads).await.unwrap();
    assert_eq!((term, leader, leads), (node.term(), Some(1), true));
    assert!(!node.status().is_learner);
    node.shutdown().await;
}

#[tokio::test]
async fn an_entry_that_cannot_be_applied_ends_the_node_once() {
    let dir = NodeDir::new();
    let faults = Arc::new(Faults::default());
    let mut options = options(dir.path());
    options.observer = faults.clone();
    let node = leading(options.clone()).await;
    let unknown = sternpost_proto::internal::Command::default();
    assert_eq!(
        node.propose(unknown).await.unwrap_err(),
        ProposeError::OutcomeUnknown
    );
    assert_eq!(
        node.propose(put("key", "value")).await.unwrap_err(),
        ProposeError::Stopped
    );
    node.shutdown().await;
    drop(node);
    assert_eq!(faults.texts().len(), 1, "{:?}", faults.texts());
    // The entry is in the log, so every later start fails on it, too.
    assert!(RaftNode::open(options).is_err());
}

#[tokio::test]
async fn a_state_without_its_log_is_refused() {
    let dir = NodeDir::new();
    let options = options(dir.path());
    let node = leading(options.clone()).await;
    node.propose(put("key", "value")).await.unwrap();
    node.shutdown().await;
    drop(node);
    std::fs::remove_dir_all(&options.wal_dir).unwrap();
    let Err(OpenError::Mismatch(text)) = RaftNode::open(options.clone()) else {
        panic!("a store without its log must be refused")
    };
    assert!(
        text.contains(&options.wal_dir.display().to_string()),
        "{text}"
    );
    assert!(
        text.contains(&options.storage.path.display().to_string()),
        "{text}"
    );
}

/// Options with frequent flushes, so that kills interrupt flushes and purges.
fn flushing_often(dir: &Path) -> sternpost_raft::NodeOptions {
    let mut options = options(dir);
    options.snapshot_entries = 64;
    options.catchup_entries = 16;
    options
}

/// The body of the child process that the next test kills. Does nothing unless `CHILD_DIR` is set.
#[test]
fn child_that_puts_until_it_is_killed() {
    let Some(dir) = std::env::var_os(CHILD_DIR) else {
        return;
    };
    nodes::runtime().block_on(async {
        let node = leading(flushing_often(Path::new(&dir))).await;
        loop {
            let revision = node.reads().view().revision() + 1;
            let applied = node
                .propose(put(
                    &format!("key-{}", revision % 50),
                    &revision.to_string(),
                ))
                .await
                .unwrap();
            println!("\nacknowledged {}", applied.revision);
        }
    });
}

#[tokio::test]
async fn nothing_acknowledged_is_lost_when_the_process_is_killed() {
    let dir = NodeDir::new();
    let mut acknowledged = 1;
    for round in 1..=3 {
        acknowledged = run_and_kill(dir.path(), acknowledged + 200 * round);
        let node = leading(flushing_often(dir.path())).await;
        let revision = node.reads().view().revision();
        assert!(
            revision >= acknowledged,
            "{acknowledged} was acknowledged, {revision} is left"
        );
        let first = (revision - 49).max(2);
        for revision in first..=revision {
            assert_eq!(
                value_of(&node, &format!("key-{}", revision % 50)),
                Some(revision.to_string())
            );
        }
        assert_eq!(
            node.reads().view().state_digest(),
            digest_of_puts(revision).await
        );
        node.shutdown().await;
        acknowledged = revision;
    }
}

/// Runs a child until it has acknowledged `revision`, and kills it.
fn run_and_kill(dir: &Path, revision: i64) -> i64 {
    let mut child = Process::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "single::child_that_puts_until_it_is_killed",
            "--nocapture",
        ])
        .env(CHILD_DIR, dir)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let revisions =
        lines.filter_map(|line| line.unwrap().strip_prefix("acknowledged ")?.parse().ok());
    let reached = revisions
        .into_iter()
        .find(|reached: &i64| *reached >= revision);
    child.kill().unwrap();
    child.wait().unwrap();
    reached.expect("the child runs until it is killed")
}

/// Returns the digest of a node that has applied the same puts as the child, but without a crash.
async fn digest_of_puts(revision: i64) -> u32 {
    let dir = NodeDir::new();
    let node = leading(options(dir.path())).await;
    let puts = (2..=revision).map(|revision| {
        node.propose(put(
            &format!("key-{}", revision % 50),
            &revision.to_string(),
        ))
    });
    join(puts)
        .await
        .into_iter()
        .for_each(|answer| drop(answer.unwrap()));
    let digest = node.reads().view().state_digest();
    node.shutdown().await;
    digest
}
