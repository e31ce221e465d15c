//! Tests of members whose data was taken over from different runs of etcd. Member 1 is real, and the
//! test acts as its leader, member 2.

use crate::nodes::{self, Faults, NodeDir, command, identity, member, options, until};
use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use std::{path::Path, sync::Arc};
use sternpost_proto::internal::{self as pb, command::Verb, log_entry::Payload};
use sternpost_raft::{
    LogBuilder, NodeOptions, RaftNode,
    peer::{Caller, PeerError},
};
use sternpost_storage::{Importer, LogMark, TakeoverTerms};

/// The term in which member 1 took over etcd's data, and the index of etcd's last entry.
const ETCD_TERM: u64 = 5;
const ETCD_INDEX: u64 = 10;
const LEADER_TERM: u64 = 9;

/// Starts member 1 as after a takeover that no leader has confirmed yet.
fn taken_over(dir: &Path, faults: &Arc<Faults>) -> RaftNode {
    let options = NodeOptions {
        observer: faults.clone(),
        ..options(dir)
    };
    let (term, index) = (ETCD_TERM, ETCD_INDEX);
    let last = LogMark { term, index };
    let members = pb::StoredMembership {
        log_id: Some(pb::LogId { term, index }),
        membership: Some(pb::Membership {
            configs: vec![pb::VoterSet { ids: vec![1, 2] }],
            nodes: vec![member(1), member(2)],
        }),
    };
    let mut store = Importer::create(&options.storage).unwrap();
    store.mark_digest_local(TakeoverTerms {
        committed_term: term,
        last_term: term,
    });
    let members = members.encode_to_vec().into();
    store.finish((0, 0), last, &members).unwrap();
    let log = LogBuilder::begin(&options.wal_dir, identity(), last).unwrap();
    log.finish(term, 0, Some(last)).unwrap();
    RaftNode::open(options).unwrap()
}

/// Runs a test. The node is started outside the runtime, because `LogBuilder` has its own.
fn with_member(test: impl AsyncFnOnce(&RaftNode, &Faults)) {
    let (dir, faults) = (NodeDir::new(), Arc::default());
    let node = taken_over(dir.path(), &faults);
    nodes::runtime().block_on(async {
        test(&node, &faults).await;
        node.shutdown().await;
    });
}

/// A request that appends and commits one entry after the end of the node's log.
fn append(
    node: &RaftNode,
    payload: Payload,
    [etcd_term, confirmed]: [u64; 2],
) -> pb::AppendRequest {
    let id = |index| {
        let term = if index > ETCD_INDEX {
            LEADER_TERM
        } else {
            ETCD_TERM
        };
        Some(pb::LogId { term, index })
    };
    let index = node.log_range().end;
    pb::AppendRequest {
        vote: Some(pb::Vote {
            term: LEADER_TERM,
            node_id: 2,
            committed: true,
        }),
        previous: id(index - 1),
        committed: id(index),
        entries: vec![pb::LogEntry {
            log_id: id(index),
            payload: Some(payload),
        }],
        etcd_term,
        confirmed_etcd_term: confirmed,
        ..Default::default()
    }
}

fn leader() -> Caller {
    Caller::new(identity().cluster_id, 2, 1)
}

/// Offers an entry in a single call and then in a stream, as a leader with these etcd terms. Returns
/// the result of the single call, and how many entries the node has accepted.
async fn offer(node: &RaftNode, terms: [u64; 2]) -> (Result<(), PeerError>, u64) {
    let request = || append(node, Payload::Blank(pb::Blank::default()), terms);
    let before = node.log_range().end;
    let single = node.endpoint().append_one(&leader(), request()).await;
    let requests = stream::iter([Ok(request())]).boxed();
    if let Ok(answers) = node.endpoint().append(&leader(), requests) {
        answers.count().await;
    }
    (single.map(drop), node.log_range().end - before)
}

#[test]
fn a_leader_with_an_outdated_takeover_is_refused() {
    with_member(async |node, faults| {
        let earlier = ETCD_TERM - 1;
        let (refused, accepted) = offer(node, [earlier, earlier]).await;
        assert!(matches!(refused, Err(PeerError::Refused(_))), "{refused:?}");
        assert_eq!(accepted, 0);
        // An unconfirmed leader may merely have missed etcd's last commits.
        assert_eq!(offer(node, [earlier, 0]).await.1, 2);
        assert_eq!(offer(node, [ETCD_TERM, ETCD_TERM]).await.1, 2);
        assert_eq!(faults.texts(), [""; 0]);
    });
}

#[test]
fn an_outdated_member_does_not_follow_a_leader_that_is_still_unconfirmed() {
    with_member(async |node, faults| {
        let etcd_term = ETCD_TERM;
        let base = command(Verb::DigestBase(pb::DigestBase { etcd_term }));
        let base = Payload::Command(base.encode_to_vec().into());
        let request = append(node, base, [ETCD_TERM, 0]);
        let confirmed = node.endpoint().append_one(&leader(), request).await;
        confirmed.unwrap();
        until(|| node.reads().view().digest_is_comparable()).await;

        let (stopped, accepted) = offer(node, [ETCD_TERM + 2, 0]).await;
        assert_eq!(accepted, 0);
        let text = stopped.unwrap_err().to_string();
        until(|| !faults.texts().is_empty()).await;
        assert!(text.contains(&faults.texts()[0]), "{text}");
    });
}
