//! The Observe RPC: streams each leader of an election and the values it proclaims.

use super::{
    in_process_client::{Changes, InProcessClient},
    lock_queue::{Queue, is_delete},
};
use crate::{error::ApiError, rpc::ReplyStream};
use bytes::Bytes;
use futures_util::stream;
use std::collections::VecDeque;
use sternpost_proto::{etcdserverpb as etcd, mvccpb, v3electionpb as pb};
use tonic::Status;

/// The stream of leaders and their values. As in etcd, it ends without an error when it can't
/// continue, unless the caller's credentials are revoked.
pub fn answers(caller: InProcessClient, queue: Queue) -> ReplyStream<pb::LeaderResponse> {
    let observer = Observer {
        caller,
        queue,
        leader: None,
        pending: VecDeque::new(),
    };
    let responses = stream::unfold(observer, |mut observer| async move {
        let next = match observer.next().await {
            Err(status) if ApiError::CredentialsRevoked.is(&status) => Err(status),
            next => Ok(next.ok()??.into()),
        };
        Some((next, observer))
    });
    Box::pin(responses)
}

struct Observer {
    caller: InProcessClient,
    queue: Queue,
    /// The watch on the current leader's key.
    leader: Option<Changes>,
    /// Values that the leader has proclaimed and that the stream hasn't sent yet.
    pending: VecDeque<pb::LeaderResponse>,
}

impl Observer {
    /// The next response; `None` if a compaction removed events that weren't delivered yet.
    async fn next(&mut self) -> Result<Option<pb::LeaderResponse>, Status> {
        loop {
            if let Some(pending) = self.pending.pop_front() {
                return Ok(Some(pending));
            }
            let Some(leader) = &mut self.leader else {
                return self.find().await;
            };
            let Some(response) = leader.next().await? else {
                return Ok(None);
            };
            for event in response.events {
                if is_delete(&event) {
                    self.leader = None;
                    break;
                }
                self.pending.push_back(pb::LeaderResponse {
                    header: response.header,
                    kv: event.kv,
                });
            }
        }
    }

    /// Returns the current leader, or waits for the next one if there is none.
    async fn find(&mut self) -> Result<Option<pb::LeaderResponse>, Status> {
        let (header, kv) = self.caller.first(self.queue.oldest()).await?;
        let (header, kv) = match kv {
            Some(kv) => (header, kv),
            None => match self.first_after(header.revision).await? {
                Some(first) => first,
                None => return Ok(None),
            },
        };
        let key = Bytes::copy_from_slice(&kv.key);
        self.leader = Some(self.caller.watch(key, Bytes::new(), header.revision));
        Ok(Some(pb::LeaderResponse {
            header: Some(header),
            kv: Some(kv),
        }))
    }

    async fn first_after(
        &self,
        revision: i64,
    ) -> Result<Option<(etcd::ResponseHeader, mvccpb::KeyValue)>, Status> {
        let (begin, end) = (self.queue.begin(), self.queue.end());
        let mut candidates = self.caller.watch(begin, end, revision);
        while let Some(response) = candidates.next().await? {
            let mut events = response.events.into_iter();
            if let Some(kv) = events
                .find(|event| !is_delete(event))
                .and_then(|put| put.kv)
            {
                // Use the revision of this event. The revision in the watch response's header may
                // belong to a later event.
                let header = etcd::ResponseHeader {
                    revision: kv.mod_revision,
                    ..response.header.unwrap_or_default()
                };
                return Ok(Some((header, kv)));
            }
        }
        Ok(None)
    }
}
