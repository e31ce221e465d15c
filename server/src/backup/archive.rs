//! Archives all changes between full backups, by uploading them as increments (files with the
//! changes of consecutive revisions). This runs during a session: a period in which this member is
//! responsible for backups.

use super::{
    increments::{self, Archived},
    session::Session,
};
use chrono::Utc;
use futures_util::TryStreamExt as _;
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use sternpost_backup::{Backup, Description, Listing, Name, Repository, Times, increment};
use sternpost_proto::internal::Increment;
use sternpost_storage::ReadView;
use tokio::time::Instant;

/// The name of this task in errors.
const TASK: &str = "archiving changes";
/// How often to check for a compaction. Changes must be archived before a compaction deletes them.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often the current revision is recorded together with the current time. The times of
/// revisions in the archive are only as precise as this interval.
const RECORD_INTERVAL: Duration = Duration::from_millis(200);

/// Finds the last revision whose changes are already archived. Must run before any full backup,
/// because this function also determines the archive's history ID, and each full backup records
/// that ID. The history ID distinguishes archives that use the same revision numbers for different
/// changes, as happens after a restore.
pub async fn begin(session: &Session<'_>, repository: &Repository, found: &Listing) -> Archived {
    while session.plan.archive_every.is_some() && !session.has_ended() {
        match resume(session, repository, found).await {
            Ok(archived) => return archived,
            Err(error) => session.failures.report(TASK, &error).await,
        }
    }
    Archived::default()
}

/// Archives changes until the session ends.
pub async fn run(
    session: &Session<'_>,
    repository: &Repository,
    mut archived: Archived,
    times: &Times,
) {
    let Some(every) = session.plan.archive_every else {
        return;
    };
    // Start each upload after four fifths of the configured interval, to leave time for it to
    // finish.
    let every = every / 5 * 4;
    let archived_revision = &session.reader.member.metrics.backup.archived_revision;
    archived_revision.set(archived.revision);
    let mut last_at = Instant::now();
    while !session.has_ended() {
        let view = session.reader.member.node.reads().view();
        let is_behind = archived.is_behind(&view);
        let is_due = last_at.elapsed() >= every || view.compact_revision() > archived.revision;
        if !is_behind || !is_due {
            drop(view);
            session.pause(POLL_INTERVAL).await;
            continue;
        }
        last_at = Instant::now();
        match upload_all(session, repository, view, &mut archived, times).await {
            Ok(()) => session.failures.end(TASK),
            Err(error) => session.failures.report(TASK, &error).await,
        }
    }
}

/// Records the times of new revisions until the session ends.
pub async fn record_times(session: &Session<'_>, times: &Times) {
    let member = &session.reader.member;
    while session.plan.archive_every.is_some() && !session.has_ended() {
        let revision = member.node.reads().view().revision();
        if revision > member.metrics.backup.archived_revision.get() {
            times.observe(revision);
        }
        member.metrics.backup.archive_lag.set(times.lag_secs());
        session.pause(RECORD_INTERVAL).await;
    }
}

/// Uploads all changes up to the revision of `view`.
async fn upload_all(
    session: &Session<'_>,
    repository: &Repository,
    view: Arc<ReadView>,
    archived: &mut Archived,
    times: &Times,
) -> Result<(), String> {
    if !view.has_every_change_after(archived.revision) {
        tracing::warn!(
            archived = archived.revision,
            compacted = view.compact_revision(),
            "a compaction deleted changes that were not archived: taking a full backup"
        );
        *archived = Archived::at(view.revision());
        times.forget(archived.revision);
        session.begin_history();
        return Ok(());
    }
    while archived.is_behind(&view) && !session.has_ended() {
        let history_id = session.history_id.load(Relaxed);
        let cut = increments::next(session.reader, &view, archived, times, history_id);
        let (increment, after) = cut.map_err(|fault| fault.to_string())?;
        let name = Name {
            first: increment.first_revision,
            revision: increment.last_revision,
            unix_secs: Utc::now().timestamp(),
        };
        let file = repository.encode(increment);
        let file = file.map_err(|error| error.to_string())?;
        session.throttle(file.len()).await;
        let bytes = file.len() as u64;
        let saved = repository.save_increment(&session.cluster, name, file);
        let saved = session.ended.run_until_cancelled(saved);
        let Some(saved) = saved.await else {
            return Ok(());
        };
        saved?;
        times.forget(after.revision);
        let metrics = &session.reader.member.metrics.backup;
        metrics.archived_revision.set(after.revision);
        metrics.uploaded_bytes.inc_by(bytes);
        *archived = after;
    }
    Ok(())
}

/// Continues the archive of an earlier session, or begins an archive with a new history ID if that
/// is impossible.
async fn resume(
    session: &Session<'_>,
    repository: &Repository,
    found: &Listing,
) -> Result<Archived, String> {
    let node = &session.reader.member.node;
    // All archived changes were committed, so a view taken after `read_index` contains them.
    node.read_index().await.map_err(|error| error.to_string())?;
    let view = node.reads().view();
    let comparable = found.increments.iter().filter(|it| it.name.has_revisions());
    let newest = comparable.max_by_key(|backup| {
        let name = backup.name;
        (name.unix_secs, name.revision)
    });
    if let Some(newest) = newest {
        let last = repository.increments(vec![newest.clone()]);
        // If the newest increment is damaged, fall back to the newest full backup.
        let last: Result<Vec<Increment>, String> = last.try_collect().await;
        if let Ok([last]) = last.as_deref()
            && has_same_rows(session, &view, last)?
        {
            session.history_id.store(last.history_id, Relaxed);
            let is_covered = follows_backup(found, last.last_revision);
            session.needs_snapshot.store(!is_covered, Relaxed);
            return Ok(Archived::at(last.last_revision));
        }
    }
    if let Some(newest) = found.complete.last()
        && let Ok(description) = repository.describe(newest).await
        && let Some(history_id) = description.history_id
        && has_same_hash(session, &view, &description).await
    {
        session.history_id.store(history_id, Relaxed);
        return Ok(Archived::at(description.revision));
    }
    session.begin_history();
    Ok(Archived::at(view.revision()))
}

/// Whether this member's HashKV at the revision of a full backup equals the hash that the backup
/// recorded, and the member still has every change made after that backup.
async fn has_same_hash(
    session: &Session<'_>,
    view: &Arc<ReadView>,
    description: &Description,
) -> bool {
    let revision = description.revision;
    if view.revision() < revision || !view.has_every_change_after(revision) {
        return false;
    }
    let hash = session.reader.hash_view(view.clone(), revision).await;
    hash.is_ok_and(|found| {
        let expected = (description.hash, description.compact_revision);
        (found.hash, found.compact_revision) == expected
    })
}

/// Whether this member's MVCC history contains the changes of an increment.
fn has_same_rows(
    session: &Session<'_>,
    view: &Arc<ReadView>,
    increment: &Increment,
) -> Result<bool, String> {
    let (first, last) = (increment.first_revision, increment.last_revision);
    if view.revision() < last || !view.has_every_change_after(first - 1) {
        return Ok(false);
    }
    let rows = increments::rows(session.reader, view, first, last);
    let (rows, _) = rows.map_err(|fault| fault.to_string())?;
    Ok(increment::checksum(&rows) == increment.checksum)
}

/// Whether the increments cover all revisions from the newest full backup up to `revision`, without
/// a gap.
fn follows_backup(found: &Listing, revision: i64) -> bool {
    let Some(newest) = found.complete.last() else {
        return false;
    };
    let mut increments: Vec<&Backup> = found.increments.iter().collect();
    increments.sort_by_key(|backup| backup.name);
    let covered = increments.iter().fold(newest.name.revision, |covered, it| {
        match it.name.first <= covered + 1 {
            true => covered.max(it.name.revision),
            false => covered,
        }
    });
    covered >= revision
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_with_a_gap_needs_a_backup() {
        let backup = |first, revision| Backup {
            cluster: String::new(),
            name: Name {
                first,
                revision,
                unix_secs: 1,
            },
            bytes: 1,
        };
        let mut found = Listing {
            increments: vec![backup(31, 40), backup(11, 20), backup(15, 30)],
            ..Listing::default()
        };
        assert!(!follows_backup(&found, 40));
        found.complete.push(backup(0, 12));
        assert!(follows_backup(&found, 40));
        found.increments.remove(2);
        assert!(follows_backup(&found, 20) && !follows_backup(&found, 40));
    }
}
