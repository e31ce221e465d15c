//! Serves a revision whose events, or their previous values, are too large for a turn (ADR 0046).
//!
//! One pass over the revision *locates* the events of all watchers that need it. Those that have none
//! move on at once. The others wait in a line of their own, so they delay no turn. If the revision is
//! one deletion, the watchers outside of its first and last key don't even wait for that pass.
//!
//! The hub then reads a part of the revision, from the first event of the next watcher in that line.
//! Like a turn, the part serves every watcher whose events it has completely.
//!
//! If a watcher's events exceed a part, they are encoded straight into one buffer. A member builds one
//! such response at a time, in memory from its pool, and all hubs share the result. The buffer grows
//! only while most of the pool is unused. Otherwise the pass just measures, and a second one encodes.
//!
//! The line never waits for that memory, which only a client may be able to release. The response
//! becomes a [`Demand`], for which the hub waits separately.

use super::{
    encode::{Encodings, PART_BYTES, Part, Payload},
    intervals::Intervals,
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
pub const READ_BYTES: usize = 1 << 20;
/// Smaller responses are not worth sharing between hubs.
const SHARED_BYTES_MIN: usize = 256 << 10;
/// Memory counts as short while a response waits for it. So after a wait in vain, the next one begins
/// this much later.
const WAIT_PAUSE: Duration = Duration::from_secs(10);

/// The watchers that get the same response.
pub type Audience = (Selector, Form);
/// The sub-revisions of a first and a last event.
pub type Subs = RangeInclusive<i64>;
/// Where the events of these keys are in a revision. `None` if they have none.
pub type Locations = HashMap<Selector, Option<Subs>>;

/// An audience's events in a large revision.
#[derive(Clone, PartialEq, Eq)]
pub struct Share {
    /// The revision.
    pub revision: i64,
    /// The watchers.
    pub audience: Audience,
    /// The first and the last event.
    pub subs: Subs,
}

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
    /// Its events.
    pub share: Share,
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
    /// Finds the events of all these keys in one pass.
    pub fn locate(&self, selectors: Vec<Selector>) -> Result<Locations, ReadError> {
        let mut found: Locations = selectors.into_iter().map(|it| (it, None)).collect();
        let (mut index, mut ranges) = (Intervals::default(), Vec::new());
        for selector in found.keys() {
            if let Selector::Range(start, end) = selector {
                index.insert(start.clone(), end.clone(), ranges.len() as u32);
                ranges.push((selector.clone(), None));
            }
        }
        self.each_part(0..=i64::MAX, |events| {
            for Event { key, revision, .. } in events {
                let extend = |subs: &mut Option<Subs>| {
                    *subs =
                        Some(subs.as_ref().map_or(revision.sub, |it| *it.start())..=revision.sub);
                };
                if let Some(subs) = found.get_mut(&Selector::Key(key.clone())) {
                    extend(subs);
                }
                index.for_each_containing(key, &mut |at| extend(&mut ranges[at as usize].1));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        found.extend(ranges);
        Ok(found)
    }

    /// Measures a share, and encodes it as messages below `message_bytes`. Only the first `reserved`
    /// bytes are certain to have memory. Stops above the size of the largest response.
    pub fn encode(
        &self,
        share: &Share,
        message_bytes: usize,
        reserved: usize,
        memory: &QueueMemory,
    ) -> Result<Pass, ReadError> {
        let (mut bytes, bytes_max, mut spare) = (0, memory.response_max(), None);
        let (mut buffer, mut messages) =
            (Some(Vec::with_capacity(reserved)), Vec::<Message>::new());
        self.each_encoded(&share.audience, share.subs.clone(), |event| {
            bytes += event.len();
            if let Some(full) = buffer.as_mut().filter(|it| it.capacity() < bytes) {
                let larger = memory.spare(2 * bytes);
                match larger {
                    Some(_) => full.reserve_exact(2 * bytes - full.len()),
                    None => buffer = None,
                }
                spare = larger;
            }
            if let Some(buffer) = &mut buffer {
                buffer.extend_from_slice(event);
            }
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
            if bytes > bytes_max {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        let encoded = buffer.map(|buffer| Encoded {
            bytes: buffer.into_boxed_slice().into(),
            messages,
        });
        Ok(Pass {
            bytes,
            encoded,
            _spare: spare,
        })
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
                let read = if form.prev_kv {
                    previous::read(rest, self.previous)
                } else {
                    vec![Encodings::default(); rest.len()]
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

/// The result of [`LargeRevision::encode`].
pub struct Pass {
    /// The size of the events.
    pub bytes: usize,
    /// `None` if they have outgrown the memory.
    pub encoded: Option<Encoded>,
    _spare: Option<ResponseMemory>,
}

/// The events of one audience.
pub struct Encoded {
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
        share: &Share,
    ) -> Result<Outcome, ReadError> {
        let memory = self.memory.response();
        self.build(reader, large, share, memory).await
    }

    /// Waits for the memory of a response, and builds it from the state that `source` then returns.
    /// `None` if the wait or a read has failed.
    pub async fn get_postponed(
        &self,
        demand: &Demand,
        source: impl FnOnce() -> LargeRevision,
    ) -> Option<Outcome> {
        let _waiting = self.waiting.lock().await;
        let key = (demand.share.revision, demand.share.audience.clone());
        if let Some(encoded) = self.built.lock().await.get(&key).and_then(Weak::upgrade) {
            return Some(Outcome::Ready(self.payload(key.0, &encoded)));
        }
        let Ok(memory) = self.memory.reserve(demand.bytes).await else {
            sleep(WAIT_PAUSE).await;
            return None;
        };
        let (mut reader, large) = (ReadThread::default(), source());
        self.build(&mut reader, &large, &demand.share, memory)
            .await
            .ok()
    }

    async fn build(
        &self,
        reader: &mut ReadThread,
        large: &LargeRevision,
        share: &Share,
        mut memory: ResponseMemory,
    ) -> Result<Outcome, ReadError> {
        let mut built = self.built.lock().await;
        built.retain(|_, encoded| encoded.strong_count() > 0);
        let (revision, key) = (large.revision, (large.revision, share.audience.clone()));
        if let Some(encoded) = built.get(&key).and_then(Weak::upgrade) {
            return Ok(Outcome::Ready(self.payload(revision, &encoded)));
        }
        let message_bytes = if share.audience.1.fragment {
            self.fragment_bytes
        } else {
            usize::MAX
        };
        let mut encoded = loop {
            let (source, wanted, pool) = (large.clone(), share.clone(), self.memory.clone());
            let reserved = memory.bytes();
            let encode = move || source.encode(&wanted, message_bytes, reserved, &pool);
            let pass = reader.run(encode).await?;
            if pass.bytes > self.memory.response_max() {
                AdmissionEvent::ResponseRefused.count();
                return Ok(Outcome::TooLarge);
            }
            if !memory.try_grow(pass.bytes) {
                let (share, bytes) = (share.clone(), pass.bytes);
                return Ok(Outcome::Postponed(Arc::new(Demand { share, bytes })));
            }
            if let Some(encoded) = pass.encoded {
                break encoded;
            }
        };
        memory.attach(std::slice::from_mut(&mut encoded.bytes));
        let encoded = Arc::new(encoded);
        if encoded.bytes.len() >= SHARED_BYTES_MIN {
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
