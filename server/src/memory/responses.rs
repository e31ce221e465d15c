//! Responses wait for their memory in one line, in which connections take turns.
//!
//! A read reserves memory while its response grows, without waiting. If there is none, it only
//! measures the response, gives back what it has, waits for the whole amount, and starts again. So
//! no response waits while it holds memory.
//!
//! Short responses may overtake the line, and so may longer ones of light connections if they fit.
//! Together they take at most a quarter of the pool, for which the first in line doesn't wait.

use super::{
    CALL_BYTES, ConnectionMemory, MemoryPool, MemoryReservation, SMALL_MESSAGE_BYTES, Use,
    connection::Account, holding, permits::Permits,
};
use crate::error::ApiError;
use bytes::Bytes;
use std::{sync::Arc, time::Duration};
use sternpost_metrics::AdmissionEvent;
use tokio::{
    sync::{Mutex, Notify, OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};

/// The responses of a connection that overtake the line may have this size together.
pub const SHORT_RESPONSE_BYTES: usize = 4 << 20;
/// How long a response waits for other responses. The time is long, because if many clients list
/// everything at once, the last one has to wait for all others.
const WAIT_MAX: Duration = Duration::from_secs(300);
/// How long it waits for requests to leave enough room. Those that stay longer are watches, or wait
/// in this line themselves.
const REQUESTS_WAIT_MAX: Duration = Duration::from_secs(10);

/// A connection's permits and the pool's to overtake the line, one for each byte.
type Overtaking = [OwnedSemaphorePermit; 2];

pub(super) struct ResponseLine {
    /// Its only permit belongs to the first in line.
    first: Semaphore,
    changed: Notify,
    overtaking: Permits,
    /// The permits for longer responses.
    passing: Permits,
}

impl ResponseLine {
    pub(super) fn new() -> Self {
        Self {
            first: Semaphore::new(1),
            changed: Notify::new(),
            overtaking: Permits::default(),
            passing: Permits::default(),
        }
    }

    pub(super) fn resize(&self, pool_bytes: usize) {
        self.overtaking
            .resize(SHORT_RESPONSE_BYTES.max(pool_bytes / 12));
        self.passing.resize(pool_bytes / 6);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.first.available_permits() > 0
    }

    pub(super) fn wake(&self) {
        self.changed.notify_one();
    }
}

/// A connection's place in the line, and its permits to overtake.
pub(super) struct Turns(Mutex<()>, Arc<Semaphore>);

impl Turns {
    pub(super) fn new() -> Self {
        Self(Mutex::new(()), Semaphore::new(SHORT_RESPONSE_BYTES).into())
    }
}

impl MemoryPool {
    /// Waits as the first in line. Returns `None` if requests leave no room.
    async fn until_room(&self, bytes: usize, began: Instant) -> Option<()> {
        loop {
            let beside_max = self.size().saturating_sub(self.margin() + bytes);
            let (used, requests) = (self.used(), self.bytes(Use::Request));
            // With few other responses there is little to wait for.
            if self.has_room(bytes) || used <= beside_max.min(requests + self.size() / 4) {
                return Some(());
            }
            if requests > beside_max && began.elapsed() >= REQUESTS_WAIT_MAX {
                return None;
            }
            self.shortage.notify_one();
            let _ = timeout(REQUESTS_WAIT_MAX, self.line.changed.notified()).await;
        }
    }
}

impl Account {
    fn overtaking(&self, bytes: usize) -> Option<[Arc<Semaphore>; 2]> {
        (bytes <= SHORT_RESPONSE_BYTES)
            .then(|| [self.turns.1.clone(), self.pool.line.overtaking.clone()])
    }

    fn try_overtake(&self, bytes: usize) -> Option<Overtaking> {
        let take = |from: Arc<Semaphore>, bytes| from.try_acquire_many_owned(bytes as u32).ok();
        let Some([own, shared]) = self.overtaking(bytes) else {
            let passing = take(self.pool.line.passing.clone(), bytes)?;
            return Some([take(self.turns.1.clone(), 0)?, passing]);
        };
        // Slow readers can hold all shared permits, which must not delay the gets of others.
        let held = SHORT_RESPONSE_BYTES - own.available_permits() + bytes;
        let is_light =
            bytes <= SMALL_MESSAGE_BYTES && held <= SMALL_MESSAGE_BYTES.max(self.pool.free() / 8);
        Some([
            take(own, bytes)?,
            take(shared, if is_light { 0 } else { bytes })?,
        ])
    }

    async fn overtake(&self, bytes: usize) -> Option<Overtaking> {
        let take = |from: Arc<Semaphore>| from.acquire_many_owned(bytes as u32);
        let [own, shared] = self.overtaking(bytes)?;
        Some([take(own).await.ok()?, take(shared).await.ok()?])
    }
}

impl ConnectionMemory {
    /// The size of the largest response. gRPC has 32 bits for the length of a message.
    pub fn response_max(&self) -> usize {
        let pool_bytes = self.0.as_ref().map_or(usize::MAX, |it| it.pool.size());
        (pool_bytes / 8 * 7).min(u32::MAX as usize)
    }

    /// Whether a response of this size has to reserve its memory.
    pub fn needs_reservation(&self, bytes: usize) -> bool {
        bytes > SMALL_MESSAGE_BYTES || bytes > CALL_BYTES && self.is_short()
    }

    /// Reserves memory without a check. With no bytes, this begins a response that can grow.
    pub fn response(&self, bytes: usize) -> ResponseMemory {
        ResponseMemory {
            charge: self.charge(Use::Reserved, bytes),
            overtaking: None,
        }
    }

    /// Reserves memory that will hardly be needed, if most of the pool is unused.
    pub fn spare(&self, bytes: usize) -> Option<ResponseMemory> {
        let pool = &self.0.as_ref()?.pool;
        (pool.fits(bytes.saturating_add(pool.size() / 2))).then(|| self.response(bytes))
    }

    /// Waits for the memory of a response. A wait counts as the event `delay`.
    pub async fn reserve(
        &self,
        bytes: usize,
        delay: AdmissionEvent,
    ) -> Result<ResponseMemory, ApiError> {
        let mut at_once = self.response(0);
        let Some(account) = self.0.as_ref().filter(|_| !at_once.try_grow(bytes)) else {
            return Ok(at_once);
        };
        delay.count();
        let in_line = async {
            let began = Instant::now();
            let _turn = account.turns.0.lock().await;
            let _first = account.pool.line.first.acquire().await;
            account.pool.until_room(bytes, began).await?;
            Some(self.response(bytes))
        };
        tokio::select! {
            overtaking @ Some(_) = account.overtake(bytes) => {
                Ok(ResponseMemory { overtaking, ..self.response(bytes) })
            }
            memory = timeout(WAIT_MAX, in_line) => memory.ok().flatten().ok_or_else(|| {
                AdmissionEvent::MemoryRefused.count();
                ApiError::RequestTooManyRequests
            }),
        }
    }
}

/// The memory of a response that is being built, released when dropped.
pub struct ResponseMemory {
    charge: MemoryReservation,
    overtaking: Option<Overtaking>,
}

impl ResponseMemory {
    /// Makes the reservation cover `bytes`. Returns false if the memory isn't free now.
    pub fn try_grow(&mut self, bytes: usize) -> bool {
        let missing = bytes.saturating_sub(self.bytes());
        if let Some(account) = &self.charge.account.0
            && missing > 0
            && !account.pool.fits(missing)
        {
            // The old permits are released first, since they count against the new ones.
            self.overtaking = None;
            let is_light = self.account().bytes(Use::Unsent) <= SHORT_RESPONSE_BYTES;
            if bytes <= SHORT_RESPONSE_BYTES || is_light && account.pool.has_room(missing) {
                self.overtaking = account.try_overtake(bytes);
            }
            if self.overtaking.is_none() {
                return false;
            }
        }
        self.charge.set(self.bytes() + missing);
        true
    }

    /// The connection of the response.
    pub fn account(&self) -> &ConnectionMemory {
        &self.charge.account
    }

    /// The size of the reservation.
    pub fn bytes(&self) -> usize {
        self.charge.bytes()
    }

    /// Counts each buffer of the response until it is sent, and releases the rest.
    pub fn attach(mut self, buffers: &mut [Bytes]) {
        for buffer in buffers {
            let bytes = buffer.len();
            let part = |of: &mut OwnedSemaphorePermit| of.split(bytes.min(of.num_permits()));
            let permits = self.overtaking.as_mut().map(|it| it.each_mut().map(part));
            self.charge.set(self.bytes().saturating_sub(bytes));
            let unsent = self.charge.account.charge(Use::Unsent, bytes);
            *buffer = holding(std::mem::take(buffer), (unsent, permits));
        }
    }
}
