//! Background work that no request waits for.
//!
//! - `housekeeper`: the thread that flushes the store, purges the log and deletes compacted rows.
//!   `compaction_pace`: how fast it deletes them.
//! - `reclaim`: when files are rewritten to free space. `rewrite`: the thread that does it.
//! - `purger`: how far the log is purged. `retention`: how much of the log is kept for other
//!   members.
//! - `disks`: detects stalled disk writes. `watchdog`: the thread that reports them.

mod compaction_pace;
mod disks;
mod housekeeper;
mod purger;
mod reclaim;
mod retention;
mod rewrite;
mod watchdog;

#[cfg(any(test, feature = "testing"))]
pub(crate) use self::housekeeper::HousekeeperLoop;
pub(crate) use self::{
    disks::{Disks, StalledData},
    housekeeper::{Housekeeper, Rules},
    purger::{PURGE_ENTRIES_MIN, Purge, Purger},
    reclaim::{RECLAIM_REQUESTS_MAX, ReclaimRequest},
    retention::Retention,
    rewrite::Waiter,
    watchdog::{Watch, Watchdog},
};
