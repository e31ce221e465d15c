//! Serves a revision whose events, or their previous values, are too large for a turn (ADR 0046).
//!
//! The events are read from the history in parts, and are encoded straight into one buffer. A member
//! builds one such response at a time, in memory from its pool, and all hubs share the result.
//!
//! A turn never waits for that memory, which only a client may be able to release. It returns a
//! [`Demand`], for which the hub waits beside its turns.

use super::{
    encode::{Encodings, PART_BYTES, Part, Payload},
    memory::QueueMemory,
    previous::{self, PreviousLimits},
    read_thread::ReadThread,
    registry::{Form, Selector},
    response::FIELDS_BYTES,
};
use crate::memory::ResponseMemory;
use bytes::Bytes;
use std::{
    collections::HashMap,
    ops::{ControlFlow, RangeInclusive},
    sync::{Arc, Weak},
    time::Duration,
};
use sternpost_metrics::AdmissionEvent;
use sternpost_storage::{Event, Fault, ReadError, ReadView};
use tokio::{sync::Mutex, time::sleep};

/// The memory of the events that are read at once.
const READ_BYTES: usize = 1 << 20;
/// Smaller responses are not worth sharing between hubs.
pub const SHARED_BYTES_MIN: usize = 256 << 10;
/// Memory counts as short while a response waits for it. So after a wait in vain, the next one begins
/// this much later.
const WAIT_PAUSE: Duration = Duration::from_secs(10);

/// The watchers that get the same response.
pub type Audience = (Selector, Form);
/// The outcome for each audience.
pub type Outcomes = HashMap<Audience, Outcome>;
/// The sub-revisions of the first and the last event of an audience.
pub type Subs = RangeInclusive<i64>;

/// The result of building an audience's response.
pub enum Outcome {
    /// The messages. There are none if the audience has no events.
    Ready(Payload),
    /// The pool has no room for the response now.
    Postponed(Arc<Demand>),
    /// The pool can never hold the response.
    TooLarge,
}

/// A response that waits for memory. It keeps no state of the store in use.
pub struct Demand {
    /// The revision of its events.
    pub revision: i64,
    /// Its watchers.
    pub audience: Audience,
    subs: Subs,
    bytes: usize,
}

/// A revision, and the state that it is read from.
#[derive(Clone)]
pub struct LargeRevision {
    /// The state.
    pub view: Arc<ReadView>,
    /// The revision.
    pub revision: i64,
    /// The limits for reading previous values.
    pub previous: PreviousLimits,
}

impl LargeRevision {
    /// Finds the events of all audiences in one pass. `None` if their keys have none.
    pub fn locate(
        &self,
        audiences: Vec<Audience>,
    ) -> Result<Vec<(Audience, Option<Subs>)>, ReadError> {
        let mut found: Vec<(Audience, Option<Subs>)> =
            audiences.into_iter().map(|it| (it, None)).collect();
        self.each_part(0..=i64::MAX, |events| {
            let key = |index: u32| &events[index as usize].key[..];
            let mut by_key: Vec<u32> = (0..).take(events.len()).collect();
            by_key.sort_by_key(|index| key(*index));
            for ((selector, _), subs) in &mut found {
                let hits = &by_key[selector.positions(&by_key, key)];
                if let (Some(first), Some(last)) = (hits.iter().min(), hits.iter().max()) {
                    let [first, last] = [first, last].map(|it| events[*it as usize].revision.sub);
                    *subs = Some(subs.as_ref().map_or(first, |it| *it.start())..=last);
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(found)
    }

    /// The size of an audience's events. Stops counting above `bytes_max`.
    fn measure(
        &self,
        audience: &Audience,
        subs: Subs,
        bytes_max: usize,
    ) -> Result<usize, ReadError> {
        let mut bytes = 0;
        self.each_encoded(audience, subs, |event| {
            bytes += event.len();
            match bytes > bytes_max {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        })?;
        Ok(bytes)
    }

    /// Encodes an audience's events, which have the size `bytes`, as messages below `message_bytes`.
    fn encode(
        &self,
        audience: &Audience,
        subs: Subs,
        bytes: usize,
        message_bytes: usize,
    ) -> Result<Encoded, ReadError> {
        let (mut buffer, mut messages) = (Vec::with_capacity(bytes), Vec::<Message>::new());
        self.each_encoded(audience, subs, |event| {
            buffer.extend_from_slice(event);
            match messages.last_mut() {
                Some(last) if FIELDS_BYTES + last.bytes + event.len() < message_bytes => {
                    last.bytes += event.len();
                    last.events += 1;
                }
                _ => messages.push(Message {
                    bytes: event.len(),
                    events: 1,
                }),
            }
            ControlFlow::Continue(())
        })?;
        let bytes = buffer.into();
        Ok(Encoded { bytes, messages })
    }

    fn each_encoded(
        &self,
        (selector, form): &Audience,
        subs: Subs,
        mut visit: impl FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.each_part(subs, |events| {
            let hits = events.iter();
            let hits = hits.filter(|it| selector.contains(&it.key) && form.includes(it));
            let lookups: Vec<_> = hits.map(|event| (&*self.view, event)).collect();
            let mut rest = &lookups[..];
            while !rest.is_empty() {
                let read = match form.prev_kv {
                    true => previous::read(rest, self.previous),
                    false => vec![Encodings::default(); rest.len()],
                };
                let done;
                (done, rest) = rest.split_at(read.len());
                for ((_, event), mut encodings) in done.iter().zip(read) {
                    let encoded = encodings.get(event, form.prev_kv);
                    let unread = |_| Fault::Backend("a previous value can't be read".to_owned());
                    if visit(&encoded.map_err(unread)?).is_break() {
                        return Ok(ControlFlow::Break(()));
                    }
                }
            }
            Ok(ControlFlow::Continue(()))
        })
    }

    fn each_part(
        &self,
        mut subs: Subs,
        mut visit: impl FnMut(&[Event]) -> Result<ControlFlow<()>, Fault>,
    ) -> Result<(), ReadError> {
        loop {
            let events = (self.view).revision_part(self.revision, subs.clone(), READ_BYTES)?;
            match events.last() {
                Some(last) if visit(&events)?.is_continue() => {
                    subs = last.revision.sub + 1..=*subs.end();
                }
                _ => return Ok(()),
            }
        }
    }
}

/// The events of one audience.
struct Encoded {
    bytes: Bytes,
    /// Several if the response has fragments.
    messages: Vec<Message>,
}

struct Message {
    bytes: usize,
    events: u64,
}

/// Keeps a response available to other hubs for as long as any stream is sending it.
struct Shared(Arc<Encoded>);

impl AsRef<[u8]> for Shared {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

/// Builds the large responses of all hubs.
pub struct LargeResponses {
    memory: QueueMemory,
    fragment_bytes: usize,
    /// By revision and audience. The lock is held while a response is built.
    built: Mutex<HashMap<(i64, Audience), Weak<Encoded>>>,
    /// Held from the wait for a response's memory until it is built, so that the next hub can share it.
    waiting: Mutex<()>,
}

impl LargeResponses {
    /// `fragment_bytes` is the size at which responses are split, for watches with `fragment`.
    pub fn new(memory: QueueMemory, fragment_bytes: usize) -> Self {
        Self {
            memory,
            fragment_bytes,
            built: Mutex::default(),
            waiting: Mutex::default(),
        }
    }

    /// Builds or shares an audience's response, without waiting for memory.
    pub async fn get(
        &self,
        reader: &mut ReadThread,
        large: &LargeRevision,
        audience: &Audience,
        subs: Subs,
    ) -> Result<Outcome, ReadError> {
        let memory = self.memory.response();
        self.build(reader, large, (audience, subs), memory).await
    }

    /// Waits for the memory of a response, and builds it from the state that `source` then returns.
    /// `None` if the wait or a read has failed.
    pub async fn get_postponed(
        &self,
        demand: &Demand,
        source: impl FnOnce() -> LargeRevision,
    ) -> Option<Outcome> {
        let _waiting = self.waiting.lock().await;
        let key = (demand.revision, demand.audience.clone());
        if let Some(encoded) = self.built.lock().await.get(&key).and_then(Weak::upgrade) {
            return Some(Outcome::Ready(self.payload(demand.revision, &encoded)));
        }
        let Ok(memory) = self.memory.reserve(demand.bytes).await else {
            sleep(WAIT_PAUSE).await;
            return None;
        };
        let (mut reader, large) = (ReadThread::default(), source());
        let events = (&demand.audience, demand.subs.clone());
        self.build(&mut reader, &large, events, memory).await.ok()
    }

    async fn build(
        &self,
        reader: &mut ReadThread,
        large: &LargeRevision,
        (audience, subs): (&Audience, Subs),
        mut memory: ResponseMemory,
    ) -> Result<Outcome, ReadError> {
        let mut built = self.built.lock().await;
        built.retain(|_, encoded| encoded.strong_count() > 0);
        let (revision, key) = (large.revision, (large.revision, audience.clone()));
        if let Some(encoded) = built.get(&key).and_then(Weak::upgrade) {
            return Ok(Outcome::Ready(self.payload(revision, &encoded)));
        }
        let bytes_max = self.memory.response_max();
        let (source, wanted, part) = (large.clone(), audience.clone(), subs.clone());
        let measure = move || source.measure(&wanted, part, bytes_max);
        let bytes = reader.run(measure).await?;
        if bytes > bytes_max {
            AdmissionEvent::ResponseRefused.count();
            return Ok(Outcome::TooLarge);
        }
        let (source, audience) = (large.clone(), audience.clone());
        if !memory.try_grow(bytes) {
            return Ok(Outcome::Postponed(Arc::new(Demand {
                revision,
                audience,
                subs,
                bytes,
            })));
        }
        let message_bytes = match audience.1.fragment {
            true => self.fragment_bytes,
            false => usize::MAX,
        };
        let encode = move || source.encode(&audience, subs, bytes, message_bytes);
        let mut encoded = reader.run(encode).await?;
        memory.attach(std::slice::from_mut(&mut encoded.bytes));
        let encoded = Arc::new(encoded);
        if bytes >= SHARED_BYTES_MIN {
            built.insert(key, Arc::downgrade(&encoded));
        }
        Ok(Outcome::Ready(self.payload(revision, &encoded)))
    }

    fn payload(&self, revision: i64, encoded: &Arc<Encoded>) -> Payload {
        let mut rest = Bytes::from_owner(Shared(encoded.clone()));
        let part = |message: &Message| {
            let encoded = rest.split_to(message.bytes);
            Arc::new(Part {
                first_revision: revision,
                header_revision: revision,
                fragment: !rest.is_empty(),
                encoded,
                events: message.events,
                revisions: 1,
                _charge: self.memory.charge_attached(message.bytes, PART_BYTES),
            })
        };
        encoded.messages.iter().map(part).collect()
    }
}
