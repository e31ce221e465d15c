//! The reply channel from an applied entry to the request that waits for it.

use super::error::ProposeError;
use std::{any::Any, sync::Arc};
use sternpost_storage::Applied;
use tokio::sync::oneshot;

/// A value that a proposal keeps alive until it is applied or refused, even if its caller has gone.
pub type ProposalGuard = Arc<dyn Any + Send + Sync>;

/// The reply channel for a proposal that was made on this member. It is never encoded.
#[derive(Debug)]
pub struct Reply {
    /// The number of the request thread. Outcomes are sent to that thread in batches.
    pub thread: usize,
    /// Delivers the outcome to the request on that thread.
    pub sender: oneshot::Sender<Result<Applied, ProposeError>>,
    /// Dropped with the reply.
    pub _guard: Option<ProposalGuard>,
}
