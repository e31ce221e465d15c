//! Keeps appends out of the log that could block it on a full disk.
//!
//! On a full disk, the log may have only two segments. The older one can be reused once its entries
//! are applied. They may be committed only after a further vote and the first entry of a further
//! leader are durable. So all uncommitted entries together must fit into a segment, and leave some
//! space. A leader can't know whose disk is full, so it always keeps to this limit.

use super::store::{LogStore, SEGMENT_BYTES};
use crate::{status::NodeCounters, types::Data};
use std::{sync::Arc, time::Duration};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// The maximum size of the commands in one append, unless it has a single command.
pub(crate) const APPEND_BYTES_MAX: usize = SEGMENT_BYTES as usize / 2;

/// A command of up to this size fits into a segment, together with all headers.
const FITTING_BYTES_MAX: usize = SEGMENT_BYTES as usize - 4096;

/// The maximum size of the entries that a leader has appended and not applied yet, unless they are
/// a single append.
const WINDOW_BYTES: u32 = SEGMENT_BYTES as u32 / 16 * 15;

/// An upper bound on what the log stores with each command.
const RECORD_OVERHEAD: usize = 128;

/// A hold delays each append by at most this time, so that it can't stop the cluster.
const HOLD_MAX: Duration = Duration::from_millis(250);

// The largest append fits into the window, and the window into a segment.
const _: () = assert!(APPEND_BYTES_MAX <= WINDOW_BYTES as usize);
const _: () = assert!(WINDOW_BYTES as usize <= FITTING_BYTES_MAX);

/// Limits the uncommitted entries of a leader. Cheap to clone.
#[derive(Clone)]
pub(crate) struct AppendWindow {
    bytes: Arc<Semaphore>,
    /// Has a receiver for each hold.
    holds: watch::Sender<()>,
}

impl Default for AppendWindow {
    fn default() -> Self {
        Self {
            bytes: Arc::new(Semaphore::new(WINDOW_BYTES as usize)),
            holds: watch::Sender::default(),
        }
    }
}

impl AppendWindow {
    /// Delays new appends until the result is dropped, but none for longer than [`HOLD_MAX`].
    pub(crate) fn hold(&self) -> watch::Receiver<()> {
        self.holds.subscribe()
    }

    /// Waits until `commands` have their turn (`throttle.rs`), and fit into the window and into `log`. The
    /// caller keeps the permit until they are applied or discarded.
    pub(crate) fn reserve(
        &self,
        commands: &[Data],
        log: &LogStore,
    ) -> impl Future<Output = OwnedSemaphorePermit> + use<> {
        let sizes = commands
            .iter()
            .map(|data| data.encoded().len() + RECORD_OVERHEAD);
        let bytes = sizes.sum::<usize>().min(WINDOW_BYTES as usize);
        let (window, log) = (self.bytes.clone(), log.clone());
        let holds = (!self.holds.is_closed()).then(|| self.holds.clone());
        async move {
            if let Some(holds) = holds {
                // Boxed, so that this rare case doesn't enlarge the future of every append.
                let _ = Box::pin(tokio::time::timeout(HOLD_MAX, holds.closed())).await;
            }
            if let Some(turn) = log.turn_to_append() {
                Box::pin(tokio::time::sleep_until(turn.into())).await;
            }
            let permit = window.clone().acquire_many_owned(bytes as u32).await;
            // The other holders of permits may not have reached the log yet.
            let taken = WINDOW_BYTES as usize - window.available_permits();
            log.wait_for_room(taken.max(bytes) as u64).await;
            permit.expect("the semaphore is never closed")
        }
    }
}

/// Whether the leader may append `commands`. A command that is larger than a segment needs new disk
/// space, and all later writes would wait behind it. It is admitted only if the volume has space
/// for all proposals in flight, which include `commands`, and for the next segment.
pub(crate) fn has_space_for(commands: &[Data], log: &LogStore, counters: &NodeCounters) -> bool {
    if commands
        .iter()
        .all(|data| data.encoded().len() <= FITTING_BYTES_MAX)
    {
        return true;
    }
    let needed = counters.in_flight_bytes() as u64 + SEGMENT_BYTES;
    let Some(free) = log.free_bytes().filter(|free| *free < needed) else {
        return true;
    };
    tracing::warn!(
        dir = log.path_of(""),
        free,
        needed,
        "raft log: no space left on device for a request that is larger than a segment; the request is refused"
    );
    false
}
