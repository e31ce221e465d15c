//! The steps of an import that only a restore from backups needs.

use super::{Importer, Restored};
use crate::{
    Fault, LeaseId, LeaseInfo, LogMark,
    backend::{FlushPace, Reclaim},
    lineage,
    schema::meta,
};
use bytes::Bytes;
use sternpost_proto::internal::{AuthStatusRecord, EntryChanges, Timeline, UserRecord};

impl Importer {
    /// Applies an archived entry's changes to leases, users, roles and limits. Its history rows must
    /// have been added. Afterwards, the caller must call [`Self::reset_digest`].
    pub fn apply_changes(&mut self, changes: &EntryChanges) -> Result<(), Fault> {
        for lease in &changes.leases {
            self.lease(LeaseInfo {
                id: LeaseId(lease.id),
                ttl_secs: lease.ttl_secs,
                remaining_secs: lease.remaining_secs,
                granted_index: 0,
            })?;
        }
        for id in &changes.ended_leases {
            if !self.end_lease(LeaseId(*id))? {
                return Err(super::invalid(
                    &meta::lease(LeaseId(*id)),
                    "an ended lease has keys",
                ));
            }
        }
        // The log indexes in the records mean nothing in the new cluster's log.
        if let Some(status) = changes.auth_status {
            self.auth_status(&AuthStatusRecord {
                enabled_index: 0,
                ..status
            });
        }
        for user in &changes.users {
            match user.record.clone() {
                Some(record) => self.user(
                    &user.name,
                    &UserRecord {
                        password_index: 0,
                        ..record
                    },
                ),
                None => self.writer.overlay.delete_meta(&meta::user(&user.name)),
            }
        }
        for role in &changes.roles {
            match &role.record {
                Some(record) => self.role(&role.name, record),
                None => self.writer.overlay.delete_meta(&meta::role(&role.name)),
            }
        }
        if let Some(limits) = &changes.limits {
            self.limits(&limits.rules);
        }
        self.write_if_full()
    }

    /// Derives the state digest from a name for the imported state. Members then have the same
    /// digest even if they started from different full backups.
    pub fn reset_digest(&mut self, state: &[u8]) {
        self.writer.state.digest = crc32c::crc32c(state);
    }

    /// Like [`Self::finish`], for a temporary store that takes the later entries of the same cluster.
    pub fn finish_for_replay(
        mut self,
        compactions: (i64, i64),
        applied: LogMark,
        membership: &Bytes,
    ) -> Result<(), Fault> {
        self.restored(Restored::default());
        self.finish(compactions, applied, membership).map(drop)
    }

    /// Records where the data comes from.
    pub fn lineage(&mut self, timelines: Vec<Timeline>) {
        lineage::store(&mut self.writer, timelines);
    }

    /// Rewrites the files, so that deleted rows don't count against the quota.
    pub fn defragment(&mut self) -> Result<(), Fault> {
        self.flush()?;
        let goal = Reclaim::Garbage { tolerated_bytes: 0 };
        self.writer.backend.reclaim(goal, FlushPace::Full)
    }
}
