//! Records in the backup location that the cluster still runs on its timeline (docs/adr/0049).

use super::session::BackupSession;
use chrono::Utc;
use sternpost_backup::{Heartbeat, Repository};
use tokio::time::sleep;

/// The time between heartbeats, as a multiple of the archive's interval.
const INTERVALS: u32 = 3;

/// Runs until the session ends. A failure doesn't count as a failed backup, because some buckets
/// forbid overwriting a file.
pub async fn run(session: &BackupSession<'_>, repository: &Repository) {
    let every = session.context.plan.archive_every;
    let interval = every.map_or(Heartbeat::INTERVAL_MAX, |it| {
        it.saturating_mul(INTERVALS).min(Heartbeat::INTERVAL_MAX)
    });
    let beats = async {
        let mut has_failed = false;
        loop {
            let written = write(session, repository).await;
            if let (Err(error), false) = (&written, has_failed) {
                tracing::warn!(
                    %error,
                    "writing the heartbeat to the backup location failed: restores and `backup prune` may take this cluster for lost while it is idle"
                );
            }
            has_failed = written.is_err();
            sleep(interval).await;
        }
    };
    session.ended.run_until_cancelled(beats).await;
}

async fn write(session: &BackupSession<'_>, repository: &Repository) -> anyhow::Result<()> {
    let unix_millis = Utc::now().timestamp_millis();
    // The survivor of a lost cluster must not contest the timeline of its recovery.
    session.context.reader.member.node.read_index().await?;
    if !session.is_on_timeline() {
        return Ok(());
    }
    repository
        .save_heartbeat(&session.cluster, session.timeline(), unix_millis)
        .await
}
