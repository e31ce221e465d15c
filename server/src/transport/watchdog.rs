//! The memory watchdog: closes connections when they hold too much memory in total, starting with
//! the stalled connections that hold the most.
//!
//! The watchdog sleeps until half of the shared budget is in use
//! ([`MemoryBudget::wait_for_pressure`]).

use super::worker::{OpenConnection, Worker};
use crate::memory::MemoryBudget;
use std::{collections::HashMap, sync::Arc, thread, time::Duration};
use tokio::{runtime, time::sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Interval between two checks while memory is short.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A connection is stalled if, at its current rate, transferring the bytes it holds would take more
/// than this many check intervals (five minutes). Stalled connections are closed only while the
/// budget is exceeded.
const STALL_POLLS: u64 = 600;

/// Bytes that each connection had transferred at the last check, keyed by thread and connection
/// number.
type TransferredBytes = HashMap<(usize, u64), u64>;

/// The watchdog thread, which runs until this value is dropped. It is separate from the RPC
/// threads, because they may be overloaded.
pub struct MemoryWatchdog {
    _end: DropGuard,
}

impl MemoryWatchdog {
    /// Starts to watch the connections of these RPC threads.
    pub fn start(budget: Arc<MemoryBudget>, workers: Arc<[Worker]>) -> std::io::Result<Self> {
        let runtime = runtime::Builder::new_current_thread()
            .enable_time()
            .build()?;
        let end = CancellationToken::new();
        let ended = end.clone();
        thread::Builder::new()
            .name("memory".to_owned())
            .spawn(move || {
                runtime.block_on(ended.run_until_cancelled(watch(&budget, &workers)));
            })?;
        Ok(Self {
            _end: end.drop_guard(),
        })
    }
}

async fn watch(budget: &MemoryBudget, workers: &[Worker]) {
    loop {
        budget.wait_for_pressure().await;
        let mut seen = TransferredBytes::new();
        while budget.is_under_pressure() {
            let stalled = stalled(workers, &mut seen);
            let held = stalled.iter().map(|(bytes, _)| bytes).sum();
            close_largest(budget.bytes_to_free(held), stalled);
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Stalled connections, with the memory that each of them holds.
fn stalled(workers: &[Worker], seen: &mut TransferredBytes) -> Vec<(u64, CancellationToken)> {
    let mut stalled = Vec::new();
    let before = std::mem::take(seen);
    for (thread, worker) in workers.iter().enumerate() {
        worker.each(|number, OpenConnection { account, cut, .. }| {
            let (bytes, moved) = account.load();
            if bytes == 0 {
                return;
            }
            let key = (thread, number);
            seen.insert(key, moved);
            if let Some(before) = before.get(&key)
                && moved.wrapping_sub(*before).saturating_mul(STALL_POLLS) < bytes
            {
                stalled.push((bytes, cut.clone()));
            }
        });
    }
    stalled
}

/// Closes the largest stalled connections until `excess` bytes are free.
fn close_largest(mut excess: u64, mut stalled: Vec<(u64, CancellationToken)>) {
    stalled.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
    let (mut cut, mut freed) = (0, 0);
    for (bytes, connection) in stalled {
        if excess == 0 {
            break;
        }
        connection.cancel();
        excess = excess.saturating_sub(bytes);
        (cut, freed) = (cut + 1, freed + bytes);
    }
    if cut > 0 {
        tracing::warn!(
            connections = cut,
            bytes = freed,
            "connection memory limit exceeded; closed the largest connections that made no progress"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_connections_are_closed_until_the_excess_is_freed() {
        let connections: Vec<_> = [3, 50, 7, 20]
            .map(|bytes| (bytes, CancellationToken::new()))
            .into();
        let cut = |excess| {
            close_largest(excess, connections.clone());
            connections
                .iter()
                .map(|(_, cut)| cut.is_cancelled())
                .collect::<Vec<_>>()
        };
        assert_eq!(cut(0), [false; 4]);
        assert_eq!(cut(50), [false, true, false, false]);
        assert_eq!(cut(51), [false, true, false, true]);
    }
}
