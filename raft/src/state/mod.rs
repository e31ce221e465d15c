//! The state machine's stores on disk. This module tracks which store is in use and which log
//! entries it contains, and makes snapshots of it.
//!
//! - `stores`: the directories.
//! - `position`: the last applied entry, and the last flushed one.
//! - `snapshots`: the snapshots that openraft sends and installs. `log_pins` keeps the log entries
//!   that a snapshot's receiver will need. `slot` admits one incoming transfer at a time.
//! - `budget`: divides the free space of the volume. `space`: decides whether a write fits.
//! - `older_copy`: refuses a directory that contains a stale copy of the member's data.

mod budget;
mod log_pins;
mod older_copy;
mod position;
mod slot;
mod snapshots;
mod space;
pub(crate) mod stores;

#[cfg(any(test, feature = "testing"))]
pub(crate) use self::slot::Sessions;
pub(crate) use self::{
    budget::{SPACE_PER_BYTE, Usage},
    log_pins::LogPin,
    older_copy::DataLocation,
    position::{Position, Positions},
    slot::Slot,
    snapshots::{OwnState, ReceivedSnapshot, SnapshotData, Snapshots},
    space::{Claim, Measured, SHORT_BYTES},
};
pub use self::{
    older_copy::is_older_copy,
    space::{Admitted, EXHAUSTED, Growth, NoRoom, Space},
    stores::Stores,
};
