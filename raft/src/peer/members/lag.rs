//! How far a member may lag behind on its append stream.
//!
//! openraft purges no entry that a stream may still have to send, so a member with a slow disk
//! would force the leader to keep its whole log. If a member lags too far, its stream is ended.
//! Then the log is purged, and openraft sends the member a snapshot.

use crate::{
    housekeeping::{Purge, Retention},
    wal::LogStore,
};
use tokio::sync::watch;

/// The lag limit. Lag is measured in thousandths of the configured maximum.
const LIMIT: u64 = 1000;

/// A member whose lag is above the limit must keep reducing it. But members catch up in bursts, so
/// the lag is allowed to rise by this much above the lowest value measured. The unit is the same as
/// for `LIMIT`.
const SLACK: u64 = LIMIT / 4;

/// The lag limits, and the handles needed to measure a member's lag.
#[derive(Clone)]
pub(crate) struct LagRule {
    pub(crate) log: LogStore,
    /// How far this member wants to purge its log.
    pub(crate) purges: watch::Receiver<Option<Purge>>,
    pub(crate) retention: Retention,
}

impl LagRule {
    /// Whether a member whose next needed entry is `next` keeps the log from being purged.
    fn holds_purge(&self, next: u64) -> bool {
        let upto = self.purges.borrow().and_then(|purge| purge.upto);
        upto.is_some_and(|upto| upto >= next)
    }

    /// The lag of a member whose next needed entry is `next`, scaled so that the maximum is
    /// [`LIMIT`].
    fn lag(&self, next: u64) -> u64 {
        let part = |lag: u64, max: u64| lag.saturating_mul(LIMIT) / max.max(1);
        let entries = self.log.range().end.saturating_sub(next);
        part(self.log.log_bytes_since(next), self.retention.bytes())
            .max(part(entries, self.retention.stream_entries()))
    }
}

/// The lag on one stream.
pub(in crate::peer) struct Lag {
    rule: LagRule,
    allowed: u64,
}

impl Lag {
    pub(in crate::peer) fn new(rule: LagRule) -> Self {
        Self {
            rule,
            allowed: u64::MAX,
        }
    }

    /// Whether the purge should stop waiting for a member, because the member lags too far. `next`
    /// is the next entry that the member needs.
    pub(in crate::peer) fn is_too_long(&mut self, next: u64) -> bool {
        if !self.rule.holds_purge(next) {
            return false;
        }
        if next < self.rule.log.range().start {
            // On a full disk, the requested purge is made without regard to the streams.
            return true;
        }
        let lag = self.rule.lag(next);
        self.rule.log.is_low_on_space() || exceeds(&mut self.allowed, lag)
    }
}

/// Whether `lag` is above the limit and is not shrinking. A member that has just installed a large
/// snapshot may begin far above the limit; that is tolerated as long as its lag keeps shrinking.
fn exceeds(allowed: &mut u64, lag: u64) -> bool {
    let is_growing = lag > *allowed;
    *allowed = (*allowed).min(lag.saturating_add(SLACK)).max(LIMIT);
    is_growing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lag_may_reach_the_limit_or_shrink_from_above_it() {
        let mut allowed = u64::MAX;
        assert!(!exceeds(&mut allowed, 10));
        assert!(!exceeds(&mut allowed, LIMIT));
        assert!(exceeds(&mut allowed, LIMIT + 1));

        let mut allowed = u64::MAX;
        assert!(
            [5000, 5100, 4000, 4200, 3000, 2000]
                .iter()
                .all(|lag| !exceeds(&mut allowed, *lag))
        );
        assert!(exceeds(&mut allowed, 2000 + SLACK + 1));
    }
}
