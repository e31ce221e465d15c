//! Applies archived changes to a store that was built from a full backup.

use sternpost_datadir::snapshot::{self, Compactions, File};
use sternpost_proto::{
    etcdserverpb::AlarmMember,
    internal::{ArchivedRow, AuthRows, EntryChanges, History},
};
use sternpost_storage::{Fault, Importer, LeaseId};

/// A step of a restore. The increments of every format are converted to these.
#[derive(Debug)]
pub enum Change {
    /// A row of etcd's bucket `key`.
    Row(ArchivedRow),
    /// The other changes of a log entry.
    Entry(Box<EntryChanges>),
    /// Replaces all users and roles.
    AllAuth(AuthRows),
    /// Removes the lease with this ID, unless it has keys.
    EndUnusedLease(i64),
    /// Derives the state digest from this name, so that it doesn't depend on the full backup.
    NameState(String),
    /// Revisions of the next increment, each with a time by which the cluster had reached it.
    Times(Vec<(i64, i64)>),
    /// Describes the state after the next increment. One without terms doesn't record alarms either.
    Context {
        /// The terms up to that state.
        history: Option<History>,
        /// The feature level, or 0.
        feature_level: u32,
    },
}

/// The parts of a state that a restored cluster doesn't take over, but that later entries of the old
/// cluster's log depend on.
#[derive(Clone, Debug, Default)]
pub struct Context {
    /// The terms up to the state; empty if they are unknown.
    pub history: History,
    /// The active alarms, if they are known.
    pub alarms: Option<Vec<AlarmMember>>,
    /// The feature level, or 0.
    pub feature_level: u32,
}

impl Context {
    /// The context of the state in a snapshot.
    pub fn of(file: &File) -> anyhow::Result<Self> {
        let origin = snapshot::origin(file)?;
        Ok(Self {
            feature_level: origin.as_ref().map_or(0, |it| it.feature_level),
            history: origin.and_then(|it| it.history).unwrap_or_default(),
            alarms: Some(snapshot::alarms(file)?),
        })
    }

    /// Follows a change.
    pub fn note(&mut self, change: &Change) {
        match change {
            Change::Entry(entry) if let Some(active) = &entry.alarms => {
                self.alarms = Some(active.alarms.clone());
            }
            Change::Context {
                history,
                feature_level,
            } => {
                self.alarms.take_if(|_| history.is_none());
                self.history = history.clone().unwrap_or_default();
                self.feature_level = *feature_level;
            }
            _ => {}
        }
    }
}

/// Applies changes, and repeats their compactions, so that the store is no larger than the
/// cluster's was.
#[derive(Debug)]
pub struct Replay {
    compactions: Compactions,
    has_deleted: bool,
}

impl Replay {
    /// Starts with the compactions of the full backup.
    #[must_use]
    pub fn new(compactions: Compactions) -> Self {
        Self {
            compactions,
            has_deleted: false,
        }
    }

    /// Applies the next changes.
    pub fn apply(&mut self, changes: &[Change], store: &mut Importer) -> anyhow::Result<()> {
        for change in changes {
            match change {
                Change::Row(row) => store.history_row(&row.key, &row.value)?,
                Change::Entry(entry) => {
                    store.apply_changes(entry)?;
                    if let Some(revision) = entry.compact_revision {
                        self.compactions.scheduled = revision;
                    }
                }
                Change::AllAuth(rows) => snapshot::import_auth_rows(rows, store)?,
                Change::EndUnusedLease(id) => _ = store.end_lease(LeaseId(*id))?,
                Change::NameState(name) => store.reset_digest(name.as_bytes()),
                Change::Times(_) | Change::Context { .. } => {}
            }
        }
        Ok(self.compact(store)?)
    }

    fn compact(&mut self, store: &mut Importer) -> Result<(), Fault> {
        let Compactions {
            finished,
            scheduled,
        } = self.compactions;
        if finished < scheduled {
            store.delete_compacted((finished, scheduled))?;
            self.compactions.finished = scheduled;
            self.has_deleted = true;
        }
        Ok(())
    }

    /// Reclaims the space of compacted rows, and returns the store's compactions.
    pub fn finish(mut self, store: &mut Importer) -> Result<Compactions, Fault> {
        self.compact(store)?;
        if self.has_deleted {
            store.defragment()?;
        }
        Ok(self.compactions)
    }
}
