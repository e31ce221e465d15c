//! Takes full backups.

use super::{location_check::LocationCheck, own_hosts, session::BackupSession};
use crate::snapshot_stream::next_piece;
use anyhow::{Context as _, anyhow, bail};
use chrono::{DateTime, TimeDelta, Utc};
use std::sync::Arc;
use sternpost_backup::{
    Backup, Catalog, Description, Name, Reason, Repository, Scope, Timeline, TimelineEnd, Upload,
    Uploaded,
};
use sternpost_datadir::snapshot::{Export, HashKv, Piece};
use sternpost_storage::ReadView;

/// The names of the tasks in errors.
const TASK: &str = "the backup";
const LOCATION_CHECK: &str = "checking the backups";
/// The error when the session (this member's period of taking backups) ends during an upload.
const ENDED: &str = "this member no longer takes the backups";
/// A backup from further in the future was taken with a wrong clock, and doesn't delay the next.
const CLOCK_SKEW_MAX: TimeDelta = TimeDelta::minutes(5);

/// Takes backups as they become due, until the session ends. The location checks run here too, so
/// that they never list the location during a deletion.
pub async fn run(session: &BackupSession<'_>, repository: &Repository, found: Timeline) {
    let context = session.context;
    if let Some(newest) = found.fulls.last() {
        context
            .reader
            .member
            .metrics
            .backup
            .set_newest(newest.backup.name.unix_secs(), newest.backup.bytes);
    }
    let time = |backup: &Backup| DateTime::from_timestamp_millis(backup.name.unix_millis);
    let is_past = |time: &DateTime<Utc>| *time <= Utc::now() + CLOCK_SKEW_MAX;
    let scheduled = found
        .fulls
        .iter()
        .filter(|it| it.description.reason == Reason::Schedule);
    let mut scheduled_at = scheduled
        .filter_map(|it| time(&it.backup))
        .filter(is_past)
        .max();
    drop(found);
    let mut location_check = LocationCheck::default();
    while !session.has_ended() {
        let is_due = context
            .plan
            .schedule
            .is_due(scheduled_at.filter(is_past), Utc::now());
        if is_due || session.needs_full() {
            tracing::info!(
                is_due,
                needed_by_archive = session.needs_full(),
                "taking a backup"
            );
            context.duty.set_uploading(true);
            let taken = take(
                session,
                repository,
                if is_due {
                    Reason::Schedule
                } else {
                    Reason::Repair
                },
            )
            .await;
            context.duty.set_uploading(false);
            match taken {
                Ok(backup) => {
                    scheduled_at = if is_due { time(&backup) } else { scheduled_at };
                    session.failures.end(TASK);
                    session
                        .ended
                        .run_until_cancelled(prune(session, repository))
                        .await;
                }
                Err(error) => session.failures.report(TASK, &error).await,
            }
        } else if location_check.is_due(session) {
            match session
                .ended
                .run_until_cancelled(location_check.run(session, repository))
                .await
            {
                Some(Err(error)) => session.failures.report(LOCATION_CHECK, &error).await,
                _ => session.failures.end(LOCATION_CHECK),
            }
        }
        session.pause().await;
    }
}

/// Takes a backup, and verifies the uploaded file.
async fn take(
    session: &BackupSession<'_>,
    repository: &Repository,
    reason: Reason,
) -> anyhow::Result<Backup> {
    let reader = &session.context.reader;
    let member = &reader.member;
    let supersedes = superseded(session, repository).await?;
    member.node.read_index().await?;
    let view = member.node.reads().view();
    let taken_at = Utc::now();
    if !session.is_on_timeline() {
        bail!(ENDED);
    }
    let name = Name::at(
        session.timeline(),
        view.point(),
        taken_at.timestamp_millis(),
    );
    let Uploaded { bytes, sha256 } = upload(session, repository, &view, name).await?;
    let backup = Backup {
        cluster: session.cluster.clone(),
        name,
        bytes,
    };
    let completed = session.ended.run_until_cancelled(async {
        let history = view.term_history();
        let members = view.members().iter();
        let peer_urls = members.flat_map(|(_, it)| it.peer_urls.clone()).collect();
        let hash = reader.hash_view(view, 0).await;
        let hash = hash.map_err(|error| anyhow!("{}", error.text()))?;
        let hash = HashKv {
            hash: hash.hash,
            hash_revision: hash.hash_revision,
            compact_revision: hash.compact_revision,
        };
        let description = Description {
            sha256,
            reason,
            join_hosts: member.config.join_hosts(),
            peer_urls,
            ..Description::new(hash, bytes, member.identity.cluster_id, taken_at)
                .with_history(Some(&history))
        };
        complete(
            session,
            repository,
            &backup,
            &description.in_timeline(session.lineage.clone(), supersedes),
        )
        .await
    });
    if let Err(error) = completed.await.unwrap_or_else(|| Err(anyhow!(ENDED))) {
        // If this fails too, pruning deletes the file a day later.
        let _ = repository.delete(&backup).await;
        return Err(error);
    }
    session.saved_full(name.point());
    tracing::info!(backup = %backup, bytes, revision = name.revision, "saved a backup");
    member
        .metrics
        .backup
        .set_newest(backup.name.unix_secs(), backup.bytes);
    member.metrics.backup.uploaded_bytes.inc_by(bytes);
    Ok(backup)
}

/// Reads an upload back, and writes its metadata. Failed requests are retried here, because each
/// new upload would leave another copy in a bucket that forbids reads and deletions.
async fn complete(
    session: &BackupSession<'_>,
    repository: &Repository,
    backup: &Backup,
    description: &Description,
) -> anyhow::Result<()> {
    while !session.has_ended() {
        let described = match repository.has_sha256(backup, &description.sha256).await {
            Ok(false) => {
                bail!("{backup}: the SHA-256 of the uploaded file is wrong");
            }
            Ok(true) => repository.describe_upload(backup.name, description).await,
            Err(error) => Err(anyhow!("reading the upload back: {error}")),
        };
        match described {
            Ok(_) => return Ok(()),
            Err(error) => session.failures.report(TASK, &error).await,
        }
    }
    Err(anyhow!(ENDED))
}

/// The timelines that this one replaces. Warns if the cluster's folder has others.
async fn superseded(
    session: &BackupSession<'_>,
    repository: &Repository,
) -> anyhow::Result<Vec<TimelineEnd>> {
    let mut catalog = Catalog::load(repository, Some(&session.cluster)).await?;
    if session.lineage.len() > 1
        && catalog
            .get(session.timeline())
            .is_none_or(|own| own.supersedes.is_none())
    {
        catalog = Catalog::load_around(repository, Some(&session.cluster)).await?;
    }
    let hosts = own_hosts(&session.context.reader.member.config);
    let superseded = catalog.superseded_by(&session.lineage, &hosts);
    for other in catalog.current(&Scope {
        cluster: Some(session.cluster.clone()),
        ..Scope::default()
    }) {
        if other.id != session.timeline()
            && other.was_taken_at(&hosts) != Some(false)
            && superseded.iter().all(|end| end.timeline != other.id)
        {
            tracing::warn!(
                timeline = other.id,
                "the location has backups of other data with this cluster's ID: restore them if this cluster has lost its data, or delete them with `backup prune`"
            );
        }
    }
    Ok(superseded)
}

/// Deletes old backups. A failed deletion must not count as a failed backup and cause a retry: some
/// buckets forbid deletions, so deleting would fail every time.
async fn prune(session: &BackupSession<'_>, repository: &Repository) {
    let pruned = async {
        let catalog = Catalog::load(repository, Some(&session.cluster)).await?;
        let own = catalog
            .get(session.timeline())
            .context("the new backup is not listed")?;
        repository
            .prune(own, session.context.plan.retention, Utc::now())
            .await
    };
    let pruned = pruned.await;
    let metrics = &session.context.reader.member.metrics.backup;
    metrics.prune_failing.set(pruned.is_err().into());
    match pruned {
        Ok(deleted) => {
            for old in deleted {
                tracing::info!(backup = %old, "deleted an old backup");
            }
        }
        Err(error) => {
            metrics.failures.inc();
            tracing::error!(
                %error,
                "deleting old backups failed; retrying after the next backup"
            );
        }
    }
}

/// Uploads a snapshot of `view`.
async fn upload(
    session: &BackupSession<'_>,
    repository: &Repository,
    view: &Arc<ReadView>,
    name: Name,
) -> anyhow::Result<Uploaded> {
    let export = measure(session, view).await?;
    // A backup never waits for memory, or clients could prevent it.
    let account = session.context.reader.member.memory.account();
    let _buffers = account.response(Upload::memory_bytes(export.bytes()));
    let mut upload = repository
        .upload(&session.cluster, name, export.bytes())
        .await?;
    match send(session, export, &mut upload).await {
        Ok(()) => upload.finish().await,
        Err(error) => {
            upload.abort().await;
            Err(error)
        }
    }
}

/// Runs the first pass of an export, which yields no data but the length of the file.
async fn measure(session: &BackupSession<'_>, view: &Arc<ReadView>) -> anyhow::Result<Export> {
    let mut export = Export::begin(view.clone())?;
    while export.bytes() == 0 {
        let next = next_piece(&session.context.reader, export).await;
        (export, _) = next.map_err(|error| anyhow!("{}", error.text()))?;
    }
    Ok(export)
}

async fn send(
    session: &BackupSession<'_>,
    mut export: Export,
    upload: &mut Upload,
) -> anyhow::Result<()> {
    loop {
        let next = next_piece(&session.context.reader, export).await;
        let (same, piece) = next.map_err(|error| anyhow!("{}", error.text()))?;
        export = same;
        let (data, is_last) = match piece {
            Piece::Nothing => continue,
            Piece::Data(data) => (data, false),
            Piece::Digest(digest) => (digest, true),
        };
        let uploaded = session.ended.run_until_cancelled(upload.send(data));
        session.throttle(uploaded.await.context(ENDED)??).await;
        if session.has_ended() {
            bail!(ENDED);
        }
        if is_last {
            return Ok(());
        }
    }
}
