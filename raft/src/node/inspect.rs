//! Reads all data of a stopped member, and changes nothing.
//!
//! After a crash the store lacks the newest writes, so the log is applied to it in memory. That
//! includes entries that are not known to be committed, because they may have been acknowledged.

use super::{data, intact_log::IntactLog};
use crate::{
    apply::unawaited_entry,
    types::{Entry, EntryPayload, Identity, LogId, OpenError, codec, log_id},
    wal::{
        files::Directory,
        recover::recover,
        salvage::{SalvagedLog, Splice},
    },
};
use prost::Message as _;
use std::{
    collections::BTreeMap,
    ops::{ControlFlow, Range},
    path::Path,
    sync::Arc,
};
use sternpost_proto::internal::{Command, command::Verb};
use sternpost_storage::{
    Fault, LogMark, ReadView, StatePoint, StorageOptions, layout,
    offline::{self, CheckedStore, Replay},
};

/// The content of a member's files.
pub struct Inspected {
    /// The member and the cluster that the data belongs to, if the log still tells.
    pub identity: Option<Identity>,
    /// The last entry that the log is known to have had.
    pub last_logged: Option<LogMark>,
    /// The reasons why a member must not run on these files.
    pub damage: Vec<OpenError>,
    /// The newest state that the intact parts lead to, if there is any.
    pub state: Option<NewestState>,
    /// The intact entries of the log.
    pub log: IntactLog,
}

/// A store with its log applied.
pub struct NewestState {
    /// The state.
    pub view: Arc<ReadView>,
    /// The last entry in the store's files; `None` if the log alone has led to the state.
    pub flushed: Option<LogMark>,
    /// The consecutive states from that of the store's files up to `view`.
    pub points: Vec<StatePoint>,
    /// The newest of them that is known to be committed.
    pub committed: StatePoint,
    /// The number of events in the history; 0 if the store is damaged.
    pub events: u64,
    /// Whether the log clears an alarm that the store lacks.
    pub has_missed_alarm: bool,
    /// The last entries that led to `view`, by index, if all members have them in the same form.
    pub entries: BTreeMap<u64, Fingerprint>,
}

/// Tells a log entry from the others that may have been written at its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    /// The term of the entry.
    pub term: u64,
    /// The CRC-32C of the entry. Each command has a random ID. 0 for a leader's first entry, which
    /// members of different versions store differently.
    pub checksum: u32,
    /// Whether it is a client's change of keys, leases, users, roles or limits.
    pub is_write: bool,
}

/// Reads the log in `wal` and the store, unless that doesn't exist. Calls `progress` with the size of
/// each row. Damage is part of the result; data of a newer version is an error.
pub fn inspect(
    wal: &Path,
    store: &StorageOptions,
    has_store: bool,
    progress: &mut dyn FnMut(u64),
) -> Result<Inspected, OpenError> {
    let mut damage = Vec::new();
    let (log, range) = read_log(wal)?;
    let range = range.map_err(|error| damage.push(error)).ok();
    let checked = has_store
        .then(|| offline::check(store, progress))
        .transpose();
    let state = match checked {
        Ok(checked) => {
            damage
                .extend(range.and_then(|range| continuity(checked, range, wal, &store.path).err()));
            replay(
                has_store.then_some(store),
                &[&log],
                checked.map_or(0, |it| it.events),
            )?
        }
        Err(fault @ (Fault::Format { .. } | Fault::FeatureLevel { .. })) => {
            return Err(fault.into());
        }
        Err(fault) => {
            // Checksums show which rows are damaged. Rows that contradict each other don't.
            let has_good_rows = matches!(fault, Fault::DamagedFiles(_));
            damage.push(fault.into());
            let partial = has_good_rows.then(|| replay(Some(store), &[&log], 0).ok().flatten());
            match partial.flatten().filter(|it| is_restorable(&it.view)) {
                Some(state) => Some(NewestState { events: 0, ..state }),
                None => replay(None, &[&log], 0)?,
            }
        }
    };
    Ok(Inspected {
        identity: log.identity,
        last_logged: log.last.map(|id| LogMark {
            term: id.leader_id.term,
            index: id.index,
        }),
        damage,
        state,
        log: IntactLog(log),
    })
}

/// The range of entries that a start would find, or its reason to refuse the log.
type LogRange = Result<Range<u64>, OpenError>;

fn read_log(wal: &Path) -> Result<(SalvagedLog, LogRange), OpenError> {
    let io = |source| OpenError::Io {
        path: wal.display().to_string(),
        source,
    };
    let missing = OpenError::LogNotFound(wal.display().to_string());
    let Some(files) = layout::if_found(Directory::read_only(wal)).map_err(io)? else {
        return Ok((SalvagedLog::default(), Err(missing)));
    };
    let marks = recover(&files).and_then(|found| Ok(found.ok_or(missing)?.marks()));
    Ok((
        SalvagedLog::read(&files).map_err(io)?,
        marks.map(|it| it.first..it.end()),
    ))
}

fn continuity(
    checked: Option<CheckedStore>,
    mut log: Range<u64>,
    wal: &Path,
    store: &Path,
) -> Result<(), OpenError> {
    let applied = checked.and_then(|it| it.applied);
    // A start moves the log's end up to a snapshot that has just been installed.
    if let Some(mark) = applied.filter(|_| checked.and_then(|it| it.installed) == applied) {
        log.end = log.end.max(mark.index + 1);
    }
    data::check(applied, &log, wal, store)
}

/// Applies the first log to a store with this many `events`, or to an empty one. The other logs
/// fill its gaps.
pub(super) fn replay(
    store: Option<&StorageOptions>,
    logs: &[&SalvagedLog],
    events: u64,
) -> Result<Option<NewestState>, Fault> {
    let mut replay = Replay::open(store)?;
    let (flushed, mut committed) = (replay.applied(), replay.points.last().copied());
    let splice = Splice::find(logs, flushed.map(|it| log_id(it.term, it.index)));
    let log = logs.first();
    for entry in splice.entries() {
        replay.apply(&unawaited_entry(&entry)?)?;
        let covers = |hint: LogId| hint.index >= entry.log_id.index;
        if log.and_then(|it| it.committed).is_some_and(covers) {
            committed = replay.points.last().copied();
        }
    }
    let (points, added) = (std::mem::take(&mut replay.points), replay.events);
    let last = replay.applied().map(|it| log_id(it.term, it.index));
    let has_missed_alarm = replay.has_missed_alarm;
    let view = replay.finish();
    let comparable = last.filter(|_| view.digest_is_comparable());
    Ok(last.map(|_| NewestState {
        view,
        flushed,
        points,
        committed: committed.unwrap_or_default(),
        events: events + added,
        has_missed_alarm,
        entries: fingerprints(log.iter().flat_map(|it| it.entries_back_from(comparable))),
    }))
}

/// Leaves out the entries whose form may differ between members: each writes entry 0 itself, and
/// those before a `DigestBase` may have been translated from etcd's.
fn fingerprints(newest_first: impl Iterator<Item = Entry>) -> BTreeMap<u64, Fingerprint> {
    let is_digest_base = |entry: &Entry| {
        command_of(entry).is_some_and(|it| matches!(it.verb, Some(Verb::DigestBase(_))))
    };
    let fingerprint = |entry: &Entry| Fingerprint {
        term: entry.log_id.leader_id.term,
        checksum: match &entry.payload {
            EntryPayload::Normal(_) | EntryPayload::Membership(_) | EntryPayload::EtcdChange(_) => {
                crc32c::crc32c(&codec::entry_to_message(entry).encode_to_vec())
            }
            _ => 0,
        },
        is_write: command_of(entry).is_some_and(|it| is_write(&it)),
    };
    newest_first
        .take_while(|it| it.log_id.index > 0 && !is_digest_base(it))
        .map(|it| (it.log_id.index, fingerprint(&it)))
        .collect()
}

pub(super) fn command_of(entry: &Entry) -> Option<Arc<Command>> {
    match &entry.payload {
        EntryPayload::Normal(data) => data.command().ok(),
        _ => None,
    }
}

pub(super) fn is_write(command: &Command) -> bool {
    match &command.verb {
        Some(Verb::LeaseRevoke(revoke)) => revoke.expired_in_term == 0,
        Some(Verb::Put(_) | Verb::DeleteRange(_) | Verb::Txn(_)) => true,
        Some(Verb::LeaseGrant(_) | Verb::Auth(_) | Verb::Limits(_)) => true,
        _ => false,
    }
}

/// A restore reads only the history and the leases, and builds the indexes again.
fn is_restorable(view: &Arc<ReadView>) -> bool {
    let history = view
        .history_rows()
        .step(&mut |_, _| ControlFlow::Continue(()));
    history.is_ok() && view.leases().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Data;
    use sternpost_proto::internal::DigestBase;

    fn entry(index: u64, verb: Option<Verb>) -> Entry {
        let command = Command {
            verb,
            ..Command::default()
        };
        Entry {
            log_id: log_id(1, index),
            payload: EntryPayload::Normal(Data::propose(command).unwrap()),
        }
    }

    #[test]
    fn entries_that_members_may_encode_differently_have_no_fingerprint() {
        let indexes = |log: [Entry; 3]| Vec::from_iter(fingerprints(log.into_iter()).into_keys());
        assert_eq!(indexes([2, 1, 0].map(|index| entry(index, None))), [1, 2]);
        let base = entry(2, Some(Verb::DigestBase(DigestBase::default())));
        assert_eq!(indexes([entry(3, None), base, entry(1, None)]), [3]);
    }
}
