//! Applies committed entries: updates the state machine, publishes the changes, and
//! answers the proposals.
//!
//! - `machine`: implements openraft's state machine; collects entries into chunks (batches).
//! - `jobs`: the apply thread and its queue. `worker`: applies a chunk. `install`: replaces the
//!   store by a snapshot from the leader.
//! - `feed`, `changes`: publish what was applied. `views`: tracks which older views (point-in-time
//!   snapshots) of the store are still in use. `housekeeper_signal`: wakes the background thread
//!   that flushes and compacts the store.

mod changes;
mod feed;
mod housekeeper_signal;
mod install;
mod jobs;
mod machine;
mod views;
mod worker;

pub use self::{
    changes::{ChangeItem, ChangeReader, Changes},
    feed::{Feed, FeedItem, FeedReader, Published},
};
pub(crate) use self::{
    housekeeper_signal::{HousekeeperSignal, HousekeeperWakeups, housekeeper_signal},
    jobs::{ApplyLoop, JobSender, jobs_of},
    machine::{Applier, Raft},
    views::{OldView, Views},
    worker::{ApplyWorker, unawaited_entry},
};
