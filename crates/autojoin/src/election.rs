//! Elects the founder: the candidate that bootstraps a new cluster alone, then adds the others.
//!
//! A quorum of empty processes is not enough to bootstrap: two of three members may have lost their
//! volumes while the third, which still has the data, is down. So the founder needs as many
//! supporters as the intended cluster size, and a response from every address. Each candidate (a
//! process without data) supports the candidate with the lowest name, and keeps that choice until
//! the chosen candidate withdraws or restarts. Electing two founders would therefore take twice the
//! intended number of processes, split into two groups. Each group would have to be invisible to
//! the other, both on the network and in DNS.

use crate::survey::Survey;
use std::collections::{BTreeMap, BTreeSet};
use sternpost_proto::internal::PeerStatus;

/// Tracks the other processes that a candidate has seen.
#[derive(Default)]
pub struct Election {
    /// The last status seen for each name. A process that stops responding may still have data.
    seen: BTreeMap<String, PeerStatus>,
}

impl Election {
    /// Records a survey (one round of status requests to the other processes). Returns the ID of
    /// the candidate that this process now supports as founder, or 0 if it supports no candidate.
    pub fn observe(&mut self, own: &PeerStatus, survey: &Survey) -> u64 {
        // If two processes share a name, keep the status of the process that has data. If both or
        // neither have data, keep the status with the lower ID.
        let mut all: Vec<&PeerStatus> = survey.statuses().collect();
        all.sort_by_key(|it| (has_data(it), std::cmp::Reverse(it.member_id)));
        self.seen
            .extend(all.into_iter().map(|it| (it.name.clone(), it.clone())));
        if self.seen.values().chain([own]).any(has_data) {
            return 0;
        }
        let stands = |it: &&PeerStatus| it.founder == it.member_id;
        let mut others = self
            .seen
            .values()
            .filter(|it| it.member_id != own.member_id);
        if others.any(|it| it.member_id == own.founder && stands(&it)) {
            return own.founder;
        }
        let standing = survey.statuses().filter(stands).chain([own]);
        standing
            .min_by_key(|it| (&it.name, it.member_id))
            .map_or(0, |it| it.member_id)
    }

    /// Succeeds if this process may bootstrap the cluster. `own` is its status before the survey.
    /// The error says why it must wait.
    pub fn check(&self, own: &PeerStatus, survey: &Survey, size: u64) -> Result<(), String> {
        if let Some(member) = self.seen.values().chain([own]).find(|it| has_data(it)) {
            return Err(format!(
                "{} has the data of an existing cluster, but no running member answers: start the members or scale up again; \
                 if their data is lost, reuse retired data (docs/operating/membership.md), or empty all volumes and restart",
                member.name
            ));
        }
        if let Some(error) = survey.errors.first() {
            return Err(format!(
                "a new cluster needs an answer from every address: {error}; start that member, or correct --sternpost-join"
            ));
        }
        let reached = survey.answers.values().filter(|it| it.reached_at.is_some());
        let names: BTreeSet<&str> = reached.map(|it| it.status.name.as_str()).collect();
        if (names.len() as u64) < size {
            return Err(format!(
                "a new cluster needs {size} members with different names; these answer at their advertised peer URLs: {names:?}; \
                 start more, or lower --sternpost-cluster-size"
            ));
        }
        if !own.wants_restore
            && let Some(other) = survey.statuses().find(|it| it.wants_restore)
        {
            return Err(format!(
                "{} has --sternpost-restore-url, but this member doesn't: restart the members with the same value",
                other.name
            ));
        }
        if survey
            .statuses()
            .chain([own])
            .all(|it| it.founder == own.member_id)
        {
            Ok(())
        } else {
            Err("the members are choosing one to bootstrap the cluster".to_owned())
        }
    }
}

fn has_data(status: &PeerStatus) -> bool {
    status.cluster_id != 0 || status.has_retired_data
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::survey::Answer;
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    fn candidate(member_id: u64) -> PeerStatus {
        PeerStatus {
            name: format!("m{member_id}"),
            member_id,
            ..PeerStatus::default()
        }
    }

    /// Runs one survey round for a candidate that sees only some of the processes.
    fn round(
        all: &mut [PeerStatus],
        nth: usize,
        memory: &mut Election,
        mut sees: impl FnMut() -> bool,
    ) {
        let own = all[nth].clone();
        let seen = all.iter().filter(|it| **it == own || sees()).map(|it| {
            let answer = Answer {
                status: it.clone(),
                reached_at: Some(String::new()),
                ..Answer::default()
            };
            (it.member_id, answer)
        });
        let survey = Survey {
            answers: seen.collect(),
            ..Survey::default()
        };
        all[nth].founder = memory.observe(&own, &survey);
        if memory.check(&own, &survey, 3).is_ok() {
            all[nth].cluster_id = own.member_id;
        }
    }

    fn founders(mut all: Vec<PeerStatus>, seed: u64) -> usize {
        let mut random = StdRng::seed_from_u64(seed);
        let mut memories: Vec<Election> = all.iter().map(|_| Election::default()).collect();
        for step in 0..200 {
            let nth = random.random_range(0..all.len());
            if all[nth].cluster_id == 0 {
                round(&mut all, nth, &mut memories[nth], || {
                    step > 100 || random.random_bool(0.4)
                });
            }
        }
        all.iter().filter(|it| it.cluster_id != 0).count()
    }

    #[test]
    fn candidates_with_partial_views_bootstrap_only_one_cluster() {
        for seed in 0..600 {
            let all = (1..=3 + seed % 3).map(candidate).collect();
            assert_eq!(founders(all, seed), 1, "seed {seed}");
        }
    }

    #[test]
    fn a_founder_does_not_skip_the_restore_of_another_candidate() {
        for (restoring, expected) in [(1, 1), (2, 0)] {
            let all = (1..=3).map(|id| PeerStatus {
                wants_restore: id == restoring,
                ..candidate(id)
            });
            assert_eq!(founders(all.collect(), 1), expected, "m{restoring}");
        }
    }

    #[test]
    fn bootstrap_needs_all_members_and_no_retired_data() {
        let mut all = vec![candidate(1), candidate(2)];
        assert_eq!(founders(all.clone(), 1), 0);
        all.push(PeerStatus {
            has_retired_data: true,
            ..candidate(3)
        });
        assert_eq!(founders(all, 1), 0);
    }
}
