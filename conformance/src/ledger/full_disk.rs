//! Recovery of a server after space has been freed on its full disk.

use super::{Ledger, load};
use crate::target::Target;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time limit for the recovery, allowing for a busy machine. The store checks for free space every
/// five seconds.
pub const RESUME_LIMIT: Duration = Duration::from_secs(120);

/// Waits until the server acknowledges puts again.
///
/// If the storage engine can't resume, the server exits. This function then restarts the server and
/// returns the last line that it logged before the exit.
///
/// # Panics
/// When puts still fail after [`RESUME_LIMIT`].
pub async fn wait_until_writable(target: &mut Target, ledger: &Arc<Ledger>) -> Option<String> {
    let until = Instant::now() + RESUME_LIMIT;
    let mut client = target.client().await;
    for tries in 0.. {
        let value = format!("room {tries}");
        let Err(status) = load::put(&mut client, ledger, &value).await else {
            return None;
        };
        if target.has_ended() {
            let (_, line) = target.wait_end();
            println!("{line}");
            target.restart();
            return Some(line);
        }
        assert!(Instant::now() < until, "still refused: {status}");
    }
    unreachable!("the deadline passes long before the counter overflows")
}
