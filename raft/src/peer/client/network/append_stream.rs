//! The stream on which the leader sends entries to one member. The stream is ended if the member
//! stops answering or lags too far behind.

use super::{Failure, Peer, commits::batch_commits};
use crate::{
    peer::{
        client::unanswered::Unanswered,
        members::lag::Lag,
        transport::{Call, Incoming, PeerError},
        wire::codec::Convert as _,
    },
    types::{DATA_SILENCE, TypeConfig},
};
use futures_util::{Stream, StreamExt as _, stream};
use openraft::{
    AnyError, OptionalSend,
    errors::NetworkError,
    raft::{AppendEntriesRequest, AppendResult},
};
use std::{pin::Pin, time::Duration};
use sternpost_proto::internal as pb;
use sternpost_storage::failpoint;

/// How often a silent stream is checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The pause before a stream is ended again for the same lag. While a member receives a snapshot,
/// openraft opens a new stream to it for every commit.
const LAG_RETRY_AFTER: Duration = Duration::from_millis(25);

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
        let mut guard = Some(self.peers.guard.clone());
        let input = batch_commits(input, self.id, self.peers.reports.clone());
        // Each message of a leader that has stepped down would keep the member from voting.
        let candidacy = self.peers.candidacy.clone();
        let input = input.take_while(move |request| {
            std::future::ready(!candidacy.has_stepped_down(request.vote.leader_id.term))
        });
        let requests = input.map(move |request| {
            let answer_may_wait = sent.note(&request);
            failpoint!("raftBeforeLeaderSend");
            let mut message = pb::AppendRequest {
                answer_may_wait,
                ..request.to_message()
            };
            if let Some(guard) = guard.take() {
                guard.describe_leader(&mut message);
            }
            message
        });
        let call = self.channel.append(Box::pin(requests));
        let mut lag = Lag::new(self.peers.lag.clone());
        let incoming = self.outcome(opened(call, &unanswered, &mut lag).await)?;
        let answers = AppendResponses {
            peer: self,
            incoming,
            unanswered,
            lag,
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

/// Waits until the peer accepts a stream. A waiting stream blocks the purge of the log, so it ends
/// early if the peer lags too far, or if there is no connection yet, which loses nothing.
async fn opened<T>(
    mut call: Call<'_, T>,
    sent: &Unanswered,
    lag: &mut Lag,
) -> Result<T, PeerError> {
    let begun = tokio::time::Instant::now();
    loop {
        if let Ok(result) = tokio::time::timeout(POLL_INTERVAL, &mut call).await {
            return result;
        }
        if sent.needs().is_none_or(|next| lag.is_too_long(next)) || begun.elapsed() >= DATA_SILENCE
        {
            return Err(PeerError::TimedOut);
        }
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
                Err(_elapsed) if waited >= DATA_SILENCE => Err(PeerError::TimedOut),
                Err(_elapsed) => {
                    // Only count the waiting time while requests are outstanding.
                    waited = if self.unanswered.is_empty() {
                        Duration::ZERO
                    } else {
                        waited + POLL_INTERVAL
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
