//! Checks of this member's disks, file descriptors, certificates and backups.

use super::{Check, Expiry, Facts, RECENT_MINUTES};
use std::path::Path;
use sternpost_process::text::escape;
use sternpost_proto::sternpostpb::{Finding, Timed};

/// The limit for the mean fsync latency. Good disks take a few milliseconds at most.
pub const SYNC_MICROS_MAX: u64 = 50_000;
/// A member with few writes is judged by about this many of its last syncs, so that a few slow
/// syncs don't trigger a finding.
const SYNCS_MIN: u64 = 100;
/// With this many syncs during the observation, earlier syncs are ignored.
const OBSERVED_SYNCS_MIN: u64 = 3;
/// Free disk space below this limit is reported. The limit leaves enough space for a few log
/// segments and flushes.
pub const FREE_BYTES_MIN: u64 = 256 << 20;
/// A volume of twice the quota plus this never fills.
pub const WORKING_BYTES: u64 = 512 << 20;
/// The share of the descriptor limit that triggers a warning. At about 80 % of the limit, new
/// clients start to wait.
pub const DESCRIPTORS_SHARE_MAX: f64 = 0.7;

pub fn check(facts: &Facts<'_>) -> Vec<Finding> {
    let (metrics, name) = (&facts.now.metrics, facts.name);
    let mut found = disks(facts);
    let (open, limit) = (
        metrics.sum("process_open_fds"),
        metrics.sum("process_max_fds"),
    );
    if open > limit * DESCRIPTORS_SHARE_MAX {
        found.push(Check::Descriptors.at(
            name,
            &format!(
                "{open} of {limit} file descriptors are in use; new clients may have to wait."
            ),
        ));
    }
    let expiries = Expiry::in_metrics(name, metrics);
    found.extend(expiries.iter().filter_map(Expiry::finding));
    found.extend(facts.tls_refusals.iter().map(|(other, why)| {
        let problem = escape(format!("A new connection to {other} fails: {why}.").as_bytes());
        Check::CertificateRefused.at(name, &problem)
    }));
    found.extend(backups(facts));
    found
}

fn backups(facts: &Facts<'_>) -> Vec<Finding> {
    let (name, metrics) = (facts.name, &facts.now.metrics);
    let mut found = Vec::new();
    if metrics.sum("sternpost_backup_location_suspect") > 0. {
        found.push(Check::BackupLocation.at(
            name,
            "The backup directory is on the member's own disk, or its path is probably a mistake.",
        ));
    }
    if metrics.sum("sternpost_backup_failing_since_timestamp_seconds") > 0. {
        found.push(Check::BackupsFail.at(name, "Backups are failing."));
    }
    let lag = metrics.sum("sternpost_backup_archive_lag_seconds");
    let interval = facts
        .config
        .map(|it| it.sternpost_backup_archive_interval.as_secs_f64());
    if interval.is_some_and(|secs| lag > 3. * secs.max(1.)) {
        found.push(Check::ArchiveBehind.at(
            name,
            &format!("Changes from the last {lag} s have not been archived."),
        ));
    }
    found
}

/// The finding for `--unsafe-no-fsync`.
pub fn no_fsync(subject: &str) -> Finding {
    Check::NoFsync.at(subject, "A power loss can destroy acknowledged writes.")
}

/// The mean duration of the latest syncs of the log, in microseconds.
fn sync_micros(facts: &Facts<'_>) -> u64 {
    let [before, now] = [facts.before, facts.now].map(|it| it.report.log_syncs.unwrap_or_default());
    let count = |since: Timed| now.count.saturating_sub(since.count);
    let mean = |since: Timed, least: u64| {
        now.micros.saturating_sub(since.micros) / count(since).max(least)
    };
    let observed = mean(before, OBSERVED_SYNCS_MIN);
    if count(before) >= OBSERVED_SYNCS_MIN {
        return observed;
    }
    let recent = facts.last(RECENT_MINUTES);
    let since = recent
        .iter()
        .rfind(|it| count(it.log_syncs) >= SYNCS_MIN)
        .or(recent.first());
    observed.max(since.map_or(0, |it| mean(it.log_syncs, SYNCS_MIN)))
}

fn disks(facts: &Facts<'_>) -> Vec<Finding> {
    let (name, metrics) = (facts.name, &facts.now.metrics);
    let mut found = Vec::new();
    let mean = sync_micros(facts);
    if mean > SYNC_MICROS_MAX {
        found.push(Check::SlowDisk.at(
            name,
            &format!(
                "Syncing the log takes at least {} ms on average, and every write waits for it.",
                mean / 1000
            ),
        ));
    }
    if metrics.sum("sternpost_member_stuck") > 0. {
        found.push(Check::DiskStalled.at(name, "Disk writes have stalled."));
    }
    if metrics.sum("sternpost_scrub_damages_total") > 0. {
        found.push(Check::DamagedData.at(name, "The scrub has found corrupt data on disk."));
    }
    if let Some(config) = facts.config {
        found.extend(config.unsafe_no_fsync.then(|| no_fsync(name)));
        found.extend(
            disk_space(name, &config.data_dir).or_else(|| disk_space(name, &config.wal_dir)),
        );
        found.extend(small_volume(
            name,
            &config.data_dir,
            config.effective_quota_bytes(),
        ));
    }
    found
}

fn small_volume(subject: &str, dir: &Path, quota_bytes: Option<u64>) -> Option<Finding> {
    let size = sternpost_storage::total_bytes(dir)?;
    let needed = quota_bytes?.saturating_mul(2).saturating_add(WORKING_BYTES);
    let problem = format!(
        "The volume of {} has {} MiB, but the quota may need {} MiB.",
        dir.display(),
        size >> 20,
        needed >> 20
    );
    (size < needed).then(|| Check::SmallVolume.at(subject, &problem))
}

/// A finding if the file system of a directory is nearly full.
pub fn disk_space(subject: &str, dir: &Path) -> Option<Finding> {
    let free = sternpost_storage::free_bytes(dir)?;
    let problem = format!("Only {} MiB are free in {}.", free >> 20, dir.display());
    (free < FREE_BYTES_MIN).then(|| Check::DiskSpace.at(subject, &problem))
}
