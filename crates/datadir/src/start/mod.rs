//! Decides how a member starts (docs/adr/0048).
//!
//! A start is a loop: a [`Survey`] looks at the directory and the settings, [`decide`] names one step,
//! and the server takes it. The last step opens the node. A crash between two steps only leaves other
//! [`Facts`] for the next start.

mod decision;
mod facts;
mod stored;
mod survey;
#[cfg(test)]
mod tests;

pub use decision::{Decision, Refusal, decide};
pub use facts::{BY_FLAG, Data, Facts, Force, Membership, Recovery};
pub use stored::Stored;
pub use survey::Survey;
