//! Applies increments of format 1 to a store that was built from a full backup.

use crate::goal::RestoreGoal;
use anyhow::anyhow;
use prost::Message as _;
use std::collections::BTreeSet;
use sternpost_datadir::snapshot;
use sternpost_proto::{
    internal::{ArchivedRow, Increment},
    mvccpb::KeyValue,
};
use sternpost_storage::{Fault, Importer, LeaseId, LeaseInfo};

/// The TTL assumed for a lease that was granted and ended within one increment, so that its real
/// TTL was never archived. If the restore's target lies between the grant and the end, the lease's
/// keys are restored and must still expire.
const SHORT_TTL_SECS: i64 = 60;

/// Tracks how far a restore has advanced through the history after a full backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    moment: RestoreGoal,
    revision: i64,
    /// The ID of the history (sequence of revisions) that the full backup belongs to, if it is
    /// known. Increments with a different history ID are ignored.
    history: Option<u64>,
    /// Whether the full backup names the history. Otherwise it is that of the first increment.
    is_history_named: bool,
    /// Whether several histories might continue a full backup that names none.
    is_ambiguous: bool,
    is_reached: bool,
    /// Whether an increment is missing: a later increment of this history was seen, but it did not
    /// start at the next revision.
    has_gap: bool,
}

/// The range of revisions to apply from an increment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevisionRange {
    first: i64,
    last: i64,
}

impl Position {
    /// Starts at `revision`, the last revision of a full backup.
    #[must_use]
    pub fn new(moment: RestoreGoal, revision: i64, history: Option<u64>) -> Self {
        Self {
            moment,
            revision,
            history,
            is_reached: false,
            is_history_named: history.is_some(),
            is_ambiguous: false,
            has_gap: false,
        }
    }

    /// Whether the target has been reached, so that no further increment is needed.
    #[must_use]
    pub fn is_reached(&self) -> bool {
        self.is_reached
    }

    /// Advances to the end of an increment, or to the target if that comes first. Returns `None` if
    /// the increment does not continue this history.
    pub fn advance(&mut self, increment: &Increment) -> Option<RevisionRange> {
        let is_next = increment.first_revision <= self.revision + 1;
        let is_same = self.history.is_none_or(|own| own == increment.history_id);
        self.has_gap |= !self.is_reached && !is_next && self.history == Some(increment.history_id);
        self.is_ambiguous |= is_next && !is_same && !self.is_history_named;
        if self.is_reached || !is_next || !is_same {
            return None;
        }
        let last = self.moment.last_in(increment);
        self.is_reached = last.is_none_or(|last| last < increment.last_revision);
        let part = RevisionRange {
            first: self.revision + 1,
            last: last
                .filter(|last| *last > self.revision || increment.first_revision > self.revision)?,
        };
        self.history = Some(increment.history_id);
        self.revision = part.last;
        Some(part)
    }

    /// Returns the revision that was reached. Fails if the archive has a gap, or if it ends before
    /// the requested revision.
    pub fn end(&self) -> anyhow::Result<i64> {
        match self.moment {
            _ if self.is_ambiguous => Err(anyhow!(
                "several histories may continue this backup, which names none: append the name of a backup to the URL"
            )),
            RestoreGoal::Revision(revision) if revision > self.revision => Err(anyhow!(
                "revision {revision} is not archived: the archive that continues this backup ends at revision {}",
                self.revision
            )),
            _ if self.has_gap => Err(anyhow!(
                "the archive lacks the increment after revision {0}: --at-revision {0} restores everything before the gap",
                self.revision
            )),
            _ => Ok(self.revision),
        }
    }
}

impl RevisionRange {
    /// When the cluster had the last revision of this range.
    #[must_use]
    pub fn unix_millis(&self, increment: &Increment) -> Option<i64> {
        Some(
            increment
                .times
                .iter()
                .find(|it| it.revision >= self.last)?
                .unix_millis,
        )
    }

    /// The rows of `increment` whose revisions are in this range.
    pub fn rows<'i>(&self, increment: &'i Increment) -> impl Iterator<Item = &'i ArchivedRow> {
        let Self { first, last } = *self;
        let is_in = move |row: &&ArchivedRow| {
            let main = row.key.first_chunk().map(|main| i64::from_be_bytes(*main));
            main.is_some_and(|main| first <= main && main <= last)
        };
        increment.rows.iter().filter(is_in)
    }
}

/// Applies increments to a store, and tracks the store's leases.
#[derive(Debug, Default)]
pub struct Replay {
    leases: BTreeSet<i64>,
    /// Leases that have ended. `finish` removes them from the store, unless they still have keys.
    ended: BTreeSet<i64>,
}

impl Replay {
    /// Starts with the leases of the full backup.
    #[must_use]
    pub fn new(leases: &[LeaseInfo]) -> Self {
        Self {
            leases: leases.iter().map(|lease| lease.id.0).collect(),
            ended: BTreeSet::new(),
        }
    }

    /// Applies the revisions in `part` of an increment, and the increment's lease and auth changes.
    pub fn apply(
        &mut self,
        increment: &Increment,
        part: RevisionRange,
        store: &mut Importer,
    ) -> anyhow::Result<()> {
        if let Some(changes) = &increment.leases {
            if changes.complete {
                self.ended.append(&mut self.leases.clone());
            }
            self.ended.extend(&changes.ended);
            for lease in &changes.granted {
                self.ended.remove(&lease.id);
                self.grant(lease.id, lease.ttl_secs, store)?;
            }
        }
        for row in part.rows(increment) {
            let lease = KeyValue::decode(row.value.clone())?.lease;
            if lease != 0 && !self.leases.contains(&lease) {
                self.ended.insert(lease);
                self.grant(lease, SHORT_TTL_SECS, store)?;
            }
            store.history_row(&row.key, &row.value)?;
        }
        match &increment.auth {
            // Auth changes aren't ordered relative to key changes, so apply them only if the
            // restore includes the end of this increment.
            Some(rows) if part.last == increment.last_revision => {
                snapshot::import_auth_rows(rows, store)
            }
            _ => Ok(()),
        }
    }

    fn grant(&mut self, id: i64, ttl_secs: i64, store: &mut Importer) -> Result<(), Fault> {
        self.leases.insert(id);
        store.lease(LeaseInfo {
            id: LeaseId(id),
            ttl_secs,
            remaining_secs: 0,
            granted_index: 0,
        })
    }

    /// Removes the leases that have ended.
    pub fn finish(self, store: &mut Importer) -> anyhow::Result<()> {
        for id in self.ended.intersection(&self.leases) {
            store.end_lease(LeaseId(*id))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
