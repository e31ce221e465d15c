//! Tells a calling member that its connection makes progress. `raft/src/peer/client/link/receipts.rs` is
//! the other side.

use futures_util::{
    Stream, StreamExt as _,
    stream::{self, BoxStream},
};
use std::time::Duration;
use sternpost_proto::internal::{Beat, Receipt};
use tokio::time::{Instant, sleep_until};
use tonic::Status;

/// After this long without a receipt, the next beat is late, and other data counts in its place.
const BEAT_LATE_AFTER: Duration = Duration::from_millis(1250);
/// Receipts and pings alone move fewer bytes in that time.
const PROGRESS_BYTES_MIN: u64 = 512;
/// The call ends after this many such times without progress, because the caller may be gone.
const SILENT_CHECKS_MAX: u32 = 12;

struct Receipts<B, M> {
    beats: B,
    /// Returns the number of bytes that the connection has transferred.
    moved: M,
    /// The tokens of the callbacks that this member asks the caller for.
    callbacks: BoxStream<'static, u64>,
    received: u64,
    /// The time of the last check or beat, and the bytes until then.
    checked: (Instant, u64),
}

/// The receipts for one call. `moved` returns the bytes that its connection has transferred.
pub fn receipts(
    beats: impl Stream<Item = Result<Beat, Status>> + Send + Unpin + 'static,
    moved: impl Fn() -> u64 + Send + 'static,
    callbacks: BoxStream<'static, u64>,
) -> BoxStream<'static, Result<Receipt, Status>> {
    let receipts = Receipts {
        checked: (Instant::now(), moved()),
        beats,
        moved,
        callbacks,
        received: 0,
    };
    Box::pin(stream::unfold(
        (receipts, 0),
        |(mut receipts, number)| async move {
            let receipt = receipts.next().await?;
            let receipt = receipt.map(|callback| Receipt { number, callback });
            Some((receipt, (receipts, number + 1)))
        },
    ))
}

impl<B: Stream<Item = Result<Beat, Status>> + Unpin, M: Fn() -> u64> Receipts<B, M> {
    /// Waits until a receipt is due, and returns its callback.
    async fn next(&mut self) -> Option<Result<Option<u64>, Status>> {
        for _ in 0..SILENT_CHECKS_MAX {
            let beat = tokio::select! {
                biased;
                beat = self.beats.next() => Some(beat?.ok()?),
                Some(token) = self.callbacks.next() => return Some(Ok(Some(token))),
                () = sleep_until(self.checked.0 + BEAT_LATE_AFTER) => None,
            };
            let (_, before) =
                std::mem::replace(&mut self.checked, (Instant::now(), (self.moved)()));
            match beat {
                Some(beat) if beat.number != self.received => {
                    return Some(Err(Status::data_loss("a beat is missing")));
                }
                Some(_) => self.received += 1,
                None if self.checked.1 - before < PROGRESS_BYTES_MIN => continue,
                None => {}
            }
            return Some(Ok(None));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of receipts in the first minute, if no beat arrives.
    async fn without_beats(bytes_per_sec: u64) -> usize {
        let begun = Instant::now();
        let moved = move || begun.elapsed().as_secs() * bytes_per_sec;
        let all = receipts(stream::pending(), moved, stream::empty().boxed());
        all.take_until(sleep_until(begun + Duration::from_secs(60)))
            .count()
            .await
    }

    #[tokio::test(start_paused = true)]
    async fn slow_data_counts_as_progress_but_the_receipts_themselves_do_not() {
        assert!(without_beats(1000).await >= 47);
        assert_eq!(without_beats(100).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_missing_beat_fails_the_call() {
        let beats = stream::iter([0, 1, 3].map(|number| Ok(Beat { number })));
        let all = receipts(beats, || 0, stream::empty().boxed());
        let all = all.map(|it| it.map(|it| it.number).map_err(|it| it.code()));
        let expected = [Ok(0), Ok(1), Err(tonic::Code::DataLoss)];
        assert_eq!(all.collect::<Vec<_>>().await, expected);
    }
}
