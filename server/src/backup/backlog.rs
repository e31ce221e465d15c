//! Looks after the entries that are not archived yet: records their times, drops those that another
//! member has archived, and limits how long they hold back compacted rows.

use super::context::Context;
use chrono::Utc;
use std::time::Duration;
use sternpost_storage::StatePoint;
use tokio::time::{Instant, sleep};

/// How long compacted rows are kept for the archive.
const HOLD_MAX: Duration = Duration::from_secs(15 * 60);
/// The same limit for a store that fills four fifths of its quota, against which the rows count.
const HOLD_MAX_NEAR_QUOTA: Duration = Duration::from_secs(5);

/// Runs until the member stops.
pub async fn run(context: &Context) {
    let member = &context.reader.member;
    let reads = member.node.reads();
    let until_archiving = async {
        while !context.has_common_digests() {
            sleep(context.poll_interval()).await;
        }
    };
    member.stopping.run_until_cancelled(until_archiving).await;
    // The oldest held view, and since when it has been the oldest.
    let mut oldest = (None, Instant::now());
    while context.plan.archive_every.is_some() && !member.stopping.is_cancelled() {
        observe(context);
        let duty = &context.duty;
        if duty.is_ours() {
            member
                .metrics
                .backup
                .archive_lag
                .set(context.times.lock().lag_secs())
        } else {
            forget(context, duty.backed_up_by_others())
        }
        let held = reads
            .journal()
            .held_views()
            .first()
            .map(|view| view.point());
        if held != oldest.0 {
            oldest = (held, Instant::now());
        }
        let limit = match member.config.effective_quota_bytes() {
            Some(quota) if reads.db_bytes() > quota / 5 * 4 => HOLD_MAX_NEAR_QUOTA,
            _ => HOLD_MAX,
        };
        if held.is_some() && oldest.1.elapsed() > limit {
            reads.journal().release_views();
        }
        member
            .stopping
            .run_until_cancelled(sleep(context.poll_interval()))
            .await;
    }
}

/// Returns the current state, and records its time.
pub fn observe(context: &Context) -> StatePoint {
    let point = context.reader.member.node.reads().view().point();
    context
        .times
        .lock()
        .observe(point, Utc::now().timestamp_millis());
    point
}

/// Drops the entries up to `index`.
pub fn forget(context: &Context, index: u64) {
    context.reader.member.node.reads().journal().trim(index);
    context.times.lock().forget(index);
}
