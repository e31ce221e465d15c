//! Takes the cluster's backups: full ones by schedule, and between them an archive of all changes.
//!
//! One member does this, which `cluster::backup_duty` decides. The work has a thread of its own with
//! low priority.
//!
//! - `session` is one term of the duty: it opens the location and runs the tasks below. `failures`
//!   reports their errors and delays the next attempts.
//! - `snapshots` takes full backups. `archive` uploads increments, which `increments` cuts from the
//!   history. `times` records when revisions were made.

mod archive;
mod failures;
mod increments;
mod session;
mod snapshots;
mod times;

pub use sternpost_backup::BackupPlan;

use crate::{cluster::Prober, read::Reader};
use session::Session;
use std::{sync::Arc, time::Duration};
use sternpost_process::priority::Background;
use tokio::time::sleep;

/// How often to check whether this member is to take backups.
const DUTY_LOOK_EVERY: Duration = Duration::from_millis(500);

/// Takes backups whenever that is this member's duty. Blocks until the member stops.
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
            stopping.run_until_cancelled(sleep(DUTY_LOOK_EVERY)).await;
        }
    });
    // Requests that the store doesn't answer must not delay the end of the process.
    runtime.shutdown_background();
}
