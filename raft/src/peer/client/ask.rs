//! Repeats a request without giving up on the earlier copies.
//!
//! Heartbeats and read indexes are sent one at a time. An etcd member may drop such a request, and
//! TCP is slow to notice a lost packet that no other follows. But the answer may also just be late.

use crate::{
    peer::transport::{Call, PeerError},
    types::Timing,
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::{Instant, sleep_until, timeout};

/// Repeats `call` while it has no result, and returns the first one. Gives up after the request
/// timeout.
pub(crate) async fn ask_until_answered<'a, T>(
    timing: Timing,
    call: impl Fn() -> Call<'a, T>,
) -> Result<T, PeerError> {
    let mut first = call();
    if let Ok(result) = timeout(timing.ask_again(), &mut first).await {
        return result;
    }
    let (mut due, mut repeats) = (Instant::now(), FuturesUnordered::new());
    let deadline = due + timing.request();
    while due < deadline {
        tokio::select! {
            biased;
            result = &mut first => return result,
            Some(ended) = repeats.next() => {
                if let Ok(result) = ended {
                    return result;
                }
            }
            () = sleep_until(due) => {
                // The limit bounds the number of open calls.
                repeats.push(timeout(timing.round(), call()));
                due = Instant::now() + timing.ask_again();
            }
        }
    }
    Err(PeerError::TimedOut)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{cell::Cell, time::Duration};

    const LOST: u64 = 1_000_000;

    /// The number of the call that is answered first, if each takes `millis`.
    async fn answered(millis: fn(u32) -> u64) -> Result<u32, PeerError> {
        let calls = Cell::new(0);
        let call = || -> Call<'_, u32> {
            let nth = calls.replace(calls.get() + 1);
            Box::pin(async move {
                tokio::time::sleep(Duration::from_millis(millis(nth))).await;
                Ok(nth)
            })
        };
        ask_until_answered(Timing::new(Duration::from_secs(1)), call).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_answer_counts_and_a_lost_request_is_repeated() {
        assert_eq!(answered(|_| 6000).await, Ok(0));
        let after_losses = answered(|nth| if nth < 15 { LOST } else { 900 });
        assert_eq!(after_losses.await, Ok(15));
        assert_eq!(answered(|_| LOST).await, Err(PeerError::TimedOut));
    }
}
