//! Answers other members.
//!
//! `service` passes gRPC calls to `endpoint`. `deferred_acks` defers some acknowledgements. `propose`
//! and `read_index` answer requests from followers. `backing` limits pre-votes.

pub(super) mod backing;
pub(super) mod deferred_acks;
pub(super) mod endpoint;
pub(super) mod propose;
pub(super) mod read_index;
pub(super) mod service;
