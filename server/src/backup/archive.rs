//! Archives all changes between full backups, by uploading them as increments. This runs during a
//! session: a period in which this member is responsible for backups.

use super::{
    backlog,
    increments::{self, Gap},
    session::BackupSession,
};
use sternpost_backup::{Repository, Timeline};
use sternpost_storage::StatePoint;
use tokio::time::Instant;

/// The name of this task in errors.
const TASK: &str = "archiving changes";

/// Continues the timeline's files, or asks for a full backup if that is impossible. Continuing the
/// earliest possible range also fills the gaps after it. Ends the session if only another member can
/// continue the files.
pub fn resume(session: &BackupSession<'_>, timeline: &Timeline) {
    let now = backlog::observe(session.context);
    let ranges = timeline.ranges();
    let mut ends = ranges.iter().map(|range| range.last.point());
    let end = match session.archive_every {
        Some(_) => ends.find(|end| increments::can_continue(&session.context.reader, *end)),
        None => timeline.latest().map(|name| name.point()),
    };
    if end.is_none() {
        if ranges
            .last()
            .is_some_and(|it| pass_on(session, it.last.index))
        {
            return;
        }
        session.require_full(now.index);
    }
    session.advance(end.unwrap_or(now));
}

/// Ends the session if another member can continue the archive after the log index `end`. A member
/// that has caught up by a snapshot lacks the entries before that snapshot.
fn pass_on(session: &BackupSession<'_>, end: u64) -> bool {
    let context = session.context;
    let passes = session.archive_every.is_some() && context.duty.pass_on(end);
    if passes {
        tracing::info!(
            "another member has the changes that are not archived: leaving the backups to it"
        );
        session.ended.cancel();
    }
    passes
}

/// Archives changes until the session ends.
pub async fn run(session: &BackupSession<'_>, repository: &Repository) {
    let context = session.context;
    let Some(every) = session.archive_every else {
        return;
    };
    let member = &context.reader.member;
    let mut due_at = Instant::now();
    while !session.has_ended() {
        let now = backlog::observe(context);
        let is_behind = !now.has_state_of(session.archived());
        if !is_behind {
            context.times.lock().forget(now.index);
        }
        if is_behind && Instant::now() >= due_at || member.node.reads().journal().is_urgent() {
            // Leave a fifth of the interval for the upload.
            due_at = Instant::now() + every / 5 * 4;
            match upload_until(session, repository, now).await {
                Ok(()) => session.failures.end(TASK),
                Err(error) => session.failures.report(TASK, &error).await,
            }
        }
        session.pause().await;
    }
    if member.stopping.is_cancelled() {
        context.node_stopped.cancelled().await;
        let last = backlog::observe(context);
        if !last.has_state_of(session.archived())
            && let Err(error) = upload_until(session, repository, last).await
        {
            tracing::error!(%error, "shutdown: archiving the last changes failed");
        }
    }
}

/// Continues the archive with a full backup, unless another member can fill the gap.
fn skip(session: &BackupSession<'_>, gap: Gap) {
    let archived = session.archived();
    match gap {
        Gap::Dropped if pass_on(session, archived.index) => return,
        Gap::Dropped => tracing::warn!(
            archived = archived.revision,
            "changes were dropped before they were archived, so the archive has a gap: taking a full backup"
        ),
        Gap::LargeRevision => tracing::warn!(
            archived = archived.revision,
            "a write has changed more keys than fit into memory, so the archive has a gap: taking a full backup"
        ),
    }
    let now = backlog::observe(session.context);
    session.require_full(now.index);
    session.advance(now);
}

/// Uploads all entries up to the state `end`.
async fn upload_until(
    session: &BackupSession<'_>,
    repository: &Repository,
    end: StatePoint,
) -> anyhow::Result<()> {
    while session.archived().index < end.index && session.is_on_timeline() {
        let (mut name, increment) = match increments::next(session, end.index)? {
            Ok(next) => next,
            Err(gap) => {
                skip(session, gap);
                break;
            }
        };
        let file = repository.encode(increment)?;
        name.bytes = file.len() as u64;
        session.throttle(file.len()).await;
        repository
            .save_increment(&session.cluster, name, file)
            .await?;
        session
            .context
            .reader
            .member
            .metrics
            .backup
            .uploaded_bytes
            .inc_by(name.bytes);
        session.advance(name.point());
    }
    Ok(())
}
