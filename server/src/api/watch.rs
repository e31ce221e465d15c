//! The Watch service: decodes requests and encodes responses.
//!
//! The codec is written by hand instead of generated, for two reasons. First, events are already
//! encoded and shared between watchers. Second, most streams are idle, and an idle stream must not
//! keep large buffers.

use crate::{
    actor::Actor,
    error::ApiError,
    rpc::{Methods, PREFIX_LEN, Requests, encoded, prefix},
    services::Services,
    watch::{
        response::{Events, Head, Response},
        session::End,
        stream::{Batch, Ended, WatchStream},
    },
};
use axum::body::Body;
use bytes::{BufMut, Bytes};
use futures_util::StreamExt as _;
use prost::{
    Message as _,
    encoding::{bool, int64, message},
};
use std::{sync::Arc, time::Duration};
use sternpost_proto::etcdserverpb as pb;
use tonic::{
    Code, Status,
    codec::{BufferSettings, DecodeBuf, Decoder},
};

/// Initial size of a stream's buffer for requests. An idle stream's buffer stays this small.
const IDLE_BUFFER_BYTES: usize = 256;

/// Field numbers in a `WatchResponse`.
const HEADER_FIELD: u32 = 1;
const WATCH_ID_FIELD: u32 = 2;
const FRAGMENT_FIELD: u32 = 7;

/// Adds the service's only method.
pub fn add(methods: Methods, services: &Arc<Services>) -> Methods {
    let services = services.clone();
    methods.with_bidi_stream("/etcdserverpb.Watch/Watch", move |actor, requests| {
        open(&services, actor, requests)
    })
}

fn open(services: &Services, actor: Actor, requests: Requests) -> Body {
    let Services { member, hubs, .. } = services;
    let needs_leader = requests.needs_leader;
    let interval = with_jitter(member.config.progress_notify_interval());
    let requests = requests.decoded(RequestDecoder);
    let stream = WatchStream::open(hubs.current(), actor, requests, needs_leader, interval);
    let metrics = member.metrics.clone();
    let stream = stream.map(move |item| {
        item.map_err(|ended| {
            if let Ended::Requests(status) = &ended
                && status.code() != Code::Cancelled
            {
                metrics
                    .network
                    .stream_failures
                    .with_label_values(&["receive", "watch"])
                    .inc();
            }
            status_of(ended)
        })
        .and_then(encode)
    });
    encoded(stream)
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
        Ended::Server(End::Fault) => ApiError::StorageFault.into(),
        Ended::Requests(status) if status.code() == Code::Cancelled => {
            ApiError::WatchCanceled.into()
        }
        Ended::Requests(status) => status,
    }
}

/// Encodes a batch as gRPC messages, in one buffer.
fn encode(batch: Batch) -> Result<Bytes, Status> {
    let bytes = batch.responses.iter().map(Response::encoded_bytes).sum();
    let mut target = Vec::with_capacity(bytes);
    for response in batch.responses {
        match response {
            Response::Events(events) => put_events(&events, batch.head, &mut target)?,
            Response::Notice(notice) => {
                let message = notice.into_message(batch.head).encode_to_vec();
                target.extend_from_slice(&prefix(message.len())?);
                target.extend_from_slice(&message);
            }
        }
    }
    Ok(target.into())
}

/// Appends a message for each watch. Where the watch ID is as long as the one before, the message
/// is a copy of that one with another ID.
fn put_events(events: &Events, head: Head, target: &mut Vec<u8>) -> Result<(), Status> {
    let same_length = |one: &i64, next: &i64| watch_id_len(*one) == watch_id_len(*next);
    for watch_ids in events.watch_ids.chunk_by(same_length) {
        let start = target.len();
        let id_offset = put_message(events, head, watch_ids[0], target)? - start;
        let first = start..target.len();
        for watch_id in &watch_ids[1..] {
            let id_start = target.len() + id_offset;
            target.extend_from_within(first.clone());
            put_watch_id(*watch_id, &mut &mut target[id_start..]);
        }
    }
    Ok(())
}

/// Appends the message for one watch, and returns the position of its watch ID. The fields are in
/// the order of their numbers, as in etcd.
fn put_message(
    events: &Events,
    head: Head,
    watch_id: i64,
    target: &mut Vec<u8>,
) -> Result<usize, Status> {
    let start = target.len();
    target.extend_from_slice(&[0; PREFIX_LEN]);
    message::encode(HEADER_FIELD, &head.at(events.revision), target);
    let id_start = target.len();
    put_watch_id(watch_id, target);
    if events.fragment {
        bool::encode(FRAGMENT_FIELD, &true, target);
    }
    target.extend_from_slice(&events.encoded);
    let prefix = prefix(target.len() - start - PREFIX_LEN)?;
    target[start..][..PREFIX_LEN].copy_from_slice(&prefix);
    Ok(id_start)
}

/// Protobuf omits a field that is zero.
fn put_watch_id(watch_id: i64, target: &mut impl BufMut) {
    if watch_id != 0 {
        int64::encode(WATCH_ID_FIELD, &watch_id, target);
    }
}

fn watch_id_len(watch_id: i64) -> usize {
    match watch_id {
        0 => 0,
        _ => int64::encoded_len(WATCH_ID_FIELD, &watch_id),
    }
}

struct RequestDecoder;

impl Decoder for RequestDecoder {
    type Item = pb::WatchRequest;
    type Error = Status;

    fn decode(&mut self, source: &mut DecodeBuf<'_>) -> Result<Option<pb::WatchRequest>, Status> {
        let request = pb::WatchRequest::decode(source);
        request.map(Some).map_err(|error| {
            Status::internal(format!(
                "grpc: failed to unmarshal the received message: {error}"
            ))
        })
    }

    fn buffer_settings(&self) -> BufferSettings {
        // The second limit applies only to encoders.
        BufferSettings::new(IDLE_BUFFER_BYTES, 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{rpc::put_frame, watch::response::Notice};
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
        let mut expected = bytes::BytesMut::new();
        for response in responses.clone() {
            for message in response.into_messages(head).unwrap() {
                put_frame(&message, &mut expected).unwrap();
            }
        }
        assert_eq!(encode(Batch { head, responses }).unwrap(), expected);
    }
}
