//! Tells a stream whose client doesn't read from one that waits for its turn.
//!
//! h2 shows neither window, but it gives the connection's window to the waiting streams in order. On a
//! slow link with many responses, a turn can take minutes. So a stream is stalled only if that line
//! stands still, or if later streams have overtaken it.

use crate::transport::watchdog::STALL_TIME;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// The streams of one connection that wait for a window.
#[derive(Default)]
pub struct WindowLine(Mutex<State>);

#[derive(Clone, Copy, Default)]
struct State {
    joined: u64,
    /// The highest place that has got a window.
    served: u64,
    served_at: Option<Instant>,
}

impl WindowLine {
    /// The place of a stream that begins to wait.
    pub fn join(&self) -> u64 {
        let mut state = self.0.lock();
        state.joined += 1;
        state.joined
    }

    /// Records that the stream at this place has got a window.
    pub fn serve(&self, place: u64) {
        let mut state = self.0.lock();
        (state.served, state.served_at) = (state.served.max(place), Some(Instant::now()));
    }

    /// Returns once the stream at this place is stalled. h2's order differs slightly from that of the
    /// places, so an overtaken stream gets one more period.
    pub async fn until_stalled(&self, place: u64) {
        let (mut since, mut is_overtaken) = (Instant::now(), false);
        loop {
            sleep_until(since + STALL_TIME).await;
            let state = *self.0.lock();
            match state.served_at {
                Some(at) if at > since && !is_overtaken => since = at,
                _ => return,
            }
            is_overtaken = state.served > place;
        }
    }
}
