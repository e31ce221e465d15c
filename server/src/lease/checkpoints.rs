//! Checkpoints: log entries with the remaining time of long leases, for the next leader.
//!
//! The first renewal after a checkpoint has to clear it, which is a write. A client may renew
//! thousands of leases at once, so the renewals that wait at the same time share one entry.

use super::Leases;
use crate::error::ApiError;
use parking_lot::Mutex;
use std::sync::Arc;
use sternpost_proto::internal::{LeaseCheckpoints, LeaseRemaining, command::Verb};
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, timeout_at},
};

/// The maximum number of leases in an entry, as in etcd.
pub(super) const BATCH_MAX: usize = 1000;

/// The checkpoints that renewals wait to have cleared. Each belongs to a request in progress.
#[derive(Default)]
pub(super) struct Clearings {
    waiting: Mutex<Vec<Clearing>>,
    added: Notify,
}

struct Clearing {
    id: i64,
    term: u64,
    done: oneshot::Sender<Result<(), ApiError>>,
}

impl Leases {
    /// Clears the checkpoint of a lease, if this member still leads `term`.
    pub(super) async fn clear_checkpoint(
        &self,
        id: i64,
        term: u64,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let (done, outcome) = oneshot::channel();
        {
            let mut waiting = self.clearings.waiting.lock();
            if waiting.len().is_multiple_of(BATCH_MAX) {
                waiting.retain(|it| !it.done.is_closed());
            }
            waiting.push(Clearing { id, term, done });
        }
        self.clearings.added.notify_one();
        let outcome = timeout_at(deadline, outcome).await;
        match outcome.map_err(|_| ApiError::Timeout)? {
            // The term ended before the proposal took effect.
            Ok(Err(ApiError::TimeoutDueToLeaderFail)) => Err(ApiError::NotLeader),
            Ok(result) => result,
            Err(_) => Err(ApiError::Stopped),
        }
    }

    /// Proposes the remaining seconds of leases, or 0 for no checkpoint. As with a revocation, the
    /// entry takes effect only if it is written in `term`.
    async fn write_checkpoints(
        &self,
        remaining: impl Iterator<Item = (i64, i64)>,
        term: u64,
    ) -> Result<(), ApiError> {
        let leases = remaining.map(|(id, remaining_secs)| LeaseRemaining { id, remaining_secs });
        let verb = Verb::LeaseCheckpoints(LeaseCheckpoints {
            leases: leases.collect(),
        });
        let outcome = self.proposer.propose_in_term(verb, term).await?;
        self.wait_followed(&outcome).await;
        Ok(())
    }
}

/// Clears the checkpoints that renewals wait for, with one entry at a time.
pub(super) async fn clear_in_batches(leases: &Leases) {
    loop {
        let batch: Vec<Clearing> = {
            let mut waiting = leases.clearings.waiting.lock();
            let term = waiting.first().map(|it| it.term);
            let of_term = waiting.extract_if(.., |it| Some(it.term) == term);
            of_term.take(BATCH_MAX).collect()
        };
        let Some(term) = batch.first().map(|it| it.term) else {
            leases.clearings.added.notified().await;
            continue;
        };
        let cleared = batch.iter().map(|it| (it.id, 0));
        let result = leases.write_checkpoints(cleared, term).await;
        for clearing in batch {
            let _ = clearing.done.send(result);
        }
    }
}

/// Writes the remaining time of these leases to the log, so that a new leader doesn't start with
/// their full TTL.
pub(super) async fn checkpoint(leases: Arc<Leases>, due: Vec<(i64, i64)>, term: u64) {
    if let Err(error) = leases.write_checkpoints(due.iter().copied(), term).await {
        tracing::warn!(error = error.text(), "writing lease checkpoints failed");
    }
    for (id, left_secs) in due {
        leases
            .countdown
            .checkpoint_ended(id, left_secs, leases.now_us());
    }
    leases.wake_waiters();
}
