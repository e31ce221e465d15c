//! Calls other members.
//!
//! `network` implements openraft's network, and `unanswered` matches responses to requests. `grpc`,
//! `link` and `dial` make the connections. `ask` repeats calls that get no answer. `recording` tracks
//! what the other members have acknowledged. `virtual_voter` is the extra voter during a change in a
//! mixed cluster.

pub(super) mod ask;
pub(super) mod dial;
pub(super) mod grpc;
pub(super) mod link;
pub(super) mod network;
pub(super) mod recording;
pub(super) mod unanswered;
pub(super) mod virtual_voter;
