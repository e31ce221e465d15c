//! A session: one continuous period in which this member is responsible for backups.

use super::{BackupPlan, archive, failures::Failures, snapshots};
use crate::{cluster::Prober, read::Reader};
use parking_lot::Mutex;
use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use sternpost_backup::{Keys, Listing, Repository, Times};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

/// How often to check whether this member is still responsible for backups.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the tasks may take to clean up when the session ends.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The name under which errors of `open` are reported.
const OPENING: &str = "opening the backup location";

/// The state shared by the backup tasks.
pub struct Session<'a> {
    pub plan: &'a BackupPlan,
    pub reader: &'a Arc<Reader>,
    pub prober: &'a Prober,
    /// The cluster ID in hexadecimal.
    pub cluster: String,
    pub failures: Failures,
    /// Cancelled when another member takes over the backups, or when this member stops.
    pub ended: CancellationToken,
    /// The history ID of the archive of changes; 0 if there is no archive. This ID distinguishes
    /// archives that use the same revision numbers for different changes, as happens after a
    /// restore.
    pub history_id: AtomicU64,
    /// Whether a new full backup is needed to make the archive restorable.
    pub needs_snapshot: AtomicBool,
    /// The earliest time at which the bandwidth limit allows the next upload.
    free_at: Mutex<Instant>,
}

impl<'a> Session<'a> {
    /// Takes backups until the session ends.
    pub async fn run(plan: &'a BackupPlan, reader: &'a Arc<Reader>, prober: &'a Prober) {
        let ended = reader.member.stopping.child_token();
        let work = async {
            let session = Self {
                plan,
                reader,
                prober,
                cluster: format!("{:016x}", reader.member.identity.cluster_id),
                failures: Failures::new(reader.clone(), ended.clone()),
                ended: ended.clone(),
                history_id: AtomicU64::new(0),
                needs_snapshot: AtomicBool::new(false),
                free_at: Mutex::new(Instant::now()),
            };
            let Some((repository, found)) = session.open().await else {
                return;
            };
            tracing::info!(
                cluster = session.cluster,
                backups = found.complete.len(),
                "this member takes the cluster's backups"
            );
            reader.member.metrics.backup.active.set(1);
            let archived = archive::begin(&session, &repository, &found).await;
            let times = Times::default();
            tokio::join!(
                snapshots::run(&session, &repository, &found),
                archive::run(&session, &repository, archived, &times),
                archive::record_times(&session, &times)
            );
        };
        let mut work = pin!(work);
        loop {
            tokio::select! {
                () = &mut work => break,
                () = sleep(POLL_INTERVAL) => {}
            }
            if !prober.backup_duty.is_ours() || ended.is_cancelled() {
                ended.cancel();
                // Give the tasks time to abort their uploads, but don't wait long for an
                // unresponsive object store.
                let _ = tokio::time::timeout(CLEANUP_TIMEOUT, &mut work).await;
                break;
            }
        }
        prober.backup_duty.set_uploading(false);
        reader.member.metrics.backup.ended();
    }

    /// Opens the location. Returns `None` if the session ends first.
    async fn open(&self) -> Option<(Repository, Listing)> {
        while !self.has_ended() {
            let opened = async {
                let repository = Repository::create(&self.plan.location)?.with_keys(Keys {
                    recipients: self.plan.recipients.clone(),
                    identities: None,
                });
                let found = repository.list(Some(&self.cluster)).await?;
                Ok::<_, String>((repository, found))
            };
            match opened.await {
                Ok(opened) => {
                    self.failures.end(OPENING);
                    return Some(opened);
                }
                Err(error) => self.failures.report(OPENING, &error).await,
            }
        }
        None
    }

    /// Whether the session has ended.
    pub fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// Sleeps for `time`, or until the session ends.
    pub async fn pause(&self, time: Duration) {
        self.ended.run_until_cancelled(sleep(time)).await;
    }

    /// Waits until the bandwidth limit allows sending this many bytes.
    pub async fn throttle(&self, bytes: usize) {
        let Some(rate) = self.plan.bytes_per_sec else {
            return;
        };
        let free_at = {
            let mut free_at = self.free_at.lock();
            let start = (*free_at).max(Instant::now());
            *free_at = start + Duration::from_secs_f64(bytes as f64 / rate as f64);
            start
        };
        self.ended.run_until_cancelled(sleep_until(free_at)).await;
    }

    /// Begins an archive with a new history ID. That archive needs a new full backup to be
    /// restorable.
    pub fn begin_history(&self) {
        let id = rand::random::<u64>().max(1);
        self.history_id.store(id, Relaxed);
        self.needs_snapshot.store(true, Relaxed);
    }
}
