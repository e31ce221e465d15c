//! Reports errors of the backup tasks, and delays their retries.

use super::context::Context;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// The pause after the first error. It doubles with each further error.
const RETRY_AFTER: Duration = Duration::from_secs(1);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// After a task has failed for this long, another member should try.
const GIVE_WAY_AFTER: Duration = Duration::from_secs(10);

/// The tasks that are currently failing.
pub struct Failures<'a> {
    context: &'a Context,
    ended: CancellationToken,
    /// For each task, when it started failing and its last retry delay.
    tasks: Mutex<BTreeMap<&'static str, (SystemTime, Duration)>>,
}

impl<'a> Failures<'a> {
    /// Starts with no failing tasks. `ended` cancels the pauses.
    pub fn new(context: &'a Context, ended: CancellationToken) -> Self {
        Self {
            context,
            ended,
            tasks: Mutex::default(),
        }
    }

    /// Reports an error of a task, and waits before the next attempt. Errors are ignored once
    /// `ended` is cancelled, because this member then no longer takes backups.
    pub async fn report(&self, task: &'static str, error: &anyhow::Error) {
        if self.ended.is_cancelled() {
            return;
        }
        let pause = {
            let mut tasks = self.tasks.lock();
            let first = (SystemTime::now(), RETRY_AFTER / 2);
            let (_, pause) = tasks.entry(task).or_insert(first);
            *pause = (*pause * 2).min(RETRY_AFTER_MAX);
            *pause
        };
        self.context.reader.member.metrics.backup.failures.inc();
        self.update_gauge();
        tracing::error!(%error, retry_after = ?pause, "{task} failed");
        self.ended.run_until_cancelled(sleep(pause)).await;
    }

    /// Records that a task has succeeded.
    pub fn end(&self, task: &'static str) {
        self.tasks.lock().remove(task);
        self.update_gauge();
    }

    fn update_gauge(&self) {
        let tasks = self.tasks.lock();
        let since = tasks.values().map(|(since, _)| *since).min();
        self.context.reader.member.metrics.backup.set_failing(since);
        let lasts =
            since.is_some_and(|since| since.elapsed().unwrap_or(Duration::MAX) >= GIVE_WAY_AFTER);
        self.context.duty.set_failing(lasts);
    }
}
