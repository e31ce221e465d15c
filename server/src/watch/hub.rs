//! A hub is a task that follows the feed of applied changes and serves watch streams. Each RPC
//! thread has one hub.
//!
//! A stream lives on the thread of its connection, and so does its hub. Events therefore don't have
//! to cross threads for each watcher. A small batch of changes that concerns none of a hub's
//! watchers doesn't wake the hub: the thread that applies the batch briefly takes the lock around
//! [`Delivery`], and moves the hub past it. That lock is never held across an await.
//!
//! Watchers that are behind take turns. In each turn, the hub reads one batch from the history, and
//! then the previous values that the watchers need. These reads run on a [`ReadThread`], never on the
//! hub's own thread. The previous values of new events and the parts of large revisions each have
//! another such thread, so that none of them delays the others. Only a few hubs read at a time, so
//! that their number doesn't multiply memory.

use super::{
    backlog::{Backlog, ReadAhead},
    delivery::{Counts, Delivery},
    large::{LargeResponses, LargeRevision},
    limits::Limits,
    memory::QueueMemory,
    previous::PreviousLimits,
    read_thread::ReadThread,
    session::End,
    turn::{HistoryTurn, TurnLimits},
};
use crate::memory::MemoryPool;
use parking_lot::Mutex;
use std::{collections::HashMap, future::pending, sync::Arc, time::Duration};
use sternpost_metrics::Metrics;
use sternpost_raft::{FeedItem, FeedReader, Leadership, RaftNode};
use sternpost_storage::{ReadError, ReadView};
use tokio::{
    runtime::{Handle, Id as RuntimeId},
    sync::{Notify, Semaphore, SemaphorePermit, watch::Receiver},
    task::yield_now,
    time::{Instant, sleep, sleep_until},
};

/// etcd has the same limit on the revisions of a response. The limits on bytes keep a turn short, and
/// a slow stream cheap.
const TURN_LIMITS: TurnLimits = TurnLimits {
    revisions: 1000,
    bytes: 1 << 20,
    previous: PREVIOUS_LIMITS,
};

const PREVIOUS_LIMITS: PreviousLimits = PreviousLimits {
    bytes: 3 << 20,
    threads: 4,
};

/// New events wait during a turn of fewer than this many revisions. Otherwise a watcher might never
/// catch up while there are writes.
const LAST_TURN_REVISIONS: i64 = 64;

/// While the feed has more items, the hub lets the connections of its thread run after this time.
const TIME_SLICE: Duration = Duration::from_millis(1);

/// The interval between two checks whether there is memory for a response or a turn.
const MEMORY_RETRY: Duration = Duration::from_millis(2);

/// While events are queued, the hub checks at this interval whether it has to evict them.
const EVICTION_INTERVAL: Duration = Duration::from_millis(50);

/// If there is no leader for this many election timeouts, streams that require a leader end.
const LEADERLESS_ELECTIONS_MAX: u32 = 3;

/// The options of a hub.
#[derive(Clone, Copy, Debug)]
pub struct HubOptions {
    /// The size at which responses are split, for watches with `fragment`.
    pub fragment_bytes: usize,
    /// The value of `--election-timeout`.
    pub election_timeout: Duration,
}

/// The hubs of a member, one for each thread.
pub struct Hubs {
    node: RaftNode,
    metrics: Metrics,
    options: HubOptions,
    shared: Arc<Shared>,
    by_runtime: Mutex<HashMap<RuntimeId, Arc<Hub>>>,
}

/// What all hubs share.
struct Shared {
    pool: Arc<MemoryPool>,
    memory: QueueMemory,
    large: LargeResponses,
}

impl Hubs {
    /// Creates an empty set of hubs. Each thread's hub starts on first use.
    pub fn new(
        node: RaftNode,
        metrics: Metrics,
        options: HubOptions,
        pool: &Arc<MemoryPool>,
    ) -> Self {
        let memory = QueueMemory::new(pool);
        let shared = Shared {
            pool: pool.clone(),
            large: LargeResponses::new(memory.clone(), options.fragment_bytes),
            memory,
        };
        Self {
            node,
            metrics,
            options,
            shared: Arc::new(shared),
            by_runtime: Mutex::default(),
        }
    }

    /// The hub of this thread's runtime. The first call starts it, and it runs until the node
    /// stops.
    pub fn current(&self) -> Arc<Hub> {
        let runtime = Handle::current();
        let mut hubs = self.by_runtime.lock();
        let hub = hubs.entry(runtime.id()).or_insert_with(|| {
            let hub = Arc::new(Hub::new(
                self.node.clone(),
                self.metrics.clone(),
                self.options,
                self.shared.clone(),
            ));
            runtime.spawn(hub.clone().run());
            hub
        });
        hub.clone()
    }
}

/// Serves the watch streams of one thread.
pub struct Hub {
    node: RaftNode,
    metrics: Metrics,
    options: HubOptions,
    shared: Arc<Shared>,
    state: Arc<Mutex<State>>,
    history_wanted: Notify,
    part_wanted: Notify,
    memory_wanted: Notify,
    /// Has one permit, which a short turn holds; see [`LAST_TURN_REVISIONS`].
    last_turn: Semaphore,
    blocked: Notify,
    events_queued: Notify,
}

/// The two lines of watchers that are catching up.
#[derive(Clone, Copy)]
enum Line {
    Turns,
    Parts,
}

struct State {
    delivery: Delivery,
    reported: Counts,
}

impl Hub {
    fn new(node: RaftNode, metrics: Metrics, options: HubOptions, shared: Arc<Shared>) -> Self {
        let state = State {
            delivery: Delivery::new(Limits::new(options.fragment_bytes), shared.memory.clone()),
            reported: Counts::default(),
        };
        Self {
            node,
            metrics,
            options,
            shared,
            state: Arc::new(Mutex::new(state)),
            history_wanted: Notify::new(),
            part_wanted: Notify::new(),
            memory_wanted: Notify::new(),
            last_turn: Semaphore::new(1),
            blocked: Notify::new(),
            events_queued: Notify::new(),
        }
    }

    /// The node whose changes are watched.
    pub fn node(&self) -> &RaftNode {
        &self.node
    }

    /// The metrics that this hub's streams update.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Runs `work` on the streams and their watchers. Then updates the metrics, and wakes the hub
    /// if it has something to do.
    pub fn with<T>(&self, work: impl FnOnce(&mut Delivery) -> T) -> T {
        let mut state = self.state.lock();
        let result = work(&mut state.delivery);
        self.report(&mut state);
        if state.delivery.wants_history() {
            self.history_wanted.notify_one();
        }
        if state.delivery.wants_part() {
            self.part_wanted.notify_one();
        }
        if state.delivery.next_demand().is_some() {
            self.memory_wanted.notify_one();
        }
        if state.delivery.has_blocked() {
            self.blocked.notify_one();
        }
        if state.reported.pending_events > 0 {
            self.events_queued.notify_one();
        }
        result
    }

    fn report(&self, state: &mut State) {
        let counts = state.delivery.counts();
        let before = std::mem::replace(&mut state.reported, counts);
        if before == counts {
            return;
        }
        let watch = &self.metrics.watch;
        watch
            .streams
            .add(counts.streams as i64 - before.streams as i64);
        watch
            .watchers
            .add(counts.watchers as i64 - before.watchers as i64);
        watch
            .slow_watchers
            .add(counts.slow_watchers as i64 - before.slow_watchers as i64);
        watch
            .pending_events
            .add(counts.pending_events as i64 - before.pending_events as i64);
        watch.events.inc_by(counts.events_ever - before.events_ever);
    }

    async fn run(self: Arc<Self>) {
        let (view, mut feed) = self.node.feed().subscribe();
        self.with(|delivery| delivery.skip_to(view.revision()));
        drop(view);
        let state = self.state.clone();
        feed.pass_if(move |published| {
            let state = state.try_lock();
            state.is_some_and(|mut state| state.delivery.try_pass(published))
        });
        tokio::select! {
            () = self.follow(feed) => self.with(|delivery| delivery.end_all(End::Stopped)),
            () = self.serve_history(Line::Turns) => {},
            () = self.serve_history(Line::Parts) => {},
            () = self.serve_postponed() => {},
            () = self.follow_leadership() => {},
            () = self.repeat(&self.blocked, MEMORY_RETRY, Delivery::unblock) => {},
            () = self.repeat(&self.events_queued, EVICTION_INTERVAL, Delivery::evict) => {},
        }
    }

    /// Runs `work` once per `interval`, as long as it is `wanted`. Never returns.
    async fn repeat(&self, wanted: &Notify, interval: Duration, work: fn(&mut Delivery)) {
        loop {
            wanted.notified().await;
            sleep(interval).await;
            self.with(work);
        }
    }

    /// Delivers the items of the feed until it ends.
    async fn follow(&self, mut feed: FeedReader) {
        let (mut backlog, mut reader) = (Backlog::default(), ReadThread::default());
        while let Some(item) = feed.next().await {
            backlog.push(item);
            let mut begun = Instant::now();
            while backlog.fill(|| feed.try_next()) {
                let _memory;
                (backlog, _memory) = self.read_ahead(backlog, &mut reader).await;
                while !backlog.is_empty() {
                    drop(self.last_turn.acquire().await);
                    if !backlog.deliver(|item, read_ahead| self.deliver(item, read_ahead)) {
                        break;
                    }
                    if begun.elapsed() > TIME_SLICE {
                        yield_now().await;
                        begun = Instant::now();
                    }
                }
            }
        }
    }

    /// Also returns a permit for the delivery, if that may take megabytes outside of the pool.
    async fn read_ahead(
        &self,
        mut backlog: Backlog,
        reader: &mut ReadThread,
    ) -> (Backlog, Option<SemaphorePermit<'_>>) {
        let wanted = self.with(|delivery| delivery.read_ahead_wanted(&backlog));
        if wanted.is_empty() && !backlog.is_large() {
            return (backlog, None);
        }
        let memory = self.shared.pool.deliveries.acquire().await.ok();
        let read = move || {
            backlog.read_previous(&wanted, PREVIOUS_LIMITS);
            backlog
        };
        (reader.run(read).await, memory)
    }

    /// Returns false if more previous values have to be read ahead.
    fn deliver(&self, item: &FeedItem, read_ahead: &mut ReadAhead) -> bool {
        self.with(|delivery| match item {
            FeedItem::Next(published) => {
                self.check_permissions(delivery, &published.view);
                delivery.publish(published, read_ahead)
            }
            FeedItem::Lagged(view) => {
                self.check_permissions(delivery, view);
                delivery.skip_to(view.revision());
                true
            }
        })
    }

    /// Cancels watches that are no longer permitted. This happens before events of `view` are
    /// delivered.
    fn check_permissions(&self, delivery: &mut Delivery, view: &ReadView) {
        delivery.check_permissions(view, || self.node.reads().view());
    }

    /// Reads the history whenever watchers wait in this line. Never returns.
    async fn serve_history(&self, line: Line) {
        let mut reader = ReadThread::default();
        let wanted = match line {
            Line::Turns => &self.history_wanted,
            Line::Parts => &self.part_wanted,
        };
        loop {
            wanted.notified().await;
            while self.with(|delivery| delivery.is_memory_exhausted()) {
                sleep(MEMORY_RETRY).await;
            }
            let served = match line {
                Line::Turns => self.take_turn(&mut reader).await,
                Line::Parts => self.take_part(&mut reader).await,
            };
            if let Err(error) = served {
                tracing::error!(%error, "watch history can't be read; closing the streams that need it");
                self.with(|delivery| delivery.end_catching_up(End::Fault));
            }
            // Many short turns in a row must not block the thread's connections.
            yield_now().await;
        }
    }

    async fn take_turn(&self, reader: &mut ReadThread) -> Result<(), ReadError> {
        // First, because a delivery holds its own such permit while it waits for `last_turn`.
        let _memory = self.shared.pool.turns.acquire().await;
        let permit = self.last_turn.acquire().await;
        let view = self.node.reads().view();
        let Some(from) = self.with(|delivery| {
            delivery.cancel_compacted(view.compact_revision());
            delivery.next_turn()
        }) else {
            return Ok(());
        };
        let permit = (view.revision() - from < LAST_TURN_REVISIONS).then_some(permit);
        if self.skip_quiet(reader, &view, from).await? {
            return Ok(());
        }
        if view.begins_with_large_deletion(from) {
            self.serve_outside(reader, &view, from).await?;
        }
        let read = move || HistoryTurn::read(view, from, TURN_LIMITS);
        let turn = self.read_turn(reader, read).await?;
        if !turn.is_too_large {
            self.after_reading(&turn.view, |delivery| delivery.catch_up(&turn));
            return Ok(());
        }
        let view = turn.view.clone();
        drop((permit, turn));
        let selectors = self.with(|delivery| delivery.unlocated(from));
        if !selectors.is_empty() {
            let large = large_revision(view.clone(), from);
            let locations = reader.run(move || large.locate(selectors)).await?;
            self.after_reading(&view, |delivery| delivery.locate(from, &locations));
        }
        Ok(())
    }

    /// Gives the watchers that a large deletion can't concern a turn after it, before it is read.
    async fn serve_outside(
        &self,
        reader: &mut ReadThread,
        view: &Arc<ReadView>,
        revision: i64,
    ) -> Result<(), ReadError> {
        let source = view.clone();
        let Some(keys) = reader.run(move || source.deleted_keys(revision)).await? else {
            return Ok(());
        };
        if self.after_reading(view, |delivery| delivery.pass_outside(revision, &keys)) {
            let source = view.clone();
            let read = move || HistoryTurn::read(source, revision + 1, TURN_LIMITS);
            let turn = self.read_turn(reader, read).await?;
            self.after_reading(view, |delivery| delivery.catch_up(&turn));
        }
        Ok(())
    }

    /// Serves the next watcher of a large revision, and all whose events are in the same part.
    async fn take_part(&self, reader: &mut ReadThread) -> Result<(), ReadError> {
        let memory = self.shared.pool.turns.acquire().await;
        let view = self.node.reads().view();
        let Some(share) = self.with(|delivery| {
            delivery.cancel_compacted(view.compact_revision());
            delivery.next_share()
        }) else {
            return Ok(());
        };
        let (source, first) = (view.clone(), share.clone());
        let read = move || HistoryTurn::read_part(source, &first, TURN_LIMITS);
        let turn = self.read_turn(reader, read).await?;
        self.after_reading(&view, |delivery| delivery.catch_up(&turn));
        if !turn.covers(&share) {
            drop((memory, turn));
            let large = large_revision(view, share.revision);
            let outcome = self.shared.large.get(reader, &large, &share).await?;
            self.after_reading(&large.view, |it| it.catch_up_large(&share, &outcome));
        }
        Ok(())
    }

    /// Reads events, and then the previous values that watchers need.
    async fn read_turn(
        &self,
        reader: &mut ReadThread,
        read: impl FnOnce() -> Result<HistoryTurn, ReadError> + Send + 'static,
    ) -> Result<HistoryTurn, ReadError> {
        let mut turn = reader.run(read).await?;
        let wanted = self.with(|delivery| delivery.previous_wanted(&turn));
        if wanted.is_empty() {
            return Ok(turn);
        }
        let read = move || {
            turn.read_previous(&wanted);
            turn
        };
        Ok(reader.run(read).await)
    }

    /// Permissions may have changed, and revisions may have been compacted, during reads of `view`.
    fn after_reading<T>(&self, view: &ReadView, deliver: impl FnOnce(&mut Delivery) -> T) -> T {
        let compacted = self.node.reads().view().compact_revision();
        self.with(|delivery| {
            self.check_permissions(delivery, view);
            delivery.cancel_compacted(compacted);
            deliver(delivery)
        })
    }

    /// Serves the watchers whose large responses wait for memory. Never returns.
    async fn serve_postponed(&self) {
        loop {
            self.memory_wanted.notified().await;
            let Some(demand) = self.with(|delivery| delivery.next_demand().cloned()) else {
                continue;
            };
            let source = || large_revision(self.node.reads().view(), demand.share.revision);
            let outcome = self.shared.large.get_postponed(&demand, source).await;
            // Without an outcome the watchers wait in their line again, which also reports a failed read.
            self.with(|delivery| delivery.resume_postponed(&demand.share));
            if let Some(outcome) = outcome {
                self.after_reading(&self.node.reads().view(), |delivery| {
                    delivery.catch_up_large(&demand.share, &outcome);
                });
            }
        }
    }

    /// Moves a watcher that is far behind to the next change of its keys. Returns false if that
    /// saves less than a turn.
    async fn skip_quiet(
        &self,
        reader: &mut ReadThread,
        view: &Arc<ReadView>,
        from: i64,
    ) -> Result<bool, ReadError> {
        let is_far = |revision| revision - from > TURN_LIMITS.revisions as i64;
        if !is_far(view.revision()) {
            return Ok(false);
        }
        let Some(selector) = self.with(|delivery| delivery.may_skip(from)) else {
            return Ok(false);
        };
        let (view, keys) = (view.clone(), selector.clone());
        let read = move || {
            let (key, range_end) = keys.span();
            view.quiet_until(key, range_end, from)
        };
        let until = reader.run(read).await?;
        if is_far(until) {
            let compacted = self.node.reads().view().compact_revision();
            self.with(|delivery| {
                delivery.cancel_compacted(compacted);
                delivery.skip(&selector, from..until);
            });
        }
        Ok(is_far(until))
    }

    /// Ends the streams that require a leader whenever there is none for too long. Never returns.
    async fn follow_leadership(&self) {
        let mut leadership = self.node.leadership();
        let mut leaderless_until = self.deadline(&leadership);
        loop {
            tokio::select! {
                () = changed(&mut leadership) => leaderless_until = self.deadline(&leadership),
                () = elapsed(leaderless_until) => {
                    leaderless_until = None;
                    self.with(Delivery::end_leaderless);
                }
            }
        }
    }

    /// When to end the streams that require a leader, unless a leader is elected first.
    fn deadline(&self, leadership: &Receiver<Leadership>) -> Option<Instant> {
        let leaderless = leadership.borrow().leader.is_none();
        leaderless
            .then(|| Instant::now() + self.options.election_timeout * LEADERLESS_ELECTIONS_MAX)
    }
}

fn large_revision(view: Arc<ReadView>, revision: i64) -> LargeRevision {
    LargeRevision {
        view,
        revision,
        previous: PREVIOUS_LIMITS,
    }
}

/// Waits for a leadership change. Never returns once the node has stopped.
async fn changed(leadership: &mut Receiver<Leadership>) {
    if leadership.changed().await.is_err() {
        pending().await
    }
}

async fn elapsed(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => pending().await,
    }
}
