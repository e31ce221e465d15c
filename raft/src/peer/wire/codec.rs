//! Converts openraft's requests and responses to the messages of the peer port and back. Log
//! entries are encoded as on disk.

use crate::types::{
    LogId, TypeConfig, Vote,
    codec::{
        entry_from_message, entry_to_message, log_id_from_message, log_id_to_message,
        vote_from_message, vote_to_message,
    },
};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use std::io;
use sternpost_proto::internal::{self as pb, append_response, transfer_leader_response};

/// Converts an openraft type to a message and back. A peer may send anything, so `from_message` has
/// to validate.
pub(crate) trait Convert<M>: Sized {
    fn to_message(&self) -> M;
    fn from_message(message: M) -> io::Result<Self>;
}

fn missing(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{what} is missing"))
}

fn position(id: Option<&LogId>) -> Option<pb::LogId> {
    id.map(log_id_to_message)
}

fn log_id(message: Option<&pb::LogId>) -> Option<LogId> {
    message.map(log_id_from_message)
}

fn vote(message: Option<&pb::Vote>) -> io::Result<Vote> {
    message
        .map(vote_from_message)
        .ok_or_else(|| missing("the vote"))
}

fn matched(id: Option<&LogId>) -> pb::Matched {
    pb::Matched {
        log_id: position(id),
    }
}

impl Convert<pb::AppendRequest> for AppendEntriesRequest<TypeConfig> {
    fn to_message(&self) -> pb::AppendRequest {
        pb::AppendRequest {
            vote: Some(vote_to_message(&self.vote)),
            previous: position(self.prev_log_id.as_ref()),
            committed: position(self.leader_commit.as_ref()),
            entries: self.entries.iter().map(entry_to_message).collect(),
            ..pb::AppendRequest::default()
        }
    }

    /// Checks that the entries are consecutive and that their terms don't decrease, because
    /// openraft relies on that.
    fn from_message(message: pb::AppendRequest) -> io::Result<Self> {
        let prev_log_id = log_id(message.previous.as_ref());
        let entries = message
            .entries
            .into_iter()
            .map(entry_from_message)
            .collect::<io::Result<Vec<_>>>()?;
        let mut next = prev_log_id.map_or(Some(0), |previous| previous.index.checked_add(1));
        let mut term = prev_log_id.map_or(0, |previous| previous.leader_id.term);
        for entry in &entries {
            let id = entry.log_id;
            if Some(id.index) != next || id.leader_id.term < term {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("entry {id} does not follow the previous entry"),
                ));
            }
            (next, term) = (id.index.checked_add(1), id.leader_id.term);
        }
        let vote = vote(message.vote.as_ref())?;
        if !vote.committed || term > vote.leader_id.term {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "vote {vote} is not a leader's vote, or its term is lower than that of the entries"
                ),
            ));
        }
        Ok(Self {
            vote,
            prev_log_id,
            entries,
            leader_commit: log_id(message.committed.as_ref()),
        })
    }
}

impl Convert<pb::AppendResponse> for AppendResult<TypeConfig> {
    /// The caller has to set `is_stuck` and `status`.
    fn to_message(&self) -> pb::AppendResponse {
        use append_response::Outcome;
        pb::AppendResponse {
            outcome: Some(match self {
                Ok(id) => Outcome::Matched(matched(id.as_ref())),
                Err(AppendError::Conflict { log_id: id, .. }) => {
                    Outcome::Conflict(log_id_to_message(id))
                }
                Err(AppendError::HigherVote(vote)) => Outcome::HigherVote(vote_to_message(vote)),
            }),
            ..pb::AppendResponse::default()
        }
    }

    fn from_message(message: pb::AppendResponse) -> io::Result<Self> {
        use append_response::Outcome;
        Ok(match message.outcome {
            Some(Outcome::Matched(matched)) => Ok(log_id(matched.log_id.as_ref())),
            Some(Outcome::Conflict(id)) => Err(AppendError::Conflict {
                log_id: log_id_from_message(&id),
                hint: None,
            }),
            Some(Outcome::HigherVote(vote)) => {
                Err(AppendError::HigherVote(vote_from_message(&vote)))
            }
            None => return Err(missing("the outcome")),
        })
    }
}

impl Convert<pb::VoteRequest> for VoteRequest<TypeConfig> {
    /// The caller has to set `pre_vote`, `is_early`, `etcd_term` and the `addressee_*` fields.
    fn to_message(&self) -> pb::VoteRequest {
        pb::VoteRequest {
            vote: Some(vote_to_message(&self.vote)),
            last: position(self.last_log_id.as_ref()),
            leadership_transfer: self.leadership_transfer_from.is_some(),
            ..pb::VoteRequest::default()
        }
    }

    /// The caller has to set `leadership_transfer_from`, which the message does not name.
    fn from_message(message: pb::VoteRequest) -> io::Result<Self> {
        let last = log_id(message.last.as_ref());
        Ok(Self::new(vote(message.vote.as_ref())?, last))
    }
}

impl Convert<pb::VoteResponse> for VoteResponse<TypeConfig> {
    fn to_message(&self) -> pb::VoteResponse {
        pb::VoteResponse {
            vote: Some(vote_to_message(&self.vote)),
            granted: self.vote_granted,
            last: position(self.last_log_id.as_ref()),
            etcd_term: 0,
        }
    }

    fn from_message(message: pb::VoteResponse) -> io::Result<Self> {
        let last = log_id(message.last.as_ref());
        let vote = vote(message.vote.as_ref())?;
        Ok(Self::new(vote, last, message.granted))
    }
}

impl Convert<pb::TransferLeaderRequest> for TransferLeaderRequest<TypeConfig> {
    /// The caller has to set `is_automatic`.
    fn to_message(&self) -> pb::TransferLeaderRequest {
        pb::TransferLeaderRequest {
            is_automatic: false,
            from: Some(vote_to_message(self.from_leader())),
            to: *self.to_node_id(),
            last: position(self.last_log_id()),
        }
    }

    fn from_message(message: pb::TransferLeaderRequest) -> io::Result<Self> {
        let from = vote(message.from.as_ref())?;
        Ok(Self::new(from, message.to, log_id(message.last.as_ref())))
    }
}

/// Converts the response to a transfer request. The `expected` fields of an error are left out,
/// because the leader knows them from its request.
pub(crate) fn transfer_to_message(
    response: &TransferLeaderResponse<TypeConfig>,
) -> pb::TransferLeaderResponse {
    use transfer_leader_response::Refusal;
    let refusal = response.as_ref().err().map(|error| match error {
        TransferLeaderError::VoteChanged { actual, .. } => {
            Refusal::VoteChanged(vote_to_message(actual))
        }
        TransferLeaderError::LogNotFlushed { actual, .. } => {
            Refusal::NotFlushed(matched(actual.as_ref()))
        }
    });
    pb::TransferLeaderResponse { refusal }
}

/// Decodes the response to the transfer request `request`.
pub(crate) fn transfer_from_message(
    request: &TransferLeaderRequest<TypeConfig>,
    message: pb::TransferLeaderResponse,
) -> TransferLeaderResponse<TypeConfig> {
    use transfer_leader_response::Refusal;
    match message.refusal {
        None => Ok(()),
        Some(Refusal::VoteChanged(actual)) => Err(TransferLeaderError::VoteChanged {
            expected: *request.from_leader(),
            actual: vote_from_message(&actual),
        }),
        Some(Refusal::NotFlushed(matched)) => Err(TransferLeaderError::LogNotFlushed {
            expected: request.last_log_id().copied(),
            actual: log_id(matched.log_id.as_ref()),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Data, Entry, EntryPayload, log_id};

    fn append(previous: Option<(u64, u64)>, entries: &[(u64, u64)]) -> pb::AppendRequest {
        let entries = entries.iter().map(|(term, index)| Entry {
            log_id: log_id(*term, *index),
            payload: EntryPayload::Normal(Data::from_encoded(vec![7; 9].into())),
        });
        AppendEntriesRequest::<TypeConfig> {
            vote: Vote::new_committed(4, 9),
            prev_log_id: previous.map(|(term, index)| log_id(term, index)),
            entries: entries.collect(),
            leader_commit: Some(log_id(3, 2)),
        }
        .to_message()
    }

    fn is_accepted(message: pb::AppendRequest) -> bool {
        AppendEntriesRequest::<TypeConfig>::from_message(message).is_ok()
    }

    #[test]
    fn appends_round_trip() {
        for message in [
            append(None, &[]),
            append(None, &[(1, 0), (1, 1)]),
            append(Some((2, 7)), &[(2, 8), (4, 9)]),
        ] {
            let request = AppendEntriesRequest::<TypeConfig>::from_message(message.clone());
            assert_eq!(request.unwrap().to_message(), message);
        }
        let outcomes: [AppendResult<TypeConfig>; 4] = [
            Ok(None),
            Ok(Some(log_id(1, 2))),
            Err(AppendError::Conflict {
                log_id: log_id(3, 4),
                hint: None,
            }),
            Err(AppendError::HigherVote(Vote::new(5, 6))),
        ];
        for outcome in outcomes {
            let message: pb::AppendResponse = outcome.to_message();
            assert_eq!(AppendResult::from_message(message).unwrap(), outcome);
        }
    }

    #[test]
    fn appends_that_no_leader_sends_are_refused() {
        assert!(!is_accepted(append(None, &[(1, 1)])));
        assert!(!is_accepted(append(Some((2, 7)), &[(2, 9)])));
        assert!(!is_accepted(append(Some((2, 7)), &[(1, 8)])));
        assert!(!is_accepted(append(Some((2, 7)), &[(2, 8), (2, 8)])));
        assert!(!is_accepted(append(Some((2, 7)), &[(5, 8)])));
        assert!(!is_accepted(append(Some((2, u64::MAX)), &[(2, 0)])));
        let mut campaign = append(None, &[]);
        campaign.vote = Some(vote_to_message(&Vote::new(4, 9)));
        assert!(!is_accepted(campaign));
        assert!(!is_accepted(pb::AppendRequest::default()));
        assert!(VoteRequest::<TypeConfig>::from_message(pb::VoteRequest::default()).is_err());
        let empty = pb::AppendResponse::default();
        assert!(AppendResult::<TypeConfig>::from_message(empty).is_err());
    }

    #[test]
    fn votes_and_transfers_round_trip() {
        let mut request =
            VoteRequest::<TypeConfig>::new(Vote::new(7, 1), Some(log_id(6, u64::MAX)));
        assert_eq!(
            VoteRequest::from_message(request.to_message()).unwrap(),
            request
        );
        request.leadership_transfer_from = Some(Vote::new_committed(6, 2));
        assert!(request.to_message().leadership_transfer);
        let answer = VoteResponse::<TypeConfig>::new(Vote::new(7, 1), None, true);
        assert_eq!(
            VoteResponse::from_message(answer.to_message()).unwrap(),
            answer
        );
        let (expected, actual) = (Vote::new_committed(7, 1), Vote::new(8, 2));
        let request = TransferLeaderRequest::<TypeConfig>::new(expected, 2, Some(log_id(7, 3)));
        let back = TransferLeaderRequest::from_message(request.to_message()).unwrap();
        assert_eq!(back, request);
        let answers = [
            Ok(()),
            Err(TransferLeaderError::VoteChanged { expected, actual }),
            Err(TransferLeaderError::LogNotFlushed {
                expected: Some(log_id(7, 3)),
                actual: None,
            }),
        ];
        for answer in answers {
            let message = transfer_to_message(&answer);
            assert_eq!(transfer_from_message(&request, message), answer);
        }
    }
}
