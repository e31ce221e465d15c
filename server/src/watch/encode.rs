//! Encodes events as protobuf, once for each form that watchers request (a combination of
//! `prev_kv`, filters and `fragment`).
//!
//! The events are the last field of a `WatchResponse`, and protobuf encodes a list as a sequence of
//! its items. So each event is encoded once as an item of that list, and all watchers that
//! requested the same form share the bytes. A response consists of a short header and a copy of
//! these bytes.

use super::{
    limits::Limits,
    memory::{QueueCharge, QueueMemory},
    registry::Form,
    response::FIELDS_BYTES,
};
use bytes::{BufMut, Bytes, BytesMut};
use prost::Message as _;
use std::sync::Arc;
use sternpost_proto::mvccpb;
use sternpost_storage::{Event, ReadView};

/// The number of the field `events` in a `WatchResponse`.
const EVENTS_FIELD: u32 = 11;

/// The approximate memory of a [`Part`], without its events.
pub const PART_BYTES: usize = 160;

/// Why an event can't be encoded with its previous value.
#[derive(Clone, Copy, Debug)]
pub enum MissingPrevious {
    /// The value has not been read.
    Unread,
    /// The read has failed.
    Failed,
}

/// The cached encodings of one event.
#[derive(Clone, Default)]
pub struct Encodings {
    plain: Option<Bytes>,
    with_previous: Option<Result<Bytes, MissingPrevious>>,
}

impl Encodings {
    /// Encodes an event with its previous value, which may have to be read from disk.
    pub fn read(view: &ReadView, event: &Event) -> Self {
        let previous = view.previous(event).map_err(|fault| {
            tracing::error!(%fault, "a previous value can't be read; closing the watch streams that need it");
            MissingPrevious::Failed
        });
        Self {
            plain: None,
            with_previous: Some(previous.map(|previous| encode_event(event, previous))),
        }
    }

    /// The size of the event with its previous value, or 0 if that is missing.
    pub fn bytes(&self) -> usize {
        let encoded = self.with_previous.iter().flatten();
        encoded.map(Bytes::len).sum()
    }

    /// The encoded event, with or without its previous value.
    pub fn get(&mut self, event: &Event, prev_kv: bool) -> Result<Bytes, MissingPrevious> {
        if prev_kv && event.previous.is_some() {
            let encoded = self.with_previous.clone();
            return encoded.unwrap_or(Err(MissingPrevious::Unread));
        }
        let plain = self.plain.get_or_insert_with(|| encode_event(event, None));
        Ok(plain.clone())
    }
}

/// Events that are delivered together, with a cache of their encodings. A batch has no access to the
/// store, because it is used on an RPC thread.
pub struct EventBatch<'a> {
    events: Vec<&'a Event>,
    encodings: Vec<Encodings>,
    last_revision: i64,
}

impl<'a> EventBatch<'a> {
    /// `encodings` has an item for each event. The batch has all events up to `last_revision`.
    pub fn new(events: Vec<&'a Event>, encodings: Vec<Encodings>, last_revision: i64) -> Self {
        Self {
            events,
            encodings,
            last_revision,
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

    /// Encodes the events in `hits`. The result is empty if the filters exclude all events.
    ///
    /// Clients resume after the revision in a header. So only the last response has the batch's last
    /// revision, and each of the others has the revision of its last event.
    pub fn encode(
        &mut self,
        hits: &[u32],
        form: Form,
        limits: &Limits,
        memory: &QueueMemory,
    ) -> Result<Payload, MissingPrevious> {
        let events = self.encode_each(hits, form)?;
        let mut payload = Payload::new();
        let mut rest = events.as_slice();
        while !rest.is_empty() {
            let mut response;
            (response, rest) = rest.split_at(count_fitting(revisions(rest), limits.merged_bytes));
            let header_revision = match rest {
                [] => self.last_revision,
                _ => response[response.len() - 1].revision,
            };
            while !response.is_empty() {
                let count = if form.fragment {
                    count_fitting(response.chunks(1), limits.fragment_bytes)
                } else {
                    response.len()
                };
                let run;
                (run, response) = response.split_at(count);
                let (encoded, charge) = memory.charge_events(concatenate(run), PART_BYTES);
                payload.push(Arc::new(Part {
                    first_revision: run[0].revision,
                    header_revision,
                    fragment: !response.is_empty(),
                    events: run.len() as u64,
                    revisions: revisions(run).count() as u64,
                    _charge: charge,
                    encoded,
                }));
            }
        }
        Ok(payload)
    }

    /// Encodes each event in `hits` that passes the filters.
    fn encode_each(
        &mut self,
        hits: &[u32],
        form: Form,
    ) -> Result<Vec<EncodedEvent>, MissingPrevious> {
        let mut encoded = Vec::with_capacity(hits.len());
        for hit in hits.iter().map(|hit| *hit as usize) {
            let event = self.events[hit];
            if !form.includes(event) {
                continue;
            }
            encoded.push(EncodedEvent {
                revision: event.revision.main,
                bytes: self.encodings[hit].get(event, form.prev_kv)?,
            });
        }
        Ok(encoded)
    }
}

/// The messages with one watcher's events of a batch. Other watchers may share them.
pub type Payload = Vec<Arc<Part>>;

/// One message with events, for any watch that wants them.
pub struct Part {
    /// The revision of the first event.
    pub first_revision: i64,
    /// The field `header.revision`.
    pub header_revision: i64,
    /// Whether the next message continues this response.
    pub fragment: bool,
    /// The encoded list of events.
    pub encoded: Bytes,
    /// The number of events.
    pub events: u64,
    /// The number of revisions.
    pub revisions: u64,
    /// The memory of the part.
    pub _charge: QueueCharge,
}

struct EncodedEvent {
    revision: i64,
    bytes: Bytes,
}

fn revisions(events: &[EncodedEvent]) -> impl Iterator<Item = &[EncodedEvent]> {
    events.chunk_by(|one, next| one.revision == next.revision)
}

fn size(events: &[EncodedEvent]) -> usize {
    events.iter().map(|event| event.bytes.len()).sum()
}

/// The number of events in the leading groups that fit into a message below `bytes_max`. The first
/// group always counts.
fn count_fitting<'e>(groups: impl Iterator<Item = &'e [EncodedEvent]>, bytes_max: usize) -> usize {
    let (mut count, mut bytes) = (0, FIELDS_BYTES);
    for group in groups {
        bytes += size(group);
        if count > 0 && bytes >= bytes_max {
            break;
        }
        count += group.len();
    }
    count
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

fn concatenate(run: &[EncodedEvent]) -> Bytes {
    if let [only] = run {
        return only.bytes.clone();
    }
    let mut bytes = BytesMut::with_capacity(size(run));
    for event in run {
        bytes.put_slice(&event.bytes);
    }
    bytes.freeze()
}
