//! The steps by which an operator changes the server of one member of a running cluster.

use super::{Cluster, START_LIMIT};
use crate::target::Kind;
use crate::{metrics, wait};
use std::path::PathBuf;

impl Cluster {
    /// Makes one member run this server when it is next started.
    pub fn run_as(&mut self, nth: usize, kind: Kind) {
        if kind == self.kind {
            self.exceptions.remove(&nth)
        } else {
            self.exceptions.insert(nth, (kind, kind.program()))
        };
    }

    /// Makes one member of an etcd cluster run this build of Sternpost when it is next started.
    pub fn run_release(&mut self, nth: usize, program: PathBuf) {
        self.exceptions.insert(nth, (Kind::Sternpost, program));
    }

    /// Stops an etcd member if it runs, and starts Sternpost on its directory.
    pub fn switch_in_place(&mut self, nth: usize) {
        if self.members[nth].is_running() {
            self.stop(nth);
        }
        self.run_as(nth, Kind::Sternpost);
        self.start(nth);
    }

    /// The value of a metric of a member, if it has the metric and answers.
    #[must_use]
    pub fn metric(&self, nth: usize, name: &str) -> Option<f64> {
        let page = self
            .credentials()
            .get(self.endpoint(nth), "/metrics")
            .ok()?;
        metrics::samples(&page.body, &[name]).get(name).copied()
    }

    /// Waits until no running member is in mixed mode.
    pub fn wait_native(&self) {
        for nth in self.running() {
            wait::until("mixed mode has ended", START_LIMIT, || {
                let mode = self.metric(nth, "sternpost_mixed_mode");
                (mode != Some(1.0) && self.member(nth).is_healthy()).then_some(())
            });
        }
    }
}
