//! Terms that come from the clock, at which a cluster continues after a break in its history
//! (docs/adr/0047). Clients such as Patroni refuse a cluster whose term has fallen.

use std::time::UNIX_EPOCH;

/// The start of 2026.
const EPOCH_UNIX_MILLIS: u64 = 1_767_225_600_000;
/// No cluster keeps electing leaders at this pace.
const MILLIS_PER_TERM: u64 = 100;

/// The terms of the clock are above this one, which a cluster hardly reaches by elections.
pub(crate) const MIN: u64 = 100_000_000;

/// A term above all that a cluster has had before this time.
pub(crate) fn at(unix_millis: u64) -> u64 {
    unix_millis.saturating_sub(EPOCH_UNIX_MILLIS) / MILLIS_PER_TERM
}

/// A term above all that a cluster has had so far.
pub(crate) fn now() -> u64 {
    UNIX_EPOCH
        .elapsed()
        .map_or(0, |it| at(it.as_millis() as u64))
}
