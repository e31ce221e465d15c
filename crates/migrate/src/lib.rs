//! Live migration: copies a running etcd cluster over its client API into the data directory of a
//! new Sternpost member.
//!
//! The command `sternpost migrate` calls [`migrate`]. The copy is made like this:
//!
//! 1. Open a watch for all changes, starting at the current revision.
//! 2. Download a snapshot and import it.
//! 3. Apply the changes from the watch until the copy has caught up, and keep following the source.
//! 4. Compare the copy with the source.
//! 5. When the operator asks to finish, wait until writes to the source have stopped, apply the
//!    last changes, and finalize the directory.
//!
//! - `source` is the client of the source cluster. `errors` classifies the errors of a migration.
//! - `follow` receives the changes from the watch and writes them to the `journal`. It starts
//!   before the snapshot, so no change is missed, however long the download (`fetch`) takes.
//! - `replica` builds the store from the snapshot and the changes.
//! - `compare` proves that the copy is equal to the source. `session` runs the steps in order.
//!
//! Nothing is served during the migration, and no server starts on an incomplete directory.

mod compare;
mod dial;
mod errors;
mod fetch;
mod follow;
mod journal;
mod options;
mod replica;
mod session;
mod source;
mod stop_signal;
mod write_block;

pub use compare::Equal;
pub use errors::needs_login;
pub use options::{MigrateOptions, SourceOptions};
pub use session::{MigrateProgress, Report};
pub use source::Login;
pub use stop_signal::StopSignal;

use anyhow::anyhow;
use errors::MigrateError;
use session::MigrationSession;
use source::SourceCluster;
use std::{path::Path, sync::Arc};
use sternpost_datadir::{bootstrap, snapshot::File};
use sternpost_tls::TlsDialer;
use tokio::runtime::{Builder, Runtime};

/// The maximum number of attempts. The copy restarts from scratch if changes were missed.
const ATTEMPTS: u32 = 5;

/// Copies the source until the operator asks to finish and writes to the source have stopped.
/// `on_progress` receives the progress.
pub fn migrate(
    options: MigrateOptions,
    stop: &StopSignal,
    on_progress: &mut dyn FnMut(MigrateProgress),
) -> anyhow::Result<Report> {
    let runtime = runtime()?;
    let source = connect(&options.source, &runtime)?;
    let mut session = MigrationSession::new(Arc::new(source), &runtime, &options, stop);
    let mut attempts = 1..ATTEMPTS;
    loop {
        match attempt(&mut session, &options, on_progress) {
            Ok(report) => return Ok(report),
            Err(MigrateError::Missed(why)) if attempts.next().is_some() => {
                on_progress(MigrateProgress::Restarting(why));
            }
            Err(why) => return Err(why.into()),
        }
    }
}

/// Downloads a snapshot of a running cluster to `path`, and verifies its SHA-256. Returns the file
/// and the cluster ID. `on_progress` is called with the number of bytes received so far.
pub fn save_snapshot(
    options: &SourceOptions,
    path: &Path,
    on_progress: &mut dyn FnMut(u64),
) -> anyhow::Result<(File, u64)> {
    let runtime = runtime()?;
    let source = connect(options, &runtime)?;
    let saved = runtime.block_on(source.cluster_id()).and_then(|cluster| {
        let file = fetch::save_verified(&source, &runtime, path, on_progress)?;
        Ok((file, cluster))
    });
    Ok(saved?)
}

fn runtime() -> anyhow::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    let runtime = builder.worker_threads(2).enable_all().build();
    runtime.map_err(|error| anyhow!("can't start threads: {error}"))
}

fn connect(options: &SourceOptions, runtime: &Runtime) -> anyhow::Result<SourceCluster> {
    let tls = TlsDialer::of_client(options.tls.clone())?;
    let _guard = runtime.enter();
    Ok(SourceCluster::new(
        tls,
        options.urls.clone(),
        options.login.clone(),
    ))
}

fn attempt(
    session: &mut MigrationSession<'_>,
    options: &MigrateOptions,
    on_progress: &mut dyn FnMut(MigrateProgress),
) -> Result<Report, MigrateError> {
    let mut failure = None;
    let built = bootstrap::restore(&options.config, |store, scratch| {
        session.fill(store, scratch, on_progress).map_err(|why| {
            failure = Some(why.clone());
            why.into()
        })
    });
    let failure = match built.map(|_| session.report()) {
        Ok(report) => match report.missed.filter(|missed| *missed != 0) {
            None => return Ok(report),
            Some(missed) => MigrateError::Fatal(format!(
                "{} is complete up to revision {}, but clients have written {missed} more revisions to the source \
                 since. Remove the directory and copy again, either with --stop-writes or after stopping all writers",
                options.config.data_dir.display(),
                report.revision
            )),
        },
        Err(error) => failure.unwrap_or_else(|| error.into()),
    };
    // The attempt has failed, so unblock writes on the source.
    match session.release() {
        Ok(()) => Err(failure),
        Err(why) => Err(MigrateError::Fatal(format!(
            "{}; and the source still refuses writes ({}): `etcdctl alarm disarm` allows them again",
            failure.text(),
            why.text()
        ))),
    }
}
