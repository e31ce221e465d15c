//! One pool for the memory that the server holds for clients (ADR 0027).
//!
//! 1. What fits passes.
//! 2. Otherwise the heaviest holder waits: its responses are built later (`responses`), its watches
//!    fall behind (`watch/memory.rs`), and its socket is not read while its writes queue. A request
//!    that has arrived already holds its memory, so it can only be refused.
//! 3. A stream that holds memory without progress is ended while memory is short
//!    (`transport/watchdog.rs`).
//! 4. Beyond the pool lies a small reserve, which light connections, keep-alives and operators' calls
//!    use up in that order (`Ceiling`). Nothing passes beyond the reserve.
//!
//! The pool shrinks while leases, users and other lasting state grow (`serve/memory_limit.rs`), and
//! the buffers of connections grow with their use. If connections and their streams then exceed the
//! pool, the watchdog closes the heaviest connections.

mod connection;
mod permits;
mod places;
mod responses;

pub use connection::{ConnectionMemory, MemoryReservation, UnreadRefused, holding};
pub use places::CountedConnection;
pub use responses::{ResponseMemory, SHORT_RESPONSE_BYTES};

use permits::Permits;
use places::Places;
use responses::ResponseLine;
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicIsize, AtomicUsize, Ordering::Relaxed},
};
use sternpost_config::MemoryShares;
use tokio::sync::Notify;

/// A connection that holds at most this much in requests is light, and may use the reserve.
pub const SMALL_MESSAGE_BYTES: usize = 64 << 10;
/// Approximate memory of a call without its messages.
pub const CALL_BYTES: usize = 4 << 10;
/// A watch hub takes up to about 12 MiB outside of the pool while it reads or encodes events. One hub
/// may do so for each of these bytes of the pool, but at least `HUBS_MIN`.
const POOL_BYTES_PER_HUB: usize = 64 << 20;
const HUBS_MIN: usize = 2;

/// Why a connection keeps bytes in memory. The first three take them from the pool. The others
/// describe bytes that are already counted there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Calls, their requests, and watches.
    Request,
    /// Responses that are being built.
    Reserved,
    /// Responses that wait for the client.
    Unsent,
    /// Connections, streams and watches, which stay for long. They also count as requests.
    Standing,
    /// Other bytes that only the client can release: shared events, and incomplete requests.
    Pinned,
    /// Writes that wait in the write queue.
    Queued,
    /// What the HTTP libraries keep from earlier traffic, until the connection closes. It also counts
    /// as standing, but makes no connection heavy.
    Kept,
    /// Calls whose client has stopped reading.
    Stalled,
}

const POOL_USES: usize = Use::Pinned as usize;
const USES: usize = Use::Stalled as usize + 1;

/// How many eighths of the reserve may be in use. The other two are for the connections without a
/// place, which the pool doesn't count.
#[derive(Clone, Copy)]
enum Ceiling {
    /// For heavy connections.
    Pool = 0,
    /// For new connections, and the streams and watches of light ones.
    Streams = 2,
    /// For streams of keep-alives, together with all other connections and streams.
    VitalStreams = 3,
    /// Beyond this, connections and streams would keep short calls out, so some are closed.
    Standing = 4,
    /// For the calls of light connections, unread requests, and all that is held beside a stream of
    /// keep-alives.
    Calls = 5,
    /// For health checks and operators' calls.
    VitalCalls = 6,
}

/// The memory that all connections share.
pub struct MemoryPool {
    /// One for each watch hub that may deliver new events with previous values, or very many of them.
    pub deliveries: Permits,
    /// One for each watch hub that may read the history.
    pub turns: Permits,
    size: AtomicUsize,
    /// Whether a reduction since the last [`Self::excess`] has left no room for keep-alives.
    is_squeezed: AtomicBool,
    /// By [`Use`]. Concurrent reports of a connection can make a counter negative for a moment.
    used: [AtomicIsize; POOL_USES],
    line: ResponseLine,
    places: Places,
    shortage: Notify,
}

impl MemoryPool {
    /// An unused pool of this many bytes.
    pub fn new(bytes: u64) -> Arc<Self> {
        let pool = Self {
            deliveries: Permits::default(),
            turns: Permits::default(),
            size: AtomicUsize::new(0),
            is_squeezed: AtomicBool::new(false),
            used: Default::default(),
            line: ResponseLine::new(),
            places: Places::default(),
            shortage: Notify::new(),
        };
        pool.resize(bytes);
        Arc::new(pool)
    }

    /// Changes the size. What is in use stays, so a reduction may take several calls.
    pub fn resize(&self, bytes: u64) {
        let bytes = bytes as usize;
        if self.size.swap(bytes, Relaxed) > bytes && self.admits_no_stream() {
            self.is_squeezed.store(true, Relaxed);
        }
        self.line.resize(bytes);
        for permits in [&self.deliveries, &self.turns] {
            permits.resize(HUBS_MIN.max(bytes / POOL_BYTES_PER_HUB));
        }
        if self.is_short() {
            self.shortage.notify_one();
            self.line.wake();
        }
    }

    /// The size in bytes.
    pub fn size(&self) -> usize {
        self.size.load(Relaxed)
    }

    /// Whether something that could also wait may take `bytes` now. The last quarter of the pool is
    /// left for requests, which can't.
    pub fn fits(&self, bytes: usize) -> bool {
        self.line.is_empty() && self.has_room(bytes)
    }

    /// Whether nothing [fits](Self::fits).
    pub fn is_short(&self) -> bool {
        !self.fits(0)
    }

    /// Returns once memory is short.
    pub async fn until_short(&self) {
        while !self.is_short() {
            self.shortage.notified().await;
        }
    }

    /// The bytes that nobody holds.
    pub fn free(&self) -> usize {
        self.size().saturating_sub(self.used())
    }

    /// An amount that is too small to be the cause of a shortage.
    pub fn margin(&self) -> usize {
        self.size() / 16
    }

    /// How much connections and their streams must release, because they have outgrown the pool.
    pub fn excess(&self) -> usize {
        let standing = self.bytes(Use::Standing);
        if self.is_squeezed.swap(false, Relaxed) || standing > self.ceiling(Ceiling::Standing) {
            standing.saturating_sub(self.size())
        } else {
            0
        }
    }

    fn admits_no_stream(&self) -> bool {
        self.bytes(Use::Standing) >= self.ceiling(Ceiling::VitalStreams)
    }

    fn reserve_bytes(&self) -> usize {
        MemoryShares::reserve_of(self.size() as u64) as usize
    }

    fn ceiling(&self, ceiling: Ceiling) -> usize {
        self.size() + self.reserve_bytes() / 8 * ceiling as usize
    }

    fn has_room(&self, bytes: usize) -> bool {
        self.used().saturating_add(bytes) <= self.size() / 4 * 3
    }

    /// The bytes that are held.
    pub fn used(&self) -> usize {
        self.bytes(Use::Request) + self.bytes(Use::Reserved) + self.bytes(Use::Unsent)
    }

    fn bytes(&self, of: Use) -> usize {
        self.used[of as usize].load(Relaxed).max(0) as usize
    }

    fn add(&self, to: Use, change: isize) {
        self.used[to as usize].fetch_add(change, Relaxed);
        if self.is_short() {
            self.shortage.notify_one();
            self.line.wake();
        }
    }
}

#[cfg(test)]
mod tests;
