//! The Watch service: decodes requests and encodes responses.
//!
//! The codec is written by hand instead of generated, for two reasons. First, events are already
//! encoded and shared between watchers. Second, the buffers of a stream must start small, because
//! most streams are idle.

use crate::{
    actor::Actor,
    error::ApiError,
    rpc::{Methods, Requests, encoded},
    services::Services,
    watch::{
        session::End,
        stream::{Ended, Framed, WatchStream},
    },
};
use axum::body::Body;
use bytes::BufMut;
use futures_util::StreamExt as _;
use prost::Message;
use std::{sync::Arc, time::Duration};
use sternpost_proto::etcdserverpb as pb;
use tonic::{
    Code, Status,
    codec::{BufferSettings, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

/// Initial size of a stream's two buffers. An idle stream's buffers stay this small.
const IDLE_BUFFER_BYTES: usize = 256;

/// Ready responses are batched up to this size.
const BATCH_BYTES: usize = 32 << 10;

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
    });
    encoded(ResponseEncoder::default(), stream)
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

/// An upper bound on the encoded size of the `WatchResponse` fields between the header and the
/// events. The bound doesn't hold if the response has a cancel reason.
const FIELDS_BYTES_MAX: usize = 64;

/// Field number of `header` in a `WatchResponse`.
const HEADER_FIELD: u32 = 1;

/// Encodes responses. When hundreds of watchers watch one key, encoding is a hot loop and all
/// responses have the same header. The encoded header is therefore cached.
#[derive(Default)]
struct ResponseEncoder {
    header: pb::ResponseHeader,
    /// The cached header, encoded as the first field of a response.
    encoded: Vec<u8>,
}

impl ResponseEncoder {
    fn put_header(&mut self, header: pb::ResponseHeader, target: &mut impl BufMut) {
        if self.encoded.is_empty() || self.header != header {
            self.encoded.clear();
            prost::encoding::message::encode(HEADER_FIELD, &header, &mut self.encoded);
            self.header = header;
        }
        target.put_slice(&self.encoded);
    }
}

impl Encoder for ResponseEncoder {
    type Item = Framed;
    type Error = Status;

    fn encode(&mut self, item: Framed, target: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let (header, fields, events) = item.response.into_parts(item.head);
        target.reserve(2 * FIELDS_BYTES_MAX + events.len());
        self.put_header(header, target);
        put_fields(&fields, target);
        target.put_slice(&events);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(IDLE_BUFFER_BYTES, BATCH_BYTES)
    }
}

/// Encodes the fields into an array first, so that the body gets one large write instead of many
/// single bytes.
fn put_fields(fields: &pb::WatchResponse, target: &mut impl BufMut) {
    let mut front = [0; FIELDS_BYTES_MAX];
    let mut rest = &mut front[..];
    if fields.encode(&mut rest).is_ok() {
        let used = FIELDS_BYTES_MAX - rest.len();
        target.put_slice(&front[..used]);
    } else {
        fields.encode_raw(target);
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
        BufferSettings::new(IDLE_BUFFER_BYTES, BATCH_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_and_fields_round_trip() {
        let mut encoder = ResponseEncoder::default();
        for reason_bytes in 0..2 * FIELDS_BYTES_MAX {
            // Each header is used twice, so that the second response takes it from the cache.
            let header = pb::ResponseHeader {
                cluster_id: u64::MAX,
                member_id: 1,
                revision: reason_bytes as i64 / 2,
                raft_term: 2,
            };
            let fields = pb::WatchResponse {
                watch_id: -1,
                cancel_reason: "x".repeat(reason_bytes),
                ..Default::default()
            };
            let mut bytes = Vec::new();
            encoder.put_header(header, &mut bytes);
            put_fields(&fields, &mut bytes);
            let expected = pb::WatchResponse {
                header: Some(header),
                ..fields
            };
            assert_eq!(pb::WatchResponse::decode(bytes.as_slice()), Ok(expected));
        }
    }
}
