//! Forwarded commands that were in flight when a snapshot was installed.

use crate::{
    hostile::{caller, leader, outcome, small, state_of_another},
    nodes::{self, NodeDir, member, put, runtime, value_of},
};
use futures_util::{StreamExt as _, future::ready, stream::BoxStream};
use std::{sync::Arc, time::Duration};
use sternpost_proto::internal as pb;
use sternpost_raft::{
    Bootstrap, NodeOptions, ProposeError, RaftNode,
    peer::{Call, Incoming, NoTransport, PeerChannel, Route, Transport},
};
use tokio::sync::mpsc;

const TERM: u64 = 9;

/// A leader that accepts commands and sends nothing back.
#[derive(Clone)]
struct SilentLeader {
    taken: mpsc::UnboundedSender<pb::ForwardedProposals>,
}

impl Transport for SilentLeader {
    fn channel(&self, _route: Route) -> Arc<dyn PeerChannel> {
        Arc::new(self.clone())
    }
}

impl PeerChannel for SilentLeader {
    fn propose(
        &self,
        proposals: BoxStream<'static, pb::ForwardedProposals>,
    ) -> Call<'_, Incoming<'static, pb::ForwardedRefusals>> {
        let taken = self.taken.clone();
        let refusals = proposals.filter_map(move |message| {
            let _ = taken.send(message);
            ready(None)
        });
        Box::pin(ready(Ok(refusals.boxed())))
    }

    fn append(
        &self,
        requests: BoxStream<'static, pb::AppendRequest>,
    ) -> Call<'_, Incoming<'static, pb::AppendResponse>> {
        NoTransport.append(requests)
    }

    fn append_one(&self, request: pb::AppendRequest) -> Call<'_, pb::AppendResponse> {
        NoTransport.append_one(request)
    }

    fn vote(&self, request: pb::VoteRequest) -> Call<'_, pb::VoteResponse> {
        NoTransport.vote(request)
    }

    fn transfer_leader(
        &self,
        request: pb::TransferLeaderRequest,
    ) -> Call<'_, pb::TransferLeaderResponse> {
        NoTransport.transfer_leader(request)
    }

    fn snapshot(
        &self,
        upload: BoxStream<'static, pb::SnapshotUpload>,
    ) -> Call<'_, Incoming<'static, pb::SnapshotProgress>> {
        NoTransport.snapshot(upload)
    }

    fn read_index(&self, request: pb::ReadIndexRequest) -> Call<'_, pb::ReadIndexResponse> {
        NoTransport.read_index(request)
    }

    fn members(&self, request: pb::MembersRequest) -> Call<'_, pb::MembersResponse> {
        NoTransport.members(request)
    }
}

/// Acts as the leader: sends heartbeats to the member until the member forwards a command.
async fn lead(
    node: &RaftNode,
    taken: &mut mpsc::UnboundedReceiver<pb::ForwardedProposals>,
) -> pb::ForwardedProposals {
    let heartbeat = pb::AppendRequest {
        vote: Some(leader(TERM)),
        ..Default::default()
    };
    loop {
        let caller = caller();
        let response = node.endpoint().append_one(&caller, heartbeat.clone());
        response.await.unwrap();
        let patience = Duration::from_millis(50);
        if let Ok(taken) = tokio::time::timeout(patience, taken.recv()).await {
            return taken.unwrap();
        }
    }
}

/// The member can't tell whether the commands that it forwarded are among the entries that the
/// snapshot covers. So their clients get an "outcome unknown" error at once, and the commands are
/// not sent again.
#[test]
fn commands_in_flight_fail_as_outcome_unknown_and_are_not_resent() {
    let dir = NodeDir::new();
    runtime().block_on(async {
        let mut upload = state_of_another(dir.path()).await;
        upload.offer.vote = Some(leader(TERM));
        let (sender, mut taken) = mpsc::unbounded_channel();
        let node = RaftNode::open(small(NodeOptions {
            bootstrap: Bootstrap::New {
                identity: nodes::identity(),
                members: vec![member(1), member(2)],
            },
            transport: Arc::new(SilentLeader { taken: sender }),
            ..nodes::options(&dir.path().join("own"))
        }))
        .unwrap();
        let forwarded = node.propose(put("forwarded", "value"));
        let sent = lead(&node, &mut taken).await;
        assert_eq!((sent.term, sent.proposals.len()), (TERM, 1));

        outcome(&node, &upload).await.unwrap();
        // The installed snapshot lists this member as the only one, so it becomes leader in a later
        // term.
        node.leadership()
            .wait_for(|leadership| leadership.leads)
            .await
            .unwrap();
        node.propose(put("after", "value")).await.unwrap();
        let answer = forwarded.await.map(|applied| applied.mark);
        let value = value_of(&node, "forwarded");
        node.shutdown().await;
        assert_eq!((answer, value), (Err(ProposeError::OutcomeUnknown), None));
        assert!(taken.try_recv().is_err());
    });
}
