//! Takes the cluster's backups: scheduled full backups, and an archive of all changes between them.
//!
//! `cluster::backup_duty` selects the one member that does this. The work runs on a dedicated
//! low-priority thread.
//!
//! - `session` opens the backup location and runs the tasks below for as long as this member is
//!   selected. `failures` reports the tasks' errors and delays their retries.
//! - `snapshots` takes full backups. `archive` uploads increments (files with the changes of
//!   consecutive revisions), which `increments` builds from the MVCC history.

mod archive;
mod failures;
mod increments;
mod session;
mod snapshots;

pub use sternpost_backup::BackupPlan;

use crate::{cluster::Prober, read::Reader};
use session::Session;
use std::{sync::Arc, time::Duration};
use sternpost_process::priority::Background;
use tokio::time::sleep;

/// How often to check whether this member should take backups.
const DUTY_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Takes backups whenever this member is the selected one. Blocks until the member stops.
pub fn run(plan: BackupPlan, reader: Arc<Reader>, prober: Arc<Prober>) {
    Background::Long.apply_to_this_thread();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = match builder.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return tracing::error!(%error, "no backups: can't start a runtime"),
    };
    let stopping = reader.member.stopping.clone();
    runtime.block_on(async {
        while !stopping.is_cancelled() {
            if prober.backup_duty.is_ours() {
                Session::run(&plan, &reader, &prober).await;
            }
            stopping
                .run_until_cancelled(sleep(DUTY_POLL_INTERVAL))
                .await;
        }
    });
    // Pending requests to an unresponsive object store must not delay process exit.
    runtime.shutdown_background();
}
