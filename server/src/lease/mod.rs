//! Leases on the server side: expiry, renewal and checkpoints.
//!
//! Only the leader tracks lease deadlines. For example, a client grants lease 7 with a TTL of 60
//! seconds. The grant goes through the log, and all members store the lease, but only the leader's
//! countdown (`clock`) starts. Each keep-alive resets the countdown in memory, without a log entry.
//! If 60 seconds pass without a keep-alive, the leader proposes to revoke the lease. Once that
//! entry is applied, the lease and its keys are gone on all members.
//!
//! `renew` handles keep-alives and time-to-live queries on any member, and `leader` answers them.
//! `checkpoints` passes the remaining time of long leases to the next leader.

mod checkpoints;
mod clock;
mod leader;
mod renew;
#[cfg(test)]
mod tests;

use crate::{
    cluster::LeaderLink,
    error::ApiError,
    member::Member,
    read::{ReadClass, Reader},
    write::propose::{Outcome, Proposer},
};
use checkpoints::{Clearings, checkpoint};
use clock::Countdown;
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};
use sternpost_proto::internal::{LeaseRevoke, command::Verb};
use sternpost_raft::{ChangeItem, ChangeReader, Changes};
use sternpost_storage::{LeaseInfo, ReadView, StateChange};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, MissedTickBehavior},
};

/// How often the leader looks for expired leases, as in etcd.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);
/// The maximum number of expired leases in the revocation queue. The limit keeps a burst of
/// expiries from delaying client requests. etcd's limit is 500.
const EXPIRIES_PER_TICK: usize = 1000;
/// The maximum number of concurrent revocations.
const REVOKES_MAX: usize = 64;
/// The pause before a failed revocation is repeated, as in etcd.
const REVOKE_RETRY_US: u64 = 3_000_000;
/// How many renewals may wait in all streams together, beyond a few in each.
const RENEWALS_AHEAD_MAX: usize = 1024;

/// The leases of a member. The countdown only runs while this member leads.
pub struct Leases {
    /// State that all parts of the server share.
    pub member: Arc<Member>,
    /// See [`RENEWALS_AHEAD_MAX`].
    pub renewals_ahead: Arc<Semaphore>,
    reader: Arc<Reader>,
    proposer: Arc<Proposer>,
    leader_link: Arc<LeaderLink>,
    countdown: Countdown,
    clearings: Clearings,
    /// The term for which all leases are loaded into the countdown; 0 for none.
    term: AtomicU64,
    /// The raft index up to which the countdown reflects lease changes. The channel also wakes
    /// waiting requests on three other events: the leases have been loaded, a term has ended, or a
    /// checkpoint has finished.
    followed: watch::Sender<u64>,
    started: Instant,
    ttl_min_secs: i64,
    extend_us: u64,
}

impl Leases {
    /// Starts with an empty countdown.
    pub fn new(reader: Arc<Reader>, proposer: Arc<Proposer>, leader_link: Arc<LeaderLink>) -> Self {
        let member = reader.member.clone();
        let config = &member.config;
        Self {
            countdown: Countdown::new(config.feature_gates.enabled("LeaseCheckpoint")),
            clearings: Clearings::default(),
            renewals_ahead: Arc::new(Semaphore::new(RENEWALS_AHEAD_MAX)),
            term: AtomicU64::new(0),
            followed: watch::Sender::new(0),
            started: Instant::now(),
            ttl_min_secs: config.lease_ttl_min_secs(),
            extend_us: u64::try_from(config.election_timeout.as_micros()).unwrap_or(u64::MAX),
            member,
            reader,
            proposer,
            leader_link,
        }
    }

    /// The TTL to grant: the requested one, raised to the minimum TTL.
    pub fn granted_ttl_secs(&self, requested_secs: i64) -> i64 {
        requested_secs.max(self.ttl_min_secs)
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Waits until the countdown reflects the lease changes of this command.
    pub async fn wait_followed(&self, outcome: &Outcome) {
        if outcome.changed {
            let mut followed = self.followed.subscribe();
            // The sender lives as long as `self`, so waiting can't fail.
            let _ = followed.wait_for(|at| *at >= outcome.index).await;
        }
    }

    fn has_followed(&self, index: u64) -> bool {
        *self.followed.borrow() >= index
    }

    fn follow_to(&self, index: u64) {
        self.followed.send_modify(|at| *at = index.max(*at));
    }

    fn wake_waiters(&self) {
        self.followed.send_modify(|_| ());
    }

    /// Starts the countdown of `term` with the leases that exist at the raft index `index`.
    fn load(&self, leases: &[LeaseInfo], index: u64, term: u64) {
        self.countdown.clear();
        self.countdown
            .reconcile(leases, self.extend_us, self.now_us());
        self.term.store(term, SeqCst);
        self.follow_to(index);
    }

    fn unload(&self) {
        self.term.store(0, SeqCst);
        self.countdown.clear();
        self.wake_waiters();
    }
}

/// Follows the node's feed of applied changes, loads all leases when this member becomes leader,
/// and revokes expired leases. Ends when the node stops.
pub async fn run(leases: Arc<Leases>) {
    tokio::select! {
        () = CountdownTask::new(leases.clone()).run() => {}
        () = checkpoints::clear_in_batches(&leases) => {}
    }
}

fn applied_index(view: &ReadView) -> u64 {
    view.applied().map_or(0, |mark| mark.index)
}

/// The kind of proposal that has finished.
enum Done {
    Revoke,
    Checkpoint,
}

/// The state of the task that drives the countdown.
struct CountdownTask {
    leases: Arc<Leases>,
    changes: ChangeReader,
    /// The term in which this member leads.
    term: Option<u64>,
    /// Expired leases whose revocation has not started yet.
    expired: VecDeque<i64>,
    in_flight: FuturesUnordered<BoxFuture<'static, Done>>,
    revokes: usize,
}

/// When the task stops, wakes all requests that are waiting for the countdown.
impl Drop for CountdownTask {
    fn drop(&mut self) {
        self.leases.followed.send_replace(u64::MAX);
    }
}

impl CountdownTask {
    fn new(leases: Arc<Leases>) -> Self {
        Self {
            term: None,
            changes: leases.member.node.feed().changes(),
            expired: VecDeque::new(),
            in_flight: FuturesUnordered::new(),
            revokes: 0,
            leases,
        }
    }

    async fn run(mut self) {
        let mut leadership = self.leases.member.node.leadership();
        let mut ticks = tokio::time::interval(EXPIRY_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.follow_leadership().await;
        loop {
            tokio::select! {
                changed = leadership.changed() => match changed {
                    Ok(()) => self.follow_leadership().await,
                    Err(_) => return,
                },
                item = self.changes.next() => match item {
                    Some(ChangeItem::Next(changes)) => self.follow(&changes),
                    Some(ChangeItem::Lagged) => self.catch_up().await,
                    None => return,
                },
                _ = ticks.tick(), if self.term.is_some() => match self.leases.term.load(SeqCst) {
                    0 => self.load().await,
                    _ => self.tick(),
                },
                Some(done) = self.in_flight.next() => {
                    if matches!(done, Done::Revoke) {
                        self.revokes -= 1;
                    }
                    self.start_revokes();
                }
            }
        }
    }

    /// Loads all leases at the start of a term, and removes them from the countdown at its end.
    async fn follow_leadership(&mut self) {
        let term = self.leases.member.leadership.leading_term();
        if term == self.term {
            return;
        }
        self.term = term;
        self.expired.clear();
        self.leases.unload();
        self.load().await;
    }

    /// Loads all leases, if this member leads.
    async fn load(&mut self) {
        let Some(term) = self.term else { return };
        let view = self.leases.member.node.reads().view();
        let index = applied_index(&view);
        // If the read fails, the error has already been logged, and the next tick tries again. Until
        // then no lease expires, and renewals wait instead of failing with "lease not found".
        // `cluster::shedding` transfers leadership meanwhile.
        let Some(leases) = read_leases(&self.leases, view).await else {
            return;
        };
        tracing::info!(
            term,
            leases = leases.len(),
            "became leader; started tracking lease TTLs"
        );
        self.leases.load(&leases, index, term);
    }

    fn follow(&mut self, chunk: &Changes) {
        let metrics = &self.leases.member.metrics.lease;
        let leases = &self.leases;
        // The leases may have been read from a later state, which an old change must not undo.
        let is_new = self.term.is_some() && !leases.has_followed(chunk.index);
        for change in &chunk.changes {
            match change {
                StateChange::LeaseGranted(lease) => {
                    metrics.granted.inc();
                    metrics.ttl.observe(lease.ttl_secs as f64);
                    if is_new {
                        leases.countdown.granted(lease, leases.now_us());
                    }
                }
                StateChange::LeaseRevoked(id) => {
                    metrics.revoked.inc();
                    if is_new {
                        leases.countdown.revoked(id.0);
                    }
                }
                StateChange::LeaseCheckpointed(lease) => {
                    if is_new {
                        leases.countdown.checkpointed(lease, leases.now_us());
                    }
                }
                StateChange::Compacted(_)
                | StateChange::Raised(_)
                | StateChange::Members
                | StateChange::Alarms
                | StateChange::Auth
                | StateChange::Limits
                | StateChange::LoggedIn(_) => {}
            }
        }
        leases.follow_to(chunk.index);
    }

    /// Synchronizes the countdown with the store after this task has missed some changes in the
    /// feed.
    async fn catch_up(&mut self) {
        let view = self.leases.member.node.reads().view();
        let index = applied_index(&view);
        if self.term.is_some() {
            let leases = &self.leases;
            match read_leases(leases, view).await {
                Some(known) => leases.countdown.reconcile(&known, 0, leases.now_us()),
                // The countdown may lack leases, and would report them as expired.
                None => leases.unload(),
            }
        }
        self.leases.follow_to(index);
    }

    fn tick(&mut self) {
        let Some(term) = self.term else { return };
        let leases = &self.leases;
        let capacity = EXPIRIES_PER_TICK.saturating_sub(self.expired.len());
        self.expired
            .extend(leases.countdown.take_expired(capacity, leases.now_us()));
        // By default, an etcd leader never clears a checkpoint, and would renew the lease only to
        // the time that was left.
        let due = match leases.member.mixed() {
            Some(_) => Vec::new(),
            None => leases
                .countdown
                .take_checkpoints(checkpoints::BATCH_MAX, leases.now_us()),
        };
        if !due.is_empty() {
            let written = checkpoint(self.leases.clone(), due, term);
            self.in_flight
                .push(Box::pin(written.map(|()| Done::Checkpoint)));
        }
        self.start_revokes();
    }

    fn start_revokes(&mut self) {
        let Some(term) = self.term else { return };
        while self.revokes < REVOKES_MAX
            && let Some(id) = self.expired.pop_front()
        {
            // The lease may have been revoked, and its ID granted again, while it was in the queue.
            if !self.leases.countdown.is_expiring(id) {
                continue;
            }
            self.revokes += 1;
            self.in_flight
                .push(Box::pin(revoke(self.leases.clone(), id, term)));
        }
    }
}

async fn read_leases(leases: &Leases, view: Arc<ReadView>) -> Option<Vec<LeaseInfo>> {
    let read = leases
        .reader
        .pool
        .run(ReadClass::Leases, move || view.leases())
        .await;
    read.and_then(|leases| leases.map_err(ApiError::from)).ok()
}

/// Proposes to revoke an expired lease. The entry takes effect only if it is appended to the log in
/// `term`, because in a later term the new leader may already have renewed the lease.
async fn revoke(leases: Arc<Leases>, id: i64, term: u64) -> Done {
    let revoke = Verb::LeaseRevoke(LeaseRevoke {
        id,
        expired_in_term: term,
    });
    match leases.proposer.propose_in_term(revoke, term).await {
        Ok(_) => leases.member.metrics.server.lease_expired.inc(),
        // The lease was revoked by another request. The countdown learns of it from the feed.
        Err(ApiError::LeaseNotFound) => {}
        Err(error) => {
            tracing::warn!(
                lease = id,
                error = error.text(),
                "expired lease could not be revoked; retrying"
            );
            leases
                .countdown
                .retry_expiry(id, leases.now_us().saturating_add(REVOKE_RETRY_US));
        }
    }
    Done::Revoke
}
