//! Duration metrics of reads. The duration of a write is measured by the code that proposes it.

use crate::{error::ApiError, member::Member};
use std::time::Instant;
use sternpost_metrics::RequestKind;

/// Records the duration of a read, including all waiting. This function takes the read's result and
/// not its future, because an `async fn` would store a future argument twice in its own state.
pub fn record_duration<T>(
    member: &Member,
    kind: RequestKind,
    started: Instant,
    result: Result<T, ApiError>,
) -> Result<T, ApiError> {
    let duration = &member.metrics.server.request_duration;
    duration.observe(kind, result.is_ok(), started.elapsed());
    result
}
