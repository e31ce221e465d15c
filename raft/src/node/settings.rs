//! openraft's configuration, derived from etcd's flags.

use super::options::NodeOptions;
use crate::{status::BACKLOG_MAX, types::Timing};
use openraft::{Config, SnapshotPolicy};
use std::time::Duration;

/// The maximum number of entries in one message to a peer. The message's size in bytes is limited
/// separately, by the log store.
const PAYLOAD_ENTRIES_MAX: u64 = 1024;

/// The number of entries that openraft purges from the log in one batch.
const PURGE_BATCH: u64 = 1024;

/// The maximum number of batches of committed entries queued for the apply thread. openraft blocks
/// when this queue is full, and then sends no heartbeats. So the queue must never fill up: it is
/// longer than `BACKLOG_MAX`, the number of unapplied entries at which new proposals are refused.
const APPLIES_MAX: u64 = 2 * BACKLOG_MAX;

/// openraft's configuration for these options.
pub(crate) fn config(options: &NodeOptions) -> Config {
    let millis = |duration: Duration| {
        u64::try_from(duration.as_millis())
            .unwrap_or(u64::MAX)
            .max(1)
    };
    let heartbeat = millis(options.heartbeat_interval);
    let lease = millis(Timing::new(options.election_timeout).lease()).max(heartbeat + 2);
    Config {
        cluster_name: "sternpost".into(),
        heartbeat_interval: heartbeat,
        // The maximum is openraft's leader lease. The range only times a leadership transfer.
        election_timeout_min: lease - 1,
        election_timeout_max: lease,
        enable_pre_vote: Some(true),
        // `election_timer` starts the elections.
        enable_elect: false,
        // A restarted leader must not campaign before `startup_check` allows it.
        enable_leader_restore: Some(false),
        // openraft must not schedule snapshots: the housekeeper thread decides when to flush the
        // store and purge the log. Nor may it purge by itself: its first snapshot may be unflushed.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: PURGE_BATCH,
        max_payload_entries: PAYLOAD_ENTRIES_MAX,
        // openraft must not merge appends, because it would ignore their size (see
        // `wal::append_window`). The batcher merges proposals, and the log merges writes.
        api_batch_capacity: Some(1),
        max_append_entries: Some(1),
        state_machine_channel_size: Some(APPLIES_MAX),
        ..Config::default()
    }
}
