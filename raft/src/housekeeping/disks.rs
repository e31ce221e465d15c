//! Detects stalled disk writes, both to the log and to the store (during apply).
//!
//! A write is stalled once it has waited for an election timeout, or for five if it goes to a store
//! with free space. A disk that is always slow gets more time: it delays clients, but serves them.
//! During a stall, this member gives up its leadership (`abdication`), the `watchdog` logs a warning,
//! and the health check fails.

use crate::{
    space::Space,
    status::{NodeCounters, Wait},
    wal::LogStore,
};
use std::{sync::Arc, time::Duration};

/// After this many election timeouts, a store counts as stalled even though the disk has space. A
/// long transaction or a busy storage engine may take one or two election timeouts, and would take
/// as long on any other member.
const BUSY_ELECTIONS: u32 = 5;

/// A write to the log may wait for this many syncs in series, if it begins a new segment.
const SYNCS_PER_WRITE: u32 = 5;

/// After this time, a stalled member refuses further entries, which would only pile up in its
/// memory.
const REFUSE_ENTRIES_AFTER: Duration = Duration::from_secs(10);

/// The data whose writes are stalled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StalledData {
    /// The raft log: this member can't vote or accept entries.
    Log,
    /// The store: committed entries are in the log, and this member still votes and accepts
    /// entries.
    State,
}

/// A stalled write, and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WriteStall {
    pub(crate) part: StalledData,
    pub(crate) why: String,
}

/// Detects whether a disk delays this member's writes.
#[derive(Clone)]
pub(crate) struct Disks {
    pub(crate) log: LogStore,
    pub(crate) space: Arc<Space>,
    pub(crate) counters: Arc<NodeCounters>,
    pub(crate) election_timeout: Duration,
}

impl Disks {
    /// The reason why this member can't write, once a write is stalled.
    pub(crate) fn stuck(&self) -> Option<WriteStall> {
        let of = |part, wait| stuck(part, wait, self.election_timeout);
        of(StalledData::Log, self.log.writing().waits())
            .or_else(|| of(StalledData::State, self.counters.applying().waits()))
    }

    /// Whether this member is unfit to be the target of a leadership transfer. This becomes true
    /// before [`Disks::stuck`] reports a stall, so that two members don't transfer leadership back
    /// and forth.
    pub(crate) fn may_get_stuck(&self) -> bool {
        let waits = [self.log.writing().waits(), self.counters.applying().waits()];
        let is_long = |wait: Wait| wait.full.is_some() || overdue(&wait) >= self.election_timeout;
        waits.into_iter().flatten().any(is_long)
    }

    /// Whether writes wait for space, or are about to. A full log may wait briefly for a purge.
    pub(crate) fn is_out_of_space(&self) -> bool {
        let is_full = |wait: Option<Wait>, limit| {
            wait.is_some_and(|it| it.full.is_some() && overdue(&it) >= limit)
        };
        self.space.is_overdrawn()
            || is_full(self.counters.applying().waits(), Duration::ZERO)
            || is_full(self.log.writing().waits(), self.election_timeout)
    }

    /// Whether the cluster has committed entries that are not durable in this member's log. If so,
    /// the cluster has a quorum without this member's disk.
    pub(crate) fn cluster_is_ahead(&self) -> bool {
        let durable = self.log.durable().index().map_or(0, |last| last + 1);
        self.counters.committed() > durable
    }

    /// The reason why this member refuses further entries; `None` if it accepts them.
    pub(crate) fn backlog_error(&self) -> Option<String> {
        let long = |wait: Option<Wait>| wait.filter(|wait| overdue(wait) >= REFUSE_ENTRIES_AFTER);
        let log = long(self.log.writing().waits());
        let state = long(self.counters.applying().waits()).filter(|_| self.counters.has_backlog());
        let why = |part| move |wait: Wait| self::why(part, &wait);
        log.map(why(StalledData::Log))
            .or_else(|| state.map(why(StalledData::State)))
    }
}

/// The part of a wait that the disk's usual speed doesn't explain.
fn overdue(wait: &Wait) -> Duration {
    let explained = SYNCS_PER_WRITE * wait.usual;
    wait.since.elapsed().saturating_sub(explained)
}

fn stuck(part: StalledData, wait: Option<Wait>, election_timeout: Duration) -> Option<WriteStall> {
    let wait = wait?;
    let limit = match part {
        StalledData::State if wait.full.is_none() => BUSY_ELECTIONS * election_timeout,
        _ => election_timeout,
    };
    (overdue(&wait) >= limit).then(|| WriteStall {
        part,
        why: why(part, &wait),
    })
}

fn why(part: StalledData, wait: &Wait) -> String {
    let what = match part {
        StalledData::Log => "the raft log",
        StalledData::State => "the state",
    };
    match &wait.full {
        Some(text) => format!("no disk space for {what}: {text}"),
        None => format!(
            "a write of {what} has waited for {:.1?}",
            wait.since.elapsed()
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    const ELECTION: Duration = Duration::from_secs(1);

    fn waited(secs: u64, full: Option<&str>) -> Option<Wait> {
        Some(Wait {
            since: Instant::now() - Duration::from_secs(secs),
            usual: Duration::ZERO,
            full: full.map(str::to_owned),
        })
    }

    #[test]
    fn a_write_that_waits_for_an_election_timeout_is_stuck() {
        assert_eq!(stuck(StalledData::Log, None, ELECTION), None);
        assert_eq!(
            stuck(StalledData::Log, waited(0, Some("full")), ELECTION),
            None
        );
        let log = stuck(StalledData::Log, waited(1, None), ELECTION).unwrap();
        assert!(
            log.why
                .starts_with("a write of the raft log has waited for 1.")
        );
        let full = stuck(StalledData::State, waited(1, Some("/data: full")), ELECTION).unwrap();
        assert_eq!(full.why, "no disk space for the state: /data: full");
    }

    #[test]
    fn a_disk_whose_syncs_always_take_a_second_is_not_stuck() {
        let usual = Duration::from_secs(1);
        let slow = |secs| waited(secs, None).map(|wait| Wait { usual, ..wait });
        assert_eq!(stuck(StalledData::Log, slow(4), ELECTION), None);
        assert!(stuck(StalledData::Log, slow(6), ELECTION).is_some());
    }

    #[test]
    fn a_busy_store_has_a_longer_stall_limit() {
        assert_eq!(stuck(StalledData::State, waited(4, None), ELECTION), None);
        assert!(stuck(StalledData::State, waited(5, None), ELECTION).is_some());
    }
}
