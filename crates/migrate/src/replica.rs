//! A migration's copy of the source cluster, while it is being built. Each revision of the source
//! gets the same number in the copy.

use crate::{errors::MigrateError, fetch, source::SourceCluster};
use prost::Message as _;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};
use sternpost_datadir::snapshot::{self, Compactions, File};
use sternpost_proto::mvccpb::{Event, KeyValue, event::EventType};
use sternpost_storage::{Importer, LeaseId, LeaseInfo};
use tokio::runtime::Runtime;

/// A store that follows the source.
pub struct Replica<'a> {
    /// The store.
    pub store: &'a mut Importer,
    /// The source cluster.
    pub source: &'a SourceCluster,
    /// The runtime for requests to the source.
    pub runtime: &'a Runtime,
    /// The size in bytes of the snapshot from which the copy started.
    pub bytes: u64,
    /// The newest revision, and the sub-revision of its last change.
    at: (i64, i64),
    /// Changes that are not applied yet, because the source didn't respond to a lookup of their
    /// leases.
    waiting: Vec<Event>,
    /// The last scheduled and the last finished compaction.
    compactions: Compactions,
    /// The granted TTL of each lease, in seconds.
    leases: BTreeMap<i64, i64>,
    /// The result of [`SourceCluster::users`], fetched just before users and roles were last copied. If a
    /// later call returns something else, users or roles have changed and must be copied again.
    users: String,
    /// Whether the source runs Sternpost. In etcd, the rules of `sternpost limit` are not in force.
    has_limits: bool,
}

impl<'a> Replica<'a> {
    /// Starts with the content of a snapshot. `users` must have been fetched before the snapshot
    /// was taken.
    pub fn begin(
        (source, runtime): (&'a SourceCluster, &'a Runtime),
        store: &'a mut Importer,
        (file, users): (&File, String),
        on_progress: &mut dyn FnMut(usize),
    ) -> Result<Self, MigrateError> {
        snapshot::import(file, store, on_progress)?;
        let leases = snapshot::leases(file)?;
        let leases = leases.iter().map(|lease| (lease.id.0, lease.ttl_secs));
        let compactions = Compactions::of(file)?;
        // Consider the compact revision too. If all keys were deleted and then compacted, no row
        // carries the newest revision.
        let newest = compactions.finished.max(compactions.scheduled);
        Ok(Self {
            at: (store.revision().max(newest), 0),
            waiting: Vec::new(),
            compactions,
            leases: leases.collect(),
            bytes: file.bytes(),
            store,
            source,
            runtime,
            users,
            has_limits: snapshot::origin(file)?.is_some(),
        })
    }

    /// The newest revision that is complete in the copy.
    pub fn revision(&self) -> i64 {
        self.at.0
    }

    /// The last finished and the last scheduled compaction.
    pub fn compactions(&self) -> (i64, i64) {
        (self.compactions.finished, self.compactions.scheduled)
    }

    /// Applies changes of the source: whole revisions, in order. Changes that the snapshot already
    /// contained are skipped. If the source doesn't respond to a lease lookup, the changes are kept
    /// and applied by the next call.
    pub fn apply(&mut self, events: Vec<Event>) -> Result<(), MigrateError> {
        self.waiting.extend(events);
        let kvs = self.waiting.iter().filter_map(|event| event.kv.as_ref());
        let leases: BTreeSet<i64> = kvs.map(|kv| kv.lease).filter(|id| *id != 0).collect();
        for id in leases {
            if !self.leases.contains_key(&id) {
                self.add_lease(id)?;
            }
        }
        let begun = self.at.0;
        for event in std::mem::take(&mut self.waiting) {
            let is_deletion = event.r#type() == EventType::Delete;
            let kv = event.kv.unwrap_or_default();
            if kv.mod_revision <= begun {
                continue;
            }
            self.at = match kv.mod_revision - self.at.0 {
                0 => (self.at.0, self.at.1 + 1),
                1 => (kv.mod_revision, 0),
                _ => {
                    return Err(MigrateError::Missed(format!(
                        "the source sent revision {} after {}: changes are missing",
                        kv.mod_revision, self.at.0
                    )));
                }
            };
            let (key, value) = row(self.at, is_deletion, kv);
            self.store.history_row(&key, &value)?;
        }
        Ok(())
    }

    /// Synchronizes the state that a watch doesn't report: leases, compactions, users, roles and limits.
    /// If `all` is true, leases that the copy already has are looked up again, because a lease may
    /// have been revoked and its ID reused.
    pub fn sync_metadata(&mut self, all: bool, scratch: &Path) -> Result<(), MigrateError> {
        self.sync_leases(all)?;
        self.sync_users(scratch)?;
        if self.has_limits {
            (self.store).limits(&self.runtime.block_on(self.source.limits())?);
        }
        let known = self.compactions.scheduled;
        let compacted = self.runtime.block_on(self.source.compacted_beyond(known))?;
        self.compacted(compacted.unwrap_or(known));
        Ok(())
    }

    /// Records that the source was compacted at `revision`.
    pub fn compacted(&mut self, revision: i64) {
        let revision = revision.min(self.at.0);
        self.compactions.scheduled = self.compactions.scheduled.max(revision);
    }

    /// Removes the revisions that compactions have made obsolete.
    pub fn remove_compacted(&mut self) -> Result<(), MigrateError> {
        if self.compactions.finished < self.compactions.scheduled {
            self.store.delete_compacted(self.compactions())?;
            self.compactions.finished = self.compactions.scheduled;
        }
        Ok(())
    }

    fn sync_leases(&mut self, all: bool) -> Result<(), MigrateError> {
        let source_ids = self.runtime.block_on(self.source.leases())?;
        for id in &source_ids {
            if all || !self.leases.contains_key(id) {
                self.add_lease(*id)?;
            }
        }
        let source_ids: BTreeSet<i64> = source_ids.into_iter().collect();
        let gone: Vec<i64> = self.leases.keys().copied().collect();
        for id in gone.into_iter().filter(|id| !source_ids.contains(id)) {
            // The lease is gone from the source. If it still has keys in the copy, keep it for now:
            // the watch has yet to deliver the deletions of those keys.
            if self.store.end_lease(LeaseId(id))? {
                self.leases.remove(&id);
            }
        }
        Ok(())
    }

    fn add_lease(&mut self, id: i64) -> Result<(), MigrateError> {
        let granted = self.runtime.block_on(self.source.granted_secs(id))?;
        // If the lease is gone, its keys have been deleted too, and the watch will soon report the
        // deletions.
        let Some(ttl_secs) = granted else {
            return Ok(());
        };
        if self.leases.insert(id, ttl_secs) != Some(ttl_secs) {
            self.store.lease(LeaseInfo {
                id: LeaseId(id),
                ttl_secs,
                remaining_secs: 0,
                granted_index: 0,
            })?;
        }
        Ok(())
    }

    /// Synchronizes users and roles if they have changed. This downloads a snapshot, because there
    /// is no other way to get the password hashes.
    fn sync_users(&mut self, scratch: &Path) -> Result<(), MigrateError> {
        let users = self.runtime.block_on(self.source.users())?;
        if users != self.users {
            let file = fetch::snapshot(self.source, self.runtime, scratch, &mut |_| {})?;
            snapshot::import_auth(&file, self.store)?;
            self.users = users;
        }
        Ok(())
    }
}

/// A change in the format in which etcd stores it.
fn row((main, sub): (i64, i64), is_deletion: bool, kv: KeyValue) -> (Vec<u8>, Vec<u8>) {
    let mut key = main.to_be_bytes().to_vec();
    key.push(b'_');
    key.extend_from_slice(&sub.to_be_bytes());
    if !is_deletion {
        return (key, kv.encode_to_vec());
    }
    key.push(b't');
    let deleted = KeyValue {
        key: kv.key,
        ..Default::default()
    };
    (key, deleted.encode_to_vec())
}
