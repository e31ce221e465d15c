//! Tests how a leader learns that a follower has clients, whose commits it must not delay.

use super::{Caller, Endpoint};
use crate::{
    Bootstrap, Identity, LeaderPreference, NodeOptions, Observer, RaftNode,
    peer::{NoTransport, members::reports::Report},
};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use sternpost_proto::internal as pb;
use sternpost_storage::StorageOptions;
use tokio::time::Instant;

const IDENTITY: Identity = Identity {
    member_id: 1,
    cluster_id: 7,
};

#[derive(Default)]
struct Clients {
    has_waited: AtomicBool,
}

impl Observer for Clients {
    fn take_has_waiters(&self) -> bool {
        self.has_waited.swap(false, Relaxed)
    }

    fn fatal(&self, text: &str) {
        panic!("the node has failed: {text}");
    }
}

/// Opens member 1 of three. It can't reach the others.
fn open(dir: &Path, clients: Arc<Clients>) -> RaftNode {
    let member = |id: u64| pb::Node {
        id,
        peer_urls: vec![format!("http://127.0.0.1:{}", 2380 + id)],
        ..pb::Node::default()
    };
    let options = NodeOptions {
        wal_dir: dir.join("wal"),
        storage: StorageOptions::at(dir.join("state")),
        bootstrap: Bootstrap::New {
            identity: IDENTITY,
            members: [1, 2, 3].map(member).into(),
        },
        force_new_cluster: false,
        heartbeat_interval: Duration::from_millis(100),
        election_timeout: Duration::from_secs(1),
        leader_preference: LeaderPreference::default(),
        snapshot_entries: 10_000,
        catchup_entries: 5_000,
        unsafe_no_fsync: true,
        compaction_batch: 1000,
        compaction_sleep: Duration::ZERO,
        append_guard: None,
        transport: Arc::new(NoTransport),
        observer: clients,
    };
    RaftNode::open(options).unwrap()
}

fn caller(from: u64) -> Caller {
    Caller::new(IDENTITY.cluster_id, from, IDENTITY.member_id)
}

async fn answers_has_no_waiters(endpoint: &Endpoint) -> bool {
    let heartbeat = pb::AppendRequest {
        vote: Some(pb::Vote {
            term: 9,
            node_id: 2,
            committed: true,
        }),
        ..pb::AppendRequest::default()
    };
    let answer = endpoint.append_one(&caller(2), heartbeat).await.unwrap();
    answer.status.unwrap().has_no_waiters
}

#[tokio::test]
async fn the_answer_to_a_heartbeat_tells_whether_clients_wait() {
    let (dir, clients) = (tempfile::tempdir().unwrap(), Arc::<Clients>::default());
    let node = open(dir.path(), clients.clone());
    clients.has_waited.store(true, Relaxed);
    let first = answers_has_no_waiters(node.endpoint()).await;
    let second = answers_has_no_waiters(node.endpoint()).await;
    node.shutdown().await;
    assert_eq!([first, second], [false, true]);
}

/// The calls are polled only once, because they must count before they wait for anything.
#[tokio::test(start_paused = true)]
async fn a_member_that_forwards_a_read_or_a_write_has_clients() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path(), Arc::default());
    let (endpoint, reader, writer) = (node.endpoint(), caller(2), caller(3));
    let (reports, members) = (&endpoint.parts.reports, [reader.from, writer.from]);
    for member in members {
        let report = Report {
            asked_at: Instant::now(),
            is_stuck: false,
            status: Some(pb::FollowerStatus {
                has_no_waiters: true,
                ..pb::FollowerStatus::default()
            }),
        };
        reports.note(member, report);
    }
    let have_clients = || members.map(|member| !reports.has_no_clients(member));

    let read = endpoint.read_index(&reader, pb::ReadIndexRequest::default());
    let _ = read.now_or_never();
    let after_read = have_clients();

    let proposals = stream::iter([Ok(pb::ForwardedProposals::default())]).boxed();
    let mut refusals = endpoint.propose(&writer, proposals).unwrap();
    let _ = refusals.next().now_or_never();
    drop(refusals);
    let after_write = have_clients();

    node.shutdown().await;
    assert_eq!([after_read, after_write], [[true, false], [true, true]]);
}
