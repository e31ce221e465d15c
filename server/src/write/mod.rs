//! Proposes writes to the raft log, and enforces their size limit, their deadline and the quota.
//! This module also contains the automatic compaction, and the automatic reset of the NOSPACE
//! alarm.

pub mod admission;
mod auto_disarm;
pub mod compactor;
pub mod demand;
pub mod footprint;
pub mod memory;
mod mixed;
pub mod propose;
pub mod quota;
