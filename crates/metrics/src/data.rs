//! Metrics of the data: revisions, leases, watchers and the disk.

use super::{
    build::{Buckets, Builder, SECONDS},
    families::families,
};

families! {
    /// `etcd_mvcc_*` and `etcd_debugging_mvcc_*`, except those of watchers.
    Mvcc {
        /// Put operations, including those in transactions.
        put_total: counter("etcd_mvcc_put_total");
        /// Delete operations, including those in transactions. An operation counts once, however many keys it deletes.
        delete_total: counter("etcd_mvcc_delete_total");
        /// Range operations, including those in transactions.
        range_total: counter("etcd_mvcc_range_total");
        /// Transactions with more than one operation.
        txn_total: counter("etcd_mvcc_txn_total");
        /// Bytes of keys and values in put operations.
        total_put_size: gauge("etcd_debugging_mvcc_total_put_size_in_bytes");
        /// Duration of Hash calls.
        hash_duration: histogram("etcd_mvcc_hash_duration_seconds", Buckets::Doubling(0.01, 15));
        /// Duration of HashKV calls.
        hash_rev_duration: histogram("etcd_mvcc_hash_rev_duration_seconds", Buckets::Doubling(0.01, 15));
        /// Live keys.
        keys_total: gauge("etcd_debugging_mvcc_keys_total");
        /// The current revision.
        current_revision: gauge("etcd_debugging_mvcc_current_revision");
        /// The compact revision.
        compact_revision: gauge("etcd_debugging_mvcc_compact_revision");
        /// Size of the data in bytes. The quota applies to this size.
        db_total_size: gauge("etcd_mvcc_db_total_size_in_bytes");
        /// Size of the data in bytes, not counting removed data whose space has yet to be reclaimed.
        db_total_size_in_use: gauge("etcd_mvcc_db_total_size_in_use_in_bytes");
        /// Open read-only views of the store, which correspond to etcd's read transactions.
        db_open_read_transactions: gauge("etcd_mvcc_db_open_read_transactions");
        /// Key versions removed by compaction.
        compaction_keys: counter("etcd_debugging_mvcc_db_compaction_keys_total");
        /// Time of the last completed compaction, in seconds since 1970.
        compaction_last: gauge("etcd_debugging_mvcc_db_compaction_last");
        /// Duration of one compaction step in milliseconds.
        compaction_pause: histogram("etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds", Buckets::Doubling(1.0, 13));
        /// Duration of a whole compaction in milliseconds.
        compaction_total: histogram("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds", Buckets::Doubling(100.0, 14));
        /// Size in bytes of the separate copy that the store keeps of each key's newest version. This copy doesn't count towards the quota.
        current_copy_size: gauge("sternpost_db_current_copy_bytes");
        /// Size of all database files in bytes.
        disk_size: gauge("sternpost_db_disk_bytes");
        /// Bytes that the current scrub has re-read to find damaged data.
        scrub_bytes: gauge("sternpost_scrub_bytes");
        /// Completed scrubs, each of which re-reads all data.
        scrub_rounds: counter("sternpost_scrub_rounds_total");
        /// Instances of damaged data that scrubs or outgoing snapshots have found.
        scrub_damages: counter("sternpost_scrub_damages_total");
        // These names are released, so users' alerts have them.
        /// The same as sternpost_scrub_bytes, under a second name.
        patrol_bytes: gauge("sternpost_patrol_bytes");
        /// The same as sternpost_scrub_rounds_total, under a second name.
        patrol_rounds: counter("sternpost_patrol_rounds_total");
        /// The same as sternpost_scrub_damages_total, under a second name.
        patrol_damages: counter("sternpost_patrol_damages_total");
    }
}

impl Mvcc {
    /// Counts the start of a scrub.
    pub fn scrub_started(&self) {
        self.scrub_bytes.set(0);
        self.patrol_bytes.set(0);
    }

    /// Adds bytes that a scrub has read.
    pub fn scrubbed(&self, bytes: i64) {
        self.scrub_bytes.add(bytes);
        self.patrol_bytes.add(bytes);
    }

    /// Counts an instance of damaged data.
    pub fn scrub_found_damage(&self) {
        self.scrub_damages.inc();
        self.patrol_damages.inc();
    }

    /// Counts a scrub that has read everything.
    pub fn scrub_completed(&self) {
        self.scrub_rounds.inc();
        self.patrol_rounds.inc();
    }
}

families! {
    /// `etcd_disk_*` and the snapshot families.
    Disk {
        /// Duration of one fdatasync of the raft log.
        wal_fsync: histogram("etcd_disk_wal_fsync_duration_seconds", SECONDS);
        /// Duration of one write to the raft log, including the sync.
        wal_write: histogram("etcd_disk_wal_write_duration_seconds", SECONDS);
        /// Bytes written to the raft log.
        wal_write_bytes: gauge("etcd_disk_wal_write_bytes_total");
        /// Duration of applying one batch of entries to the store.
        backend_commit: histogram("etcd_disk_backend_commit_duration_seconds", SECONDS);
        /// Duration of writing one batch of entries to the store.
        backend_commit_write: histogram("etcd_debugging_disk_backend_commit_write_duration_seconds", SECONDS);
        /// Duration of a defragmentation.
        backend_defrag: histogram("etcd_disk_backend_defrag_duration_seconds", Buckets::Doubling(0.1, 13));
        /// Duration of sending a snapshot to a client.
        backend_snapshot: histogram("etcd_disk_backend_snapshot_duration_seconds", Buckets::Doubling(0.01, 17));
        /// Duration of receiving and installing a snapshot from another member.
        snapshot_save: histogram("etcd_snap_db_save_total_duration_seconds", Buckets::Doubling(0.1, 10));
        /// 1 during a defragmentation.
        defrag_inflight: gauge("etcd_disk_defrag_inflight");
    }
}

families! {
    /// `etcd_debugging_lease_*`.
    Lease {
        /// Granted leases.
        granted: counter("etcd_debugging_lease_granted_total");
        /// Revoked leases.
        revoked: counter("etcd_debugging_lease_revoked_total");
        /// Lease renewals that this leader has answered.
        renewed: counter("etcd_debugging_lease_renewed_total");
        /// TTL of granted leases in seconds.
        ttl: histogram("etcd_debugging_lease_ttl_total", Buckets::Doubling(1.0, 24));
    }
}

families! {
    /// Watchers.
    Watch {
        /// Events sent to clients.
        events: counter("etcd_debugging_mvcc_events_total");
        /// Events waiting in the queues of watch streams.
        pending_events: gauge("etcd_debugging_mvcc_pending_events_total");
        /// Watchers that are behind, and are still reading older revisions.
        slow_watchers: gauge("etcd_debugging_mvcc_slow_watcher_total");
        /// Open watch streams.
        streams: gauge("etcd_debugging_mvcc_watch_stream_total");
        /// Open watchers.
        watchers: gauge("etcd_debugging_mvcc_watcher_total");
        /// Duration of sending a response without events, such as created or canceled.
        send_control: bulk_histogram("etcd_debugging_server_watch_send_loop_control_stream_duration_seconds", SECONDS);
        /// Duration of sending a progress notification.
        send_progress: bulk_histogram("etcd_debugging_server_watch_send_loop_progress_duration_seconds", SECONDS);
        /// Duration of sending a response with events.
        send_events: bulk_histogram("etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds", SECONDS);
        /// Duration of sending a response with events, divided by the number of events.
        send_per_event: bulk_histogram("etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds", SECONDS);
    }
}

/// Registers the metrics of etcd components that Sternpost doesn't have. These metrics stay empty,
/// and exist only so that dashboards find them.
pub(super) fn register_unsupported(add: &Builder<'_>) {
    let no_files = "Always empty: no snapshot files are written.";
    for (name, help) in [
        (
            "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
            "Always empty: Sternpost doesn't use bbolt, whose page rebalancing this measures.",
        ),
        (
            "etcd_debugging_disk_backend_commit_spill_duration_seconds",
            "Always empty: Sternpost doesn't use bbolt, whose page spilling this measures.",
        ),
        (
            "etcd_debugging_snap_save_marshalling_duration_seconds",
            no_files,
        ),
        ("etcd_debugging_snap_save_total_duration_seconds", no_files),
        ("etcd_snap_db_fsync_duration_seconds", no_files),
        ("etcd_snap_fsync_duration_seconds", no_files),
    ] {
        add.histogram(name, help, SECONDS);
    }
    add.histogram(
        "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
        "Always empty: there is no index to compact.",
        Buckets::Doubling(0.5, 14),
    );
}
