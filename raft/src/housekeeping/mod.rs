//! Background work that no request waits for.
//!
//! - `housekeeper`: the thread that flushes the store, purges the log and defragments.
//!   `compaction_pace`: how fast compacted rows are removed.
//! - `purger`: how far the log is purged. `retention`: how much of the log is kept for other
//!   members.
//! - `disks`: detects stalled disk writes. `watchdog`: the thread that reports them.

mod compaction_pace;
mod disks;
mod housekeeper;
mod purger;
mod retention;
mod watchdog;

#[cfg(any(test, feature = "testing"))]
pub(crate) use self::housekeeper::HousekeeperLoop;
pub(crate) use self::{
    disks::{Disks, StalledData},
    housekeeper::{DEFRAGMENT_WAITERS_MAX, DefragmentWaiter, Housekeeper, Rules},
    purger::{PURGE_ENTRIES_MIN, Purge, Purger},
    retention::Retention,
    watchdog::{Watch, Watchdog},
};
