//! The stream of proposals to the leader of one term.

use crate::{
    peer::{Incoming, Peers, Purpose},
    proposals::Forwarded,
    types::{Data, ProposeError, TypeConfig},
};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use openraft::{
    async_runtime::watch::WatchReceiver as _, metrics::RaftServerMetrics,
    type_config::alias::WatchReceiverOf,
};
use std::{collections::VecDeque, iter::from_fn};
use sternpost_proto::internal::{ForwardedProposal, ForwardedProposals, ForwardedRefusals};
use sternpost_storage::failpoint;
use tokio::sync::mpsc::{self, OwnedPermit};

/// The maximum number of messages queued for sending.
const OUTBOX_MAX: usize = 16;

/// The maximum number of commands in one message.
const COMMANDS_MAX: usize = 1024;

/// The maximum size of one message, unless it contains a single larger command.
const BYTES_MAX: usize = 1 << 20;
const _: () = assert!(BYTES_MAX <= crate::wal::APPEND_BYTES_MAX);

/// A stream of proposals to one leader in one term. It may still be connecting.
pub(super) struct ForwardSession {
    leader: u64,
    term: u64,
    outbox: Outbox,
    refusals: Refusals,
}

impl ForwardSession {
    /// Whether `session` is a session with `leader` in `term`.
    pub(super) fn is(session: &Option<Self>, leader: u64, term: u64) -> bool {
        session
            .as_ref()
            .is_some_and(|session| (session.leader, session.term) == (leader, term))
    }

    pub(super) fn term(&self) -> u64 {
        self.term
    }

    /// Opens a session. Returns `None` if the leader is not in this member's current membership.
    pub(super) fn open(
        peers: &Peers,
        metrics: &WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
        leader: u64,
        term: u64,
    ) -> Option<Self> {
        let urls = {
            let metrics = metrics.borrow_watched();
            let node = metrics.membership_config.membership().get_node(&leader)?;
            node.peer_urls.clone()
        };
        let channel = peers.channel(leader, &urls, Purpose::Proposals);
        let (outbox, outgoing) = outbox();
        let opening = async move { channel.propose(Box::pin(outgoing)).await };
        Some(Self {
            leader,
            term,
            outbox,
            refusals: Box::pin(stream::once(opening).try_flatten()),
        })
    }
}

type Refusals = Incoming<'static, ForwardedRefusals>;
type Outbox = mpsc::Sender<ForwardedProposals>;

/// A command in the outbox counts as sent, and would be lost if no connection can be made. So the
/// outbox is full until the transport asks for the first message.
fn outbox() -> (Outbox, impl Stream<Item = ForwardedProposals>) {
    let (outbox, mut queued) = mpsc::channel(OUTBOX_MAX);
    let mut blocking: Vec<_> = from_fn(|| outbox.clone().try_reserve_owned().ok()).collect();
    let outgoing = stream::poll_fn(move |context| {
        blocking.clear();
        queued.poll_recv(context)
    });
    (outbox, outgoing)
}

/// Both directions of a session, if there is one, so that a task can wait for either.
pub(super) fn sides(
    session: &mut Option<ForwardSession>,
) -> (Option<&mut Refusals>, Option<&Outbox>) {
    match session {
        Some(session) => (Some(&mut session.refusals), Some(&session.outbox)),
        None => (None, None),
    }
}

/// Waits for the leader's next message; `None` if the stream has ended. Never returns
/// if there is no session.
pub(super) async fn next_refusals(refusals: Option<&mut Refusals>) -> Option<ForwardedRefusals> {
    let Some(refusals) = refusals else {
        return std::future::pending().await;
    };
    match refusals.next().await {
        Some(Ok(refusals)) => Some(refusals),
        Some(Err(error)) => {
            tracing::info!("proposal stream to the leader ended: {error}");
            None
        }
        None => None,
    }
}

/// Waits until the stream has capacity for one more message. Never returns if there is no session
/// or if the stream has ended. `next_refusals` reports the end of the stream.
pub(super) async fn reserve(outbox: Option<&Outbox>) -> OwnedPermit<ForwardedProposals> {
    if let Some(outbox) = outbox
        && let Ok(permit) = outbox.clone().reserve_owned().await
    {
        return permit;
    }
    std::future::pending().await
}

/// Sends the leader of `term` as many proposals as fit into one message. Returns the proposals that
/// can't be sent, each with its error.
pub(super) fn send(
    permit: OwnedPermit<ForwardedProposals>,
    term: u64,
    ready: &mut VecDeque<Data>,
    pending: &Forwarded,
) -> Vec<(Data, ProposeError)> {
    let (mut proposals, mut bytes, mut refused) = (Vec::new(), 0, Vec::new());
    while let Some(data) = ready.front() {
        let length = data.encoded().len();
        let full = proposals.len() >= COMMANDS_MAX || bytes + length > BYTES_MAX;
        if full && !proposals.is_empty() {
            break;
        }
        let Some(data) = ready.pop_front() else { break };
        match pending.register(&data, term) {
            Ok(id) => {
                bytes += length;
                proposals.push(ForwardedProposal {
                    id,
                    command: pending.fenced(&data, term),
                });
            }
            Err(error) => refused.push((data, error)),
        }
    }
    if !proposals.is_empty() {
        failpoint!("raftBeforeForwardPropose");
        permit.send(ForwardedProposals { term, proposals });
    }
    refused
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn no_command_is_taken_before_there_is_a_connection() {
        let has_room = |outbox| reserve(Some(outbox)).now_or_never().is_some();
        let ((connected, mut outgoing), (failed, _)) = (outbox(), outbox());
        assert!(!has_room(&connected) && !has_room(&failed));
        assert!(outgoing.next().now_or_never().is_none());
        assert!(has_room(&connected));
    }
}
