//! The stream on which the leader sends entries to one member. The stream is ended if the member
//! stops answering or lags too far behind.

use super::{Failure, Peer};
use crate::{
    peer::{
        codec::Convert as _,
        lag::Lag,
        transport::{Incoming, PeerError},
        unanswered::Unanswered,
    },
    types::TypeConfig,
};
use futures_util::{Stream, StreamExt as _, stream};
use openraft::{
    AnyError, OptionalSend,
    errors::NetworkError,
    network::RPCTypes,
    raft::{AppendEntriesRequest, AppendResult},
};
use std::{pin::Pin, time::Duration};
use sternpost_proto::internal as pb;
use sternpost_storage::failpoint;

/// How long a peer may leave entries unanswered. A slow disk may take seconds to sync them. A
/// broken connection is noticed much earlier, by its keepalive.
const UNANSWERED_MAX: Duration = Duration::from_secs(10);

/// How often a silent stream is checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The pause before a stream is ended again for the same lag. While a member receives a snapshot,
/// openraft opens a new stream to it for every commit.
const LAG_RETRY_AFTER: Duration = Duration::from_millis(25);

/// How long a peer may take to open a stream.
const OPENING_MAX: Duration = Duration::from_secs(1);

pub(super) type Answers<'a> =
    Pin<Box<dyn Stream<Item = Result<AppendResult<TypeConfig>, Failure>> + Send + 'a>>;

impl Peer {
    /// Opens a stream. Entries are sent without waiting for the answers to earlier ones.
    pub(super) async fn open_stream<'s, S>(&'s self, input: S) -> Result<Answers<'s>, Failure>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let unanswered = Unanswered::default();
        let sent = unanswered.clone();
        let mut takeover = Some(self.peers.takeover.clone());
        let requests = input.map(move |request| {
            let answer_may_wait = sent.note(&request);
            failpoint!("raftBeforeLeaderSend");
            let mut message = pb::AppendRequest {
                answer_may_wait,
                ..request.to_message()
            };
            if let Some(takeover) = takeover.take() {
                takeover.name_terms(&mut message);
            }
            message
        });
        let call = self.channel.append(Box::pin(requests));
        let incoming = self
            .within(OPENING_MAX, RPCTypes::AppendEntries, call)
            .await?;
        let answers = AppendResponses {
            peer: self,
            incoming,
            unanswered,
            lag: Lag::new(self.peers.lag.clone()),
        };
        Ok(Box::pin(stream::unfold(
            Some(answers),
            |answers| async move {
                let mut answers = answers?;
                let answer = answers.next().await?;
                // End the stream after any answer other than a successful append.
                let goes_on = matches!(&answer, Ok(Ok(_)));
                Some((answer, goes_on.then_some(answers)))
            },
        )))
    }

    /// Ends the stream to a lagging member whose next needed entry is `next`. The stream has been
    /// blocking the purge; once the log is purged, openraft sends the member a snapshot.
    async fn lag_error(&self, next: u64) -> Failure {
        let member = format!("{:x}", self.id);
        let is_repeated = self.lagging_at.lock().replace(next) == Some(next);
        if is_repeated {
            tokio::time::sleep(LAG_RETRY_AFTER).await;
        } else {
            tracing::warn!(
                member,
                next,
                "peer lags too far behind the raft log; sending it a snapshot"
            );
        }
        let text = format!("member {member} lags too far behind");
        NetworkError::new(&AnyError::error(text)).into()
    }
}

/// The answers of one append stream.
struct AppendResponses<'s> {
    peer: &'s Peer,
    incoming: Incoming<'static, pb::AppendResponse>,
    unanswered: Unanswered,
    lag: Lag,
}

impl AppendResponses<'_> {
    async fn next(&mut self) -> Option<Result<AppendResult<TypeConfig>, Failure>> {
        let mut waited = Duration::ZERO;
        loop {
            if let Some(next) = self.unanswered.needs()
                && self.lag.is_too_long(next)
            {
                return Some(Err(self.peer.lag_error(next).await));
            }
            let answer = match tokio::time::timeout(POLL_INTERVAL, self.incoming.next()).await {
                Ok(answer) => answer?,
                Err(_elapsed) if waited >= UNANSWERED_MAX => Err(PeerError::TimedOut),
                Err(_elapsed) => {
                    // Only count the waiting time while requests are outstanding.
                    waited = match self.unanswered.is_empty() {
                        true => Duration::ZERO,
                        false => waited + POLL_INTERVAL,
                    };
                    continue;
                }
            };
            let answer = match answer {
                Ok(message) => self.peer.read(message),
                Err(error) => Err(self.peer.failure(&error)),
            };
            if let Ok(answer) = &answer {
                self.unanswered.answered(answer);
            }
            return Some(answer);
        }
    }
}
