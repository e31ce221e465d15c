//! File systems and disks for fault tests.
//!
//! * [`power`]: a disk that loses unsynced writes, as in a power failure;
//! * [`space`]: a small file system that can be filled;
//! * [`faults`]: system calls that fail;
//! * [`slow`]: a disk with a limited write rate;
//! * [`syncs`]: a disk whose syncs take a set time, also for Go programs.

pub mod faults;
pub mod power;
pub mod slow;
pub mod space;
pub mod syncs;
