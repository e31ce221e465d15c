//! The Watch service. Events are already encoded and shared between watchers, so only the fields
//! before them are encoded for each watch.

use super::{generated::watch_server::Watch, traffic::WatchTraffic};
use crate::{
    actor::Actor,
    error::ApiError,
    rpc::{self, Reply, ReplyStream, Requests},
    services::Services,
    watch::{
        response::{Events, FIELDS_BYTES, Head, Response},
        session::End,
        stream::{Batch, Ended, WatchStream},
    },
};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use prost::encoding::{bool, int64, message};
use std::{
    sync::Arc,
    task::{Poll, ready},
    time::Duration,
};
use sternpost_proto::etcdserverpb as pb;
use tonic::Status;

/// Field numbers in a `WatchResponse`.
const HEADER_FIELD: u32 = 1;
const WATCH_ID_FIELD: u32 = 2;
const FRAGMENT_FIELD: u32 = 7;

#[tonic::async_trait]
impl Watch for Services {
    type WatchStream = rpc::Replies<pb::WatchResponse>;

    async fn watch(
        self: Arc<Self>,
        request: rpc::StreamRequest<pb::WatchRequest>,
    ) -> rpc::StreamResponse<pb::WatchResponse> {
        rpc::bidi_stream(self, request, open).await
    }
}

fn open(
    services: Arc<Services>,
    actor: Actor,
    requests: Requests<pb::WatchRequest>,
) -> ReplyStream<pb::WatchResponse> {
    let Services { member, hubs, .. } = &*services;
    let needs_leader = requests.needs_leader;
    let interval = with_jitter(member.config.progress_notify_interval());
    let traffic = Arc::new(WatchTraffic(member.clone(), actor.clone()));
    let incoming = traffic.clone();
    let requests = requests.inspect_ok(move |request| incoming.received(request));
    let mut batches = WatchStream::open(hubs.current(), actor, requests, needs_leader, interval);
    let mut replies = Vec::new().into_iter();
    Box::pin(stream::poll_fn(move |cx| {
        loop {
            if let Some(reply) = replies.next() {
                return Poll::Ready(Some(Ok(reply)));
            }
            // An idle stream doesn't keep the list of its last batch.
            replies = Vec::new().into_iter();
            match ready!(batches.poll_next_unpin(cx)) {
                Some(Ok(batch)) => {
                    traffic.sent(&batch.responses);
                    replies = encode(batch).into_iter();
                }
                Some(Err(ended)) => {
                    if matches!(ended, Ended::Requests(_)) {
                        let failures = &services.member.metrics.network.stream_failures;
                        failures.with_label_values(&["receive", "watch"]).inc();
                    }
                    return Poll::Ready(Some(Err(status_of(ended))));
                }
                None => return Poll::Ready(None),
            }
        }
    }))
}

/// The interval between progress notifications of one stream. It has up to 10 % of jitter, so that
/// streams opened together don't all notify at the same time.
fn with_jitter(interval: Duration) -> Duration {
    interval + interval.mul_f64(rand::random_range(0.0..0.1))
}

/// The final status of a watch stream.
pub fn status_of(ended: Ended<Status>) -> Status {
    match ended {
        Ended::Server(End::NoLeader) => ApiError::NoLeader.into(),
        Ended::Server(End::Stopped) => ApiError::Stopped.into(),
        Ended::Server(End::Revoked) => ApiError::CredentialsRevoked.into(),
        Ended::Server(End::Fault) => crate::error::storage_fault().into(),
        Ended::Requests(status) => status,
    }
}

fn encode(batch: Batch) -> Vec<Reply<pb::WatchResponse>> {
    let mut replies = Vec::with_capacity(batch.responses.len());
    for response in batch.responses {
        match response {
            Response::Events(events) => push_events(&events, batch.head, &mut replies),
            Response::Notice(notice) => replies.push(notice.into_message(batch.head).into()),
        }
    }
    replies
}

/// Appends a message for each watch. The fields are in the order of their numbers, as in etcd.
fn push_events(events: &Events, head: Head, replies: &mut Vec<Reply<pb::WatchResponse>>) {
    let mut fields = Vec::with_capacity((events.watch_ids.len() + 1) * FIELDS_BYTES);
    message::encode(HEADER_FIELD, &head.at(events.revision), &mut fields);
    let header = ..fields.len();
    let ranges = events.watch_ids.iter().map(|watch_id| {
        let start = fields.len();
        fields.extend_from_within(header);
        // Protobuf omits a field that is zero.
        if *watch_id != 0 {
            int64::encode(WATCH_ID_FIELD, watch_id, &mut fields);
        }
        if events.fragment {
            bool::encode(FRAGMENT_FIELD, &true, &mut fields);
        }
        start..fields.len()
    });
    let (ranges, fields) = (Vec::from_iter(ranges), Bytes::from(fields));
    let reply = |range| Reply::Pair([fields.slice(range), events.encoded.clone()]);
    replies.extend(ranges.into_iter().map(reply));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::response::Notice;
    use prost::Message as _;
    use sternpost_proto::mvccpb;

    #[test]
    fn a_batch_has_the_bytes_of_the_generated_encoder() {
        let list = pb::WatchResponse {
            events: vec![mvccpb::Event::default(); 2],
            ..Default::default()
        };
        let events = |revision, fragment| {
            Response::Events(Events {
                revision,
                watch_ids: vec![1, 0, 2, 127, 128, 300, -7, -8, i64::MAX],
                fragment,
                encoded: list.encode_to_vec().into(),
            })
        };
        let notice = Response::Notice(Notice {
            watch_id: -1,
            cancel_reason: "x".repeat(200).into(),
            ..Notice::default()
        });
        let responses = vec![events(2, true), notice, events(i64::MAX, false)];
        let head = Head {
            cluster_id: u64::MAX,
            member_id: 1,
            raft_term: 2,
        };
        let mut expected = Vec::new();
        for response in responses.clone() {
            for message in response.into_messages(head).unwrap() {
                expected.push(message.encode_to_vec());
            }
        }
        let encoded = encode(Batch { head, responses })
            .into_iter()
            .map(|reply| match reply {
                Reply::Message(message) => message.encode_to_vec(),
                Reply::Encoded(buffers) => buffers.concat(),
                Reply::Pair(buffers) => buffers.concat(),
            });
        assert_eq!(Vec::from_iter(encoded), expected);
    }
}
