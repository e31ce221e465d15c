//! A hub is a task that follows the feed of applied changes and serves watch streams. Each RPC
//! thread has one hub.
//!
//! A stream lives on the thread of its connection, and so does its hub. Events therefore don't have
//! to cross threads for each watcher. A small batch of changes that concerns none of a hub's
//! watchers doesn't wake the hub: the thread that applies the batch briefly takes the lock around
//! [`Delivery`], and moves the hub past it. That lock is never held across an await.
//!
//! Watchers that are behind take turns. In each turn, the hub reads one batch from the history.
//! Long reads run on the runtime's blocking pool. If a watcher lacks only the last few revisions,
//! the hub reads them on its own thread, so that the watcher can catch up even if new events arrive
//! very fast.

use super::{
    delivery::{Counts, Delivery, Limits},
    session::End,
};
use parking_lot::Mutex;
use std::{collections::HashMap, future::pending, sync::Arc, time::Duration};
use sternpost_metrics::Metrics;
use sternpost_raft::{FeedItem, FeedReader, Leadership, RaftNode};
use sternpost_storage::{ReadError, ReadView, RevisionEvents};
use tokio::{
    runtime::{Handle, Id as RuntimeId},
    sync::{Notify, watch::Receiver},
    task::{JoinHandle, yield_now},
    time::{Instant, sleep_until},
};

/// The maximum number of revisions in a turn. etcd has the same limit per response.
const TURN_REVISIONS_MAX: usize = 1000;

/// The maximum number of bytes in a turn, so that a turn is short and a slow stream costs little.
const TURN_BYTES_MAX: usize = 1 << 20;

/// If a watcher is behind by fewer than this many revisions, it is served on the hub's thread,
/// because recent revisions are still in memory.
const INLINE_REVISIONS_MAX: i64 = 64;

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
    by_runtime: Mutex<HashMap<RuntimeId, Arc<Hub>>>,
}

impl Hubs {
    /// Creates an empty set of hubs. Each thread's hub starts on first use.
    pub fn new(node: RaftNode, metrics: Metrics, options: HubOptions) -> Self {
        Self {
            node,
            metrics,
            options,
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
    state: Arc<Mutex<State>>,
    history_wanted: Notify,
}

struct State {
    delivery: Delivery,
    reported: Counts,
}

/// The result of a turn: its first revision, the view that was read, and the events.
type HistoryRead = (i64, Arc<ReadView>, Result<Vec<RevisionEvents>, ReadError>);

impl Hub {
    fn new(node: RaftNode, metrics: Metrics, options: HubOptions) -> Self {
        let state = State {
            delivery: Delivery::new(Limits::new(options.fragment_bytes)),
            reported: Counts::default(),
        };
        Self {
            node,
            metrics,
            options,
            state: Arc::new(Mutex::new(state)),
            history_wanted: Notify::new(),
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
    /// if a watcher needs events from the history.
    pub fn with<T>(&self, work: impl FnOnce(&mut Delivery) -> T) -> T {
        let mut state = self.state.lock();
        let result = work(&mut state.delivery);
        self.report(&mut state);
        if state.delivery.wants_history() {
            self.history_wanted.notify_one();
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
        let mut leadership = self.node.leadership();
        let mut leaderless_until = self.deadline(&leadership);
        let mut turn: Option<JoinHandle<HistoryRead>> = None;
        loop {
            tokio::select! {
                followed = self.follow(&mut feed) => {
                    if !followed {
                        return self.with(|delivery| delivery.end_all(End::Stopped));
                    }
                }
                read = finished(&mut turn) => {
                    turn = None;
                    self.serve(read);
                }
                () = self.history_wanted.notified(), if turn.is_none() => {
                    turn = self.begin_turn();
                    // Many short turns in a row must not block the thread's connections.
                    yield_now().await;
                }
                () = changed(&mut leadership) => leaderless_until = self.deadline(&leadership),
                () = elapsed(leaderless_until) => {
                    leaderless_until = None;
                    self.with(Delivery::end_leaderless);
                }
            }
        }
    }

    /// Delivers the next item of the feed. Returns false if the feed has ended.
    async fn follow(&self, feed: &mut FeedReader) -> bool {
        match feed.next().await {
            Some(FeedItem::Next(published)) => self.with(|delivery| {
                self.check_permissions(delivery, &published.view);
                delivery.publish(&published);
            }),
            Some(FeedItem::Lagged(view)) => self.with(|delivery| {
                self.check_permissions(delivery, &view);
                delivery.skip_to(view.revision());
            }),
            None => return false,
        }
        true
    }

    /// Cancels watches that are no longer permitted. This happens before events of `view` are
    /// delivered.
    fn check_permissions(&self, delivery: &mut Delivery, view: &ReadView) {
        delivery.check_permissions(view, || self.node.reads().view());
    }

    /// Serves the next watcher directly, or starts a read on the blocking pool.
    fn begin_turn(&self) -> Option<JoinHandle<HistoryRead>> {
        let view = self.node.reads().view();
        let from = self.with(|delivery| {
            delivery.cancel_compacted(view.compact_revision());
            delivery.next_turn()
        })?;
        let behind = view.revision() - from;
        let read = move || {
            let history = view.history(from, TURN_REVISIONS_MAX, TURN_BYTES_MAX);
            (from, view, history)
        };
        if behind < INLINE_REVISIONS_MAX {
            self.serve(read());
            return None;
        }
        Some(tokio::task::spawn_blocking(read))
    }

    fn serve(&self, (from, view, history): HistoryRead) {
        let compacted = self.node.reads().view().compact_revision();
        match history {
            Ok(history) => self.with(|delivery| {
                // Permissions may have changed, and revisions may have been compacted, during the
                // read.
                self.check_permissions(delivery, &view);
                delivery.cancel_compacted(compacted);
                delivery.catch_up(from, &history, &view);
            }),
            Err(error) => {
                tracing::error!(%error, from, "watch history can't be read; closing the streams that need it");
                self.with(|delivery| delivery.end_catching_up(End::Fault));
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

async fn finished(turn: &mut Option<JoinHandle<HistoryRead>>) -> HistoryRead {
    match turn {
        Some(read) => read.await.expect("a read of history does not panic"),
        None => pending().await,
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
