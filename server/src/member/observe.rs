//! Receives events from the node's threads. The observer updates the metrics, logs the events in
//! etcd's wording, adapts the threads' scheduling to the load, and exits the process after a fatal
//! error.

use crate::{
    error::storage_fault,
    member::{MemberRole, restart},
};
use std::{
    path::PathBuf,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};
use sternpost_autojoin::Restart;
use sternpost_config::Config;
use sternpost_metrics::Metrics;
use sternpost_process::{batching::WRITE_LOAD, logging};
use sternpost_proto::internal::command::Verb;
use sternpost_raft::{Observer, TransferDirection};
use sternpost_storage::layout::{self, Marker};
use sternpost_storage::{Applied, Entry, EntryPayload, StateChange};
use sternpost_telemetry::traces;

/// The exit code after a fatal error.
const EXIT_FATAL: i32 = 1;

/// A raft log sync that takes longer is logged as a warning, as in etcd.
const SYNC_WARNING: Duration = Duration::from_secs(1);

/// Updates the metrics and writes log messages in response to the node's events.
pub struct NodeObserver {
    metrics: Metrics,
    apply_warning: Duration,
    role: Arc<MemberRole>,
    /// The member's directory if `--sternpost-replace-lost-members` is set, otherwise `None`.
    replaceable: Option<PathBuf>,
}

impl NodeObserver {
    /// An observer for the node. `role` is updated when the cluster removes this member.
    pub fn new(config: &Config, metrics: &Metrics, role: &Arc<MemberRole>) -> Arc<Self> {
        Arc::new(Self {
            metrics: metrics.clone(),
            apply_warning: config.warning_apply_duration,
            role: role.clone(),
            replaceable: config
                .sternpost_replace_lost_members
                .then(|| layout::member(&config.data_dir)),
        })
    }

    /// If the node failed because its data directory is an outdated copy of this member's data, and
    /// `--sternpost-replace-lost-members` is set, restarts the process as a new member. Otherwise
    /// does nothing.
    pub fn replace_older_copy(&self) {
        if let Some(dir) = &self.replaceable
            && Marker::OlderCopy.path(dir).exists()
        {
            let error = restart::exec(Restart::Rejoin, dir);
            tracing::error!(error, "membership: can't replace the older copy");
        }
    }
}

impl Observer for NodeObserver {
    fn take_has_waiters(&self) -> bool {
        self.role.has_waited.swap(false, Relaxed) || self.metrics.watch.watchers.get() > 0
    }

    fn heartbeats_late(&self, by: Duration) {
        self.metrics.server.heartbeats_late.inc();
        tracing::warn!(
            "exceeded-duration" = ?by,
            "leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk"
        );
    }

    fn log_synced(&self, took: Duration) {
        if took > SYNC_WARNING {
            tracing::warn!(took = ?took, "expected-duration" = ?SYNC_WARNING, "slow fdatasync");
        }
        self.metrics.disk.wal_fsync.observe(took.as_secs_f64());
    }

    fn entries_durable(&self, end_index: u64, write_started: Instant) {
        traces::LOG_SYNCS.record(end_index, || write_started.elapsed());
    }

    fn log_written(&self, bytes: u64, took: Duration) {
        self.metrics
            .disk
            .wal_write_bytes
            .add(i64::try_from(bytes).unwrap_or(i64::MAX));
        self.metrics.disk.wal_write.observe(took.as_secs_f64());
        WRITE_LOAD.adapt_this_thread();
    }

    fn raft_thread_idle(&self) {
        WRITE_LOAD.adapt_this_thread();
    }

    fn chunk_applied(&self, entries: &[Entry], outcomes: &[Applied], took: Duration) {
        if let Some(last) = entries.last() {
            traces::APPLIES.record(last.mark.index + 1, || took);
        }
        self.metrics.chunk_applied(entries, outcomes, took);
        WRITE_LOAD.count_batch(entries.len());
        WRITE_LOAD.adapt_this_thread();
        log_alarms(entries, outcomes);
        let disk = &self.metrics.disk;
        disk.backend_commit.observe(took.as_secs_f64());
        disk.backend_commit_write.observe(took.as_secs_f64());
        if took > self.apply_warning {
            self.metrics.server.slow_apply.inc();
            tracing::warn!(
                took = ?took,
                "expected-duration" = ?self.apply_warning,
                entries = entries.len(),
                "apply request took too long"
            );
        }
    }

    fn versions_removed(&self, versions: u64, took: Duration) {
        self.metrics.mvcc.compaction_keys.inc_by(versions);
        self.metrics
            .mvcc
            .compaction_pause
            .observe(took.as_secs_f64() * 1e3);
    }

    fn compaction_finished(&self, took: Duration) {
        tracing::info!(took = ?took, "finished scheduled compaction");
        self.metrics
            .mvcc
            .compaction_total
            .observe(took.as_secs_f64() * 1e3);
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        self.metrics
            .mvcc
            .compaction_last
            .set(i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
    }

    fn snapshot_transfer_began(&self, direction: TransferDirection) {
        if let TransferDirection::From(_) = direction {
            self.metrics.server.snapshots_installing.inc();
        }
        self.metrics.peers.snapshot_started(direction);
    }

    fn snapshot_transfer_ended(&self, direction: TransferDirection, took: Option<Duration>) {
        if let TransferDirection::From(_) = direction {
            self.metrics.server.snapshots_installing.dec();
            if let Some(took) = took {
                self.metrics.disk.snapshot_save.observe(took.as_secs_f64());
            }
        }
        self.metrics.peers.snapshot_finished(direction, took);
    }

    /// Like a failed read, this makes a leader hand over (`cluster::shedding`).
    fn store_damaged(&self, text: &str) {
        tracing::error!(
            error = text,
            "corrupt data on disk: this member can't send a snapshot, and gives up its leadership if another \
             member can lead. Replace this member; if it is the only voter, restore a backup"
        );
        self.metrics.mvcc.scrub_found_damage();
        storage_fault();
    }

    fn removed(&self) {
        self.role.set_removed();
    }

    fn fatal(&self, text: &str) {
        self.replace_older_copy();
        exit_fatally(text)
    }
}

/// Logs `text` and exits without clean-up: the next start can only trust data that is on disk already.
#[expect(unsafe_code, reason = "only libc exits without clean-up")]
pub fn exit_fatally(text: &str) -> ! {
    tracing::error!(target: logging::FATAL, error = text, "fatal error; exiting");
    sternpost_process::sockets::hang_up();
    // SAFETY: the call ends the process and touches no memory.
    unsafe { libc::_exit(EXIT_FATAL) }
}

/// Logs each newly raised alarm with the ID of the affected member.
fn log_alarms(entries: &[Entry], outcomes: &[Applied]) {
    let changed = |outcome: &&Applied| outcome.changes.contains(&StateChange::Alarms);
    for outcome in outcomes.iter().filter(changed) {
        let at = entries.binary_search_by_key(&outcome.mark, |entry| entry.mark);
        if let Ok(at) = at
            && let EntryPayload::Command(command) = &entries[at].payload
            && let Some(Verb::Alarm(change)) = &command.verb
            && !change.clear
        {
            let from = format!("{:x}", change.member_id);
            tracing::warn!(alarm = change.alarm().as_str_name(), from, "alarm raised");
        }
    }
}
