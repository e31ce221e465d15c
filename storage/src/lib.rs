//! The replicated state machine: etcd's MVCC store on RocksDB, synchronous and deterministic.
//!
//! [`StateMachine`] is the only writer: the apply thread of the raft crate
//! passes it the committed log entries. Readers use a [`ReadHandle`], which
//! returns the newest [`ReadView`], a consistent state with its revision.
//!
//! For example, the first put of `/a` on a new store creates revision 2. The column family `cur`
//! stores the current version of `/a`, and the column family `log` (the history) stores the event
//! 2.0 (revision 2, change 0). A second put of `/a` creates revision 3 and replaces the row in
//! `cur`. It also records revision 2 as an old version in the column family `ver`, so that reads at
//! revision 2 can still find the old value in `log`.
//!
//! All members must compute the same state and the same responses from the same
//! entries. So this crate must not use clocks, random numbers, threads, async
//! code, or the iteration order of hash maps.

pub mod apply;
pub mod auth;
mod backend;
mod check;
mod cluster;
pub mod error;
mod etcd_rules;
pub mod event;
pub mod failpoints;
pub mod feature_level;
#[cfg(test)]
mod fixture;
pub mod ids;
mod import;
mod install;
mod journal;
mod jumps;
pub mod layout;
mod lease;
pub mod limits;
mod lineage;
mod mvcc;
pub mod offline;
pub mod options;
pub mod read;
mod schema;
pub mod snapshot;
mod span;
pub mod state_machine;
pub mod terms;
#[cfg(feature = "testing")]
pub mod testing;
mod volume;

pub use apply::{Applied, Entry, EntryPayload, Response};
pub use auth::{AuthInfo, AuthStore, Rights};
pub use backend::{CacheUse, DiskPace, DiskUse, FlushPace, Job, long_key_cost, read_on_threads};
pub use error::{Fault, ReadError, Rejection};
pub use etcd_rules::EtcdMembers;
pub use event::{Change, Event, RevisionEvents, StateChange};
pub use ids::{LeaseId, LogMark, MemberId, Revision};
pub use import::{Importer, Restored};
pub use journal::{Journal, JournalSlice, StatePoint};
pub use lease::LeaseInfo;
pub use mvcc::compaction::{CompactionPlan, CompactionProgress, ROWS_PER_VERSION};
pub use options::{Compression, Durability, StorageOptions};
pub use read::{
    BoundedView, EncodedResponse, Grow, Growth, HashKv, HashTask, HistoryRows, RangeCursor,
    ReadBudget, ReadHandle, ReadView, RowScrubber, Sizes, StateDigest, key_deletion_bytes,
};
pub use schema::meta::TakeoverTerms;
pub use snapshot::{Checkpoint, SnapshotFile, StoreSummary};
pub use state_machine::{AppliedBatch, Flusher, ReplacedStore, StateMachine};
pub use volume::{Reserve, free_bytes, total_bytes};
