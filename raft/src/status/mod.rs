//! The node's current status, which any thread can read at any time. It covers the proposals in
//! flight, the committed and applied indexes, and writes that are waiting for a disk. It also
//! includes faults and the stop signal.
//!
//! Threads share this information without blocking each other.

mod counters;
mod faults;
mod full_disk;
mod lease_entries;
mod stop;
mod writing;

pub use self::counters::BACKLOG_MAX;
pub(crate) use self::{
    counters::{NodeCounters, now_us},
    faults::{FaultReporter, PanicGuard},
    full_disk::{FULL_DISK_RETRY, disk_stays_full, wait_for_space},
    stop::stopped,
    writing::{Wait, WriteTracker},
};
