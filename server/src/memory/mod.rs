//! Limits the memory that the server holds for clients (ADR 0027).
//!
//! Responses to reads have their own share, for which they wait (`reads`). Everything else is
//! counted in the [`ConnectionMemory`] of its connection: calls, requests, watches and other
//! responses. The server reacts in steps when the sum exceeds the [`MemoryBudget`]:
//!
//! | sum | effect |
//! |---|---|
//! | the budget | streams stop buffering ahead of their clients; stalled connections with unread large events are closed |
//! | 1.5 times | the watchdog (`transport/watchdog.rs`) closes other stalled connections too; a connection that holds the whole budget gets no new calls |
//! | 1.75 times | large requests fail with "etcdserver: too many requests" |
//! | 2 times | so do all calls on connections that hold more than 1 MiB, except keep-alives, and writes that would queue on those that hold more than 64 KiB |
//! | 2.5 times | so do the keep-alives of the former |

mod reads;

pub use reads::{ReadReservation, SHORT_RESPONSE_BYTES};

use bytes::Bytes;
use reads::ReadMemory;
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use sternpost_config::MemoryShares;
use tokio::sync::{Mutex, Notify};

/// A request or response of at most this size neither waits for memory nor is refused for its size.
pub const SMALL_MESSAGE_BYTES: usize = 64 << 10;
/// Approximate memory of a call without its messages.
pub const CALL_BYTES: usize = 4 << 10;
/// A connection reports to the shared budget only when its memory has changed by this much.
/// Otherwise all threads would contend for the budget's counter on every call.
const REPORT_THRESHOLD_BYTES: u64 = 16 << 10;
/// A connection that holds less than this is never throttled.
const SMALL_BYTES: u64 = 1 << 20;

/// The steps of the table above, in quarters of the budget.
#[derive(Clone, Copy)]
enum Level {
    StopBuffering = 4,
    CloseStalled = 6,
    RefuseLarge = 7,
    RefuseAll = 8,
    RefuseKeepAlives = 10,
}

/// The memory that all connections share.
pub struct MemoryBudget {
    bytes: AtomicU64,
    bytes_max: u64,
    reads: ReadMemory,
    pressure: Notify,
}

impl MemoryBudget {
    /// A budget with the shares for connections and for reads.
    pub fn new(shares: MemoryShares) -> Arc<Self> {
        Arc::new(Self {
            bytes: AtomicU64::new(0),
            bytes_max: shares.connections,
            reads: ReadMemory::new(shares),
            pressure: Notify::new(),
        })
    }

    /// A budget of this many bytes for connections.
    #[cfg(test)]
    pub fn with(connections: u64) -> Arc<Self> {
        Self::new(MemoryShares {
            connections,
            ..MemoryShares::of(1 << 30)
        })
    }

    /// Creates the memory counter of a new connection.
    pub fn account(self: &Arc<Self>) -> ConnectionMemory {
        ConnectionMemory(Some(Arc::new(Entry {
            budget: self.clone(),
            bytes: AtomicU64::new(0),
            reported: AtomicU64::new(0),
            moved: AtomicU64::new(0),
            unsent: Default::default(),
            read_turns: Default::default(),
        })))
    }

    /// Waits until the memory watchdog has to check the connections.
    pub async fn wait_for_pressure(&self) {
        while !self.is_under_pressure() {
            self.pressure.notified().await;
        }
    }

    /// Whether the memory watchdog has to check the connections.
    pub fn is_under_pressure(&self) -> bool {
        self.excess() > 0 || self.do_reads_wait()
    }

    /// Whether the memory for reads is used up.
    pub fn do_reads_wait(&self) -> bool {
        self.reads.is_used_up()
    }

    /// How many bytes to free by closing connections, if those without progress hold `stalled` bytes.
    /// They may keep the whole budget. Otherwise a burst of requests, which frees its memory by
    /// itself, would get every idle connection closed.
    pub fn bytes_to_free(&self, stalled: u64) -> u64 {
        let above_share = stalled.saturating_sub(self.bytes_max);
        self.above(Level::CloseStalled).min(above_share)
    }

    /// The size of the budget.
    pub fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// Whether half of the budget or more is in use.
    pub fn is_half_used(&self) -> bool {
        self.bytes() >= self.bytes_max / 2
    }

    /// Bytes in use above the budget.
    pub fn excess(&self) -> u64 {
        self.above(Level::StopBuffering)
    }

    fn above(&self, level: Level) -> u64 {
        self.bytes()
            .saturating_sub(self.bytes_max * level as u64 / 4)
    }

    fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Adds `change` to the bytes in use. The addition wraps, so a caller subtracts by passing a
    /// negative number in two's complement.
    fn add(&self, change: u64) {
        self.bytes.fetch_add(change, Ordering::Relaxed);
        if self.is_under_pressure() {
            self.pressure.notify_one();
        }
    }
}

struct Entry {
    budget: Arc<MemoryBudget>,
    bytes: AtomicU64,
    /// The number of bytes last reported to the shared budget.
    reported: AtomicU64,
    /// Bytes sent and received since the connection was opened.
    moved: AtomicU64,
    /// Bytes of each [`UnsentKind`].
    unsent: [AtomicU64; 2],
    /// Only one read of each kind from a connection waits in the shared queues at a time.
    read_turns: [Mutex<()>; 3],
}

impl Entry {
    fn add(&self, change: u64) {
        let before = self.bytes.fetch_add(change, Ordering::Relaxed);
        let now = before.wrapping_add(change);
        if now.abs_diff(self.reported.load(Ordering::Relaxed)) >= REPORT_THRESHOLD_BYTES {
            self.report(now);
        }
    }

    fn report(&self, now: u64) {
        let reported = self.reported.swap(now, Ordering::Relaxed);
        self.budget.add(now.wrapping_sub(reported));
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.report(0);
    }
}

/// The memory that the server holds for one connection. The default value tracks nothing.
#[derive(Clone, Default)]
pub struct ConnectionMemory(Option<Arc<Entry>>);

impl fmt::Debug for ConnectionMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ConnectionMemory")
            .field(&self.load())
            .finish()
    }
}

impl ConnectionMemory {
    /// Reserves memory until the returned value is dropped.
    pub fn charge(&self, bytes: usize) -> MemoryReservation {
        let mut charge = MemoryReservation {
            account: self.clone(),
            bytes: 0,
        };
        charge.set(bytes);
        charge
    }

    /// Charges a buffer until its last clone or slice is dropped.
    pub fn attach(&self, buffer: Bytes) -> Bytes {
        let charge = self.charge(buffer.len());
        holding(buffer, charge)
    }

    /// Shows the watchdog that this connection keeps bytes alive which are charged elsewhere.
    pub fn mark_unsent(&self, kind: UnsentKind, bytes: usize) -> UnsentMark {
        let mark = UnsentMark {
            account: self.clone(),
            kind,
            bytes: bytes as u64,
        };
        mark.add(mark.bytes);
        mark
    }

    /// Records how many bytes the socket has sent and received in total.
    pub fn set_moved(&self, bytes: u64) {
        if let Some(entry) = &self.0 {
            entry.moved.store(bytes, Ordering::Relaxed);
        }
    }

    /// The connection's memory and progress.
    pub fn load(&self) -> ConnectionLoad {
        let load = |number: &AtomicU64| number.load(Ordering::Relaxed);
        let entry = self.0.as_ref();
        entry.map_or_else(ConnectionLoad::default, |entry| ConnectionLoad {
            held: load(&entry.bytes),
            reads: load(&entry.unsent[UnsentKind::Read as usize]),
            streamed: load(&entry.unsent[UnsentKind::Stream as usize]),
            moved: load(&entry.moved),
        })
    }

    /// Whether a call may wait in a queue, where it would keep its memory.
    pub fn may_wait(&self) -> bool {
        !self.exceeds(Level::RefuseAll) || self.load().held <= SMALL_MESSAGE_BYTES as u64
    }

    /// Whether a request of this size to a method, or the part that has arrived, is refused. A refused
    /// keep-alive would let leases expire.
    pub fn refuses_call(&self, path: &str, bytes: usize) -> bool {
        let is_keep_alive = || path.ends_with("/LeaseKeepAlive") && bytes <= CALL_BYTES;
        self.refuses(bytes) && (!is_keep_alive() || self.exceeds(Level::RefuseKeepAlives))
    }

    /// Whether all new calls on this connection are refused.
    fn is_over_limit(&self) -> bool {
        self.0.as_ref().is_some_and(|entry| {
            let held_max = match entry.budget.above(Level::RefuseAll) {
                0 => entry.budget.bytes_max.max(SMALL_BYTES),
                _ => SMALL_BYTES,
            };
            self.exceeds(Level::CloseStalled) && self.load().held > held_max
        })
    }

    /// Whether a request of this size is refused.
    pub fn refuses(&self, request_bytes: usize) -> bool {
        request_bytes > SMALL_MESSAGE_BYTES && self.exceeds(Level::RefuseLarge)
            || self.is_over_limit()
    }

    /// Whether all connections together exceed the budget.
    pub fn is_budget_exceeded(&self) -> bool {
        self.exceeds(Level::StopBuffering)
    }

    fn exceeds(&self, level: Level) -> bool {
        let entry = self.0.as_ref();
        entry.is_some_and(|entry| entry.budget.above(level) > 0)
    }
}

/// Buffers that wait for a client, but are not charged to its connection.
#[derive(Clone, Copy)]
pub enum UnsentKind {
    /// They hold memory for reads.
    Read,
    /// They are large messages of a stream, such as events that many watches share.
    Stream,
}

/// See [`ConnectionMemory::mark_unsent`]. Dropping it removes the mark.
pub struct UnsentMark {
    account: ConnectionMemory,
    kind: UnsentKind,
    bytes: u64,
}

impl UnsentMark {
    fn add(&self, change: u64) {
        if let Some(entry) = &self.account.0 {
            entry.unsent[self.kind as usize].fetch_add(change, Ordering::Relaxed);
        }
    }
}

impl Drop for UnsentMark {
    fn drop(&mut self) {
        self.add(self.bytes.wrapping_neg());
    }
}

/// The memory and the progress of a connection, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionLoad {
    /// Its part of the budget.
    pub held: u64,
    /// Its part of the memory for reads.
    pub reads: u64,
    /// Large messages that wait in its streams.
    pub streamed: u64,
    /// Sent and received since it was opened.
    pub moved: u64,
}

/// A memory reservation of a connection, released when dropped.
pub struct MemoryReservation {
    account: ConnectionMemory,
    bytes: u64,
}

impl MemoryReservation {
    /// The size of the reservation. Always 0 for a default `ConnectionMemory`.
    pub fn bytes(&self) -> usize {
        self.bytes as usize
    }

    /// Changes the size of the reservation.
    pub fn set(&mut self, bytes: usize) {
        let (before, now) = (self.bytes, bytes as u64);
        if let Some(entry) = self.account.0.as_ref().filter(|_| before != now) {
            self.bytes = now;
            entry.add(now.wrapping_sub(before));
        }
    }

    /// Whether the request that this reservation holds is refused.
    pub fn is_refused(&self) -> bool {
        self.account.refuses(self.bytes())
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Returns the same bytes. `guard` is dropped with their last clone or slice, so it follows them into
/// the buffers of the HTTP library.
pub fn holding(buffer: Bytes, guard: impl Send + 'static) -> Bytes {
    struct Guarded<G>(Bytes, G);

    impl<G> AsRef<[u8]> for Guarded<G> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    Bytes::from_owner(Guarded(buffer, guard))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    const BOUND: u64 = 100 << 20;

    #[test]
    fn reservations_are_counted_until_dropped() {
        let budget = MemoryBudget::with(BOUND);
        let (one, other) = (budget.account(), budget.account());
        let mut charge = one.charge(100_000);
        let second = other.charge(50_000);
        assert_eq!(one.load().held, 100_000);
        assert_eq!(budget.bytes(), 150_000);
        charge.set(40_000);
        assert_eq!(budget.bytes(), 90_000);
        // A small change reaches the budget with a delay, at the latest when the connection closes.
        charge.set(39_999);
        assert_eq!((budget.bytes(), one.load().held), (90_000, 39_999));
        drop((charge, second, one, other));
        assert_eq!(budget.bytes(), 0);
        // A default `ConnectionMemory` counts nothing.
        assert_eq!(ConnectionMemory::default().charge(10_000).bytes, 0);
    }

    #[test]
    fn a_buffer_is_charged_until_its_last_slice_is_dropped() {
        let account = MemoryBudget::with(BOUND).account();
        let slice = account.attach(vec![7; 1000].into()).slice(..1);
        assert_eq!(account.load().held, 1000);
        drop(slice);
        assert_eq!(account.load().held, 0);
    }

    #[test]
    fn small_requests_of_modest_connections_are_never_refused() {
        let budget = MemoryBudget::with(BOUND);
        let (greedy, modest) = (budget.account(), budget.account());
        assert!(budget.wait_for_pressure().now_or_never().is_none());
        let refused = || {
            [
                modest.refuses(1 << 20),
                greedy.refuses(1),
                modest.refuses(1),
            ]
        };
        for (percent, expected) in [
            (140, [false; 3]),
            (170, [false, true, false]),
            (180, [true, true, false]),
            (210, [true, true, false]),
        ] {
            let _held = greedy.charge(BOUND as usize * percent / 100);
            assert!(budget.wait_for_pressure().now_or_never().is_some());
            assert_eq!(refused(), expected, "{percent} %");
            assert!(!greedy.refuses_call("/etcdserverpb.Lease/LeaseKeepAlive", 10));
            assert_eq!(
                (modest.may_wait(), greedy.may_wait()),
                (true, percent < 200)
            );
        }
    }

    #[test]
    fn stalled_connections_may_keep_the_budget() {
        let budget = MemoryBudget::with(BOUND);
        let mut held = budget.account().charge(BOUND as usize * 3 / 2);
        assert_eq!(budget.bytes_to_free(BOUND * 3 / 2), 0);
        held.set(3 * BOUND as usize);
        assert_eq!(budget.bytes_to_free(BOUND), 0);
        assert_eq!(budget.bytes_to_free(2 * BOUND), BOUND);
        assert_eq!(budget.bytes_to_free(3 * BOUND), BOUND * 3 / 2);
    }
}
