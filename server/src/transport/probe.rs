//! Holds back the bandwidth probes of Go clients while a connection carries little data.
//!
//! To size its flow control window, grpc-go sends a ping whenever it receives data and has no such
//! ping outstanding. With small responses, that is one ping for each response or event. Each costs
//! both sides a read, a write and often a wake-up, although the window is far from full. While a
//! probe is unanswered, the client sends no other, and it has no time limit for the answer.
//!
//! The client doubles its window when a probe measures two thirds of it, and sends a window update
//! for each quarter that it has received. So probes are held for more and more bytes: a steady
//! stream of events then gets a larger window, and causes fewer updates.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::time::{Sleep, sleep};

/// grpc-go's probe: a PING frame with a fixed payload. Keep-alive pings have another payload.
pub const PROBE: [u8; 17] = [0, 0, 8, 6, 0, 0, 0, 0, 0, 2, 4, 16, 16, 9, 14, 7, 7];
/// The first probe is released when the server has sent this much. That is half of the client's
/// initial window, so no growth is missed.
pub const SENT_BYTES_FIRST: usize = 32 << 10;
/// The amount doubles this many times. It grows no faster than the window of a connection that
/// carries long responses.
const DOUBLINGS_MAX: u32 = 3;
/// A probe is released after this time at the latest, because HTTP/2 requires an answer.
pub const HOLD_MAX: Duration = Duration::from_secs(1);

/// Decides when the probes of one connection reach h2, which answers them.
#[derive(Default)]
pub struct Probes {
    /// The time limit of the probe that is being held.
    held: Option<Pin<Box<Sleep>>>,
    /// Bytes sent since the last probe was released.
    sent: usize,
    /// How many times the amount that releases a probe has doubled.
    doublings: u32,
}

impl Probes {
    /// Holds a probe that has arrived. Returns false if another one is already being held.
    pub fn hold(&mut self) -> bool {
        let is_first = self.held.is_none();
        self.held.get_or_insert_with(|| Box::pin(sleep(HOLD_MAX)));
        is_first
    }

    /// Counts bytes that the server has sent, and returns their number.
    pub fn count_sent(&mut self, bytes: usize) -> usize {
        self.sent = self.sent.saturating_add(bytes);
        bytes
    }

    /// Ready when a held probe is due. Sending doesn't wake `cx`: the client's window update for
    /// that much data does.
    pub fn poll_release(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(limit) = &mut self.held else {
            return Poll::Pending;
        };
        if self.sent < SENT_BYTES_FIRST << self.doublings {
            ready!(limit.as_mut().poll(cx));
        } else {
            self.doublings = DOUBLINGS_MAX.min(self.doublings + 1);
        }
        (self.held, self.sent) = (None, 0);
        Poll::Ready(())
    }
}
