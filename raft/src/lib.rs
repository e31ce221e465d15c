//! Consensus: stores the raft log, runs openraft, and applies committed entries to the state
//! machine of `storage`.
//!
//! The server uses [`RaftNode`] to propose commands, to wait for read indexes, to read views
//! (point-in-time snapshots) of the store and to follow the feed of applied changes. No other crate
//! uses openraft.
//!
//! A put on the leader takes these steps:
//!
//! 1. `proposals` collects the proposals of a request thread and passes them to the raft thread in
//!    one batch.
//! 2. `consensus` passes the batch to openraft, which appends the entries to the log (`wal`) and
//!    sends them to the followers (`peer`) in parallel.
//! 3. When a majority holds the entries durably, they are committed. `apply` writes them to the
//!    store, publishes the changes and answers the proposals.
//! 4. `housekeeping` flushes the store later, and then purges the entries from the log.
//!
//! Each module imports only from modules that come earlier in this list: `types`, `status`,
//! `hold`, `proposals`, `wal`, `space`, `state`, `apply`, `housekeeping`, `transfer`, `guard`, `peer`,
//! `consensus`, `node`, `testing`.

mod apply;
mod consensus;
mod guard;
mod hold;
mod housekeeping;
mod node;
pub mod peer;
mod proposals;
mod space;
mod state;
mod status;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod transfer;
pub mod types;
pub mod wal;

pub use apply::{ChangeItem, ChangeReader, Changes, Feed, FeedItem, FeedReader, Published};
pub use consensus::{MemberProgress, MembershipChange, Progress, roster};
pub use node::{
    Fingerprint, InitialCluster, Inspected, IntactLog, Kinship, LogBuilder, LogReader, NewestState,
    NodeOptions, NodeStatus, Prepared, RaftNode, Route, Scrubber, inspect, purge_log,
};
pub use space::{Admitted, EXHAUSTED, Growth, NoRoom, Space};
pub use state::Stores;
pub use status::BACKLOG_MAX;
pub use types::{
    AppendGuard, Bootstrap, Identity, LeaderPreference, Leadership, MembershipError, Observer,
    OpenError, ProposalGuard, ProposeError, ReadIndexError, TransferDirection, TransferError,
};
pub use wal::{LogStore, Recovered, WalOptions};
