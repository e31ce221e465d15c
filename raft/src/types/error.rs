//! Errors of proposals, reads, membership changes, leadership transfers and node startup.

use sternpost_storage::{Fault, Rejection, error::ADVICE};
use thiserror::Error;

/// Why a proposal failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ProposeError {
    /// The entry was applied, but the state machine rejected the command. All members compute the
    /// same rejection.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// No leader accepted the proposal before the caller stopped waiting. The proposal can be
    /// retried.
    #[error("no leader")]
    NoLeader,
    /// Too many committed entries are waiting to be applied, or too many proposals are in flight.
    /// The proposal was not accepted.
    #[error("too many requests")]
    Overloaded,
    /// The node is stopping. The proposal was not accepted.
    #[error("stopped")]
    Stopped,
    /// The command was proposed, but its outcome is unknown: it may still be applied.
    #[error("outcome unknown")]
    OutcomeUnknown,
    /// The command is nested more deeply than members can decode. The proposal was not accepted.
    #[error("request is nested too deeply")]
    TooDeep,
}

/// Why a linearizable read failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ReadIndexError {
    /// No leader is known.
    #[error("no leader")]
    NoLeader,
    /// Leadership changed while the read waited.
    #[error("leader changed")]
    LeaderChanged,
    /// No quorum answered in time.
    #[error("timed out")]
    TimedOut,
    /// The node is stopping.
    #[error("stopped")]
    Stopped,
}

/// Why a membership change was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum MembershipError {
    /// This member is not the leader. Contains the leader's ID, if there is one.
    #[error("not the leader")]
    NotLeader(Option<u64>),
    /// An earlier change is still in progress.
    #[error("another change is in progress")]
    InFlight,
    /// The member was removed. Its ID can't be used again.
    #[error("the member was removed")]
    Removed,
    /// A member with this ID exists.
    #[error("the member exists")]
    Exists,
    /// No member has this ID.
    #[error("no such member")]
    NotFound,
    /// Another member has one of the peer URLs.
    #[error("a peer URL is taken")]
    PeerUrlExists,
    /// The cluster already has the maximum number of learners.
    #[error("too many learners")]
    TooManyLearners,
    /// Only a learner can be promoted.
    #[error("not a learner")]
    NotLearner,
    /// The change would remove the last voter.
    #[error("the last voter can't be removed")]
    LastVoter,
    /// The cluster may have etcd members, and too few voters answer to commit the addition of a
    /// voter without that voter, which can't start before it is committed.
    #[error("the voter must be added as a learner")]
    LearnerFirst,
    /// The change was proposed, but its outcome is unknown: it may still be committed.
    #[error("outcome unknown")]
    OutcomeUnknown,
    /// The node is stopping.
    #[error("stopped")]
    Stopped,
}

/// Why leadership was not transferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TransferError {
    /// This member is not the leader.
    #[error("not leader")]
    NotLeader,
    /// The target is not a voter.
    #[error("not a voter")]
    NotVoter,
    /// No voter is fit to take over.
    #[error("no healthy voter can take over")]
    NoSuccessor,
    /// No other member became the leader in time. The transfer may still succeed.
    #[error("timed out")]
    TimedOut,
    /// The node is stopping.
    #[error("stopped")]
    Stopped,
}

/// Why a node can't start. Each message names the flag or file and says what to do.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The log can't be read or written.
    #[error("raft log: {0}")]
    Log(String),
    /// The directory has no log.
    #[error(
        "raft log: not found in {0}; if the member has a separate log directory, name it with --wal-dir (--source-wal-dir in a restore)"
    )]
    LogNotFound(String),
    /// A part of the log is damaged or missing.
    #[error("raft log: {0}. {ADVICE}")]
    DamagedLog(String),
    /// A segment belongs to another member or cluster than the segments before it.
    #[error("{0}. {ADVICE}")]
    ForeignSegment(String),
    /// The log does not continue the store.
    #[error("{0}. {ADVICE}")]
    Mismatch(String),
    /// The state machine can't be opened.
    #[error(transparent)]
    Storage(#[from] Fault),
    /// The data directory belongs to another member or cluster.
    #[error("{0}")]
    Identity(String),
    /// openraft could not be started.
    #[error("consensus: {0}")]
    Consensus(String),
    /// A file or directory can't be used.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: String,
        /// The operating system error.
        source: std::io::Error,
    },
}
