//! Copies and damages the volumes of a release, and knows whether that may have lost writes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use sternpost_conformance::chart::StatefulSet;

#[derive(Debug)]
pub struct Volumes {
    /// Each copy, with the ordinal of its pod.
    copies: Vec<(usize, PathBuf)>,
    /// The volumes that were wiped or rolled back since their pod was last ready.
    pub lost: BTreeSet<usize>,
    /// The unused volumes from before a loss of writes. They may hold another history.
    abandoned: BTreeSet<usize>,
    /// The fewest and the most voters that the cluster may have had since it was last ready.
    fewest: usize,
    most: usize,
    /// The most replicas ever.
    pub count: usize,
}

impl Volumes {
    pub fn new() -> Self {
        Self {
            copies: Vec::new(),
            lost: BTreeSet::new(),
            abandoned: BTreeSet::new(),
            fewest: 1,
            most: 1,
            count: 1,
        }
    }

    /// Scales a release, after copying the volumes of its first and its last pod.
    pub fn scale(&mut self, set: &mut StatefulSet, replicas: usize) {
        for pod in BTreeSet::from([0, set.replicas().saturating_sub(1)]) {
            self.copy(set, pod);
        }
        set.scale(replicas);
        if replicas > 0 {
            self.fewest = self.fewest.min(replicas);
        }
        self.most = self.most.max(replicas);
        self.count = self.count.max(replicas);
    }

    pub fn copy(&mut self, set: &StatefulSet, pod: usize) {
        let to = set.kubelet.dir(&format!(
            "copies/{}/{}",
            set.pod_name(pod),
            self.copies.len()
        ));
        set.while_frozen(pod, || copy_dir(&set.volume(pod), &to));
        self.copies.push((pod, to));
    }

    pub fn wipe(&mut self, set: &mut StatefulSet, pod: usize) {
        set.wipe(pod);
        self.lost.insert(pod);
    }

    pub fn roll_back(&mut self, set: &mut StatefulSet, choice: usize) {
        if self.copies.is_empty() {
            self.copy(set, 0);
        }
        let (pod, from) = self.copies[choice % self.copies.len()].clone();
        println!("rolling back to {}", from.display());
        self.wipe(set, pod);
        copy_dir(&from, &set.volume(pod));
    }

    /// Whether the lost volumes are a majority of any member list since the release was last ready.
    pub fn majority_is_lost(&self) -> bool {
        let lost = self.lost.range(..self.most).count();
        self.fewest == 1 && self.lost.contains(&0)
            || lost > self.fewest.max(2) / 2
            || self.abandoned.range(..self.most).next().is_some()
    }

    /// Records that all pods are ready.
    pub fn set_healthy(&mut self, replicas: usize) {
        if self.majority_is_lost() {
            self.abandoned = (replicas..self.count).collect();
        }
        self.lost.retain(|pod| *pod >= replicas);
        (self.fewest, self.most) = (replicas, replicas);
    }
}

fn copy_dir(from: &Path, to: &Path) {
    let copied = Command::new("cp")
        .args(["-aT", "--sparse=always"])
        .args([from, to])
        .status();
    assert!(copied.expect("cp runs").success());
}
