//! Takes full backups.

use super::session::Session;
use crate::snapshot_stream::next_piece;
use aws_lc_rs::digest::Digest;
use chrono::{DateTime, Utc};
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use sternpost_backup::{Backup, Description, Listing, Name, Repository, Upload};
use sternpost_datadir::snapshot::{Export, HashKv, Piece};
use sternpost_storage::ReadView;

/// How often to check whether a backup is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The name of this task in errors.
const TASK: &str = "the backup";
/// The error when the session (this member's period of taking backups) ends during an upload.
const ENDED: &str = "this member no longer takes the backups";

/// Takes backups as they become due, until the session ends. `found` lists existing backups.
pub async fn run(session: &Session<'_>, repository: &Repository, found: &Listing) {
    if let Some(newest) = found.complete.last() {
        session.reader.member.metrics.backup.set_newest(newest);
    }
    let newest = found.complete.last().map(|backup| backup.name.unix_secs);
    let mut newest = newest.and_then(|secs| DateTime::from_timestamp(secs, 0));
    while !session.has_ended() {
        let is_due = session.plan.schedule.is_due(newest, Utc::now());
        let is_needed = session.needs_snapshot.swap(false, Relaxed);
        if !is_due && !is_needed {
            session.pause(POLL_INTERVAL).await;
            continue;
        }
        tracing::info!(is_due, needed_by_archive = is_needed, "taking a backup");
        session.prober.backup_duty.set_uploading(true);
        let taken = take(session, repository).await;
        session.prober.backup_duty.set_uploading(false);
        match taken {
            Ok(backup) => {
                newest = DateTime::from_timestamp(backup.name.unix_secs, 0);
                session.failures.end(TASK);
                prune(session, repository).await;
            }
            Err(error) => {
                session.needs_snapshot.store(true, Relaxed);
                session.failures.report(TASK, &error).await;
            }
        }
    }
}

/// Takes a backup, and verifies the uploaded file.
async fn take(session: &Session<'_>, repository: &Repository) -> Result<Backup, String> {
    let member = &session.reader.member;
    let current = member.node.read_index().await;
    current.map_err(|error| error.to_string())?;
    let history_id = session.history_id.load(Relaxed);
    let view = member.node.reads().view();
    let taken_at = Utc::now();
    let name = Name::full(view.revision(), taken_at.timestamp());
    let cluster = &session.cluster;
    let (bytes, digest) = upload(session, repository, &view, name).await?;
    let backup = Backup {
        cluster: cluster.clone(),
        name,
        bytes,
    };
    repository.check(&backup, &digest).await?;
    let hash = session.reader.hash_view(view, 0).await;
    let hash = hash.map_err(|error| error.text().to_owned())?;
    let hash = HashKv {
        hash: hash.hash,
        hash_revision: hash.hash_revision,
        compact_revision: hash.compact_revision,
    };
    let cluster_id = member.identity.cluster_id;
    let mut description = Description::new(hash, bytes, cluster_id, taken_at);
    description.history_id = Some(history_id).filter(|id| *id != 0);
    let backup = repository.describe_upload(name, &description).await?;
    tracing::info!(backup = %backup, bytes, revision = name.revision, "saved a backup");
    member.metrics.backup.set_newest(&backup);
    member.metrics.backup.uploaded_bytes.inc_by(bytes);
    Ok(backup)
}

/// Deletes old backups. A failed deletion must not count as a failed backup and cause a retry: some
/// buckets forbid deletions, so deleting would fail every time.
async fn prune(session: &Session<'_>, repository: &Repository) {
    let pruned = repository.prune(Some(&session.cluster), session.plan.keep, Utc::now());
    match pruned.await {
        Ok(deleted) => {
            for old in deleted {
                tracing::info!(backup = %old, "deleted an old backup");
            }
        }
        Err(error) => {
            session.reader.member.metrics.backup.failures.inc();
            tracing::error!(
                error,
                "deleting old backups failed; retrying after the next backup"
            );
        }
    }
}

/// Uploads a snapshot of `view`. Returns the snapshot's size and the SHA-256 of the uploaded file.
async fn upload(
    session: &Session<'_>,
    repository: &Repository,
    view: &Arc<ReadView>,
    name: Name,
) -> Result<(u64, Digest), String> {
    let mut upload = repository.upload(&session.cluster, name).await?;
    match send(session, view, &mut upload).await {
        Ok(bytes) => Ok((bytes, upload.finish().await?)),
        Err(error) => {
            upload.abort().await;
            Err(error)
        }
    }
}

async fn send(
    session: &Session<'_>,
    view: &Arc<ReadView>,
    upload: &mut Upload,
) -> Result<u64, String> {
    let mut export = Export::begin(view.clone()).map_err(|fault| fault.to_string())?;
    let mut sent = 0;
    loop {
        let next = next_piece(session.reader, export).await;
        let (same, piece) = next.map_err(|error| error.text().to_owned())?;
        export = same;
        let (data, is_last) = match piece {
            Piece::Nothing => continue,
            Piece::Data(data) => (data, false),
            Piece::Digest(digest) => (digest, true),
        };
        sent += data.len() as u64;
        session.throttle(data.len()).await;
        let uploaded = session.ended.run_until_cancelled(upload.send(data));
        uploaded.await.ok_or(ENDED)??;
        if is_last {
            return Ok(sent);
        }
    }
}
