//! The invariants, one in each file. The checker of an invariant receives events, and returns an
//! error if they violate the invariant.

pub mod acknowledged;
pub mod committed;
pub mod completeness;
pub mod digests;
pub mod durable;
pub mod history;
pub mod hold;
pub mod leaders;
pub mod linearizable;
pub mod merging;
pub mod quorum;
pub mod revisions;
pub mod votes;

/// The result of a check. An error describes the violation.
pub type Checked = Result<(), String>;
