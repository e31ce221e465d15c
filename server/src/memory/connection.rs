//! Counts what each connection holds, and decides about its requests.
//!
//! A connection's allowance is proportional to the free memory. So a single connection can use nearly
//! the whole pool, and the heaviest ones reach their allowance while there is room for the others.

use super::{
    CALL_BYTES, Ceiling, MemoryPool, POOL_USES, SMALL_MESSAGE_BYTES, USES, Use,
    places::CONNECTION_BYTES, responses::Turns,
};
use bytes::Bytes;
use futures_util::task::AtomicWaker;
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicIsize, AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll},
};
use tokio::sync::Notify;

/// A connection reports to the pool only when its memory has changed by this much, or is all
/// released. Otherwise all threads would contend for the pool's counters on every call. The threshold
/// is lower if there are very many connections.
const REPORT_THRESHOLD_BYTES: usize = 16 << 10;
/// The memory of a connection with a stream and a short call.
const LEAST_BYTES: usize = CONNECTION_BYTES + 3 * CALL_BYTES;
/// A connection's requests may hold this many times the free memory.
const REQUESTS_PER_FREE: usize = 8;
/// While memory is short, its queued writes may hold one part in this many of the free memory.
const FREE_PER_QUEUED: usize = 32;

pub(super) struct Account {
    pub(super) pool: Arc<MemoryPool>,
    pub(super) turns: Turns,
    /// The connection's number among those without a place, or else 0.
    pub(super) overflow: AtomicU64,
    /// The memory of its TLS session, which doesn't make it heavy.
    pub(super) tls_bytes: usize,
    bytes: [AtomicIsize; USES],
    reported: [AtomicIsize; POOL_USES],
    moved: AtomicU64,
    reader: AtomicWaker,
    stalls_ended: Notify,
}

impl Account {
    pub(super) fn add(&self, to: Use, change: isize) {
        match to {
            Use::Kept => self.add(Use::Standing, change),
            Use::Standing => self.add(Use::Request, change),
            _ => {}
        }
        let now = self.bytes[to as usize].fetch_add(change, Relaxed) + change;
        if let Some(reported) = self.reported.get(to as usize) {
            let unreported = now.abs_diff(reported.load(Relaxed));
            let threshold = REPORT_THRESHOLD_BYTES.min(self.pool.places.share_bytes());
            if unreported > 0 && (now == 0 || unreported >= threshold) {
                self.pool.add(to, now - reported.swap(now, Relaxed));
                // Another thread may have reported a newer number just before.
                self.add(to, 0);
            }
        } else if to == Use::Queued && change < 0 {
            self.reader.wake();
        }
    }
}

impl MemoryPool {
    /// Starts to count the memory of a new connection.
    pub fn account(self: &Arc<Self>) -> ConnectionMemory {
        self.account_with(0)
    }

    pub(super) fn account_with(self: &Arc<Self>, tls_bytes: usize) -> ConnectionMemory {
        ConnectionMemory(Some(Arc::new(Account {
            pool: self.clone(),
            turns: Turns::new(),
            overflow: AtomicU64::new(0),
            tls_bytes,
            bytes: Default::default(),
            reported: Default::default(),
            moved: AtomicU64::new(0),
            reader: AtomicWaker::new(),
            stalls_ended: Notify::new(),
        })))
    }

    /// The memory that is left for requests or for streams.
    fn free_for(&self, used_for: Use, ceiling: Ceiling) -> usize {
        // Responses alone must get no request refused. They can even count as more than the pool,
        // because each counts the values that it shares with others.
        let responses = self.bytes(Use::Reserved) + self.bytes(Use::Unsent) / 8 * 7;
        // They were admitted beside the streams, which therefore leave the last eighth alone.
        let beside = match used_for {
            Use::Standing => 0,
            _ => self.bytes(Use::Standing),
        };
        let responses = responses.min((self.size() / 8 * 7).saturating_sub(beside));
        (self.ceiling(ceiling)).saturating_sub(self.bytes(Use::Request) + responses)
    }
}

/// The memory that the server holds for one connection. The default value counts and limits nothing.
#[derive(Clone, Default)]
pub struct ConnectionMemory(pub(super) Option<Arc<Account>>);

impl fmt::Debug for ConnectionMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ConnectionMemory")
    }
}

impl ConnectionMemory {
    /// Counts memory until the returned value is dropped.
    pub fn charge(&self, used_for: Use, bytes: usize) -> MemoryReservation {
        let mut charge = MemoryReservation {
            account: self.clone(),
            used_for,
            bytes: 0,
        };
        charge.set(bytes);
        charge
    }

    /// Counts a buffer as unsent until its last clone or slice is dropped.
    pub fn attach(&self, buffer: Bytes) -> Bytes {
        let charge = self.charge(Use::Unsent, buffer.len());
        holding(buffer, charge)
    }

    /// What the connection holds for one purpose.
    pub fn bytes(&self, of: Use) -> usize {
        let account = self.0.as_ref();
        account.map_or(0, |it| it.bytes[of as usize].load(Relaxed) as usize)
    }

    /// What the connection's running calls hold, without its streams and responses.
    pub fn call_bytes(&self) -> usize {
        (self.bytes(Use::Request)).saturating_sub(self.bytes(Use::Standing))
    }

    /// Records how many bytes the socket has sent and received in total.
    pub fn set_moved(&self, bytes: u64) {
        self.0.iter().for_each(|it| it.moved.store(bytes, Relaxed));
    }

    /// See [`Self::set_moved`].
    pub fn moved(&self) -> u64 {
        self.0.as_ref().map_or(0, |it| it.moved.load(Relaxed))
    }

    /// See [`MemoryPool::is_short`].
    pub fn is_short(&self) -> bool {
        self.0.as_ref().is_some_and(|it| it.pool.is_short())
    }

    /// Whether the connection's requests would exceed its allowance with this many more bytes.
    pub fn refuses(&self, bytes: usize) -> bool {
        self.exceeds(Use::Request, bytes, [Ceiling::Pool, Ceiling::Calls])
    }

    /// Like [`Self::refuses`], for a call or watch whose bytes are already counted.
    pub fn refuses_more(&self, used_for: Use) -> bool {
        match used_for {
            Use::Standing => self.exceeds(used_for, 0, [Ceiling::Pool, Ceiling::Streams]),
            _ => self.refuses(0),
        }
    }

    /// Like [`Self::refuses_more`], for a small call that may use more of the reserve.
    pub fn refuses_vital(&self, used_for: Use) -> bool {
        if used_for != Use::Standing {
            return self.exceeds(used_for, 0, [Ceiling::VitalCalls; 2]);
        }
        // Calls and unread requests may pass the ceiling of streams, so only what stands counts for it.
        self.0.as_ref().is_some_and(|it| it.pool.admits_no_stream())
            || self.exceeds(used_for, 0, [Ceiling::VitalStreams, Ceiling::Calls])
    }

    /// Whether a stream of keep-alives must not read ahead. That takes up to a MiB at once, so it ends
    /// well below the share of operators.
    pub fn refuses_reading_ahead(&self) -> bool {
        self.exceeds(Use::Standing, 0, [Ceiling::VitalStreams; 2])
    }

    /// Whether this many counted bytes of requests that no handler has read are too many. Their refusal
    /// ends a stream, so the connection's other memory doesn't count against them.
    pub fn refuses_unread(&self, bytes: usize) -> bool {
        self.0.as_deref().is_some_and(|Account { pool, .. }| {
            let allowance = REQUESTS_PER_FREE * pool.free_for(Use::Request, Ceiling::Calls);
            bytes > allowance.max(pool.places.share_bytes())
        })
    }

    fn exceeds(&self, used_for: Use, bytes: usize, [heavy, light]: [Ceiling; 2]) -> bool {
        let Some(Account {
            pool, tls_bytes, ..
        }) = self.0.as_deref()
        else {
            return false;
        };
        let beside = tls_bytes + self.bytes(Use::Kept);
        let held = (self.bytes(Use::Request) + bytes).saturating_sub(beside);
        if held <= SMALL_MESSAGE_BYTES.min(LEAST_BYTES + pool.places.share_bytes()) {
            // Other clients' responses must not keep a calm client out.
            pool.bytes(Use::Request) + bytes >= pool.ceiling(light)
        } else if held <= SMALL_MESSAGE_BYTES {
            pool.free_for(Use::Request, light) <= bytes
        } else {
            held > REQUESTS_PER_FREE * pool.free_for(used_for, heavy).saturating_sub(bytes)
        }
    }

    /// Ready if the socket may be read. Only queued writes are a reason to pause, because they end
    /// without the client's help. Responses need its window updates.
    pub fn poll_readable(&self, cx: &Context<'_>) -> Poll<()> {
        let Some(account) = self.0.as_ref().filter(|it| it.pool.is_short()) else {
            return Poll::Ready(());
        };
        account.reader.register(cx.waker());
        let queued_max = SMALL_MESSAGE_BYTES.max(account.pool.free() / FREE_PER_QUEUED);
        if self.bytes(Use::Queued) > queued_max {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    }

    /// Counts a call as stalled. Returns when it has to end.
    pub async fn stall(&self) {
        let Some(account) = &self.0 else {
            return std::future::pending().await;
        };
        let _stalled = self.charge(Use::Stalled, CALL_BYTES);
        account.stalls_ended.notified().await;
    }

    /// Ends the calls that wait in [`Self::stall`].
    pub fn end_stalled(&self) {
        (self.0.iter()).for_each(|it| it.stalls_ended.notify_waiters());
    }
}

/// The error of a request body after [`ConnectionMemory::refuses_unread`].
#[derive(Debug, thiserror::Error)]
#[error("the member's memory can't hold more unread requests")]
pub struct UnreadRefused;

/// Memory of a connection, released when dropped.
pub struct MemoryReservation {
    /// The connection.
    pub account: ConnectionMemory,
    used_for: Use,
    bytes: usize,
}

impl MemoryReservation {
    /// The size of the reservation.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the size of the reservation.
    pub fn set(&mut self, bytes: usize) {
        let change = bytes as isize - std::mem::replace(&mut self.bytes, bytes) as isize;
        if let Some(account) = self.account.0.as_ref().filter(|_| change != 0) {
            account.add(self.used_for, change);
        }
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
