//! Stops reading from an HTTP/2 client that doesn't read the answers to its frames.
//!
//! Any frame can make h2 queue an answer, such as a refusal or a reset, and h2 keeps reading while
//! it can't write. Its own defence counts resets over the lifetime of a connection, which a healthy
//! connection reaches sooner or later. This module bounds the queue instead: a client can send
//! frames only as fast as it reads.

use std::{
    io,
    task::{Context, Poll},
};

/// Reading pauses after this many frames, until h2 has written its queue.
pub const UNANSWERED_MAX: usize = 4096;
/// Writing this many bytes counts as the answer to one frame. So a client is still heard while an
/// endless response keeps h2's queue from becoming empty. A reset is much shorter, so a queue of
/// resets shrinks faster than it grows.
const ANSWER_BYTES: usize = 64;

/// Decides when the frames of one connection may be read.
#[derive(Default)]
pub struct Backpressure {
    /// How many of the client's frames are known to have no answer in h2's queue.
    answered: usize,
    is_paused: bool,
    /// Whether the latest write had to wait.
    is_blocked: bool,
}

impl Backpressure {
    /// Ready if reading may continue after `received` frames.
    pub fn poll_admit(&mut self, received: usize, cx: &mut Context<'_>) -> Poll<()> {
        // h2 writes its queue whenever a read is pending. Unless that had to wait, it is empty now.
        self.answered = if self.is_paused && !self.is_blocked {
            received
        } else {
            self.answered.min(received)
        };
        self.is_paused = received - self.answered >= UNANSWERED_MAX;
        if !self.is_paused {
            return Poll::Ready(());
        }
        if !self.is_blocked {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Records the result of a write.
    pub fn record_write(&mut self, written: &Poll<io::Result<usize>>, cx: &mut Context<'_>) {
        self.is_blocked = written.is_pending();
        if let Poll::Ready(Ok(bytes)) = written {
            self.answered += bytes / ANSWER_BYTES;
            if self.is_paused {
                cx.waker().wake_by_ref();
            }
        }
    }
}
