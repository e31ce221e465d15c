//! The share of the memory budget that the queues of all watch streams may use.
//!
//! Streams share encoded events, so their memory belongs to no single connection. It is charged
//! once, from the encoding until the last stream has sent them. They count towards the share of
//! the queues only while they are queued, because only then can they be evicted.

use crate::memory::{ConnectionMemory, MemoryBudget, MemoryReservation};
use bytes::Bytes;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

/// Responses up to this size are always sent. A stream is charged as much for its call.
const SMALL_RESPONSE_BYTES: u64 = 4 << 10;
/// Likewise for a connection that has sent all earlier events.
const PROMPT_RESPONSE_BYTES: u64 = 32 << 10;
/// Under pressure, a response may take one part in this many of what unsent events have left.
const RESPONSE_DIVISOR: u64 = 256;

/// How much more the queues may hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Headroom {
    /// The queues hold less than half of the budget. They may grow long.
    Ample,
    /// Only short queues take events.
    Tight,
    /// The queues hold 5/8 of the budget, or 1/8 while it is exceeded. No more events are encoded
    /// until clients have read some, or queues have been evicted.
    Exhausted,
}

/// The memory of the queues of all hubs. Clones share it.
#[derive(Clone)]
pub struct QueueMemory {
    budget: Arc<MemoryBudget>,
    account: ConnectionMemory,
    queued: Arc<AtomicU64>,
}

impl QueueMemory {
    /// Starts without any charge.
    pub fn new(budget: &Arc<MemoryBudget>) -> Self {
        Self {
            budget: budget.clone(),
            account: budget.account(),
            queued: Arc::default(),
        }
    }

    /// Reserves memory of the queues until the returned value is dropped.
    pub fn charge(&self, bytes: usize) -> QueueCharge {
        self.queued.fetch_add(bytes as u64, Relaxed);
        QueueCharge {
            queued: self.queued.clone(),
            bytes: bytes as u64,
            reservation: self.account.charge(bytes),
        }
    }

    /// Charges `encoded` to the budget until its last clone is dropped, and to the queues until the
    /// charge is dropped. The charge also covers `overhead` more bytes.
    pub fn charge_events(&self, encoded: Bytes, overhead: usize) -> (Bytes, QueueCharge) {
        let mut charge = self.charge(overhead);
        charge.bytes += encoded.len() as u64;
        self.queued.fetch_add(encoded.len() as u64, Relaxed);
        (self.account.attach(encoded), charge)
    }

    /// The bytes that the queues hold.
    pub fn bytes(&self) -> u64 {
        self.queued.load(Relaxed)
    }

    /// Whether the whole budget is exceeded.
    fn is_exceeded(&self) -> bool {
        self.budget.excess() > 0
    }

    /// The largest response that may leave a queue for a connection, after which it can't be evicted.
    /// The limit sets in while such events hold half of the budget, and falls as they hold more. Until
    /// the budget is exceeded, it applies only to a connection that holds this half by itself.
    pub fn response_bytes_max(&self, connection: &ConnectionMemory) -> usize {
        if !self.budget.is_half_used() {
            return usize::MAX;
        }
        let (budget, held) = (self.budget.bytes_max(), self.account.load().held);
        let (unsent, own) = (
            held.saturating_sub(self.bytes()),
            connection.load().streamed,
        );
        if unsent < budget / 2 || own < budget / 2 && !self.is_exceeded() {
            return usize::MAX;
        }
        let floor = if own == 0 {
            PROMPT_RESPONSE_BYTES
        } else {
            SMALL_RESPONSE_BYTES
        };
        floor.max(budget.saturating_sub(unsent) / RESPONSE_DIVISOR) as usize
    }

    /// How much more the queues may hold.
    pub fn headroom(&self) -> Headroom {
        let (bytes, eighth) = (self.bytes(), self.budget.bytes_max() / 8);
        if bytes >= 5 * eighth || (bytes >= eighth && self.is_exceeded()) {
            Headroom::Exhausted
        } else if bytes >= 4 * eighth {
            Headroom::Tight
        } else {
            Headroom::Ample
        }
    }
}

/// Memory of the queues, released when dropped.
pub struct QueueCharge {
    queued: Arc<AtomicU64>,
    bytes: u64,
    reservation: MemoryReservation,
}

impl QueueCharge {
    /// Changes the size of the charge.
    pub fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes as u64);
        if before != self.bytes {
            self.queued
                .fetch_add(self.bytes.wrapping_sub(before), Relaxed);
            self.reservation.set(bytes);
        }
    }
}

impl Drop for QueueCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_that_have_left_the_queues_stay_in_the_budget_until_they_are_sent() {
        let memory = QueueMemory::new(&MemoryBudget::with(100_000));
        let (encoded, charge) = memory.charge_events(vec![0; 150_000].into(), 10);
        assert_eq!(memory.bytes(), 150_010);
        let prompt = ConnectionMemory::default();
        assert_eq!(memory.response_bytes_max(&prompt), usize::MAX);
        drop(charge);
        assert_eq!(
            memory.response_bytes_max(&prompt) as u64,
            PROMPT_RESPONSE_BYTES
        );
        assert_eq!(memory.bytes(), 0);
        drop(encoded);
        assert!(!memory.is_exceeded());
    }

    #[test]
    fn a_connection_that_does_not_read_is_stopped_before_it_stops_others() {
        let budget = MemoryBudget::with(100_000);
        let (memory, slow, other) = (
            QueueMemory::new(&budget),
            budget.account(),
            budget.account(),
        );
        let (_encoded, _) = memory.charge_events(vec![0; 60_000].into(), 0);
        let _mark = slow.mark_unsent(crate::memory::UnsentKind::Stream, 60_000);
        assert_eq!(
            memory.response_bytes_max(&slow) as u64,
            SMALL_RESPONSE_BYTES
        );
        assert_eq!(memory.response_bytes_max(&other), usize::MAX);
    }

    #[test]
    fn responses_are_limited_once_unsent_events_hold_half_of_the_budget() {
        const MIB: usize = 1 << 20;
        for (unsent, own, requests, expected) in [
            (31, 31, 64, usize::MAX),
            (32, 31, 0, usize::MAX),
            (32, 32, 0, 128 << 10),
            (48, 1, 64, 64 << 10),
            (64, 0, 64, 32 << 10),
            (64, 1, 64, 4 << 10),
        ] {
            let budget = MemoryBudget::with(64 * MIB as u64);
            let (memory, connection) = (QueueMemory::new(&budget), budget.account());
            let _unsent = memory.account.charge(unsent * MIB);
            let _own = connection.mark_unsent(crate::memory::UnsentKind::Stream, own * MIB);
            let _requests = budget.account().charge(requests * MIB);
            let found = memory.response_bytes_max(&connection);
            assert_eq!(found, expected, "{unsent}, {own}, {requests}");
        }
    }
}
