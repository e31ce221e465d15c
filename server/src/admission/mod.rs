//! Shares a saturated member among its clients (ADR 0038).
//!
//! Work that can saturate a member needs a [`Slot`] in a [`FairQueue`]: a write until it is applied
//! (`write/admission.rs`), and a long read or a login while it has a thread. While slots are free,
//! a queue only counts them. Otherwise requests wait, and [`Flow`]s take turns.
//!
//! For example, an API server floods `/registry/events/` and renews leases on the same connection.
//! Thousands of events wait in their flow. A renewal has a flow of its own, which has had no turn
//! lately, so it gets the next free slot.
//!
//! The rules of `sternpost limit` delay requests before that ([`Rates`]). Keep-alives, lease expiry,
//! compaction, watches, health checks and all calls of operators pass neither.

mod flow;
mod queue;
mod rates;
mod turns;
mod window;

pub use flow::Flow;
pub use queue::{FairQueue, Slot};
pub use rates::{Charges, Rates};
pub use turns::QUANTUM;
pub use window::Window;

/// Work is measured in bytes. A call costs a member about as much as this many bytes of a value.
pub const CALL_COST: u64 = 16 << 10;
/// Likewise for a key that a call reads or changes.
pub const ROW_COST: u64 = 1 << 10;
