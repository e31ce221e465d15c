//! The memory watchdog: ends streams that hold memory without making progress, but only while memory
//! is short. If a whole connection is silent and no stream reports a stall, as with HTTP/1 or an
//! incomplete request, it closes the connection. Idle watches have nothing to read, and never count.
//!
//! A connection without calls counts as silent too if it keeps large buffers from earlier ones.
//!
//! It also closes the heaviest connections if connections and their streams have outgrown the pool.

use super::worker::{OpenConnection, Worker};
use crate::memory::{ConnectionMemory, MemoryPool, SMALL_MESSAGE_BYTES, Use};
use std::{collections::HashMap, sync::Arc, thread, time::Duration};
use tokio::{
    runtime,
    time::{Instant, sleep},
};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Interval between two checks while memory is short.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A stream is stalled after this time without progress. TCP and HTTP/2 open their windows in large
/// steps, so a slow reader is silent for seconds at a time.
pub(super) const STALL_TIME: Duration = Duration::from_secs(10);
/// Sending and receiving less than this, such as a few pings, is not progress.
const PROGRESS_BYTES: u64 = 1 << 10;

/// The last progress of each connection whose client has something to do, keyed by thread and
/// connection number.
type Seen = HashMap<(usize, u64), Progress>;

#[derive(Clone, Copy)]
struct Progress {
    moved: u64,
    at: Instant,
}

impl Progress {
    fn after(last: Option<Self>, moved: u64) -> Self {
        let at = Instant::now();
        last.filter(|it| moved < it.moved + PROGRESS_BYTES)
            .unwrap_or(Self { moved, at })
    }
}

/// A connection that is silent or has a stalled stream.
struct Holder {
    /// The memory that waits for its client.
    bytes: usize,
    account: ConnectionMemory,
    cut: CancellationToken,
}

/// The watchdog thread, which runs until this value is dropped. It is separate from the RPC
/// threads, because they may be overloaded.
pub struct MemoryWatchdog {
    _end: DropGuard,
}

impl MemoryWatchdog {
    /// Starts to watch the connections of these RPC threads.
    pub fn start(pool: Arc<MemoryPool>, workers: Arc<[Worker]>) -> std::io::Result<Self> {
        let runtime = runtime::Builder::new_current_thread()
            .enable_time()
            .build()?;
        let end = CancellationToken::new();
        let ended = end.clone();
        thread::Builder::new()
            .name("memory".to_owned())
            .spawn(move || {
                runtime.block_on(ended.run_until_cancelled(watch(&pool, &workers)));
            })?;
        Ok(Self {
            _end: end.drop_guard(),
        })
    }
}

async fn watch(pool: &MemoryPool, workers: &[Worker]) {
    let mut seen = Seen::new();
    loop {
        pool.until_short().await;
        sleep(POLL_INTERVAL).await;
        close_heaviest(workers, pool.excess());
        if pool.is_short() {
            end_largest(stalled(workers, &mut seen), pool.margin());
        }
    }
}

/// Closes connections until they have released `excess` bytes. Of equal ones, the newest go first.
fn close_heaviest(workers: &[Worker], excess: usize) {
    if excess == 0 {
        return;
    }
    let mut all = Vec::new();
    for worker in workers {
        worker.each(|number, open| {
            all.push((
                (open.account.bytes(Use::Standing), number),
                open.cut.clone(),
            ));
        });
    }
    all.sort_unstable_by_key(|(weight, _)| *weight);
    let (mut released, mut connections) = (0, 0);
    while released < excess
        && let Some(((bytes, _), cut)) = all.pop_if(|((bytes, _), _)| *bytes > 0)
    {
        cut.cancel();
        (released, connections) = (released + bytes, connections + 1);
    }
    if connections > 0 {
        tracing::warn!(
            connections,
            bytes = released,
            "the memory pool has shrunk, or its connections have grown, so the heaviest connections were closed: raise the memory limit"
        );
    }
}

fn stalled(workers: &[Worker], seen: &mut Seen) -> Vec<Holder> {
    let (mut stalled, before) = (Vec::new(), std::mem::take(seen));
    for (thread, worker) in workers.iter().enumerate() {
        worker.each(|number, OpenConnection { account, cut, .. }| {
            let (key, calls) = ((thread, number), account.bytes(Use::Stalled));
            let bytes = held_bytes(account);
            // A socket that is paused for its queued writes is silent through no fault of its client.
            if bytes == 0 || calls == 0 && account.bytes(Use::Queued) > 0 {
                return;
            }
            let progress = Progress::after(before.get(&key).copied(), account.moved());
            if calls == 0 {
                seen.insert(key, progress);
            }
            if calls > 0 || progress.at.elapsed() > STALL_TIME + POLL_INTERVAL {
                let (account, cut) = (account.clone(), cut.clone());
                stalled.push(Holder {
                    bytes,
                    account,
                    cut,
                });
            }
        });
    }
    stalled
}

/// The memory that a connection holds in vain if it makes no progress.
fn held_bytes(account: &ConnectionMemory) -> usize {
    // The chunks of a range stream are both unsent and pinned.
    let waiting = account.bytes(Use::Unsent).max(account.bytes(Use::Pinned));
    let kept = account.bytes(Use::Kept);
    let is_wasted = kept > SMALL_MESSAGE_BYTES && account.is_idle();
    account.bytes(Use::Stalled) + waiting + if is_wasted { kept } else { 0 }
}

/// Ends the largest holders, until the others hold at most `tolerated` bytes.
fn end_largest(mut stalled: Vec<Holder>, tolerated: usize) {
    stalled.sort_unstable_by_key(|it| it.bytes);
    let mut sum = 0;
    stalled.retain(|it| {
        sum += it.bytes;
        sum > tolerated
    });
    for holder in &stalled {
        match holder.account.bytes(Use::Stalled) {
            0 => holder.cut.cancel(),
            _ => holder.account.end_stalled(),
        }
    }
    if !stalled.is_empty() {
        tracing::warn!(
            connections = stalled.len(),
            bytes = stalled.iter().map(|it| it.bytes).sum::<usize>(),
            "connection memory limit exceeded; ended the streams that made no progress"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::poll;

    #[test]
    fn pings_are_no_progress() {
        let mut last = None;
        let progress = [5000, 5017, 5034, 7000].map(|moved| {
            last = Some(Progress::after(last, moved));
            last.unwrap().moved
        });
        assert_eq!(progress, [5000, 5000, 5000, 7000]);
    }

    #[test]
    fn kept_buffers_are_wasted_only_if_they_are_large_and_no_call_runs() {
        let pool = MemoryPool::new(1 << 30);
        for (kept, stream, held) in [(1000, 0, 0), (100_000, 1, 0), (100_000, 0, 100_000)] {
            let connection = pool.connect(&CancellationToken::new());
            let _kept = connection.account.charge(Use::Kept, kept);
            let _stream = connection.account.charge(Use::Standing, stream);
            assert_eq!(held_bytes(&connection.account), held);
        }
    }

    #[tokio::test]
    async fn the_largest_holders_lose_their_stalled_streams_or_else_their_connection() {
        let pool = MemoryPool::new(1 << 20);
        let holders = [3, 50, 7, 20].map(|bytes| Holder {
            bytes,
            account: pool.account(),
            cut: CancellationToken::new(),
        });
        let cuts = holders.each_ref().map(|it| it.cut.clone());
        let accounts = [0, 1].map(|nth| holders[nth].account.clone());
        let [mut small, mut large] = accounts.each_ref().map(|it| Box::pin(it.stall()));
        assert!(poll!(&mut small).is_pending() && poll!(&mut large).is_pending());
        end_largest(holders.into(), 10);
        assert!(poll!(&mut small).is_pending() && poll!(&mut large).is_ready());
        assert_eq!(
            cuts.map(|it| it.is_cancelled()),
            [false, false, false, true]
        );
    }
}
