//! One log line and one metric for each step of automatic membership.

use prometheus::{IntCounterVec, IntGauge, Opts};
use std::time::Duration;
use sternpost_raft::roster::{Roster, Step};

/// How often the reason for waiting is logged.
pub const REPORT_EVERY: Duration = Duration::from_secs(5);

/// The metrics, which the server registers.
#[derive(Clone)]
pub struct StepLog {
    /// The steps that this member has taken.
    pub steps: IntCounterVec,
    /// 1 while this process waits to become a member through --sternpost-join.
    pub waiting: IntGauge,
    /// The number of processes with the data of another cluster.
    pub conflicts: IntGauge,
}

impl Default for StepLog {
    fn default() -> Self {
        let options = Opts::new(
            "sternpost_membership_steps_total",
            "Actions that this member has taken for --sternpost-join, such as adding or promoting a member.",
        );
        let steps = IntCounterVec::new(options, &["step"]).expect("the names are valid");
        for step in [
            "found", "add", "promote", "update", "retire", "release", "transfer",
        ] {
            steps.with_label_values(&[step]).inc_by(0);
        }
        let waiting = IntGauge::new(
            "sternpost_membership_waiting",
            "1 while this process waits to become a member through --sternpost-join.",
        );
        let conflicts = IntGauge::new(
            "sternpost_membership_conflicts",
            "Processes at the --sternpost-join addresses that have the data of another cluster.",
        );
        Self {
            conflicts: conflicts.expect("the name is valid"),
            steps,
            waiting: waiting.expect("the name is valid"),
        }
    }
}

impl StepLog {
    pub(crate) fn founded(&self) {
        self.steps.with_label_values(&["found"]).inc();
        tracing::info!("membership: bootstrapping a new cluster");
    }

    pub(crate) fn taken(&self, step: &Step, roster: &Roster) {
        let (id, label, text) = match step {
            Step::Add(id, _) => (id, "add", "added a learner"),
            Step::Promote(id) => (id, "promote", "promoted a learner"),
            Step::Update(id, _) => (id, "update", "updated a member's peer URLs"),
            Step::Retire(id) => (id, "retire", "removed a lost member"),
            Step::Release(id) => (id, "release", "removed a leaving member"),
            Step::Transfer(id) => (id, "transfer", "transferred leadership before leaving"),
        };
        let live = roster.peers.iter().map(|it| (it.id, &it.name));
        let mut names = live.chain(roster.members.iter().map(|it| (it.id, &it.name)));
        let name = names
            .find(|(known, _)| known == id)
            .map_or("", |(_, name)| name);
        self.steps.with_label_values(&[label]).inc();
        tracing::info!("member-id" = format!("{id:x}"), name, "membership: {text}");
    }
}
