//! Encodes events as protobuf, once for each form that watchers request (a combination of
//! `prev_kv`, filters and `fragment`).
//!
//! The events are the last field of a `WatchResponse`, and protobuf encodes a list as a sequence of
//! its items. So each event is encoded once as an item of that list, and all watchers that
//! requested the same form share the bytes. A response consists of a short header and a copy of
//! these bytes.

use super::registry::Form;
use bytes::{BufMut, Bytes, BytesMut};
use prost::Message as _;
use std::borrow::Cow;
use sternpost_proto::{etcdserverpb as pb, mvccpb};
use sternpost_storage::{Event, Fault, ReadView};

/// The number of the field `events` in a `WatchResponse`.
const EVENTS_FIELD: u32 = 11;

/// The maximum size of the fields before `events`, used to decide where to split a response. These
/// fields are the watch ID and the header, which holds IDs, the revision and the term.
const FIELDS_BEFORE_EVENTS_BYTES: usize = 64;

/// A response in the queue of its stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// Events of one watch.
    Events {
        /// The field `header.revision`.
        revision: i64,
        /// The watch ID.
        watch_id: i64,
        /// Whether more events of the same revision follow.
        fragment: bool,
        /// The encoded list of events, which ends the response.
        events: Bytes,
    },
    /// A response without events.
    Notice(Notice),
}

/// A response without events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notice {
    /// The field `header.revision`.
    pub revision: i64,
    /// The watch ID, or -1.
    pub watch_id: i64,
    /// Whether this responds to a create request.
    pub created: bool,
    /// Whether the watch has ended, or was not created.
    pub canceled: bool,
    /// The compact revision, if a compaction has ended the watch.
    pub compact_revision: i64,
    /// Why the watch has ended. Empty if a compaction ended it.
    pub cancel_reason: Cow<'static, str>,
}

/// The header fields that don't depend on the watch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// The cluster ID.
    pub cluster_id: u64,
    /// The member ID.
    pub member_id: u64,
    /// The raft term.
    pub raft_term: u64,
}

impl Response {
    /// The encoded events; empty for a notice.
    pub fn event_bytes(&self) -> &Bytes {
        static NONE: Bytes = Bytes::new();
        match self {
            Self::Events { events, .. } => events,
            Self::Notice(_) => &NONE,
        }
    }

    /// Splits the response into header, other fields and encoded events.
    pub fn into_parts(self, head: Head) -> (pb::ResponseHeader, pb::WatchResponse, Bytes) {
        let header = |revision| pb::ResponseHeader {
            cluster_id: head.cluster_id,
            member_id: head.member_id,
            revision,
            raft_term: head.raft_term,
        };
        match self {
            Self::Events {
                revision,
                watch_id,
                fragment,
                events,
            } => {
                let fields = pb::WatchResponse {
                    watch_id,
                    fragment,
                    ..Default::default()
                };
                (header(revision), fields, events)
            }
            Self::Notice(notice) => {
                let fields = pb::WatchResponse {
                    watch_id: notice.watch_id,
                    created: notice.created,
                    canceled: notice.canceled,
                    compact_revision: notice.compact_revision,
                    cancel_reason: notice.cancel_reason.into_owned(),
                    ..Default::default()
                };
                (header(notice.revision), fields, Bytes::new())
            }
        }
    }
}

/// The cached encodings of one event.
#[derive(Clone, Default)]
pub struct Encodings {
    plain: Option<Bytes>,
    with_previous: Option<Bytes>,
}

impl Encodings {
    /// Returns the encoded event. With `prev_kv`, the first call reads the previous key-value pair
    /// from `view`.
    pub fn get(&mut self, view: &ReadView, event: &Event, prev_kv: bool) -> Result<Bytes, Fault> {
        let slot = if prev_kv && event.previous.is_some() {
            &mut self.with_previous
        } else {
            &mut self.plain
        };
        if let Some(bytes) = slot {
            return Ok(bytes.clone());
        }
        let prev_kv = if prev_kv { view.previous(event)? } else { None };
        Ok(slot.insert(encode_event(event, prev_kv)).clone())
    }
}

/// Events that are delivered together, with a cache of their encodings.
pub struct EventBatch<'a> {
    view: &'a ReadView,
    events: Vec<&'a Event>,
    encodings: Vec<Encodings>,
    fragment_bytes: usize,
}

impl<'a> EventBatch<'a> {
    /// A batch without any encodings yet. Previous key-value pairs are read from `view`. Responses
    /// for watches with `fragment` are split at `fragment_bytes`.
    pub fn new(view: &'a ReadView, events: Vec<&'a Event>, fragment_bytes: usize) -> Self {
        let encodings = vec![Encodings::default(); events.len()];
        Self::with_encodings(view, events, encodings, fragment_bytes)
    }

    /// Like [`EventBatch::new`], with the encodings that each event already has.
    pub fn with_encodings(
        view: &'a ReadView,
        events: Vec<&'a Event>,
        encodings: Vec<Encodings>,
        fragment_bytes: usize,
    ) -> Self {
        Self {
            view,
            events,
            encodings,
            fragment_bytes,
        }
    }

    /// All events. The other methods take `hits`, which are the indexes of matching events in this
    /// slice.
    pub fn events(&self) -> &[&'a Event] {
        &self.events
    }

    /// The position of the first hit whose event is at `revision` or later.
    pub fn first_from(&self, hits: &[u32], revision: i64) -> usize {
        hits.partition_point(|hit| self.events[*hit as usize].revision.main < revision)
    }

    /// Encodes the events in `hits`. The result is empty if the filters exclude all events. It has
    /// more than one part only for a watch with `fragment`.
    pub fn encode(&mut self, hits: &[u32], form: Form) -> Result<Payload, Fault> {
        let mut payload = Payload::default();
        let mut run: Vec<Bytes> = Vec::new();
        let mut run_bytes = FIELDS_BEFORE_EVENTS_BYTES;
        for hit in hits.iter().map(|hit| *hit as usize) {
            let is_delete = self.events[hit].is_delete();
            if (is_delete && form.skip_deletes) || (!is_delete && form.skip_puts) {
                continue;
            }
            let event = self.encodings[hit].get(self.view, self.events[hit], form.prev_kv)?;
            if form.fragment && !run.is_empty() && run_bytes + event.len() >= self.fragment_bytes {
                payload.parts.push(concatenate(&mut run));
                run_bytes = FIELDS_BEFORE_EVENTS_BYTES;
            }
            run_bytes += event.len();
            payload.events += 1;
            run.push(event);
        }
        if !run.is_empty() {
            payload.parts.push(concatenate(&mut run));
        }
        Ok(payload)
    }
}

/// Encoded events for one watcher. Other watchers may share the same bytes.
#[derive(Clone, Default)]
pub struct Payload {
    /// The event list of each response.
    pub parts: Vec<Bytes>,
    /// The number of events in all parts.
    pub events: u64,
}

fn encode_event(event: &Event, prev_kv: Option<mvccpb::KeyValue>) -> Bytes {
    let kind = if event.is_delete() {
        mvccpb::event::EventType::Delete
    } else {
        mvccpb::event::EventType::Put
    };
    let message = mvccpb::Event {
        r#type: kind.into(),
        kv: Some(event.key_value()),
        prev_kv,
    };
    let mut bytes = BytesMut::with_capacity(message.encoded_len() + 12);
    prost::encoding::message::encode(EVENTS_FIELD, &message, &mut bytes);
    bytes.freeze()
}

fn concatenate(run: &mut Vec<Bytes>) -> Bytes {
    if run.len() == 1 {
        return run.pop().expect("one event");
    }
    let mut bytes = BytesMut::with_capacity(run.iter().map(Bytes::len).sum());
    for event in run.drain(..) {
        bytes.put_slice(&event);
    }
    bytes.freeze()
}
