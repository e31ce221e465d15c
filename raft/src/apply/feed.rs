//! The feed: an ordered stream of applied changes. Its readers include the watch service and the
//! lease clock.
//!
//! The changes of each applied batch of entries form a *chunk*. A chunk stays in a ring buffer
//! until every reader has read it, or until the buffer is full. A reader that misses a chunk is
//! notified that it lags, and catches up from the MVCC history. The apply worker never waits for a
//! reader.
//!
//! Each chunk holds a view (point-in-time snapshot) of the store. While a view exists, the storage
//! engine can't free the rows that were deleted after it was taken. So the ring keeps chunks no
//! longer than necessary.

use super::changes::{ChangeBroadcast, ChangeReader};
use crate::proposals::Wakeups;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, VecDeque},
    future::poll_fn,
    sync::{Arc, OnceLock},
    task::{Context, Poll, Waker},
};
use sternpost_proto::internal::Login;
use sternpost_storage::{ReadView, RevisionEvents, StateChange};
use tokio::runtime::{Handle, Id as RuntimeId};

/// The number of chunks by which a slow reader may lag. At the highest write rates there is about
/// one chunk per millisecond, so the limit allows a lag of about a second.
const CHUNKS_MAX: usize = 1024;

/// The memory that is counted for each chunk and change.
const ITEM_OVERHEAD_BYTES: usize = 128;

/// One applied chunk. The store publishes the chunk's view before the chunk enters the feed, so
/// that a reader of the chunk can read the resulting state.
pub struct Published {
    /// Grows by one with each chunk.
    pub sequence: u64,
    /// Events by revision, in order; empty when no key changed.
    pub revisions: Vec<Arc<RevisionEvents>>,
    /// Non-key changes, in order.
    pub changes: Vec<StateChange>,
    /// The state after the chunk.
    pub view: Arc<ReadView>,
}

impl Published {
    fn bytes(&self) -> usize {
        let events: usize = self.revisions.iter().map(|it| it.bytes()).sum();
        events + (1 + self.changes.len()) * ITEM_OVERHEAD_BYTES
    }
}

/// Publishes applied chunks: a bounded ring that holds the newest of them.
#[derive(Clone)]
pub struct Feed {
    shared: Arc<FeedState>,
}

struct FeedState {
    ring: Mutex<Ring>,
    changes: ChangeBroadcast,
    logins: OnceLock<LoginListener>,
}

/// A callback that receives the raft index of a login's entry and the login itself.
type LoginListener = Box<dyn Fn(u64, &Login) + Send + Sync>;

struct Ring {
    /// The newest chunks; the last one has the sequence `next - 1`.
    chunks: VecDeque<Chunk>,
    bytes: usize,
    /// How many bytes of keys and values a slow reader may lag behind.
    bytes_max: usize,
    next: u64,
    /// The newest view of the state after chunk `next - 1`.
    view: Arc<ReadView>,
    /// The sequence that each reader needs next, by reader ID.
    readers: BTreeMap<u64, u64>,
    next_reader_id: u64,
    /// The readers that wait for a chunk, by reader ID, with the runtimes that they run on.
    waiting: BTreeMap<u64, (Option<RuntimeId>, Waker)>,
    /// The functions that readers have given to [`FeedReader::pass_if`], by reader ID.
    passes: BTreeMap<u64, Pass>,
    is_closed: bool,
}

struct Chunk {
    published: Arc<Published>,
    bytes: usize,
    /// Whether the events were too many for memory. Readers then get [`FeedItem::Lagged`].
    omits_events: bool,
}

/// Handles a chunk on behalf of a reader, or returns false.
type Pass = Box<dyn Fn(&Published) -> bool + Send>;

impl Ring {
    fn first(&self) -> u64 {
        self.next - self.chunks.len() as u64
    }

    /// Drops the chunks that every reader has taken, then the oldest ones above the limits.
    fn trim(&mut self) {
        let wanted = self.readers.values().copied().min().unwrap_or(self.next);
        while !self.chunks.is_empty() && (self.first() < wanted || self.exceeds_limits()) {
            if let Some(chunk) = self.chunks.pop_front() {
                self.bytes -= chunk.bytes;
            }
        }
    }

    /// Whether the ring exceeds its limits. A single chunk may exceed the byte limit.
    fn exceeds_limits(&self) -> bool {
        self.chunks.len() > CHUNKS_MAX || (self.bytes > self.bytes_max && self.chunks.len() > 1)
    }

    /// Moves the waiting readers past `chunk` if they don't need it. Returns the others.
    fn wakeups_for(&mut self, chunk: &Chunk) -> Wakeups {
        let (may_pass, chunk) = (!chunk.omits_events, &*chunk.published);
        let needs = |id: &u64, _: &mut _| {
            let passes = may_pass
                && self.readers.get(id) == Some(&chunk.sequence)
                && self.passes.get(id).is_some_and(|pass| pass(chunk));
            if passes {
                self.readers.insert(*id, chunk.sequence + 1);
            }
            !passes
        };
        let woken = self.waiting.extract_if(.., needs);
        woken.map(|(_, task)| task).collect()
    }

    fn take(&mut self, reader: u64) -> Option<FeedItem> {
        let wanted = self.readers.get(&reader).copied()?;
        let first = self.first();
        let (item, taken) = if wanted < first {
            (FeedItem::Lagged(self.view.clone()), self.next)
        } else {
            let chunk = self.chunks.get((wanted - first) as usize)?;
            let item = if chunk.omits_events {
                FeedItem::Lagged(chunk.published.view.clone())
            } else {
                FeedItem::Next(chunk.published.clone())
            };
            (item, wanted + 1)
        };
        self.readers.insert(reader, taken);
        self.trim();
        Some(item)
    }
}

impl Feed {
    /// An empty feed that starts after the state `view`, and holds up to `bytes_max` bytes.
    pub(crate) fn new(view: Arc<ReadView>, bytes_max: usize) -> Self {
        let ring = Ring {
            chunks: VecDeque::new(),
            bytes: 0,
            bytes_max,
            next: 0,
            view,
            readers: BTreeMap::new(),
            next_reader_id: 0,
            waiting: BTreeMap::new(),
            passes: BTreeMap::new(),
            is_closed: false,
        };
        Self {
            shared: Arc::new(FeedState {
                ring: Mutex::new(ring),
                changes: ChangeBroadcast::new(),
                logins: OnceLock::new(),
            }),
        }
    }

    /// Subscribes to non-key changes. A change that the newest view already contains when this
    /// method returns may or may not be delivered.
    pub fn changes(&self) -> ChangeReader {
        self.shared.changes.subscribe()
    }

    /// Calls `listener` for each login from now on, before the login's entry counts as applied. So
    /// a caller that has waited for the entry can rely on the login being registered. `listener`
    /// runs on the apply thread and must not block. Only the first listener is kept.
    pub fn on_login(&self, listener: impl Fn(u64, &Login) + Send + Sync + 'static) {
        // A second listener would be a programming error. It is ignored.
        let _ = self.shared.logins.set(Box::new(listener));
    }

    /// Passes a login to the listener.
    pub(crate) fn logged_in(&self, index: u64, login: &Login) {
        if let Some(listener) = self.shared.logins.get() {
            listener(index, login);
        }
    }

    /// Starts reading after the newest chunk. The returned view is the state just before the first
    /// item that `next` will return: there is no gap and no overlap.
    pub fn subscribe(&self) -> (Arc<ReadView>, FeedReader) {
        let mut ring = self.shared.ring.lock();
        let id = ring.next_reader_id;
        ring.next_reader_id += 1;
        let next = ring.next;
        ring.readers.insert(id, next);
        let reader = FeedReader {
            id,
            shared: self.shared.clone(),
        };
        (ring.view.clone(), reader)
    }

    /// Publishes a chunk whose view is already available to readers. The readers that wait for it
    /// are woken when the result is dropped. `revisions` is `None` if only the history has all events.
    pub(crate) fn publish(
        &self,
        revisions: Option<Vec<Arc<RevisionEvents>>>,
        changes: Vec<StateChange>,
        view: Arc<ReadView>,
    ) -> Wakeups {
        let index = view.applied().map_or(0, |mark| mark.index);
        self.shared.changes.send(&changes, index);
        let mut ring = self.shared.ring.lock();
        let omits_events = revisions.is_none();
        let published = Arc::new(Published {
            sequence: ring.next,
            revisions: revisions.unwrap_or_default(),
            changes,
            view: view.clone(),
        });
        let chunk = Chunk {
            bytes: published.bytes(),
            published,
            omits_events,
        };
        let wakeups = ring.wakeups_for(&chunk);
        ring.bytes += chunk.bytes;
        ring.chunks.push_back(chunk);
        ring.next += 1;
        ring.view = view;
        ring.trim();
        wakeups
    }

    /// Publishes an empty chunk with `view`, which is a newer view of the unchanged state. This
    /// makes readers release the older view that they hold.
    pub(crate) fn publish_view(&self, view: Arc<ReadView>) {
        drop(self.publish(Some(Vec::new()), Vec::new(), view));
    }

    /// Drops the chunks that slow readers have not taken, together with their views. Those readers
    /// then get `FeedItem::Lagged`.
    pub(crate) fn forget(&self) {
        let mut ring = self.shared.ring.lock();
        ring.chunks.clear();
        ring.bytes = 0;
        wake_readers(ring);
    }

    /// Continues with `view` after a snapshot has replaced the state. The changes in between are
    /// unknown, so all readers lag.
    pub(crate) fn skip_to(&self, view: Arc<ReadView>) {
        self.shared.changes.skip();
        let mut ring = self.shared.ring.lock();
        ring.chunks.clear();
        ring.bytes = 0;
        // Skip a sequence number, so that every reader sees that it has lagged.
        ring.next += 1;
        ring.view = view;
        wake_readers(ring);
    }

    /// Replaces the view without publishing a chunk. `view` is a newer view of the same state.
    pub(crate) fn refresh(&self, view: Arc<ReadView>) {
        self.shared.ring.lock().view = view;
    }

    /// The memory of the chunks that readers have not taken yet.
    pub(crate) fn bytes(&self) -> usize {
        self.shared.ring.lock().bytes
    }

    /// Changes the limit for [`Self::bytes`], starting with the next chunk.
    pub(crate) fn limit(&self, bytes_max: usize) {
        self.shared.ring.lock().bytes_max = bytes_max;
    }

    /// Ends the feed. Readers get the remaining chunks, then `None`.
    pub(crate) fn close(&self) {
        self.shared.changes.close();
        let mut ring = self.shared.ring.lock();
        ring.is_closed = true;
        wake_readers(ring);
    }
}

/// Unlocks the ring, then wakes the readers that wait.
fn wake_readers(mut ring: MutexGuard<'_, Ring>) {
    let wakeups: Wakeups = std::mem::take(&mut ring.waiting).into_values().collect();
    drop(ring);
    drop(wakeups);
}

/// One reader of the feed. The apply worker never waits for a reader.
pub struct FeedReader {
    id: u64,
    shared: Arc<FeedState>,
}

/// An item that a [`FeedReader`] returns.
pub enum FeedItem {
    /// The next chunk.
    Next(Arc<Published>),
    /// The reader has missed chunks, a chunk had too many events for memory, or a snapshot has
    /// replaced the state. The feed continues with the changes after this view. The reader must get
    /// the changes up to the view from the history.
    Lagged(Arc<ReadView>),
}

impl FeedReader {
    /// While this reader waits for a chunk, the chunk is first offered to `pass`. If that returns
    /// true, the reader is not woken and never gets the chunk. `pass` runs on the thread that
    /// applies entries, so it must be quick and must not block.
    pub fn pass_if(&mut self, pass: impl Fn(&Published) -> bool + Send + 'static) {
        let mut ring = self.shared.ring.lock();
        ring.passes.insert(self.id, Box::new(pass));
    }

    /// Waits for the next item; `None` once the node has stopped. Cancel-safe.
    pub async fn next(&mut self) -> Option<FeedItem> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    fn poll_next(&self, cx: &Context<'_>) -> Poll<Option<FeedItem>> {
        let mut ring = self.shared.ring.lock();
        let item = ring.take(self.id);
        if item.is_some() || ring.is_closed {
            return Poll::Ready(item);
        }
        let runtime = Handle::try_current().ok().map(|runtime| runtime.id());
        ring.waiting.insert(self.id, (runtime, cx.waker().clone()));
        Poll::Pending
    }

    /// Returns the next item if there is one already.
    pub fn try_next(&mut self) -> Option<FeedItem> {
        self.shared.ring.lock().take(self.id)
    }
}

impl Drop for FeedReader {
    fn drop(&mut self) {
        let mut ring = self.shared.ring.lock();
        ring.readers.remove(&self.id);
        ring.waiting.remove(&self.id);
        ring.passes.remove(&self.id);
        ring.trim();
    }
}
