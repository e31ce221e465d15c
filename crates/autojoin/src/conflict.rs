//! Tracks rivals: processes that answer at the `--sternpost-join` addresses with the data of
//! another cluster.
//!
//! Both clusters may have acknowledged writes, so only the operator may discard one. Until then, no
//! process joins either cluster, and a cluster is ready only with a majority of the processes.

use crate::{size::Size, survey::Survey};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// How long a silent rival counts, unless it is a pod that its StatefulSet will start again.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// The names of the rivals, each with the time of its last answer.
#[derive(Default)]
pub struct Rivals(BTreeMap<String, Instant>);

impl Rivals {
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Records a survey. `size` is `None` if the intended size is unknown.
    pub fn observe(&mut self, survey: &Survey, size: Option<Size>) {
        self.0.retain(|name, seen| {
            let is_recent = seen.elapsed() < FORGET_AFTER;
            let may_return = size.is_none_or(|it| it.has_pod(name).unwrap_or(is_recent));
            may_return && survey.statuses().all(|it| it.name != *name)
        });
        self.0.extend(
            survey
                .rivals
                .iter()
                .map(|name| (name.clone(), Instant::now())),
        );
    }

    /// Whether there are rivals, and the running members of this cluster are no majority.
    pub fn prevail(&self, survey: &Survey, size: Option<Size>) -> bool {
        let members = survey.statuses().filter(|it| it.cluster_id != 0).count() as u64;
        let seen = (survey.answers.len() + self.count()) as u64;
        self.count() > 0 && members <= seen.max(size.map_or(0, Size::count)) / 2
    }

    /// The conflict and its remedy.
    pub fn advice(&self) -> String {
        format!(
            "{:?} have the data of another cluster: save a snapshot of each cluster, then empty the volumes of the one to give up",
            self.0.keys()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn survey(members: &[u64], rivals: &[u64]) -> Survey {
        let mut survey = Survey::default();
        for id in members {
            let status = &mut survey.answers.entry(*id).or_default().status;
            (status.name, status.cluster_id) = (format!("m-{id}"), 1);
        }
        survey.rivals = rivals.iter().map(|id| format!("m-{id}")).collect();
        survey
    }

    #[test]
    fn a_rival_counts_until_it_is_emptied_or_scaled_away() {
        let mut rivals = Rivals::default();
        for (survey, replicas, expected) in [
            (survey(&[0], &[]), 3, (0, false)),
            (survey(&[0], &[1, 2]), 3, (2, true)),
            (survey(&[0], &[]), 3, (2, true)),
            (survey(&[0, 1], &[2]), 3, (1, false)),
            (survey(&[0, 1], &[2]), 5, (1, true)),
            (survey(&[0, 1], &[]), 2, (0, false)),
        ] {
            let size = Some(Size::Replicas {
                first: 0,
                count: replicas,
            });
            rivals.observe(&survey, size);
            assert_eq!((rivals.count(), rivals.prevail(&survey, size)), expected);
        }
    }
}
