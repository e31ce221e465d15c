//! Metrics of backups.

use super::{build::Builder, families::families};
use std::time::SystemTime;

families! {
    /// `sternpost_backup_*`. Most are 0 on members that don't take the cluster's backups.
    Backup {
        /// 1 on every member that has a backup location.
        configured: gauge("sternpost_backup_configured");
        /// 1 if this member's backup directory is probably a mistake, such as an unmounted volume.
        location_suspect: gauge("sternpost_backup_location_suspect");
        /// 1 if this member takes the cluster's backups.
        active: gauge("sternpost_backup_active");
        /// Time of the last full backup, in seconds since 1970.
        last_saved: gauge("sternpost_backup_last_success_timestamp_seconds");
        /// Size in bytes of the last full backup.
        last_bytes: gauge("sternpost_backup_last_size_bytes");
        /// Failed attempts to save a backup or to archive changes.
        failures: counter("sternpost_backup_failures_total");
        /// When backups or archiving started to fail, in seconds since 1970. It is 0 while both work.
        failing_since: gauge("sternpost_backup_failing_since_timestamp_seconds");
        /// 1 if the last attempt to delete old backups has failed.
        prune_failing: gauge("sternpost_backup_prune_failing");
        /// The newest archived revision.
        archived_revision: gauge("sternpost_backup_archived_revision");
        /// Age in seconds of the oldest change that is not archived yet. It is 0 if all changes are archived.
        archive_lag: gauge("sternpost_backup_archive_lag_seconds");
        /// Bytes of all uploads.
        uploaded_bytes: counter("sternpost_backup_uploaded_bytes_total");
    }
}

impl Backup {
    /// Sets the gauges of the newest full backup, which another member may have saved.
    pub fn set_newest(&self, unix_secs: i64, bytes: u64) {
        self.last_saved.set(unix_secs);
        self.last_bytes
            .set(i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    /// Sets the time at which the backup tasks started to fail; `None` if none is failing.
    pub fn set_failing(&self, since: Option<SystemTime>) {
        let since = since.and_then(|since| since.duration_since(SystemTime::UNIX_EPOCH).ok());
        let since = since.map_or(0, |since| {
            i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
        });
        self.failing_since.set(since);
    }

    /// Resets the gauges that are meaningful only while this member takes the cluster's backups.
    pub fn ended(&self) {
        for gauge in [
            &self.active,
            &self.failing_since,
            &self.prune_failing,
            &self.archive_lag,
        ] {
            gauge.set(0);
        }
    }
}
