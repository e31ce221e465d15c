//! Finds out what etcd and Sternpost have each written to a data directory since the takeover (the
//! conversion of etcd's data to Sternpost's format).
//!
//! The two logs begin with the same entries and diverge at some index. After that index, each log's
//! entries are missing from the other.

use super::{
    database::Database,
    log::EtcdLog,
    note::TakeoverNote,
    placeholder::has_set_aside,
    source::{EntryId, EtcdMember, are_newer, files, stamps},
    trace::Trace,
};
use anyhow::{anyhow, bail};
use std::path::Path;
use sternpost_raft::LogReader;

/// The entries that one side has written and the other side lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WrittenEntries {
    /// No entries.
    None,
    /// Only entries that members generate internally: for elections, member names and versions.
    Internal,
    /// Entries that are no longer in the log, and may have been writes. The log was purged, or the
    /// member received a snapshot.
    Unknown,
    /// Writes that were acknowledged to clients, or that may have been.
    Writes,
}

/// The state of the Sternpost log that a takeover replaces. The takeover needs this state to choose
/// the vote and the first entry of the new log. The default value means that no log is replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplacedLog {
    /// The newest term.
    pub term: u64,
    /// The candidate that this member has voted for in that term.
    pub voted_for: u64,
    /// The index after the last entry.
    pub end: u64,
}

/// The changes on both sides since the takeover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The changes that etcd has written.
    pub etcd: WrittenEntries,
    /// The changes that Sternpost has written. Only valid if etcd has written something.
    pub ours: WrittenEntries,
    /// The updated takeover note, which records the last entry that both logs have in common. The
    /// caller writes it if the member continues with Sternpost's data.
    pub note: Option<TakeoverNote>,
    /// The state of our log, which is needed if a new takeover replaces the log.
    pub replaced: ReplacedLog,
    /// False if etcd's whole log is there and has nothing in common with ours, as after a restore.
    pub is_related: bool,
}

impl Divergence {
    const fn unchanged(note: Option<TakeoverNote>) -> Self {
        Self {
            etcd: WrittenEntries::None,
            ours: WrittenEntries::None,
            note,
            is_related: true,
            replaced: ReplacedLog {
                term: 0,
                voted_for: 0,
                end: 0,
            },
        }
    }
}

/// Compares etcd's files with our log and our store. Our log is in the same directory as etcd's
/// log, and the store is in `state`. `known` is the saved takeover note. It may be missing or
/// unreadable.
pub fn find_divergence(
    source: &EtcdMember,
    state: &Path,
    known: Option<TakeoverNote>,
) -> anyhow::Result<Divergence> {
    let now = stamps(source)?;
    if known.as_ref().is_some_and(|note| note.is_of(&now)) {
        return Ok(Divergence::unchanged(None));
    }
    let last = known.map(|note| note.last);
    let log = files(&source.wal).map_err(|error| anyhow!("{}: {error}", source.wal.display()))?;
    if log.is_empty() {
        // There is no etcd log, so etcd has not run with this log directory. It may still have run
        // with another `--wal-dir`.
        let checked = match last {
            Some(last) if !has_set_aside(source.snap.parent().unwrap_or(state)) => {
                check_database(source, last)
            }
            _ => check_no_database(source),
        };
        return checked.map(|()| Divergence::unchanged(None));
    }
    let logs = Logs::read(source, last);
    let is_proven = logs.as_ref().is_ok_and(|logs| logs.fork.is_some());
    if last.is_none() && !is_proven && !are_newer(&now, state)? {
        // The logs no longer have an entry in common, or part of etcd's log was removed.
        let end = logs.ok().map(|logs| logs.end);
        return Ok(Divergence::unchanged(
            end.map(|end| TakeoverNote::new(end, now)),
        ));
    }
    let logs = logs?;
    let fork = logs.fork.unwrap_or_default();
    let etcd = logs.etcd.written_after(fork);
    Ok(Divergence {
        etcd,
        is_related: logs.fork.is_some() || etcd > WrittenEntries::Internal,
        ours: logs.ours.written_after(fork),
        note: Some(TakeoverNote::new(logs.shared, now)),
        replaced: logs.replaced,
    })
}

/// etcd's log and ours.
struct Logs {
    etcd: Traces,
    ours: Traces,
    /// The index of the last entry that both logs contain, if there is one.
    fork: Option<u64>,
    /// The entry at `fork`.
    shared: EntryId,
    /// The last entry of etcd's log.
    end: EntryId,
    replaced: ReplacedLog,
}

impl Logs {
    fn read(source: &EtcdMember, last: Option<EntryId>) -> anyhow::Result<Self> {
        let mut reader = LogReader::open(&source.wal)?;
        let ours = Traces::of_ours(&mut reader)?;
        let begins = last.map_or(ours.first, |last| last.index.min(ours.first));
        let log = EtcdLog::read(&source.wal, begins.saturating_sub(1), u64::MAX, &mut |_| {})?;
        let end = log.last()?;
        check_database(source, end)?;
        let etcd = Traces::of_etcd(&log)?;
        let noted = match last {
            Some(last) if log.holds(&last)? && ours.may_hold(&last) => Some(last.index),
            _ => None,
        };
        let fork = ours.shared(&etcd).max(noted);
        let shared = match fork {
            Some(fork) if log.positions.at(fork).is_some() => log.last_at(fork)?,
            _ => last.unwrap_or_default(),
        };
        let (term, voted_for) = reader.vote();
        let replaced = ReplacedLog {
            term,
            voted_for,
            end: ours.end(),
        };
        Ok(Self {
            etcd,
            ours,
            fork,
            shared,
            end,
            replaced,
        })
    }
}

/// Fails if somebody has put a database with data in the place of the placeholder.
fn check_no_database(source: &EtcdMember) -> anyhow::Result<()> {
    let path = source.snap.join("db");
    if Database::open(&path).is_ok_and(|it| it.index > 0) {
        bail!(
            "{} is a database of etcd, but not this member's data: to use it, run `sternpost snapshot restore` on it; otherwise move it away",
            path.display()
        );
    }
    Ok(())
}

/// Fails if the database is ahead of the raft log in this directory.
fn check_database(source: &EtcdMember, last: EntryId) -> anyhow::Result<()> {
    let path = source.snap.join("db");
    if Database::open(&path)?.index <= last.index {
        return Ok(());
    }
    Err(anyhow!(
        "etcd has written to {} since it was taken over, but {} does not hold its raft log: was --wal-dir changed?",
        path.display(),
        source.wal.display()
    ))
}

/// A summary of each entry in a log: its term, its request ID and whether it is a write.
#[derive(Debug)]
struct Traces {
    /// The index of the first entry.
    first: u64,
    all: Vec<Trace>,
}

impl Traces {
    fn of_ours(reader: &mut LogReader) -> anyhow::Result<Self> {
        let (first, mut all) = (reader.range().start, Vec::new());
        reader.each(&mut |entry| all.push(Trace::of_ours(&entry)))?;
        Ok(Self { first, all })
    }

    fn of_etcd(log: &EtcdLog) -> anyhow::Result<Self> {
        let traces = log.positions.from(0).map(|(_, position)| {
            let entry = log.entry(position)?;
            Ok(Trace::of_etcd(&entry))
        });
        Ok(Self {
            first: log.positions.first(),
            all: traces.collect::<anyhow::Result<_>>()?,
        })
    }

    fn end(&self) -> u64 {
        self.first + self.all.len() as u64
    }

    fn at(&self, index: u64) -> Option<&Trace> {
        let at = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.all.get(at)
    }

    /// Whether the log may contain this entry, or may have contained it before it was purged.
    fn may_hold(&self, last: &EntryId) -> bool {
        last.index < self.first
            || self
                .at(last.index)
                .is_some_and(|trace| trace.term == last.term)
    }

    /// The index of the last entry that both logs contain. Returns `None` unless the logs share an
    /// entry with a request ID, because entries without an ID can look alike in unrelated logs.
    fn shared(&self, other: &Self) -> Option<u64> {
        let both = |index| Some((self.at(index)?, other.at(index)?));
        let is_same = |index| both(index).is_some_and(|(one, other)| one.is_same_entry(other));
        let range = self.first.max(other.first)..self.end().min(other.end());
        let proven =
            |index: &u64| is_same(*index) && self.at(*index).is_some_and(|trace| trace.id != 0);
        let mut last = range.rev().find(proven)?;
        while is_same(last + 1) {
            last += 1;
        }
        Some(last)
    }

    /// Classifies the entries after `index`.
    fn written_after(&self, index: u64) -> WrittenEntries {
        let purged = (self.first > index + 1).then_some(WrittenEntries::Unknown);
        let skipped = (index + 1).saturating_sub(self.first);
        let skipped = usize::try_from(skipped).unwrap_or(usize::MAX);
        let kinds = self.all.iter().skip(skipped).map(|trace| {
            if trace.is_write {
                WrittenEntries::Writes
            } else {
                WrittenEntries::Internal
            }
        });
        kinds.chain(purged).max().unwrap_or(WrittenEntries::None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds traces from pairs of a term and a request ID. ID 0 marks the blank entry of a new
    /// leader, and other even IDs are writes.
    fn traces(first: u64, all: &[(u64, u64)]) -> Traces {
        let trace = |(term, id): &(u64, u64)| Trace {
            term: *term,
            id: *id,
            is_write: *id > 0 && id % 2 == 0,
        };
        Traces {
            first,
            all: all.iter().map(trace).collect(),
        }
    }

    #[test]
    fn logs_diverge_after_the_last_common_request() {
        let etcd = traces(5, &[(2, 11), (2, 12), (3, 0), (3, 21), (3, 22)]);
        let unchanged = traces(6, &[(2, 12), (3, 0), (3, 21), (3, 22), (4, 0), (4, 31)]);
        assert_eq!(unchanged.shared(&etcd), Some(9));
        assert_eq!(
            (etcd.written_after(9), unchanged.written_after(9)),
            (WrittenEntries::None, WrittenEntries::Internal)
        );
        // Both sides have elected a leader in the same term, and the leaders have written different
        // entries.
        let ours = traces(6, &[(2, 12), (3, 0), (3, 31), (3, 33)]);
        assert_eq!(ours.shared(&etcd), Some(7));
        assert_eq!(
            (etcd.written_after(7), ours.written_after(7)),
            (WrittenEntries::Writes, WrittenEntries::Internal)
        );
    }

    #[test]
    fn purged_entries_may_have_been_writes() {
        let ours = traces(6, &[(2, 12), (3, 0)]);
        let later = traces(90, &[(7, 40)]);
        assert_eq!((ours.shared(&later), later.shared(&ours)), (None, None));
        assert_eq!(
            (later.written_after(7), ours.written_after(4)),
            (WrittenEntries::Writes, WrittenEntries::Writes)
        );
        // A member that has received a snapshot has only the entries after it.
        let caught_up = traces(50, &[(3, 31)]);
        assert_eq!(caught_up.written_after(7), WrittenEntries::Unknown);
        // The logs share no entry with a request ID, so nothing proves that they have a common
        // beginning.
        let other = traces(6, &[(2, 13), (3, 0)]);
        assert_eq!(ours.shared(&other), None);
    }
}
