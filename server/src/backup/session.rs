//! A session: one continuous period in which this member takes the backups of one timeline.

use super::{backlog, context::Context, failures::Failures};
use std::{cell::Cell, time::Duration};
use sternpost_backup::lineage::{self, Branch};
use sternpost_storage::StatePoint;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

/// The state shared by the backup tasks.
pub struct BackupSession<'a> {
    pub context: &'a Context,
    /// The cluster ID in hexadecimal.
    pub cluster: String,
    /// The timeline, followed by its ancestors.
    pub lineage: Vec<Branch>,
    /// The interval of the archive; `None` if the session takes only full backups.
    pub archive_every: Option<Duration>,
    pub failures: Failures<'a>,
    /// Cancelled when another member takes over the backups, when the cluster begins another
    /// timeline, when the archive can begin, or when this member stops.
    pub ended: CancellationToken,
    /// The end of the archive; without an archive, the newest full backup.
    archived: Cell<StatePoint>,
    /// Set while `archived` can't be restored without a new full backup of this or a later index.
    needs_full_from: Cell<Option<u64>>,
    /// The earliest time at which the bandwidth limit allows the next upload.
    free_at: Cell<Instant>,
}

impl<'a> BackupSession<'a> {
    /// Begins a session on the current timeline.
    pub fn new(context: &'a Context) -> Self {
        let member = &context.reader.member;
        let ended = member.stopping.child_token();
        Self {
            context,
            cluster: format!("{:016x}", member.identity.cluster_id),
            lineage: current_lineage(context),
            archive_every: context.archive_every(),
            failures: Failures::new(context, ended.clone()),
            ended,
            archived: Cell::default(),
            needs_full_from: Cell::default(),
            free_at: Cell::new(Instant::now()),
        }
    }

    /// The ID of the timeline.
    pub fn timeline(&self) -> u64 {
        self.lineage[0].timeline
    }

    /// Whether the cluster is still on the session's timeline.
    pub fn is_on_timeline(&self) -> bool {
        current_lineage(self.context) == self.lineage
    }

    /// Whether the session has ended.
    pub fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// Sleeps until the next poll, or until the session ends.
    pub async fn pause(&self) {
        self.ended
            .run_until_cancelled(sleep(self.context.poll_interval()))
            .await;
    }

    /// Waits until the bandwidth limit allows sending this many bytes.
    pub async fn throttle(&self, bytes: usize) {
        let Some(rate) = self.context.plan.bytes_per_sec else {
            return;
        };
        let start = self.free_at.get().max(Instant::now());
        self.free_at
            .set(start + Duration::from_secs_f64(bytes as f64 / rate as f64));
        self.ended.run_until_cancelled(sleep_until(start)).await;
    }

    /// The newest state in the location.
    pub fn archived(&self) -> StatePoint {
        self.archived.get()
    }

    /// Moves the end of the archive. The metrics and the other members see only restorable states.
    pub fn advance(&self, point: StatePoint) {
        self.archived.set(point);
        backlog::forget(self.context, point.index);
        if !self.needs_full() && self.archive_every.is_some() {
            self.context
                .reader
                .member
                .metrics
                .backup
                .archived_revision
                .set(point.revision);
            self.context.duty.set_backed_up(point.index);
        }
    }

    /// Whether the end of the archive can't be restored without a new full backup.
    pub fn needs_full(&self) -> bool {
        self.needs_full_from.get().is_some()
    }

    /// Asks for a full backup of the state at `index`, or of a later one.
    pub fn require_full(&self, index: u64) {
        self.needs_full_from.update(|from| from.max(Some(index)));
    }

    /// Records that a full backup of a state is complete.
    pub fn saved_full(&self, point: StatePoint) {
        self.needs_full_from
            .update(|from| from.filter(|from| *from > point.index));
        self.advance(self.archive_every.map_or(point, |_| self.archived()));
    }
}

fn current_lineage(context: &Context) -> Vec<Branch> {
    let member = &context.reader.member;
    lineage::of(
        member.node.reads().view().lineage(),
        member.identity.cluster_id,
    )
}
