//! Builds increments from the MVCC history. An increment is a backup file with the changes of
//! consecutive revisions; the increments form the archive of changes between full backups.

use crate::read::{Reader, throttle::Throttle};
use bytes::{Bytes, BytesMut};
use std::{ops::ControlFlow, sync::Arc};
use sternpost_backup::{
    Times,
    increment::{self, FORMAT},
};
use sternpost_datadir::snapshot::auth_rows;
use sternpost_proto::internal::{ArchivedLease, ArchivedRow, Increment, LeaseChanges};
use sternpost_storage::{Fault, LeaseInfo, ReadView};

/// Once an increment reaches this size, it ends at the next revision boundary. This limits memory
/// use.
const BYTES_MAX: usize = 2 << 20;
/// How many history rows (one for each change of a key) are read in one step. A step takes less
/// than a millisecond.
const STEP_ROWS: usize = 512;

/// The state covered by the archive so far.
#[derive(Clone, Debug, Default)]
pub struct Archived {
    /// The newest revision.
    pub revision: i64,
    /// The leases, sorted; `None` if they are unknown.
    leases: Option<Vec<(i64, i64)>>,
    /// The [`auth_version`], if it is known.
    auth: Option<(u64, bool)>,
}

impl Archived {
    /// The state when this member starts or restarts archiving: only the archived revision is
    /// known.
    pub fn at(revision: i64) -> Self {
        Self {
            revision,
            ..Self::default()
        }
    }

    /// Whether keys, users or roles have changed since this state.
    pub fn is_behind(&self, view: &ReadView) -> bool {
        self.revision < view.revision() || self.auth != Some(auth_version(view))
    }
}

/// The auth revision, and whether authentication is enabled. Enabling authentication doesn't change
/// the auth revision.
fn auth_version(view: &ReadView) -> (u64, bool) {
    (view.auth().revision(), view.auth().is_enabled())
}

/// Builds the next increment, and returns it with the resulting archive state.
pub fn next(
    reader: &Reader,
    view: &Arc<ReadView>,
    archived: &Archived,
    times: &Times,
    history_id: u64,
) -> Result<(Increment, Archived), Fault> {
    let (rows, last_revision) = rows(reader, view, archived.revision + 1, i64::MAX)?;
    let first_revision = archived.revision + 1;
    let leases = sorted(&view.leases()?);
    let auth = Some(auth_version(view));
    let has_other_auth = archived.auth != auth;
    let increment = Increment {
        format: FORMAT,
        cluster_id: reader.member.identity.cluster_id,
        first_revision,
        last_revision,
        checksum: increment::checksum(&rows),
        history_id,
        times: times.between(first_revision, last_revision),
        leases: Some(lease_changes(archived.leases.as_deref(), &leases)),
        auth: has_other_auth.then(|| auth_rows(view)),
        rows,
        sealed: Bytes::new(),
    };
    let archived = Archived {
        revision: last_revision,
        leases: Some(leases),
        auth,
    };
    Ok((increment, archived))
}

/// Reads the rows from revision `first` up to at most revision `last`, and never splits a revision.
/// Returns the rows and the last revision that was read.
pub fn rows(
    reader: &Reader,
    view: &Arc<ReadView>,
    first: i64,
    last: i64,
) -> Result<(Vec<ArchivedRow>, i64), Fault> {
    let mut history = view.history_rows_from(first);
    let mut throttle = Throttle::new(reader);
    // All rows share one buffer. While the buffer is being filled, only the lengths of the rows are
    // recorded.
    let (mut data, mut lengths) = (BytesMut::new(), Vec::new());
    let (mut newest, mut is_full) = (first - 1, false);
    loop {
        let mut count = 0;
        let is_last = history.step(&mut |key, value| {
            let revision = key
                .first_chunk()
                .map_or(0, |main| i64::from_be_bytes(*main));
            is_full = revision > last || revision != newest && data.len() >= BYTES_MAX;
            if is_full {
                return ControlFlow::Break(());
            }
            newest = revision;
            data.extend_from_slice(key);
            data.extend_from_slice(value);
            lengths.push((key.len(), value.len()));
            count += 1;
            match count < STEP_ROWS {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        })?;
        if is_full || is_last {
            break;
        }
        throttle.pause();
    }
    // The newest revisions may have no rows, if they were compacted.
    if !is_full {
        newest = view.revision().min(last);
    }
    let mut data = data.freeze();
    let rows = lengths.into_iter().map(|(key, value)| ArchivedRow {
        key: data.split_to(key),
        value: data.split_to(value),
    });
    Ok((rows.collect(), newest))
}

/// Returns the IDs and TTLs of the leases, sorted by signed ID. The store uses a different order.
fn sorted(leases: &[LeaseInfo]) -> Vec<(i64, i64)> {
    let pairs = leases.iter().map(|lease| (lease.id.0, lease.ttl_secs));
    let mut sorted: Vec<(i64, i64)> = pairs.collect();
    sorted.sort_unstable();
    sorted
}

/// The difference between the leases before and after.
fn lease_changes(before: Option<&[(i64, i64)]>, after: &[(i64, i64)]) -> LeaseChanges {
    let is_new =
        |lease: &&(i64, i64)| before.is_none_or(|before| before.binary_search(lease).is_err());
    let has_ended = |(id, _): &&(i64, i64)| after.binary_search_by_key(id, |it| it.0).is_err();
    let granted = after
        .iter()
        .filter(is_new)
        .map(|(id, ttl_secs)| ArchivedLease {
            id: *id,
            ttl_secs: *ttl_secs,
        });
    let ended = before.unwrap_or_default().iter().filter(has_ended);
    LeaseChanges {
        complete: before.is_none(),
        granted: granted.collect(),
        ended: ended.map(|(id, _)| *id).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_storage::LeaseId;

    #[test]
    fn clients_may_choose_negative_ids() {
        let lease = |id| LeaseInfo {
            id: LeaseId(id),
            ttl_secs: 60,
            remaining_secs: 0,
            granted_index: 0,
        };
        // In the store's order: negative IDs come last.
        let stored = [1, 5, 9, -7, -2].map(lease);
        let all = sorted(&stored);
        let changes = lease_changes(Some(&all), &all);
        assert_eq!(changes, LeaseChanges::default());
    }

    #[test]
    fn only_changed_leases_are_archived() {
        let ids = |changes: &LeaseChanges| {
            let granted: Vec<i64> = changes.granted.iter().map(|lease| lease.id).collect();
            (changes.complete, granted, changes.ended.clone())
        };
        let before = [(1, 60), (2, 60), (4, 60)];
        let after = [(1, 60), (3, 60), (4, 90)];
        let changes = lease_changes(Some(&before), &after);
        assert_eq!(ids(&changes), (false, vec![3, 4], vec![2]));
        let changes = lease_changes(None, &after);
        assert_eq!(ids(&changes), (true, vec![1, 3, 4], vec![]));
    }
}
