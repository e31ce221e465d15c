//! Takes the cluster's backups: scheduled full backups, and an archive of all changes between them.
//!
//! `cluster::backup_duty` selects the one member that does this. The work runs on a dedicated
//! thread.
//!
//! - `tasks` opens the backup location and runs the tasks below for as long as this member is
//!   selected. They share a `session`. `failures` reports their errors and delays their retries.
//! - `snapshots` takes full backups. `archive` uploads increments (files with consecutive log
//!   entries), which `increments` builds from the store's journal and the MVCC history.
//! - `heartbeat` shows in the location that the cluster still runs.
//! - `location_check` verifies that the files in the location still restore the newest state.
//! - `backlog` runs on every member, so that each one can continue the archive. So does
//!   `mount_check`, which warns of a wrong directory.

mod archive;
mod backlog;
mod context;
mod failures;
mod heartbeat;
mod increments;
mod listing;
mod location_check;
mod mount_check;
mod restorable;
mod session;
mod snapshots;
mod tasks;

pub use listing::list_catalog;
pub use restorable::restorable;
pub use sternpost_backup::BackupPlan;

use crate::{cluster::BackupDuty, read::Reader, write::propose::Proposer};
use context::Context;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use std::{panic::AssertUnwindSafe, sync::Arc, time::SystemTime};
use sternpost_config::Config;
use tokio::time::sleep;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The hosts by which a member recognises the backups of its cluster; none without
/// `--sternpost-join`. Its advertised hosts count, so that a DNS name can replace a list of hosts.
pub fn own_hosts(config: &Config) -> Vec<String> {
    let mut hosts = config.join_hosts();
    if !hosts.is_empty() {
        let advertised = config.initial_advertise_peer_urls.iter();
        hosts.extend(advertised.map(|url| url.host().to_owned()));
    }
    hosts
}

/// The backup thread of a member.
#[derive(Default)]
pub struct Backups {
    node_stopped: CancellationToken,
    thread: TaskTracker,
}

impl Backups {
    /// Starts the thread if backups are configured. It waits for `published`, because publishing
    /// the member may begin a timeline.
    pub fn start(
        &self,
        reader: Arc<Reader>,
        proposer: Arc<Proposer>,
        duty: Arc<BackupDuty>,
        published: CancellationToken,
    ) {
        // Errors can be ignored: the flags were validated before the data directory was opened.
        let Ok(Some(plan)) = BackupPlan::new(&reader.member.config) else {
            return;
        };
        reader.member.metrics.backup.configured.set(1);
        let node_stopped = self.node_stopped.clone();
        let context = Context {
            plan,
            reader,
            proposer,
            duty,
            times: Mutex::default(),
            node_stopped,
        };
        self.thread.spawn_blocking(move || context.run(&published));
    }

    /// Archives the last changes, and waits for the thread. Called after the raft node has stopped,
    /// so that the archive ends exactly where the member will start again.
    pub async fn finish(&self) {
        self.node_stopped.cancel();
        self.thread.close();
        self.thread.wait().await;
    }
}

impl Context {
    /// Blocks until the member stops.
    fn run(&self, published: &CancellationToken) {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = match builder.enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => return self.give_up(&format!("can't start a runtime: {error}")),
        };
        runtime.block_on(async {
            let member = &self.reader.member;
            let ready = async {
                published.cancelled().await;
                // After a takeover without mixed mode, the digests are comparable within moments.
                while member.mixed().is_none() && !self.has_common_digests() {
                    sleep(self.poll_interval()).await;
                }
            };
            member.stopping.run_until_cancelled(ready).await;
            tokio::join!(
                self.guard(backlog::run(self)),
                self.guard(mount_check::run(self)),
                self.guard(self.take_backups())
            );
        });
        // Pending requests to an unresponsive object store must not delay process exit.
        runtime.shutdown_background();
    }

    /// Takes backups whenever this member is the selected one.
    async fn take_backups(&self) {
        // The only member of a cluster need not wait for the next round of probes.
        self.duty.assign(&self.reader.member);
        let stopping = &self.reader.member.stopping;
        while !stopping.is_cancelled() {
            if self.has_duty() {
                tasks::run(self).await;
            }
            stopping
                .run_until_cancelled(sleep(self.poll_interval()))
                .await;
        }
    }

    /// Turns a panic into failing backups. Clients are not affected, so the member keeps serving.
    async fn guard(&self, task: impl Future<Output = ()>) {
        if AssertUnwindSafe(task).catch_unwind().await.is_err() {
            self.give_up("the backup thread panicked");
        }
    }

    fn give_up(&self, error: &str) {
        tracing::error!(error, "this member takes no backups until it is restarted");
        self.duty.resign();
        let metrics = &self.reader.member.metrics.backup;
        metrics.ended();
        metrics.failures.inc();
        metrics.set_failing(Some(SystemTime::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::tests::{TestServer, config};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_panic_is_reported_as_failing_backups() {
        let server = TestServer::on(Arc::new(tempfile::tempdir().unwrap()), config()).await;
        let mut config = config();
        config.sternpost_backup_url = "unused".to_owned();
        let context = Context {
            plan: BackupPlan::new(&config).unwrap().unwrap(),
            reader: server.services.reader.clone(),
            proposer: server.services.proposer.clone(),
            duty: server.services.backup_duty.clone(),
            times: Mutex::default(),
            node_stopped: CancellationToken::new(),
        };
        let metrics = &server.member.metrics.backup;
        metrics.active.set(1);
        context.guard(async { panic!("planted") }).await;
        assert_eq!((metrics.active.get(), metrics.failures.get()), (0, 1));
        assert!(metrics.failing_since.get() > 0);
    }
}
