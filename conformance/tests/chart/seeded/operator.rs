//! An operator who does only what the pods' logs advise.

use super::volumes::Volumes;
use std::time::{Duration, Instant};
use sternpost_conformance::chart::StatefulSet;

const SCALE_UP: &str = "scale up again";
const RECOVER: &str = "sternpost cluster recover";
const GIVE_UP: &str = "empty the volumes of the one to give up";
/// What a member that [`GIVE_UP`] has stopped says at its later starts.
const STAYS_STOPPED: &str = "lacks some of its writes: compare the two";
const START_OVER: &str = "empty all volumes";
/// The time that pods get to react to a remedy, before their logs count again.
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct Operator {
    /// The bytes of each pod's log that are out of date.
    skipped: [usize; 5],
    acted: Option<Instant>,
}

impl Operator {
    pub fn skip_logs(&mut self, set: &StatefulSet) {
        self.skipped = std::array::from_fn(|pod| set.log(pod).len());
    }

    /// For each intended pod, its last new log line with a remedy.
    pub fn remedies(&self, set: &StatefulSet) -> Vec<(usize, String)> {
        let is_remedy = |line: &&str| {
            [SCALE_UP, RECOVER, GIVE_UP, STAYS_STOPPED, START_OVER]
                .iter()
                .any(|it| line.contains(it))
        };
        let last = |pod: usize| {
            let log = set.log(pod);
            let line = log.get(self.skipped[pod]..)?.lines().rfind(is_remedy)?;
            Some((pod, line.to_owned()))
        };
        (0..set.replicas()).filter_map(last).collect()
    }

    /// Follows the least destructive remedy. Never empties an intact volume, unless a majority is
    /// lost already.
    pub fn act(&mut self, set: &mut StatefulSet, volumes: &mut Volumes) {
        if self.acted.is_some_and(|at| at.elapsed() < PATIENCE) {
            return self.skip_logs(set);
        }
        let remedies = self.remedies(set);
        if remedies.is_empty() || set.ordinals().next() != Some(0) {
            return;
        }
        self.skip_logs(set);
        let find = |text: &str| remedies.iter().find(|(_, line)| line.contains(text));
        let (count, mut emptied) = (volumes.count, Vec::new());
        if find(SCALE_UP).is_some() && set.replicas() < count {
            volumes.scale(set, count);
        } else if let Some((reporter, line)) = find(GIVE_UP).or(find(STAYS_STOPPED)) {
            emptied.extend((0..count).filter(|pod| line.contains(&set.pod_name(*pod))));
            if !emptied.iter().all(|pod| volumes.lost.contains(pod)) {
                emptied = vec![*reporter];
            }
        } else if find(START_OVER).is_some()
            || find(RECOVER).is_some() && recover(set, volumes).contains("restore a backup")
        {
            emptied.extend((0..count).filter(|_| volumes.majority_is_lost()));
        }
        self.acted = Some(Instant::now());
        emptied.retain(|pod| volumes.majority_is_lost() || volumes.lost.contains(pod));
        for pod in emptied {
            println!("the operator empties {}", set.volume(pod).display());
            volumes.wipe(set, pod);
        }
    }
}

/// Runs the recovery, and returns its errors. Members that are missing although all volumes are in
/// use will never come back.
fn recover(set: &StatefulSet, volumes: &Volumes) -> String {
    const FLAG: &str = "--missing-are-lost";
    let (_, errors) = set.exec(&format!("{RECOVER} --yes"));
    if errors.contains(FLAG) && set.replicas() == volumes.count && volumes.majority_is_lost() {
        return set.exec(&format!("{RECOVER} --yes {FLAG}")).1;
    }
    errors
}
