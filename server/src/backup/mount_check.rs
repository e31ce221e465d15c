//! Warns while this member's backup directory is probably a mistake. Every member checks its own,
//! so that a missing mount shows before that member has to take the backups.

use super::context::Context;
use std::time::Duration;
use tokio::{task::spawn_blocking, time::sleep};

/// Volumes are mounted and unmounted while the member runs.
const INTERVAL: Duration = Duration::from_secs(5);

/// Runs until the member stops.
pub async fn run(context: &Context) {
    let member = &context.reader.member;
    let checks = async {
        let mut reported = None;
        loop {
            let (location, data_dir) = (
                context.plan.location.clone(),
                member.config.data_dir.clone(),
            );
            let found = spawn_blocking(move || location.mistake(&data_dir)).await;
            let found = found.unwrap_or(reported);
            member
                .metrics
                .backup
                .location_suspect
                .set(found.is_some().into());
            if let Some(mistake) = found.filter(|_| found != reported) {
                tracing::warn!("--sternpost-backup-url {mistake}");
            }
            reported = found;
            sleep(INTERVAL).await;
        }
    };
    member.stopping.run_until_cancelled(checks).await;
}
