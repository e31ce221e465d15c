//! Reports the progress of long operations in the log and to the service manager.

use std::time::Duration;
use sternpost_process::logging::notify;
use sternpost_process::progress::Progress;

/// The interval between reports.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(3);

/// Creates a progress reporter for an operation on `total` bytes. Pass 0 if the total is unknown.
pub fn progress(what: &'static str, total: u64) -> Progress<impl Fn(u64, u64)> {
    notify::starting(what);
    let report = move |done_bytes: u64, total_bytes: u64| {
        tracing::info!(done_bytes, total_bytes, "{what}");
        let mebibytes = |bytes: u64| bytes >> 20;
        notify::starting(&match total_bytes {
            0 => format!("{what}: {} MiB", mebibytes(done_bytes)),
            _ => format!(
                "{what}: {} of {} MiB",
                mebibytes(done_bytes),
                mebibytes(total_bytes)
            ),
        });
    };
    Progress::new(total, REPORT_INTERVAL, report)
}
