//! Polls a condition until it holds. If the deadline passes first, the panic message names the
//! condition.

use std::future::Future;
use std::time::{Duration, Instant};

/// Interval between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Calls `check` until it returns a value. `what` describes the condition in the panic message.
///
/// # Panics
/// When the condition is not met within `limit`.
pub fn until<T>(what: &str, limit: Duration, mut check: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(Instant::now() < deadline, "not within {limit:?}: {what}");
        std::thread::park_timeout(POLL_INTERVAL);
    }
}

/// Runs a future on a separate thread and waits for its result. The caller may be inside a Tokio
/// runtime, where blocking on a second runtime would panic.
///
/// # Panics
/// When the future panics, or the thread can't be started.
pub fn block_on<F: Future<Output: Send>>(work: impl FnOnce() -> F + Send) -> F::Output {
    std::thread::scope(|scope| {
        let result = scope.spawn(|| {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_all().build().expect("a runtime starts");
            runtime.block_on(work())
        });
        result
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Like [`until`], for an asynchronous check. A single check that takes longer than `limit` counts
/// as failed.
///
/// # Panics
/// When the condition is not met within `limit`.
pub async fn until_async<T, F>(what: &str, limit: Duration, mut check: impl FnMut() -> F) -> T
where
    F: Future<Output = Option<T>>,
{
    let deadline = Instant::now() + limit;
    loop {
        if let Ok(Some(found)) = tokio::time::timeout(limit, check()).await {
            return found;
        }
        assert!(Instant::now() < deadline, "not within {limit:?}: {what}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
