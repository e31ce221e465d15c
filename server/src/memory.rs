//! Limits the memory that client connections use for running calls, unfinished requests, unread
//! responses and watches.
//!
//! [`ConnectionMemory`] counts the memory that the server holds for one connection. All connections
//! share one budget, the [`MemoryBudget`]. For example, a client that requests a range of 10 MiB
//! and doesn't read the response uses 10 MiB of the budget until it reads.
//!
//! The budget has no effect until it is exceeded. Then two things happen:
//!
//! - New calls on connections that hold more than 1 MiB fail with "etcdserver: too many requests"
//!   ([`ConnectionMemory::is_over_limit`]).
//! - The memory watchdog (`transport/watchdog.rs`) closes the connections that hold the most memory
//!   without making progress.
//!
//! Responses that are still being built are not counted here, but in `read/pool.rs`.

use rlimit::Resource;
use std::{
    fmt, fs,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use tokio::sync::Notify;

/// Connections may hold `1 / BUDGET_DIVISOR` of the available memory.
const BUDGET_DIVISOR: u64 = 4;
/// Lower and upper bounds of the budget.
const BYTES_MIN: u64 = 64 << 20;
const BYTES_MAX: u64 = 768 << 20;
/// Approximate memory of a call without its messages.
pub const CALL_BYTES: usize = 2 << 10;
/// A connection reports to the shared budget only when its memory has changed by this much.
/// Otherwise all threads would contend for the budget's counter on every call.
const REPORT_THRESHOLD_BYTES: u64 = 16 << 10;
/// A connection that holds less than this is never throttled.
const SMALL_BYTES: u64 = 1 << 20;
/// The memory watchdog starts tracking which connections are stalled once `1 / PRESSURE_DIVISOR` of
/// the budget is in use. It closes them only when the whole budget is exceeded.
const PRESSURE_DIVISOR: u64 = 2;

/// The memory budget that all connections share.
pub struct MemoryBudget {
    bytes: AtomicU64,
    bytes_max: u64,
    pressure: Notify,
}

impl MemoryBudget {
    /// A budget that fits the memory of this machine.
    pub fn new() -> Arc<Self> {
        let budget = memory_bytes().map_or(BYTES_MAX, |bytes| bytes / BUDGET_DIVISOR);
        Self::with(budget.clamp(BYTES_MIN, BYTES_MAX))
    }

    /// A budget of this many bytes.
    pub fn with(bytes_max: u64) -> Arc<Self> {
        Arc::new(Self {
            bytes: AtomicU64::new(0),
            bytes_max,
            pressure: Notify::new(),
        })
    }

    /// Creates the memory counter of a new connection.
    pub fn account(self: &Arc<Self>) -> ConnectionMemory {
        ConnectionMemory(Some(Arc::new(Entry {
            budget: self.clone(),
            bytes: AtomicU64::new(0),
            reported: AtomicU64::new(0),
            moved: AtomicU64::new(0),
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
        self.bytes() > self.bytes_max / PRESSURE_DIVISOR
    }

    /// How many bytes to free by closing connections, if those without progress hold `stalled` bytes.
    /// They may keep half of the budget. Otherwise one large response, which frees its memory by
    /// itself, would get every idle connection closed.
    pub fn bytes_to_free(&self, stalled: u64) -> u64 {
        let above_share = stalled.saturating_sub(self.bytes_max / PRESSURE_DIVISOR);
        self.excess().min(above_share)
    }

    /// Bytes in use above the budget.
    fn excess(&self) -> u64 {
        self.bytes().saturating_sub(self.bytes_max)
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

    /// Bytes held now, and bytes transferred since the connection was opened.
    pub fn load(&self) -> (u64, u64) {
        self.0.as_ref().map_or((0, 0), |entry| {
            let load = |number: &AtomicU64| number.load(Ordering::Relaxed);
            (load(&entry.bytes), load(&entry.moved))
        })
    }

    /// Whether new calls on this connection are rejected: the budget is exceeded, and this
    /// connection holds more than `SMALL_BYTES`.
    pub fn is_over_limit(&self) -> bool {
        self.load().0 > SMALL_BYTES && self.is_budget_exceeded()
    }

    /// Whether all connections together exceed the budget.
    pub fn is_budget_exceeded(&self) -> bool {
        let entry = self.0.as_ref();
        entry.is_some_and(|entry| entry.budget.excess() > 0)
    }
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

    /// Records transferred bytes, which the memory watchdog counts as progress.
    pub fn moved(&self, bytes: usize) {
        if let Some(entry) = &self.account.0 {
            entry.moved.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    /// See [`ConnectionMemory::is_over_limit`]. An empty reservation is never rejected.
    pub fn is_over_limit(&self) -> bool {
        self.bytes > 0 && self.account.is_over_limit()
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The memory available to this process: the lowest of the machine's memory, the container's limit
/// and `ulimit`.
fn memory_bytes() -> Option<u64> {
    let limits = [Resource::AS, Resource::DATA].into_iter();
    let limits = limits.filter_map(|resource| resource.get_soft().ok());
    let container = [
        "/sys/fs/cgroup/memory.max",
        "/sys/fs/cgroup/memory/memory.limit_in_bytes",
    ];
    let container = container.iter().filter_map(|path| {
        // Without a limit the file contains a word (`max`), which doesn't parse.
        fs::read_to_string(path).ok()?.trim().parse().ok()
    });
    let machine = fs::read_to_string("/proc/meminfo").ok();
    let machine = machine.and_then(|text| {
        let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"));
        let kib: u64 = line?.trim().strip_suffix(" kB")?.parse().ok()?;
        Some(kib << 10)
    });
    limits.chain(container).chain(machine).min()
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
        charge.moved(7);
        assert_eq!(one.load(), (100_000, 7));
        assert_eq!(budget.bytes(), 150_000);
        charge.set(40_000);
        assert_eq!(budget.bytes(), 90_000);
        // A small change reaches the budget with a delay, at the latest when the connection closes.
        charge.set(39_999);
        assert_eq!((budget.bytes(), one.load()), (90_000, (39_999, 7)));
        drop((charge, second, one, other));
        assert_eq!(budget.bytes(), 0);
        // A default `ConnectionMemory` counts nothing.
        assert_eq!(ConnectionMemory::default().charge(10_000).bytes, 0);
    }

    #[test]
    fn only_connections_with_much_memory_are_throttled() {
        let budget = MemoryBudget::with(BOUND);
        let (greedy, modest) = (budget.account(), budget.account());
        assert!(budget.wait_for_pressure().now_or_never().is_none());
        let small = modest.charge(SMALL_BYTES as usize);
        let mut large = greedy.charge((BOUND / PRESSURE_DIVISOR) as usize);
        assert!(budget.wait_for_pressure().now_or_never().is_some());
        assert_eq!(budget.excess(), 0);
        large.set(BOUND as usize);
        assert_eq!(budget.excess(), SMALL_BYTES);
        assert!(large.is_over_limit() && !small.is_over_limit());
        assert!(!greedy.charge(0).is_over_limit());
    }

    #[test]
    fn stalled_connections_may_keep_half_of_the_budget() {
        let budget = MemoryBudget::with(BOUND);
        let mut held = budget.account().charge(BOUND as usize);
        assert_eq!(budget.bytes_to_free(BOUND), 0);
        held.set(3 * BOUND as usize);
        assert_eq!(budget.bytes_to_free(BOUND / 2), 0);
        assert_eq!(budget.bytes_to_free(BOUND), BOUND / 2);
        assert_eq!(budget.bytes_to_free(3 * BOUND), 2 * BOUND);
    }

    #[test]
    fn available_memory_is_detected() {
        assert!(memory_bytes().is_some_and(|bytes| bytes > BYTES_MIN));
    }
}
