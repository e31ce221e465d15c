//! Prints the progress of long commands.

use super::print::length;
use std::time::Duration;
use sternpost_process::progress::Progress;

/// The interval of progress messages.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Prints the progress of the task `what` on stderr. `total` is the task's size in bytes, or 0 if
/// the size is unknown.
pub fn progress(what: &'static str, total: u64) -> Progress<impl Fn(u64, u64)> {
    let report = move |done, total| match total {
        0 => eprintln!("{what}: {}", length(done)),
        total => eprintln!("{what}: {} of {}", length(done), length(total)),
    };
    Progress::new(total, REPORT_INTERVAL, report)
}

/// Like [`progress`], for a number of things.
pub fn counting(what: &'static str, total: u64) -> Progress<impl Fn(u64, u64)> {
    let report = move |done, total| match total {
        0 => eprintln!("{what}: {done}"),
        total => eprintln!("{what}: {done} of {total}"),
    };
    Progress::new(total, REPORT_INTERVAL, report)
}

/// Awaits a request to a server, and prints the elapsed time every few seconds.
pub async fn waiting<T>(what: &str, work: impl Future<Output = T>) -> T {
    let (mut work, begun) = (std::pin::pin!(work), std::time::Instant::now());
    loop {
        match tokio::time::timeout(std::time::Duration::from_secs(5), &mut work).await {
            Ok(result) => return result,
            Err(_) => eprintln!("{what}: {} s", begun.elapsed().as_secs()),
        }
    }
}
