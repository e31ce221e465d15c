//! Checks of this member's disks, file descriptors, certificates and backups.

use super::{Facts, critical, warning};
use std::path::Path;
use sternpost_proto::sternpostpb::Finding;

/// The limit for the mean fsync latency. Good disks take a few milliseconds at most.
const SYNC_MICROS_MAX: u64 = 50_000;
/// The mean sync time since startup is computed as if there had been at least this many syncs. That
/// way, a few slow syncs don't trigger a finding.
const SYNCS_MIN: u64 = 100;
/// Free disk space below this limit is reported. The limit leaves enough space for a few log
/// segments and flushes.
const FREE_BYTES_MIN: u64 = 512 << 20;
/// The share of the descriptor limit that triggers a warning. At about 80 % of the limit, new
/// clients start to wait.
const DESCRIPTORS_SHARE_MAX: f64 = 0.7;
const CERTIFICATE_DAYS_MIN: f64 = 14.;

pub fn check(facts: &Facts<'_>) -> Vec<Finding> {
    let (metrics, name) = (&facts.now.metrics, &facts.config.name);
    let mut found = disks(facts);
    let (open, limit) = (
        metrics.sum("process_open_fds"),
        metrics.sum("process_max_fds"),
    );
    if open > limit * DESCRIPTORS_SHARE_MAX {
        found.push(warning(
            "descriptors",
            name,
            &format!(
                "{open} of {limit} file descriptors are in use; new clients may have to wait."
            ),
            "Raise the limit (LimitNOFILE=), or find the client that leaks connections.",
        ));
    }
    for (labels, ends) in metrics.series("sternpost_tls_certificate_expiry_timestamp_seconds") {
        let flag = if labels.contains("peer") {
            "--peer-cert-file"
        } else {
            "--cert-file"
        };
        let days = (ends - crate::unix_millis() as f64 / 1000.) / 86_400.;
        let advice = "Replace the files; no restart is needed.";
        if days < 0. {
            found.push(critical(
                "certificate-expired",
                name,
                &format!("The certificate in {flag} has expired."),
                advice,
            ));
        } else if days < CERTIFICATE_DAYS_MIN {
            found.push(warning(
                "certificate-expires",
                name,
                &format!("The certificate in {flag} expires in {days:.1} days."),
                advice,
            ));
        }
    }
    if metrics.sum("sternpost_backup_failing_since_timestamp_seconds") > 0. {
        found.push(critical(
            "backups-fail",
            name,
            "Backups are failing.",
            "See the member's log for the error. Check --sternpost-backup-url and the credentials.",
        ));
    }
    let lag = metrics.sum("sternpost_backup_archive_lag_seconds");
    if lag
        > 3. * facts
            .config
            .sternpost_backup_archive_interval
            .as_secs_f64()
            .max(1.)
    {
        found.push(warning(
            "archive-behind",
            name,
            &format!("Changes from the last {lag} s have not been archived."),
            "Check the object store, and --sternpost-backup-bandwidth.",
        ));
    }
    found
}

fn disks(facts: &Facts<'_>) -> Vec<Finding> {
    let (config, metrics) = (facts.config, &facts.now.metrics);
    let name = &config.name;
    let mut found = Vec::new();
    let [before, now] = [facts.before, facts.now].map(|it| it.report.log_syncs.unwrap_or_default());
    let recent =
        now.micros.saturating_sub(before.micros) / now.count.saturating_sub(before.count).max(3);
    let mean = recent.max(now.micros / now.count.max(SYNCS_MIN));
    if mean > SYNC_MICROS_MAX {
        found.push(warning(
            "slow-disk",
            name,
            &format!(
                "Syncing the log takes at least {} ms on average, and every write waits for it.",
                mean / 1000
            ),
            "Use an SSD that no other busy program shares, at least for --wal-dir.",
        ));
    }
    if metrics.sum("sternpost_member_stuck") > 0. {
        found.push(critical(
            "disk-stalled",
            name,
            "Disk writes have stalled.",
            "Free disk space, or look for I/O errors in the kernel's log.",
        ));
    }
    if metrics.sum("sternpost_scrub_damages_total") > 0. {
        found.push(critical(
            "damaged-data",
            name,
            "The scrub has found corrupt data on disk.",
            "Replace the member, with an empty data directory on another disk.",
        ));
    }
    if config.unsafe_no_fsync {
        found.push(warning(
            "no-fsync",
            name,
            "A power loss can destroy acknowledged writes.",
            "Remove --unsafe-no-fsync.",
        ));
    }
    found.extend(disk_space(name, &config.data_dir).or_else(|| disk_space(name, &config.wal_dir)));
    found
}

/// A finding if the file system of a directory is nearly full.
pub fn disk_space(subject: &str, dir: &Path) -> Option<Finding> {
    let status = rustix::fs::statvfs(dir).ok()?;
    let free = status.f_bavail.saturating_mul(status.f_frsize);
    let problem = format!("Only {} MiB are free in {}.", free >> 20, dir.display());
    (free < FREE_BYTES_MIN).then(|| {
        critical(
            "disk-space",
            subject,
            &problem,
            "Enlarge the volume, or compact and defragment.",
        )
    })
}
