//! Compacts the store on request. The leader also compacts automatically, in either periodic or
//! revision mode.

use super::propose::Proposer;
use crate::{actor::Actor, error::ApiError};
use std::{collections::VecDeque, sync::Arc, time::Duration};
use sternpost_config::AutoCompaction;
use sternpost_proto::{etcdserverpb as pb, internal::command::Verb};
use tokio::time::Instant;

/// How often the compaction by revision runs.
const REVISION_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// The maximum interval of the periodic compaction. Even if the retention period is longer, the
/// compaction runs this often.
const PERIODIC_INTERVAL_MAX: Duration = Duration::from_secs(60 * 60);
/// How many times per interval the periodic compaction samples the current revision.
const SAMPLES: u32 = 10;

/// Compacts according to the flags until the server stops.
pub async fn run(proposer: Arc<Proposer>) {
    let member = &proposer.member;
    let mut plan = match member.config.auto_compaction() {
        None => return,
        Some(AutoCompaction::Periodic(period)) => {
            Plan::Periodic(Periodic::new(period, Instant::now()))
        }
        Some(AutoCompaction::Revision(retention)) => Plan::Revision { retention, last: 0 },
    };
    loop {
        plan.sample(member.node.reads().view().revision());
        tokio::time::sleep(plan.interval()).await;
        if member.leadership.leading_term().is_none() {
            continue;
        }
        let view = member.node.reads().view();
        let due = plan.due(|count| view.revision_before(count), Instant::now());
        drop(view);
        if let Some(revision) = due {
            compact_by(&proposer, &mut plan, revision).await;
        }
    }
}

/// Compacts the store at a revision. With `physical`, this waits until the obsolete rows have been
/// removed.
pub async fn compact(
    proposer: &Proposer,
    actor: &Actor,
    request: pb::CompactionRequest,
) -> Result<pb::CompactionResponse, ApiError> {
    let physical = request.physical;
    let outcome = proposer.propose(actor, Verb::Compaction(request)).await?;
    if physical {
        let removed = proposer.member.node.wait_compacted().await;
        removed.map_err(|_full| ApiError::NoSpace)?;
    }
    Ok(pb::CompactionResponse {
        header: Some(proposer.member.header(outcome.revision)),
    })
}

async fn compact_by(proposer: &Proposer, plan: &mut Plan, revision: i64) {
    let request = pb::CompactionRequest {
        revision,
        physical: false,
    };
    match compact(proposer, &Actor::System, request).await {
        Ok(_) | Err(ApiError::Compacted) => {
            tracing::info!(revision, "completed auto {} compaction", plan.name());
            plan.done(revision, Instant::now());
        }
        Err(error) => {
            let error = error.text();
            tracing::warn!(revision, error, "failed auto {} compaction", plan.name());
        }
    }
}

/// The mode of the automatic compaction, with its state.
enum Plan {
    Periodic(Periodic),
    Revision { retention: i64, last: i64 },
}

impl Plan {
    fn name(&self) -> &'static str {
        match self {
            Self::Periodic(_) => "periodic",
            Self::Revision { .. } => "revision",
        }
    }

    fn interval(&self) -> Duration {
        match self {
            Self::Periodic(periodic) => periodic.sample_every,
            Self::Revision { .. } => REVISION_INTERVAL,
        }
    }

    fn sample(&mut self, revision: i64) {
        if let Self::Periodic(periodic) = self {
            periodic.sample(revision);
        }
    }

    /// `before` gives the revision that was current a number of revisions ago.
    fn due(&self, before: impl FnOnce(i64) -> i64, now: Instant) -> Option<i64> {
        match self {
            Self::Periodic(periodic) => periodic.due(now),
            Self::Revision { retention, last } => {
                let revision = before(*retention);
                (revision > 0 && revision != *last).then_some(revision)
            }
        }
    }

    fn done(&mut self, revision: i64, now: Instant) {
        match self {
            Self::Periodic(periodic) => periodic.done(revision, now),
            Self::Revision { last, .. } => *last = revision,
        }
    }
}

/// Keeps the history of one retention period. The current revision is sampled regularly, and the
/// store is compacted at the revision that was sampled one retention period ago.
struct Periodic {
    sample_every: Duration,
    compact_every: Duration,
    /// How long to wait after `last_at`: the whole period at first, then `compact_every`.
    wait: Duration,
    samples_max: usize,
    samples: VecDeque<i64>,
    last: i64,
    last_at: Instant,
}

impl Periodic {
    fn new(period: Duration, now: Instant) -> Self {
        let compact_every = period.min(PERIODIC_INTERVAL_MAX);
        // A retention period of only a few nanoseconds must not cause a busy loop.
        let sample_every = (compact_every / SAMPLES).max(Duration::from_millis(1));
        let samples_max = period.as_nanos() / sample_every.as_nanos() + 1;
        Self {
            sample_every,
            compact_every,
            wait: period,
            samples_max: usize::try_from(samples_max).unwrap_or(usize::MAX),
            samples: VecDeque::new(),
            last: 0,
            last_at: now,
        }
    }

    fn sample(&mut self, revision: i64) {
        self.samples.push_back(revision);
        if self.samples.len() > self.samples_max {
            self.samples.pop_front();
        }
    }

    fn due(&self, now: Instant) -> Option<i64> {
        let oldest = *self.samples.front()?;
        (now.duration_since(self.last_at) >= self.wait && oldest != self.last).then_some(oldest)
    }

    fn done(&mut self, revision: i64, now: Instant) {
        self.wait = self.compact_every;
        self.last = revision;
        self.last_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a store with ten new revisions per hour and this retention period. Returns the
    /// hour and the revision of each compaction.
    fn compactions(period: Duration, hours: u64) -> Vec<(f64, i64)> {
        let start = Instant::now();
        let mut periodic = Periodic::new(period, start);
        let mut now = start;
        let mut compactions = Vec::new();
        while now < start + Duration::from_secs(hours * 3600) {
            let hours = (now - start).as_secs_f64() / 3600.0;
            periodic.sample((hours * 10.0).round() as i64 + 1);
            now += periodic.sample_every;
            if let Some(revision) = periodic.due(now) {
                compactions.push(((now - start).as_secs_f64() / 3600.0, revision));
                periodic.done(revision, now);
            }
        }
        compactions
    }

    #[test]
    fn long_retention_period_compacts_hourly() {
        let period = Duration::from_secs(5 * 3600);
        assert_eq!(
            compactions(period, 8),
            [(5.0, 1), (6.0, 10), (7.0, 20), (8.0, 30)]
        );
    }

    #[test]
    fn short_retention_period_compacts_once_per_period() {
        let period = Duration::from_secs(1800);
        let found = compactions(period, 2);
        let times: Vec<f64> = found.iter().map(|(at, _)| *at).collect();
        assert_eq!(times, [0.5, 1.0, 1.5, 2.0]);
    }

    #[test]
    fn unchanged_revision_is_not_compacted_again() {
        let start = Instant::now();
        let mut periodic = Periodic::new(Duration::from_secs(10), start);
        periodic.sample(7);
        assert_eq!(periodic.due(start + Duration::from_secs(9)), None);
        assert_eq!(periodic.due(start + Duration::from_secs(10)), Some(7));
        periodic.done(7, start + Duration::from_secs(10));
        assert_eq!(periodic.due(start + Duration::from_secs(100)), None);
    }

    #[test]
    fn revision_mode_retains_the_newest_revisions() {
        let mut plan = Plan::Revision {
            retention: 100,
            last: 0,
        };
        let now = Instant::now();
        assert_eq!(plan.due(|kept| 100 - kept, now), None);
        assert_eq!(plan.due(|kept| 101 - kept, now), Some(1));
        plan.done(1, now);
        assert_eq!(plan.due(|kept| 101 - kept, now), None);
        assert_eq!(plan.due(|kept| 150 - kept, now), Some(50));
    }
}
