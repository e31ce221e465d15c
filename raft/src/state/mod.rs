//! The state machine's stores on disk. This module tracks which store is in use and which log
//! entries it contains, and makes snapshots of it.
//!
//! - `stores`: the directories.
//! - `position`: the last applied entry, and the last flushed one.
//! - `snapshots`: the snapshots that openraft sends and installs. `log_pins` keeps the log entries
//!   that a snapshot's receiver will need. `slot` admits one incoming transfer at a time.

mod log_pins;
mod position;
mod slot;
mod snapshots;
mod stores;

#[cfg(any(test, feature = "testing"))]
pub(crate) use self::slot::Sessions;
pub use self::stores::Stores;
pub(crate) use self::{
    log_pins::LogPin,
    position::{Position, Positions},
    slot::Slot,
    snapshots::{OwnState, ReceivedSnapshot, SnapshotData, Snapshots},
};
