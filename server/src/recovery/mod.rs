//! Replaces or rewrites a member's data before it serves: restores from backups, and raised revisions.
//!
//! `serve::start` calls these steps. A running member only prepares one (`archive`), and restarts.

mod archive;
mod initial_data;
pub mod raise_revision;
pub mod staged_restore;

pub use archive::MemberArchive;
pub use initial_data::InitialData;
