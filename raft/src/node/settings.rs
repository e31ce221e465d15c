//! openraft's configuration, derived from etcd's flags.

use super::options::NodeOptions;
use crate::status::BACKLOG_MAX;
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

/// How long a peer may take to install a snapshot.
const INSTALL_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

/// An interval that doesn't end in practice, but can safely be added to an instant.
const NEVER_MILLIS: u64 = u32::MAX as u64;

/// openraft's configuration for these options.
pub(crate) fn config(options: &NodeOptions) -> Config {
    let millis = |duration: Duration| {
        u64::try_from(duration.as_millis())
            .unwrap_or(u64::MAX)
            .max(1)
    };
    let heartbeat = millis(options.heartbeat_interval);
    let election = millis(options.election_timeout);
    // Before it campaigns, a follower waits for the leader's lease to expire (`election_max`), and
    // then for a random time between `election_min` and `election_max`. As in etcd, the total is at
    // least one election timeout since the leader's last message. The campaign usually starts
    // within 1.2 election timeouts, whereas etcd waits for a random 1 to 2 election timeouts.
    let election_min = (election * 2 / 5).max(heartbeat + 1);
    let election_max = (election * 3 / 5).max(election_min + 1);
    Config {
        cluster_name: "sternpost".into(),
        heartbeat_interval: heartbeat,
        election_timeout_min: election_min,
        election_timeout_max: election_max,
        enable_pre_vote: Some(true),
        // `startup_check` enables elections once it has asked the peers what this member had
        // acknowledged.
        enable_elect: false,
        // A restarted leader must not campaign before `startup_check` allows it.
        enable_leader_restore: Some(false),
        // A leader without a quorum goes silent, and `abdication` ends its term. Each message would
        // make a follower report a leader, and keep it from voting for another member.
        quorum_loss_probe_interval: Some(NEVER_MILLIS),
        // openraft must not schedule snapshots: the housekeeper thread decides when to flush the
        // store and purge the log. Nor may it purge by itself: its first snapshot may be unflushed.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: PURGE_BATCH,
        max_payload_entries: PAYLOAD_ENTRIES_MAX,
        // openraft must not merge appends, because it would ignore their size (see
        // `wal::admission`). The batcher merges proposals, and the log merges writes.
        api_batch_capacity: Some(1),
        max_append_entries: Some(1),
        install_snapshot_timeout: millis(INSTALL_SNAPSHOT_TIMEOUT),
        state_machine_channel_size: Some(APPLIES_MAX),
        ..Config::default()
    }
}
