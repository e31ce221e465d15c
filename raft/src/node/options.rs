//! The settings of a node.

use crate::{
    peer::Transport,
    types::{AppendGuard, Bootstrap, LeaderPreference, Observer},
};
use std::{path::PathBuf, sync::Arc, time::Duration};
use sternpost_storage::StorageOptions;

/// The settings of a node.
#[derive(Clone)]
pub struct NodeOptions {
    /// Directory of the log segments.
    pub wal_dir: PathBuf,
    /// The state machine's store.
    pub storage: StorageOptions,
    /// How to start if there is no log yet.
    pub bootstrap: Bootstrap,
    /// etcd's `--force-new-cluster`: makes a member with data the only member of its cluster.
    pub force_new_cluster: bool,
    /// etcd's `--heartbeat-interval`.
    pub heartbeat_interval: Duration,
    /// etcd's `--election-timeout`.
    pub election_timeout: Duration,
    /// How strongly this member is preferred as the leader.
    pub leader_preference: LeaderPreference,
    /// etcd's `--snapshot-count`. Below 10,000, it is the number of entries between flushes of the store.
    /// Flushed entries can be purged from the log.
    pub snapshot_entries: u64,
    /// Entries kept in the log for slow followers.
    pub catchup_entries: u64,
    /// etcd's `--unsafe-no-fsync`.
    pub unsafe_no_fsync: bool,
    /// The maximum number of key versions that one compaction step removes.
    pub compaction_batch: usize,
    /// The pause between compaction steps.
    pub compaction_sleep: Duration,
    /// Sees entries before they reach the log.
    pub append_guard: Option<Arc<dyn AppendGuard>>,
    /// Connects to the other members.
    pub transport: Arc<dyn Transport>,
    /// Receives measurements and fatal errors.
    pub observer: Arc<dyn Observer>,
}

impl NodeOptions {
    /// See [`recent_bytes_max`].
    pub(super) fn recent_bytes_max(&self) -> usize {
        recent_bytes_max(self.storage.block_cache_bytes)
    }
}

/// The memory for recent writes, in the feed and again in the log's cache. It scales with the store's
/// cache, so that one setting sizes all of them.
pub(super) fn recent_bytes_max(block_cache_bytes: usize) -> usize {
    block_cache_bytes / 3
}
