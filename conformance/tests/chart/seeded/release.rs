//! One release, and the checks of its promise.

use super::{load::Load, operator::Operator, volumes::Volumes};
use sternpost_conformance::chart::{Fault, StatefulSet};

const READY: &str = "readinessProbe";

pub struct Release {
    pub set: StatefulSet,
    pub volumes: Volumes,
    pub operator: Operator,
    load: Load,
    faults: Vec<Fault>,
    /// Whether the operator follows the remedies until the release is ready.
    is_recovering: bool,
}

impl Release {
    pub fn new(set: StatefulSet, port: u16) -> Self {
        Self {
            set,
            volumes: Volumes::new(),
            operator: Operator::default(),
            load: Load::start(port),
            faults: Vec::new(),
            is_recovering: false,
        }
    }

    pub fn reconcile(&mut self) {
        self.set.reconcile();
        self.load.set_addresses(
            self.set
                .ordinals()
                .map(|pod| self.set.address(pod))
                .collect(),
        );
    }

    pub fn begin(&mut self, fault: Fault) {
        self.faults.push(fault);
        self.set.set_faults(self.faults.clone());
    }

    pub fn heal(&mut self) {
        self.faults.clear();
        self.set.set_faults(Vec::new());
        self.is_recovering = self.set.replicas() > 0;
    }

    /// Whether the ready pods answer as one cluster. Readiness may lag, so the caller retries. A
    /// missing write fails the test at once.
    pub fn keeps_promise(&mut self) -> bool {
        let ready: Vec<usize> = self
            .set
            .ordinals()
            .filter(|pod| self.set.passes(*pod, READY))
            .collect();
        // Two clusters can't detect each other while they are cut off.
        let is_cut = self.faults.iter().any(|it| *it != Fault::ApiServerDown);
        if is_cut && self.volumes.majority_is_lost() {
            ready.chunks(1).all(|pod| self.are_one_cluster(pod))
        } else {
            self.are_one_cluster(&ready)
        }
    }

    /// Whether all intended pods are ready and keep the promise.
    pub fn is_ready(&mut self) -> bool {
        let pods: Vec<usize> = self.set.ordinals().collect();
        let is_ready = self.set.is_updated()
            && pods.iter().all(|pod| self.set.passes(*pod, READY))
            && self.are_one_cluster(&pods);
        if is_ready && !pods.is_empty() {
            if self.volumes.majority_is_lost() {
                self.load.forget();
            }
            self.volumes.set_healthy(pods.len());
            self.is_recovering = false;
        }
        is_ready
    }

    /// Whether the release is ready, or has a reason not to be.
    pub fn has_settled(&mut self) -> bool {
        if !self.faults.is_empty() || self.is_ready() {
            return true;
        }
        if self.is_recovering {
            self.operator.act(&mut self.set, &mut self.volumes);
            return false;
        }
        !self.operator.remedies(&self.set).is_empty() && self.keeps_promise()
    }

    /// Whether a key that is written through one pod can be read from all.
    fn are_one_cluster(&self, pods: &[usize]) -> bool {
        let Some(first) = pods.first() else {
            return true;
        };
        let Some(marker) = self.load.put(&self.set.address(*first)) else {
            return false;
        };
        let acknowledged = self.load.acknowledged();
        pods.iter().all(|pod| {
            let Some(found) = self.load.read(&self.set.address(*pod)) else {
                return false;
            };
            let missing = acknowledged
                .iter()
                .find(|(key, revision)| found.get(*key) != Some(*revision));
            assert!(
                missing.is_none() || self.volumes.majority_is_lost(),
                "{} lacks the acknowledged write {missing:?}: {:?}",
                self.set.pod_name(*pod),
                self.volumes
            );
            found.contains_key(&marker)
        })
    }
}
