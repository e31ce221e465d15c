//! In-place takeover of an etcd data directory.
//!
//! `bootstrap` calls [`take_over`] when a member starts on a directory that etcd has used. etcd's
//! database becomes our store, and the entries of etcd's raft log that may still matter become our
//! raft log, with the same terms and indexes. So all members of a cluster can be stopped, switched
//! to Sternpost and started again: raft then commits or discards the entries that were still
//! uncommitted. The content of etcd's files is never changed.
//!
//! For example, suppose that etcd's database ends with entry 1,000 and its raft log ends with entry
//! 1,010. The new store then contains the result of applying entries 1 to 1,000. The new raft log
//! contains 1,001 to 1,010, and some earlier entries so that lagging members can catch up.
//!
//! - `frames`, `positions` and `log` read etcd's raft log.
//! - `database` reads etcd's database and its snapshot files.
//! - `members` reconstructs the member list.
//! - `voters` refuses a log that ends during a change of voters.
//! - `request` translates etcd's requests into our commands.
//! - `progress` reports the progress.
//! - `source` locates etcd's files, and reads their sizes and modification times.
//! - `note` records where a takeover ended.
//! - `divergence` finds entries that etcd or Sternpost has written since the takeover.
//! - `lockout` keeps etcd from starting on its files once a client has written.
//! - `placeholder` puts a text in the place of etcd's database, also on members that never ran etcd.
//! - `mode` records that other members may still run etcd. `received` builds stores from what they
//!   send.
//! - `trace` extracts the part of an entry that `divergence` needs.

mod database;
mod divergence;
mod frames;
#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, reason = "only tests use it")]
pub mod fuzz;
pub(crate) mod lockout;
mod log;
mod members;
mod mode;
mod note;
pub(crate) mod placeholder;
mod positions;
mod progress;
pub(crate) mod received;
mod request;
mod source;
mod trace;
mod voters;

use anyhow::{anyhow, bail};
use database::{Database, v2_store};
use log::EtcdLog;
use members::Members;
use progress::progress;
use std::path::Path;
use sternpost_config::Config;
use sternpost_process::descriptors;
use sternpost_proto::{
    etcdlog::{Entry, EntryType},
    internal::{Blank, EtcdChange, LogEntry, LogId, log_entry::Payload},
};
use sternpost_raft::LogBuilder;
use sternpost_storage::{Importer, LogMark, StorageOptions, TakeoverTerms};

pub use divergence::{Divergence, ReplacedLog, WrittenEntries, find_divergence};
pub use members::peer_urls;
pub use mode::{ModeFile, StoredMode};
pub use note::TakeoverNote;
pub use placeholder::etcd_database;
pub use received::build_received;
pub use request::{Translator, V2_KEYS, decode_request, writes_v2_key};
pub use source::{EntryId, EtcdMember, FileStamp, files as log_files, stamps};

/// The size limit for already applied entries, which our log keeps only so that lagging members can
/// catch up.
const KEPT_BYTES_MAX: usize = 32 << 20;
/// Entries are appended to our log in batches of this size.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// A failure of [`take_over`] that a caller may be able to resolve.
#[derive(Debug, thiserror::Error)]
pub enum TakeoverError {
    /// etcd's data belongs to a removed member, which has this ID.
    #[error("member {0:x} was removed from its cluster: add it again with an empty data directory")]
    Removed(u64),
}

/// The paths of the new store and raft log.
pub struct Target<'a> {
    /// The store's directory. If an interrupted takeover of the same etcd files has left a store
    /// here, this takeover continues with that store.
    pub state: &'a Path,
    /// The directory of the new raft log. It must not contain a Sternpost log.
    pub wal: &'a Path,
    /// The position and vote of the Sternpost log that this takeover replaces.
    pub replaced: ReplacedLog,
}

/// Builds the store and the raft log of the member whose data is in `source`, and returns the last
/// entry of etcd's log. On failure, it returns a one-sentence message, and the partly built files
/// must not be used.
pub fn take_over(
    config: &Config,
    source: &EtcdMember,
    target: &Target<'_>,
) -> anyhow::Result<EntryId> {
    let found = EtcdData::read(config, source)?;
    found.check()?;
    found.check_voters(config)?;
    tracing::info!(
        member = format!("{:x}", found.log.identity.member_id),
        cluster = format!("{:x}", found.log.identity.cluster_id),
        applied = found.applied.index,
        last = found.log.positions.last(),
        "taking over the data of etcd"
    );
    let storage = StorageOptions {
        open_files_max: descriptors::tables_max(),
        ..StorageOptions::at(target.state)
    };
    let store = Importer::resume(&storage)?;
    if let Some(store) = store {
        if let Some(revision) = store.kept() {
            tracing::info!(revision, "resuming an interrupted takeover");
        }
        let mut progress = progress("taking over etcd's database", found.database.file.bytes());
        let on_progress = &mut |bytes| progress.add(bytes);
        let position = (found.applied, found.taken_over());
        found
            .database
            .import(store, &found.members, position, on_progress)?;
    }
    found.write_log(config, target)?;
    found.log.last()
}

/// The data read from etcd's files, from which the store and the log are built.
struct EtcdData {
    database: Database,
    log: EtcdLog,
    /// The last entry that is applied in the database.
    applied: LogMark,
    /// The member list after that entry.
    members: Members,
}

impl EtcdData {
    fn read(config: &Config, source: &EtcdMember) -> anyhow::Result<Self> {
        let mut database = Database::open(&source.snap.join("db"))?;
        let (mut log, mut v2) = Self::read_log(config, source, &database)?;
        if let Some(received) = log.received
            && received.index > database.index
        {
            // etcd had received a snapshot from the leader, but stopped before switching to it.
            let name = format!("{:016x}.snap.db", received.index);
            database = Database::open(&source.snap.join(name))?;
            (log, v2) = Self::read_log(config, source, &database)?;
        }
        let applied = applied(&database, &log)?;
        let (mut members, since) = match v2 {
            Some(store) if log.begins <= store.index + 1 => {
                (Members::of_v2(&store.json, &store.learners)?, store.index)
            }
            Some(store) => {
                bail!(
                    "etcd's newest readable snapshot file ends with entry {}, and its raft log in {} begins with {}: \
                     the member list can't be determined; restore this member from a snapshot",
                    store.index,
                    log.dir().display(),
                    log.begins
                );
            }
            None if !database.has_membership && log.begins <= 1 => (Members::default(), 0),
            None => (stored_members(&database, &log)?, applied.index),
        };
        let changes = log.member_entries.iter();
        for entry in changes.filter(|entry| (since + 1..=applied.index).contains(&entry.index)) {
            let stored = || Members::of_database(&database.file);
            members.replay(entry, config.max_learners, stored)?;
        }
        Ok(Self {
            database,
            log,
            applied,
            members,
        })
    }

    fn read_log(
        config: &Config,
        source: &EtcdMember,
        database: &Database,
    ) -> anyhow::Result<(EtcdLog, Option<database::V2Store>)> {
        let v2 = if database.has_membership {
            None
        } else {
            v2_store(&source.snap, database.index)?
        };
        let kept = database
            .index
            .saturating_sub(config.snapshot_catchup_entries);
        let members_after = match (database.has_membership, &v2) {
            (true, _) if Members::of_database(&database.file)?.has_mislisted() => 0,
            (true, _) => kept,
            (false, Some(store)) => store.index.min(kept),
            (false, None) => 0,
        };
        let mut progress = progress("reading etcd's raft log", 0);
        let on_progress = &mut |bytes| progress.add(bytes);
        let log = EtcdLog::read(&source.wal, kept, members_after, on_progress)?;
        Ok((log, v2))
    }

    /// Rejects the data of a removed member, and data without a member list.
    fn check(&self) -> anyhow::Result<()> {
        let own = self.log.identity.member_id;
        if self.members.is_removed(own) {
            bail!(TakeoverError::Removed(own));
        }
        if self.members.is_empty() && self.applied.index > 0 {
            bail!(
                "{} contains no member list: restore this member from a snapshot",
                self.log.dir().display()
            );
        }
        Ok(())
    }

    /// Rejects a log that ends during a change of voters, unless this member is about to become the
    /// only voter anyway.
    fn check_voters(&self, config: &Config) -> anyhow::Result<()> {
        if config.force_new_cluster {
            return Ok(());
        }
        let entries = self.log.member_entries.iter();
        let unapplied = entries.filter(|entry| entry.index > self.applied.index);
        let (members, committed) = (self.members.clone(), self.committed().index);
        voters::check_settled(members, unapplied, committed, config.max_learners)
    }

    /// Writes our raft log. It holds the entries that the store lacks, and those that other members
    /// may lack.
    fn write_log(&self, config: &Config, target: &Target<'_>) -> anyhow::Result<()> {
        let (translator, mut members) = (Translator::of(config), self.members.clone());
        let positions = &self.log.positions;
        let before = self.first_kept(target.replaced.end);
        let mut log = LogBuilder::begin(target.wal, self.log.identity, before)?;
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for (index, position) in positions.from(before.index + 1) {
            let entry = self.log.entry(position)?;
            bytes += entry.data.len();
            let payload = match entry.r#type == EntryType::EntryNormal as i32 {
                true => command(&translator, &entry)?,
                false if members.apply(&entry, config.max_learners)? => {
                    Payload::EtcdChange(Box::new(EtcdChange {
                        membership: Some(members.membership()),
                        encoded: entry.data,
                        after: self.committed().index.min(index - 1),
                    }))
                }
                false => Payload::Blank(Blank::default()),
            };
            let term = position.term;
            batch.push(LogEntry {
                log_id: Some(LogId { term, index }),
                payload: Some(payload),
            });
            if bytes >= BATCH_BYTES_MAX {
                log.append(std::mem::take(&mut batch))?;
                bytes = 0;
            }
        }
        log.append(batch)?;
        let (term, voted_for) = match self.vote() {
            // If the replaced log has a newer term, keep its term and vote. Otherwise this member
            // could vote twice in one term, and two leaders could be elected.
            (term, _) if term < target.replaced.term => {
                (target.replaced.term, target.replaced.voted_for)
            }
            vote => vote,
        };
        log.finish(term, voted_for, Some(self.committed()))
            .map_err(anyhow::Error::from)
    }

    /// Chooses where our log begins, and returns the entry directly before that point. The log must
    /// contain all entries after the store's last applied entry. If possible, it begins a little
    /// earlier, because other members may be behind. It never begins before the last membership
    /// change, because the member list before that change is unknown.
    ///
    /// The log also never begins before `replaced`, the end of the Sternpost log from an earlier
    /// takeover that is now being replaced. Another member may still have that old log, if it was
    /// down while etcd ran again. The old entries can differ from the new ones even where their
    /// terms and indexes match, so raft would not notice the conflict. Starting the log after them
    /// forces the leader to send such a member a snapshot.
    fn first_kept(&self, replaced: u64) -> LogMark {
        let positions = &self.log.positions;
        let changes = self.log.member_entries.iter().rev();
        let mut changes = changes.filter(|entry| {
            entry.r#type != EntryType::EntryNormal as i32 && entry.index <= self.applied.index
        });
        let changed = changes.next().map_or(0, |entry| entry.index);
        let kept: Vec<_> = positions
            .from(0)
            .take_while(|(index, _)| *index <= self.applied.index)
            .collect();
        let (mut before, mut bytes) = (self.applied, 0);
        for (index, position) in kept.into_iter().rev() {
            bytes += position.bytes;
            before = LogMark {
                term: position.term,
                index,
            };
            if index <= changed.max(replaced) || bytes > KEPT_BYTES_MAX {
                break;
            }
        }
        before
    }

    /// The current term, and the candidate that this member voted for in it.
    fn vote(&self) -> (u64, u64) {
        let (state, own) = (&self.log.state, self.log.identity.member_id);
        let last = self.log.positions.last();
        let last_term = self
            .log
            .positions
            .term_at(last)
            .unwrap_or(self.applied.term);
        // If no vote is recorded for this term, record that the member voted for itself. This vote
        // can't make the member leader, because it will only campaign in a later term.
        if state.term >= last_term && state.vote != 0 {
            (state.term, state.vote)
        } else {
            (state.term.max(last_term), own)
        }
    }

    /// The last term of etcd's log, and the last term in which an entry is known to have been
    /// committed.
    fn taken_over(&self) -> TakeoverTerms {
        let positions = &self.log.positions;
        let last_term = positions.term_at(positions.last());
        TakeoverTerms {
            committed_term: self.committed().term,
            last_term: last_term.unwrap_or(self.applied.term),
        }
    }

    fn committed(&self) -> LogMark {
        let positions = &self.log.positions;
        let index = self
            .log
            .state
            .commit
            .clamp(self.applied.index, positions.last());
        let term = positions.term_at(index).unwrap_or(self.applied.term);
        LogMark { term, index }
    }
}

/// The member list in the database.
fn stored_members(database: &Database, log: &EtcdLog) -> anyhow::Result<Members> {
    let mut members = Members::of_database(&database.file)?;
    let entries = log.member_entries.iter();
    members.confirm_promotions(entries.filter(|entry| entry.index <= database.index));
    Ok(members)
}

/// The last entry that is applied in the database, with its term. etcd's log must contain it.
fn applied(database: &Database, log: &EtcdLog) -> anyhow::Result<LogMark> {
    let (index, last) = (database.index, log.positions.last());
    let dir = log.dir().display();
    if index > last {
        bail!(
            "etcd's database holds {index} entries, but its raft log in {dir} ends after {last}: they do not belong \
             together, or the end of the log is lost; restore this member from a snapshot"
        );
    }
    let begins = log
        .positions
        .from(0)
        .next()
        .map_or(last, |(first, _)| first - 1);
    if index < begins {
        bail!(
            "etcd's database holds {index} entries, but its raft log in {dir} begins after {begins}: they do not belong \
             together; restore this member from a snapshot"
        );
    }
    let term = match index {
        0 => Some(0),
        _ => log.positions.term_at(index).or(database.term),
    };
    match term {
        Some(term) => Ok(LogMark { term, index }),
        None => Err(anyhow!(
            "etcd's raft log in {dir} does not contain the term of entry {index}"
        )),
    }
}

fn command(translator: &Translator, entry: &Entry) -> anyhow::Result<Payload> {
    use prost::Message as _;
    if entry.data.is_empty() {
        return Ok(Payload::Blank(Blank::default()));
    }
    let command = translator.command(entry.index, &entry.data)?;
    Ok(command.map_or(Payload::Blank(Blank::default()), |command| {
        Payload::Command(command.encode_to_vec().into())
    }))
}
