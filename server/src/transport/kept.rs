//! Counts the memory that the HTTP libraries keep for a connection.
//!
//! Their buffers and tables grow with the largest burst, and shrink only when the connection closes.
//! After one burst of 200 calls, an idle connection has about 400 KiB instead of 24. The libraries
//! don't report these sizes, so they are estimated from the traffic.

use super::frame::FrameCount;
use crate::memory::{ConnectionMemory, MemoryReservation, Use};
use std::sync::Arc;

/// This much of each estimate is part of what every connection is charged.
const INCLUDED_BYTES: usize = 4 << 10;
/// The most that writes leave behind. Longer data bypasses the library's buffer.
const WRITTEN_BYTES_MAX: usize = 20 << 10;
/// The slots of a stream in the tables of h2 and of the executor.
const STREAM_BYTES: usize = 1 << 10;
/// h2's slots for a received frame and for its answer.
const FRAME_BYTES: usize = 512;

/// The buffers for reading and writing.
pub(super) struct KeptBuffers {
    read_max: usize,
    written_max: usize,
    charge: MemoryReservation,
}

impl KeptBuffers {
    pub(super) fn new(account: &ConnectionMemory) -> Self {
        Self {
            read_max: 0,
            written_max: 0,
            charge: account.charge(Use::Kept, 0),
        }
    }

    pub(super) fn record_read(&mut self, bytes: usize) {
        if bytes > self.read_max {
            self.read_max = bytes;
            self.update();
        }
    }

    pub(super) fn record_write(&mut self, bytes: usize) {
        if bytes > self.written_max {
            self.written_max = bytes;
            self.update();
        }
    }

    fn update(&mut self) {
        // A buffer doubles when a read has filled it.
        let bytes = 2 * self.read_max + self.written_max.min(WRITTEN_BYTES_MAX);
        self.charge.set(bytes.saturating_sub(INCLUDED_BYTES));
    }
}

/// The tables of an HTTP/2 connection's streams and frames.
pub(super) struct KeptTables {
    /// Each open stream has a clone.
    open: Arc<()>,
    streams_max: usize,
    received: FrameCount,
    /// The number of frames at the last update.
    counted: usize,
    frames_max: usize,
    charge: MemoryReservation,
}

impl KeptTables {
    /// `received` counts the frames of the connection.
    pub(super) fn new(received: FrameCount, account: &ConnectionMemory) -> Self {
        Self {
            open: Arc::default(),
            streams_max: 0,
            counted: 0,
            received,
            frames_max: 0,
            charge: account.charge(Use::Kept, 0),
        }
    }

    /// Counts a stream as open until the result is dropped.
    pub(super) fn open_stream(&self) -> Arc<()> {
        self.open.clone()
    }

    /// Call this after each poll of the connection, before its streams take their frames.
    pub(super) fn update(&mut self) {
        let (open, received) = (Arc::strong_count(&self.open) - 1, self.received.get());
        self.streams_max = self.streams_max.max(open);
        self.frames_max = self.frames_max.max(received - self.counted);
        self.counted = received;
        // The slots of an open stream are charged with its call.
        let bytes = (self.streams_max - open) * STREAM_BYTES + self.frames_max * FRAME_BYTES;
        self.charge.set(bytes.saturating_sub(INCLUDED_BYTES));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryPool;

    #[test]
    fn the_largest_read_and_write_stay_charged() {
        let account = MemoryPool::new(1 << 30).account();
        let mut kept = KeptBuffers::new(&account);
        for (bytes, kib) in [(1000, 0), (64 << 10, 144), (1000, 144)] {
            kept.record_read(bytes);
            kept.record_write(bytes);
            assert_eq!(account.bytes(Use::Kept), kib << 10);
        }
        drop(kept);
        assert_eq!(account.bytes(Use::Request), 0);
    }

    #[test]
    fn only_the_slots_of_ended_streams_are_charged() {
        let account = MemoryPool::new(1 << 30).account();
        let mut kept = KeptTables::new(FrameCount::default(), &account);
        let mut open = Vec::new();
        for (streams, kib) in [(100, 0), (0, 96), (50, 46), (200, 0)] {
            open.resize_with(streams, || kept.open_stream());
            kept.update();
            assert_eq!(account.bytes(Use::Kept), kib << 10);
        }
    }
}
