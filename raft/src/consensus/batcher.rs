//! Passes proposals to openraft, batching many into one append.
//!
//! A successful proposal is answered by the apply thread, when its entry is applied. This task
//! responds only to failed proposals, so that no proposal waits forever. Proposals that this member
//! can't append, because it is not the leader, go to the forwarder, which sends them to the leader.

use crate::{
    apply::Raft,
    proposals::refuse,
    status::{NodeCounters, stopped},
    types::{Data, Leadership, ProposeError, TypeConfig},
    wal::{APPEND_BYTES_MAX, AppendWindow, LogStore, has_space_for},
};
use futures_util::{
    StreamExt as _,
    stream::{BoxStream, FuturesUnordered},
};
use openraft::{
    errors::{ClientWriteError, Fatal},
    raft::{WriteOption, WriteResult},
};
use std::{sync::Arc, time::Duration};
use tokio::sync::{mpsc, watch};

/// The maximum number of batches merged into one append. A higher number would only delay the first
/// batch.
const JOINED_MAX: usize = 64;

/// The pause before each append while the storage engine is stalling writes. Proposals are
/// throttled before they enter the log, because after that they must be applied regardless.
const STALL_PAUSE: Duration = Duration::from_millis(10);

/// How long a shutdown waits for proposals in flight. In a single-member cluster they finish within
/// milliseconds. Without this limit, a member that has no quorum would wait forever.
const DRAIN_MAX: Duration = Duration::from_secs(2);

/// Results of one submission, in order.
type Results = BoxStream<'static, Result<WriteResult<TypeConfig>, Fatal<TypeConfig>>>;

/// The task that passes proposals to openraft.
pub(crate) struct Batcher {
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) window: AppendWindow,
    pub(crate) counters: Arc<NodeCounters>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) proposals: mpsc::Receiver<Vec<Data>>,
    /// Receives the proposals that this member can't append to its log.
    pub(crate) forward: mpsc::Sender<Vec<Data>>,
    /// Becomes true when the node stops.
    pub(crate) stop: watch::Receiver<bool>,
}

impl Batcher {
    /// Runs until stopped. Then refuses the proposals that were not submitted, and gives the
    /// submitted ones some time to finish.
    pub(crate) async fn run(mut self) {
        let mut pending = FuturesUnordered::new();
        let mut batches = Vec::with_capacity(JOINED_MAX);
        loop {
            tokio::select! {
                biased;
                () = stopped(&mut self.stop) => break,
                Some(()) = pending.next(), if !pending.is_empty() => {}
                received = self.proposals.recv_many(&mut batches, JOINED_MAX) => {
                    if received == 0 {
                        break;
                    }
                    // A new leader waits too, because `window` doesn't count its predecessor's entries.
                    if !self.leadership.borrow().leads {
                        batches.drain(..).for_each(|batch| forward(&self.forward, &self.counters, batch));
                    }
                    for batch in join(batches.drain(..)) {
                        if let Some(written) = self.submit(batch).await {
                            pending.push(written);
                        }
                    }
                }
            }
        }
        self.proposals.close();
        while let Some(batch) = self.proposals.recv().await {
            refuse(&self.counters, batch, ProposeError::Stopped);
        }
        // Proposals that remain in `pending` fail with `OutcomeUnknown` when they are dropped.
        let _ = tokio::time::timeout(DRAIN_MAX, async { while pending.next().await.is_some() {} })
            .await;
    }

    /// Admits a batch. The returned future passes it to openraft, and watches its results for errors.
    async fn submit(&self, batch: Vec<Data>) -> Option<impl Future<Output = ()> + use<>> {
        if self.counters.is_stalled() {
            tokio::time::sleep(STALL_PAUSE).await;
        }
        if !has_space_for(&batch, &self.log, &self.counters) {
            refuse(&self.counters, batch, ProposeError::Overloaded);
            return None;
        }
        let pending = Submitted {
            counters: self.counters.clone(),
            forward: self.forward.clone(),
            proposals: batch.clone().into_iter(),
        };
        let (raft, reserved) = (self.raft.clone(), self.window.reserve(&batch, &self.log));
        Some(async move {
            let _permit = reserved.await;
            match raft.client_write_many(batch, WriteOption::default()).await {
                Ok(results) => pending.watch(results).await,
                Err(_) => pending.refuse(ProposeError::Stopped),
            }
        })
    }
}

/// Regroups batches into appends of up to `APPEND_BYTES_MAX` bytes each.
fn join(batches: impl Iterator<Item = Vec<Data>>) -> Vec<Vec<Data>> {
    let mut joined: Vec<Vec<Data>> = Vec::new();
    let mut bytes = 0;
    for proposal in batches.flatten() {
        let more = proposal.encoded().len();
        match joined.last_mut() {
            Some(last) if bytes + more <= APPEND_BYTES_MAX => {
                bytes += more;
                last.push(proposal);
            }
            _ => {
                bytes = more;
                joined.push(vec![proposal]);
            }
        }
    }
    joined
}

/// Proposals that were submitted to openraft and have no result yet.
struct Submitted {
    counters: Arc<NodeCounters>,
    forward: mpsc::Sender<Vec<Data>>,
    proposals: std::vec::IntoIter<Data>,
}

impl Submitted {
    async fn watch(mut self, mut results: Results) {
        while let Some(Ok(result)) = results.next().await {
            let Some(proposal) = self.proposals.next() else {
                break;
            };
            match result {
                Ok(_) => {}
                // The proposal is not in the log. Another member is the leader now, or this member
                // may become the leader later.
                Err(ClientWriteError::ForwardToLeader(_)) => {
                    forward(&self.forward, &self.counters, vec![proposal]);
                }
                // The entry was in the log of a former leader. A later leader may still commit it.
                Err(_) => refuse(&self.counters, [proposal], ProposeError::OutcomeUnknown),
            }
        }
    }

    fn refuse(mut self, error: ProposeError) {
        refuse(&self.counters, &mut self.proposals, error);
    }
}

/// Proposals that still have no result fail with `OutcomeUnknown`.
impl Drop for Submitted {
    fn drop(&mut self) {
        refuse(
            &self.counters,
            &mut self.proposals,
            ProposeError::OutcomeUnknown,
        );
    }
}

/// Passes a batch to the forwarder, whose queue is bounded.
fn forward(to: &mpsc::Sender<Vec<Data>>, counters: &NodeCounters, batch: Vec<Data>) {
    match to.try_send(batch) {
        Ok(()) => {}
        Err(mpsc::error::TrySendError::Full(batch)) => {
            refuse(counters, batch, ProposeError::Overloaded);
        }
        Err(mpsc::error::TrySendError::Closed(batch)) => {
            refuse(counters, batch, ProposeError::Stopped);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(sizes: &[usize]) -> Vec<Data> {
        sizes
            .iter()
            .map(|size| Data::from_encoded(vec![0; *size].into()))
            .collect()
    }

    #[test]
    fn batches_are_joined_in_order_up_to_the_limit_of_bytes() {
        let half = APPEND_BYTES_MAX / 2;
        let batches = [
            batch(&[half, 1]),
            batch(&[half - 1]),
            batch(&[1, 1]),
            batch(&[APPEND_BYTES_MAX * 2]),
            batch(&[1]),
        ];
        let joined: Vec<Vec<usize>> = join(batches.into_iter())
            .iter()
            .map(|batch| batch.iter().map(|data| data.encoded().len()).collect())
            .collect();
        assert_eq!(
            joined,
            [
                vec![half, 1, half - 1],
                vec![1, 1],
                vec![APPEND_BYTES_MAX * 2],
                vec![1]
            ]
        );
    }

    #[test]
    fn only_a_single_proposal_may_exceed_the_size_of_an_append() {
        let burst = batch(&[APPEND_BYTES_MAX / 100; 250]);
        let lengths: Vec<usize> = join([burst].into_iter()).iter().map(Vec::len).collect();
        assert_eq!(lengths, [100, 100, 50]);
    }
}
