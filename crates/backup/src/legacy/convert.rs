//! Converts increments of format 1 to the changes that a restore applies.

use super::RestoreSet;
use crate::{Base, Change, Reached, Repository, RestoreGoal, route::Visit};
use anyhow::anyhow;
use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use std::{collections::BTreeSet, pin::pin};
use sternpost_datadir::snapshot;
use sternpost_proto::{
    internal::{ArchivedLease, ArchivedRow, EntryChanges, Increment},
    mvccpb::KeyValue,
};
use sternpost_storage::LeaseInfo;

/// The TTL assumed for a lease that was granted and ended within one increment, so that its real
/// TTL was never archived. If the restore's target lies between the grant and the end, the lease's
/// keys are restored and must still expire.
const SHORT_TTL_SECS: i64 = 60;

impl RestoreSet {
    /// Calls `visit` on the changes that lead from `base` to `moment`.
    pub async fn follow(
        &self,
        repository: &Repository,
        base: &Base,
        moment: RestoreGoal,
        visit: &mut Visit<'_>,
    ) -> anyhow::Result<Reached> {
        let mut reached = base.state();
        let mut position =
            ReplayProgress::new(moment, reached.point.revision, base.description.history_id);
        let mut converter = Converter::new(&snapshot::leases(&base.file)?);
        let downloads = repository.increments(self.increments.clone());
        let mut downloads = pin!(stream::iter(&self.increments).zip(downloads));
        while !position.is_reached()
            && let Some((file, increment)) = downloads.next().await
        {
            let increment = increment.map_err(|error| anyhow!("{file}: {error}"))?;
            if let Some(part) = position.advance(&increment) {
                visit(&converter.convert(&increment, part)?, file.bytes)?;
                reached.unix_millis = part
                    .unix_millis(&increment)
                    .unwrap_or(file.name.unix_millis);
            }
        }
        reached.point.revision = position.end()?;
        visit(&converter.finish(), 0)?;
        Ok(reached)
    }
}

/// Tracks how far a restore has advanced through the history after a full backup.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ReplayProgress {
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
struct RevisionRange {
    first: i64,
    last: i64,
}

impl ReplayProgress {
    /// Starts at `revision`, the last revision of a full backup.
    fn new(moment: RestoreGoal, revision: i64, history: Option<u64>) -> Self {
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
    fn is_reached(&self) -> bool {
        self.is_reached
    }

    /// Advances to the end of an increment, or to the target if that comes first. Returns `None` if
    /// the increment does not continue this history.
    fn advance(&mut self, increment: &Increment) -> Option<RevisionRange> {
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
    fn end(&self) -> anyhow::Result<i64> {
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
    fn unix_millis(&self, increment: &Increment) -> Option<i64> {
        Some(
            increment
                .times
                .iter()
                .find(|it| it.revision >= self.last)?
                .unix_millis,
        )
    }

    /// The rows of `increment` whose revisions are in this range.
    fn rows<'i>(&self, increment: &'i Increment) -> impl Iterator<Item = &'i ArchivedRow> {
        let Self { first, last } = *self;
        let is_in = move |row: &&ArchivedRow| {
            let main = row.key.first_chunk().map(|main| i64::from_be_bytes(*main));
            main.is_some_and(|main| first <= main && main <= last)
        };
        increment.rows.iter().filter(is_in)
    }
}

/// Converts the increments that follow one full backup, and tracks the leases.
#[derive(Debug)]
struct Converter {
    leases: BTreeSet<i64>,
    /// Leases that have ended. Their keys may be deleted only by a later increment.
    ended: BTreeSet<i64>,
}

impl Converter {
    /// Starts with the leases of the full backup.
    fn new(leases: &[LeaseInfo]) -> Self {
        Self {
            leases: leases.iter().map(|lease| lease.id.0).collect(),
            ended: BTreeSet::new(),
        }
    }

    /// The revisions in `part` of an increment, and the increment's lease and auth changes.
    fn convert(
        &mut self,
        increment: &Increment,
        part: RevisionRange,
    ) -> anyhow::Result<Vec<Change>> {
        let mut changes = Vec::new();
        if let Some(leases) = &increment.leases {
            if leases.complete {
                self.ended.extend(&self.leases);
            }
            self.ended.extend(&leases.ended);
            for lease in &leases.granted {
                self.ended.remove(&lease.id);
                changes.push(self.grant(lease.id, lease.ttl_secs));
            }
        }
        for row in part.rows(increment) {
            let lease = KeyValue::decode(row.value.clone())?.lease;
            if lease != 0 && !self.leases.contains(&lease) {
                self.ended.insert(lease);
                changes.push(self.grant(lease, SHORT_TTL_SECS));
            }
            changes.push(Change::Row(row.clone()));
        }
        // Auth changes aren't ordered relative to key changes, so apply them only if the restore
        // includes the end of this increment.
        if part.last == increment.last_revision {
            changes.extend(increment.auth.clone().map(Change::AllAuth));
        }
        Ok(changes)
    }

    fn grant(&mut self, id: i64, ttl_secs: i64) -> Change {
        self.leases.insert(id);
        Change::Entry(Box::new(EntryChanges {
            leases: vec![ArchivedLease {
                id,
                ttl_secs,
                remaining_secs: 0,
            }],
            ..EntryChanges::default()
        }))
    }

    /// The removal of the leases that have ended.
    fn finish(self) -> Vec<Change> {
        self.ended
            .intersection(&self.leases)
            .copied()
            .map(Change::EndUnusedLease)
            .collect()
    }
}

#[cfg(test)]
mod tests;
