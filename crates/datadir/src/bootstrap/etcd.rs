//! Takes over the data directory of a stopped etcd.
//!
//! The takeover runs when a member starts, and never writes to etcd's files. If etcd runs on those
//! files again later, Sternpost's next start compares the two sets of data. If etcd's data is
//! newer, it is taken over again, provided that no client has written to Sternpost since the last
//! takeover. If clients have written to both etcd and Sternpost, one side's writes would be lost.
//! The member then refuses to start, and the operator decides which data to keep.

use super::{directory, pending_takeover::PendingTakeover};
use crate::inventory::{Holding, Inventory, path_error};
use crate::takeover::{
    self, Divergence, EtcdMember, ModeFile, ReplacedLog, StoredMode, TakeoverNote, Target,
    WrittenEntries, etcd_database, lockout, placeholder,
};
use anyhow::{anyhow, bail};
use std::{
    fs::{File, TryLockError},
    path::Path,
};
use sternpost_config::Config;
use sternpost_process::descriptors;
use sternpost_storage::{
    StorageOptions,
    layout::{self, Marker},
    offline::Replay,
};

const REPLACE: &str =
    "remove the member (etcdctl member remove), and add it again with an empty data directory";

/// The lock on etcd's database. An etcd process that starts on this database blocks until the lock
/// is dropped.
#[derive(Debug)]
pub(super) struct EtcdLock {
    _lock: File,
}

/// Takes over the etcd data in `member`, unless there is none or it has already been taken over.
/// `wal` is the log directory, which holds both etcd's log and ours.
pub(super) fn take_over(
    config: &Config,
    member: &Path,
    wal: &Path,
) -> anyhow::Result<Option<EtcdLock>> {
    let pending = PendingTakeover::of(member, wal);
    pending.install()?;
    let found = Inventory::of(member, Some(wal))?;
    let (state, is_done) = (&found.store, found.has_store());
    let source = EtcdMember {
        snap: layout::etcd_snap(member),
        wal: wal.to_owned(),
    };
    let Some(database) = &found.etcd_database else {
        return match is_done {
            true => pending.remove().map_err(|error| path_error(member, &error)),
            false if placeholder::has_set_aside(member) => Err(outdated_error(state)),
            false => check_no_log(&found),
        }
        .map(|()| None);
    };
    let etcd_lock = EtcdLock {
        _lock: lock(database)?,
    };
    let replaced = match is_done {
        false => {
            check_first(&found, pending.has_begun())?;
            pending.remove_old_log()?;
            ReplacedLog::default()
        }
        // Our log must not be replaced with etcd's older one. The caller reports that it is missing.
        true if found.holding == Holding::StoreOnly => return Ok(Some(etcd_lock)),
        true => match check_retakeover(&source, state, &pending)? {
            Some(replaced) => replaced,
            None => {
                pending
                    .remove()
                    .map_err(|error| path_error(member, &error))?;
                return Ok(Some(etcd_lock));
            }
        },
    };
    let mode = ModeFile::of(member, wal);
    if is_done && mode.read()? == Some(StoredMode::Mixed) {
        bail!(
            "etcd has run on its old files in {} after this member had taken part in the cluster: {REPLACE}",
            member.display()
        );
    }
    let built = build(config, (member, &source), &pending, replaced, &mode);
    if built.is_err() {
        // Remove the files of the failed attempt. If the removal fails, the next start cleans up.
        let _ = pending.remove();
    }
    built.map_err(|why| {
        // `context` keeps the type of the error, which the start needs. Only the outermost text
        // is printed, so that text repeats the cause.
        let text =
            format!("the takeover of etcd's data has failed, and nothing was changed: {why}");
        why.context(text)
    })?;
    pending.install()?;
    tracing::info!(
        database = %database.display(),
        log = %wal.display(),
        "takeover: etcd's data has been converted; its files are unchanged and no longer used"
    );
    Ok(Some(etcd_lock))
}

/// Lets etcd start again on its old files in the data directory of a stopped member. `wal_dir` is
/// the log directory, if the server uses `--wal-dir`. Returns whether etcd was locked out.
pub fn unlock_etcd(data_dir: &Path, wal_dir: Option<&Path>) -> anyhow::Result<bool> {
    let member = layout::member(data_dir);
    let wal = layout::log(&member, wal_dir);
    if ModeFile::of(&member, &wal).has_been_mixed()? {
        bail!(
            "this member has taken part in a cluster with etcd members, and etcd's old files lack its votes and entries: to go back to etcd, restore a snapshot, or, while mixed mode lasts, {REPLACE}"
        );
    }
    let log = takeover::log_files(&wal).map_err(|error| path_error(&wal, &error))?;
    if log.is_empty() {
        bail!(
            "{} contains no raft log of etcd: check --data-dir and --wal-dir",
            wal.display()
        );
    }
    let is_set_aside = placeholder::has_set_aside(&member) && etcd_database(&member).is_none();
    if !is_set_aside && !log.iter().any(|file| lockout::is_locked(file)) {
        return Ok(false);
    }
    let _stopped =
        directory::lock(&member).map_err(|error| anyhow!("{error}: stop the member first"))?;
    placeholder::remove(&member).map_err(|error| path_error(&member, &error))?;
    lockout::unlock(&wal).map_err(|error| path_error(&wal, &error))?;
    Ok(true)
}

/// Fails if there is an etcd log but no database. Such data is incomplete, and must not be mistaken
/// for an empty directory.
fn check_no_log(found: &Inventory) -> anyhow::Result<()> {
    let log = takeover::log_files(&found.wal).map_err(|error| path_error(&found.wal, &error))?;
    match log.first() {
        Some(file) => Err(anyhow!(
            "{} belongs to an etcd raft log, but its database {} is missing: restore it, or use another --data-dir",
            file.display(),
            layout::etcd_database(&found.member).display()
        )),
        None => Ok(()),
    }
}

/// Refuses a first takeover if etcd's log is missing or locked, or if there is a Sternpost log
/// without its store. Such a log is allowed if `has_begun` is set, which means that an earlier
/// takeover was interrupted and may have left the log behind.
fn check_first(found: &Inventory, has_begun: bool) -> anyhow::Result<()> {
    let (wal, state) = (&found.wal, &found.store);
    let log = takeover::log_files(wal).map_err(|error| path_error(wal, &error))?;
    if log.is_empty() {
        bail!(
            "{} is an etcd database, but {} contains no raft log for it: was --wal-dir changed?",
            layout::etcd_database(&found.member).display(),
            wal.display()
        );
    }
    if found.log.has_log && !has_begun {
        bail!(
            "{} contains a raft log, but its store {} is missing, and the etcd data next to it is older. Restore the store, or \
             remove this member from its cluster and add it again with an empty data directory",
            wal.display(),
            state.display()
        );
    }
    if log.iter().any(|file| lockout::is_locked(file)) {
        return Err(outdated_error(state));
    }
    Ok(())
}

/// The error for a member that has lost its store after it locked etcd out.
fn outdated_error(state: &Path) -> anyhow::Error {
    anyhow!(
        "{} is missing, and the etcd data next to it lacks writes that Sternpost has accepted: remove this member from \
         its cluster and add it again with an empty data directory, or give up those writes with `sternpost unlock-etcd`",
        state.display()
    )
}

/// Checks whether etcd has written to its data since the takeover. If the data must be taken over
/// again, returns the term, the vote and the end position of the current Sternpost log. The
/// takeover needs these values to choose the vote and the first entry of the new log. Fails if both
/// etcd and Sternpost have accepted client writes, because another takeover would lose Sternpost's
/// writes.
fn check_retakeover(
    source: &EtcdMember,
    state: &Path,
    pending: &PendingTakeover<'_>,
) -> anyhow::Result<Option<ReplacedLog>> {
    let note = pending.record_path();
    let Divergence {
        etcd,
        ours,
        note: new,
        replaced,
        is_related,
    } = takeover::find_divergence(source, state, TakeoverNote::read(&note))?;
    match (etcd, ours) {
        (_, WrittenEntries::Unknown | WrittenEntries::Writes) if !is_related => {
            let found = "etcd's files don't continue this member's data, so they may be a restored snapshot";
            return Err(conflict_error(source, state, found));
        }
        (WrittenEntries::None, _) => {}
        (WrittenEntries::Internal, WrittenEntries::Unknown | WrittenEntries::Writes) => {
            tracing::info!(
                "takeover: etcd has run again since its data was taken over, but no client has written to it; this member \
                 keeps its own data"
            )
        }
        (WrittenEntries::Writes, WrittenEntries::Writes) => {
            let found = "etcd has run again since its data was taken over, and both etcd and Sternpost have accepted writes since then";
            return Err(conflict_error(source, state, found));
        }
        (_, WrittenEntries::Unknown | WrittenEntries::Writes) => {
            let found = "etcd has run again since its data was taken over, and both etcd and Sternpost may have \
                         accepted writes since then: the raft logs no longer reach back to the takeover";
            return Err(conflict_error(source, state, found));
        }
        (_, _) => {
            tracing::warn!(
                "takeover: etcd has written to its data since the last takeover, and no client has written to this member; \
                 taking over etcd's data again"
            );
            return Ok(Some(replaced));
        }
    }
    if let Some(new) = new
        && let Err(error) = new.write(&note)
    {
        // A failed write only causes a warning. The takeover note caches the result of comparing
        // etcd's log with ours; without the note, the next start repeats the comparison.
        tracing::warn!(%error, file = %note.display(), "takeover: failed to write the takeover note; the next start compares the logs again");
    }
    Ok(None)
}

fn conflict_error(source: &EtcdMember, state: &Path, found: &str) -> anyhow::Error {
    let member = state.parent().unwrap_or(state).display();
    let (snap, wal) = (source.snap.display(), source.wal.display());
    anyhow!(
        "{found}. \
         Decide whose data to keep, make the same choice on all members, and move the other files away. To keep etcd's: move {member}/state* \
         and {wal}/*.log. To keep Sternpost's: move {snap} and {wal}/*.wal"
    )
}

/// Builds the new store and log next to the ones in use.
fn build(
    config: &Config,
    (member, source): (&Path, &EtcdMember),
    pending: &PendingTakeover<'_>,
    replaced: ReplacedLog,
    mode: &ModeFile,
) -> anyhow::Result<()> {
    let files = takeover::stamps(source)?;
    pending.begin(&files)?;
    let (state, wal) = (pending.state(), pending.log());
    let target = Target {
        state: &state,
        wal: &wal,
        replaced,
    };
    let last = takeover::take_over(config, source, &target)?;
    // An etcd that has had a leader has a higher term.
    if last.term == 1 {
        note_restore(member, &state)?;
    }
    let mut note = TakeoverNote::new(last, files);
    note.locks_out = true;
    mode.write(Some(StoredMode::Undecided))?;
    pending.finish(&note)
}

/// Keys without an election come from `etcdutl snapshot restore`, which is a break in the history
/// like any restore (docs/adr/0047).
fn note_restore(member: &Path, state: &Path) -> anyhow::Result<()> {
    let options = StorageOptions {
        open_files_max: descriptors::tables_max(),
        ..StorageOptions::at(state)
    };
    let revision = Replay::open(Some(&options))?.finish().revision();
    if revision > 1 {
        Marker::LeftBehind.write(member, "")?;
        Marker::RolledBack.write(member, &format!("{revision}{}\n", layout::RESTORED))?;
    }
    Ok(())
}

/// Locks the database file. The lock conflicts with the one that a running etcd holds.
fn lock(database: &Path) -> anyhow::Result<File> {
    let file = File::open(database).map_err(|error| path_error(database, &error))?;
    match file.try_lock_shared() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(anyhow!(
            "{} is in use by a running etcd: stop it first",
            database.display()
        )),
        Err(TryLockError::Error(error)) => Err(path_error(database, &error)),
    }
}
