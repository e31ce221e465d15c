//! The leader's side of forwarded proposals. The leader appends a follower's commands to the log
//! unchanged, and tells the follower which commands it refused.

use crate::{
    apply::Raft,
    peer::transport::{Incoming, PeerError},
    space::Space,
    status::{NodeCounters, now_us},
    types::{Data, Leadership, Timing},
    wal::{AppendWindow, LogStore, has_space_for},
};
use futures_util::{
    StreamExt as _,
    stream::{self, FuturesUnordered},
};
use openraft::{
    Instant as _, async_runtime::watch::WatchReceiver as _, errors::ClientWriteError,
    raft::WriteOption,
};
use std::{future::Future, pin::Pin, sync::Arc, time::Duration};
use sternpost_proto::decoded_command_bytes;
use sternpost_proto::etcdserverpb::{TxnRequest, request_op::Request};
use sternpost_proto::internal::{
    ForwardedProposal, ForwardedProposals, ForwardedReason, ForwardedRefusal, ForwardedRefusals,
    command::Verb,
};
use tokio::sync::watch;

/// The maximum number of batches from one follower that may be waiting for results. At this limit
/// the leader stops reading the stream, so further batches queue up on the follower.
const BATCHES_MAX: usize = 256;

/// A transaction that is larger in decoded form is decoded again when it is applied.
const KEPT_DECODED_BYTES_MAX: usize = 16 << 10;

type Settling = Pin<Box<dyn Future<Output = Vec<ForwardedRefusal>> + Send>>;

/// The handles that a leader needs to accept a follower's proposals.
pub(in crate::peer) struct ProposalContext {
    pub(in crate::peer) raft: Raft,
    pub(in crate::peer) log: LogStore,
    pub(in crate::peer) space: Arc<Space>,
    pub(in crate::peer) window: AppendWindow,
    pub(in crate::peer) counters: Arc<NodeCounters>,
    pub(in crate::peer) leadership: watch::Receiver<Leadership>,
}

impl ProposalContext {
    /// Whether this member leads `term`. Followers learn of a new leader before it has applied its
    /// first entry, so it waits a moment. A refusal would cost them a longer pause.
    async fn leads(&self, term: u64) -> bool {
        let is_decided = |now: &Leadership| now.leads || now.term != term;
        if !is_decided(&self.leadership.borrow()) {
            let election = Duration::from_millis(self.raft.config().election_timeout_max);
            let mut leadership = self.leadership.clone();
            let decided = leadership.wait_for(is_decided);
            let _ = Box::pin(tokio::time::timeout(Timing::new(election).tick(), decided)).await;
        }
        let now = *self.leadership.borrow();
        now.leads && now.term == term
    }

    /// Waits until openraft's lease is valid, for as long as a lease lasts.
    ///
    /// If a round trip takes more than half of the lease, the lease lapses between two answers to
    /// heartbeats, and openraft refuses proposals meanwhile. The follower's next attempt would come a
    /// round trip later, in the next lapse.
    async fn wait_for_lease(&self) {
        let lease = Duration::from_millis(self.raft.config().election_timeout_max);
        let age = |at_us| Duration::from_micros(now_us().saturating_sub(at_us));
        if (self.counters.confirmed_us()).is_some_and(|at_us| age(at_us) < lease / 2) {
            return;
        }
        let mut metrics = self.raft.data_metrics();
        let renewed = async {
            loop {
                let acked = metrics.borrow_watched().last_quorum_acked;
                if acked.is_none_or(|at| at.elapsed() < lease) || metrics.changed().await.is_err() {
                    return;
                }
            }
        };
        // Boxed, so that this rare case doesn't enlarge the future of every batch.
        let _ = Box::pin(tokio::time::timeout(lease, renewed)).await;
    }
}

/// A stream of proposals from one follower.
pub(in crate::peer) struct Proposals {
    context: Arc<ProposalContext>,
    incoming: Option<Incoming<'static, ForwardedProposals>>,
    settling: FuturesUnordered<Settling>,
}

impl Proposals {
    pub(in crate::peer) fn new(
        context: ProposalContext,
        incoming: Incoming<'static, ForwardedProposals>,
    ) -> Self {
        Self {
            context: Arc::new(context),
            incoming: Some(incoming),
            settling: FuturesUnordered::new(),
        }
    }

    /// Returns the stream of refusals, which ends after the follower's stream has ended and all
    /// results are known.
    pub(in crate::peer) fn answers(self) -> Incoming<'static, ForwardedRefusals> {
        Box::pin(stream::unfold(self, |mut proposals| async move {
            let answer = proposals.next().await?;
            Some((answer, proposals))
        }))
    }

    async fn next(&mut self) -> Option<Result<ForwardedRefusals, PeerError>> {
        loop {
            let is_open = self.incoming.is_some();
            let may_take = self.settling.len() < BATCHES_MAX;
            let incoming = async {
                match &mut self.incoming {
                    Some(incoming) if may_take => incoming.next().await,
                    _ => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                Some(refusals) = self.settling.next(), if !self.settling.is_empty() => {
                    if !refusals.is_empty() {
                        return Some(Ok(ForwardedRefusals { refusals }));
                    }
                }
                batch = incoming, if is_open => match batch {
                    Some(Ok(batch)) => {
                        let settling = propose(self.context.clone(), batch);
                        self.settling.push(Box::pin(settling));
                    }
                    Some(Err(_)) | None => self.incoming = None,
                },
                else => return None,
            }
        }
    }
}

/// Refuses all of the proposals for the same reason.
fn all(proposals: impl Iterator<Item = u64>, reason: ForwardedReason) -> Vec<ForwardedRefusal> {
    let refusal = |id| ForwardedRefusal {
        id,
        reason: reason.into(),
    };
    proposals.map(refusal).collect()
}

/// Proposes a batch and waits for its results. Returns the refusals.
async fn propose(
    context: Arc<ProposalContext>,
    batch: ForwardedProposals,
) -> Vec<ForwardedRefusal> {
    let ids = |batch: &ForwardedProposals| {
        let ids: Vec<u64> = batch.proposals.iter().map(|p| p.id).collect();
        ids.into_iter()
    };
    if !context.leads(batch.term).await {
        return all(ids(&batch), ForwardedReason::NotLeader);
    }
    if context.counters.admit().is_err() {
        return all(ids(&batch), ForwardedReason::Overloaded);
    }
    let (mut accepted, mut refusals) = (Vec::new(), Vec::new());
    for ForwardedProposal { id, command } in batch.proposals {
        match Data::forwarded(command, batch.term) {
            Some(data) if context.space.is_quorum_exhausted() && needs_room(&data) => {
                refusals.extend(all([id].into_iter(), ForwardedReason::Overloaded));
            }
            Some(data) => {
                if decoded_command_bytes(data.encoded(), KEPT_DECODED_BYTES_MAX)
                    > KEPT_DECODED_BYTES_MAX
                {
                    data.drop_decoded();
                }
                accepted.push((id, data));
            }
            None => refusals.extend(all([id].into_iter(), ForwardedReason::Invalid)),
        }
    }
    let (ids, commands): (Vec<u64>, Vec<Data>) = accepted.into_iter().unzip();
    let _in_flight = InFlight::new(&context.counters, &commands);
    let mut ids = ids.into_iter();
    if !has_space_for(&commands, &context.log, &context.counters) {
        refusals.extend(all(ids, ForwardedReason::Overloaded));
        return refusals;
    }
    let _permit = context.window.reserve(&commands, &context.log).await;
    context.wait_for_lease().await;
    let written = context
        .raft
        .client_write_many(commands, WriteOption::default());
    let Ok(mut results) = written.await else {
        refusals.extend(all(ids, ForwardedReason::NotLeader));
        return refusals;
    };
    while let Some(Ok(result)) = results.next().await {
        let Some(id) = ids.next() else { break };
        // Report a refusal only if the command never entered the log. An entry that this member
        // appended and later discarded may still be committed by another leader; the follower finds
        // out when it applies the log.
        if let Err(ClientWriteError::ForwardToLeader(_)) = result {
            refusals.extend(all([id].into_iter(), ForwardedReason::NotLeader));
        }
    }
    refusals
}

/// A guard that counts proposals as in flight until the guard is dropped.
struct InFlight {
    counters: Arc<NodeCounters>,
    proposals: usize,
    bytes: usize,
}

impl InFlight {
    fn new(counters: &Arc<NodeCounters>, commands: &[Data]) -> Self {
        let bytes = commands.iter().map(|data| data.encoded().len()).sum();
        counters.add_in_flight(commands.len(), bytes);
        Self {
            counters: counters.clone(),
            proposals: commands.len(),
            bytes,
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.counters.remove_in_flight(self.proposals, self.bytes);
    }
}

/// Whether a command may put a key or grant a lease.
fn needs_room(data: &Data) -> bool {
    data.command().is_ok_and(|command| match &command.verb {
        Some(Verb::Put(_) | Verb::LeaseGrant(_)) => true,
        Some(Verb::Txn(txn)) => has_put(txn),
        _ => false,
    })
}

fn has_put(txn: &TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    operations.any(|operation| match &operation.request {
        Some(Request::RequestPut(_)) => true,
        Some(Request::RequestTxn(nested)) => has_put(nested),
        _ => false,
    })
}
