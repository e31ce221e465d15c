//! Chooses the revision at which a restored or recovered cluster continues.
//!
//! Clients cache by revision. If the cluster used a revision again, a watch would resume after
//! changes that it has never seen. Neither members nor backups know every revision that clients have
//! seen, for example those of an earlier restore that was given up. So the new revision comes from
//! the clock, which advances faster than a cluster writes in the long run.

use chrono::{DateTime, Utc};

/// The start of 2026. Counting from there keeps revisions at 14 digits for 30 years, which Lua's
/// JSON encoder prints exactly.
const EPOCH_UNIX_MILLIS: i64 = 1_767_225_600_000;
const REVISIONS_PER_MILLI: i64 = 100;
/// The distance from a known revision that is ahead of the clock.
const MARGIN: i64 = 1_000_000_000;

/// A revision that no client has seen. `known` is the highest one that members or backups have.
#[must_use]
pub fn unused_revision(known: i64, now: DateTime<Utc>) -> i64 {
    let by_clock = (now.timestamp_millis() - EPOCH_UNIX_MILLIS).saturating_mul(REVISIONS_PER_MILLI);
    if by_clock > known {
        by_clock
    } else {
        known.saturating_add(MARGIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_restore_is_higher_even_if_it_knows_less() {
        let at =
            |secs: i64| DateTime::from_timestamp_millis(EPOCH_UNIX_MILLIS + secs * 1000).unwrap();
        let first = unused_revision(9000, at(3600));
        assert!(unused_revision(5, at(3601)) >= first + 100_000);
        for wrong_clock in [at(0), DateTime::UNIX_EPOCH] {
            assert_eq!(unused_revision(first, wrong_clock), first + MARGIN);
        }
    }
}
