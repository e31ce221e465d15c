//! Limits the number of connections.
//!
//! A connection gets a place in the pool if there is room. Otherwise it is served all the same, since
//! only its calls show whether it belongs to an operator. But such an overflow connection may make only
//! vital calls, and is closed when too many newer ones have arrived. It gets a place with its first
//! call after there is room again.
//!
//! The clients of closed connections come back, so new ones can arrive by the hundreds each second. A
//! running call, such as a snapshot, therefore outlasts the connections that have none.

use super::{
    Ceiling, ConnectionMemory, MemoryPool, MemoryReservation, SMALL_MESSAGE_BYTES, Use,
    connection::Account,
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use tokio_util::sync::CancellationToken;

/// Approximate memory of a connection without calls.
pub(super) const CONNECTION_BYTES: usize = 24 << 10;
/// What TLS adds to that.
const TLS_BYTES: usize = 26 << 10;
/// Minimum interval between two warnings about connections without a place.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The connections of a pool.
pub(super) struct Places {
    connections: Mutex<Connections>,
    share_bytes: AtomicUsize,
}

#[derive(Default)]
struct Connections {
    /// The number of connections that have a place.
    placed: usize,
    /// Their memory without calls.
    placed_bytes: usize,
    /// The others by their numbers, each with the token that closes it.
    overflow: BTreeMap<u64, (ConnectionMemory, CancellationToken)>,
    last_number: u64,
    warned_at: Option<Instant>,
}

/// What a connection is used for, in the order of the harm that closing it does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Activity {
    Idle,
    /// Watches or keep-alives, which clients resume.
    Streams,
    /// Other calls, which would fail.
    Calls,
}

impl Default for Places {
    fn default() -> Self {
        Self {
            connections: Mutex::default(),
            share_bytes: SMALL_MESSAGE_BYTES.into(),
        }
    }
}

impl Places {
    /// An amount that is harmless even if every connection holds it.
    pub(super) fn share_bytes(&self) -> usize {
        self.share_bytes.load(Relaxed)
    }
}

impl Account {
    fn connection_bytes(&self) -> usize {
        CONNECTION_BYTES + self.tls_bytes
    }
}

impl Connections {
    /// Gives a connection a place, if there is room. An eighth of the pool is left for calls.
    fn try_place(&mut self, account: &Account) -> bool {
        let pool = &account.pool;
        let bytes = account.connection_bytes();
        let has_room = self.placed_bytes + bytes <= pool.size() / 8 * 7
            && pool.bytes(Use::Standing) + bytes <= pool.ceiling(Ceiling::Streams);
        if has_room {
            self.overflow.remove(&account.overflow.swap(0, Relaxed));
            self.change(account, 1);
        }
        has_room
    }

    fn change(&mut self, account: &Account, places: isize) {
        let pool = &account.pool;
        let bytes = places * account.connection_bytes() as isize;
        self.placed = self.placed.strict_add_signed(places);
        self.placed_bytes = self.placed_bytes.strict_add_signed(bytes);
        let share_bytes = SMALL_MESSAGE_BYTES.min(pool.margin() / self.placed.max(1));
        pool.places.share_bytes.store(share_bytes, Relaxed);
        account.add(Use::Standing, bytes);
    }

    fn add_overflow(&mut self, account: &Arc<Account>, cut: CancellationToken) {
        self.last_number += 1;
        account.overflow.store(self.last_number, Relaxed);
        let memory = ConnectionMemory(Some(account.clone()));
        self.overflow.insert(self.last_number, (memory, cut));
        while self.overflow.len() * account.connection_bytes() > account.pool.reserve_bytes() / 4
            && let Some(displaced) = self.take_least_active()
        {
            displaced.cancel();
        }
        if (self.warned_at).is_none_or(|it| it.elapsed() > WARNING_INTERVAL) {
            self.warned_at = Some(Instant::now());
            tracing::warn!(
                connections = self.placed,
                "the memory can't hold more connections, so new ones serve only keep-alives, health checks and operators: close some, or raise the memory limit"
            );
        }
    }

    /// Removes the oldest of the least active overflow connections. The newer half is spared, so that
    /// each has time for its first call.
    fn take_least_active(&mut self) -> Option<CancellationToken> {
        let older = self.overflow.iter().take(self.overflow.len().div_ceil(2));
        let (&number, _) = older.min_by_key(|(_, (memory, _))| memory.activity())?;
        self.overflow.remove(&number).map(|(_, cut)| cut)
    }
}

/// An open connection, which counts until this value is dropped.
pub struct CountedConnection {
    /// The memory of the connection.
    pub account: ConnectionMemory,
}

impl CountedConnection {
    /// Counts the connection in another pool too, whether that has room or not.
    pub fn count_in(&self, pool: &Arc<MemoryPool>) -> MemoryReservation {
        let account = self.account.0.as_ref();
        let bytes = account.map_or(0, |it| it.connection_bytes());
        pool.account().charge(Use::Standing, bytes)
    }
}

impl MemoryPool {
    /// Counts a new connection. `cut` closes it.
    pub fn connect(self: &Arc<Self>, cut: &CancellationToken) -> CountedConnection {
        self.connect_with(0, cut)
    }

    /// Like [`Self::connect`], for a listener with TLS.
    pub fn connect_tls(self: &Arc<Self>, cut: &CancellationToken) -> CountedConnection {
        self.connect_with(TLS_BYTES, cut)
    }

    fn connect_with(
        self: &Arc<Self>,
        tls_bytes: usize,
        cut: &CancellationToken,
    ) -> CountedConnection {
        let account = self.account_with(tls_bytes);
        let mut connections = self.places.connections.lock();
        if let Some(account) = &account.0
            && !connections.try_place(account)
        {
            connections.add_overflow(account, cut.clone());
        }
        CountedConnection { account }
    }
}

impl ConnectionMemory {
    /// Whether the connection has a place, or can take one now.
    pub fn takes_place(&self) -> bool {
        let Some(account) = self.0.as_ref().filter(|it| it.overflow.load(Relaxed) != 0) else {
            return true;
        };
        let mut connections = account.pool.places.connections.lock();
        match account.overflow.load(Relaxed) {
            0 => true,
            number => connections.overflow.contains_key(&number) && connections.try_place(account),
        }
    }

    /// Whether the connection has no call or stream.
    pub fn is_idle(&self) -> bool {
        self.activity() == Activity::Idle
    }

    fn activity(&self) -> Activity {
        let placed = self.0.as_ref().filter(|it| it.overflow.load(Relaxed) == 0);
        let own = placed.map_or(0, |it| it.connection_bytes()) + self.bytes(Use::Kept);
        match self.bytes(Use::Standing) {
            standing if self.bytes(Use::Request) > standing => Activity::Calls,
            standing if standing > own => Activity::Streams,
            _ => Activity::Idle,
        }
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        let Some(account) = &self.account.0 else {
            return;
        };
        let mut connections = account.pool.places.connections.lock();
        match account.overflow.load(Relaxed) {
            0 => connections.change(account, -1),
            number => drop(connections.overflow.remove(&number)),
        }
    }
}
