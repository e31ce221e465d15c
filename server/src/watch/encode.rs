//! Encodes events as protobuf, once for each form that watchers request (a combination of
//! `prev_kv`, filters and `fragment`).
//!
//! The events are the last field of a `WatchResponse`, and protobuf encodes a list as a sequence of
//! its items. So each event is encoded once as an item of that list, and all watchers that
//! requested the same form share the bytes. A response consists of a short header and a copy of
//! these bytes.

use super::{registry::Form, response::FIELDS_BYTES};
use bytes::{BufMut, Bytes, BytesMut};
use prost::Message as _;
use sternpost_proto::mvccpb;
use sternpost_storage::{Event, Fault, ReadView};

/// The number of the field `events` in a `WatchResponse`.
const EVENTS_FIELD: u32 = 11;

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
    /// `encodings` has an item for each event. Missing previous key-value pairs are read from `view`.
    /// Responses for watches with `fragment` are split at `fragment_bytes`.
    pub fn new(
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
        let mut run_bytes = FIELDS_BYTES;
        for hit in hits.iter().map(|hit| *hit as usize) {
            let is_delete = self.events[hit].is_delete();
            if (is_delete && form.skip_deletes) || (!is_delete && form.skip_puts) {
                continue;
            }
            let event = self.encodings[hit].get(self.view, self.events[hit], form.prev_kv)?;
            if form.fragment && !run.is_empty() && run_bytes + event.len() >= self.fragment_bytes {
                payload.parts.push(concatenate(&mut run));
                run_bytes = FIELDS_BYTES;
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
