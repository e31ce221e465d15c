//! Decides from the voters' opinions whether this member succeeds a leader that is gone.
//!
//! Each voter polls the others and ranks the same list, so only one of them campaigns.

use crate::types::{LogId, codec::log_id_from_message};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use sternpost_proto::internal::{LeaderGoneResponse, Verdict};
use tokio::time::Instant;

/// The latest opinion of each voter.
pub(super) struct Poll {
    member: u64,
    /// Both halves, during a membership change.
    voters: Vec<BTreeSet<u64>>,
    /// The voters other than the leader. Of two with equal logs, the earlier one campaigns.
    order: Vec<u64>,
    /// How long a quorum waits for a voter that may be better, but hasn't agreed yet.
    patience: Duration,
    opinions: BTreeMap<u64, LeaderGoneResponse>,
    quorum_since: Option<Instant>,
}

impl Poll {
    pub(super) fn new(
        member: u64,
        voters: Vec<BTreeSet<u64>>,
        order: Vec<u64>,
        patience: Duration,
    ) -> Self {
        Self {
            member,
            voters,
            order,
            patience,
            opinions: BTreeMap::new(),
            quorum_since: None,
        }
    }

    /// Records an opinion. Returns whether this member should campaign now.
    pub(super) fn note(&mut self, voter: u64, opinion: LeaderGoneResponse) -> bool {
        self.opinions.insert(voter, opinion);
        let objects = |it: &LeaderGoneResponse| it.verdict() == Verdict::Objects;
        if self.opinions.values().any(objects) || !self.is_quorum(agrees) {
            self.quorum_since = None;
            return false;
        }
        let since = *self.quorum_since.get_or_insert_with(Instant::now);
        let is_patient = since.elapsed() < self.patience;
        let Some(own) = self.opinions.get(&self.member).filter(|it| agrees(it)) else {
            return false;
        };
        !(is_patient && self.opinions.len() < self.order.len())
            && self.first(|it| is_patient || agrees(it)) == Some(self.member)
            && self.is_quorum(|it| agrees(it) && last(it) <= last(own))
    }

    fn is_quorum(&self, counts: impl Fn(&LeaderGoneResponse) -> bool) -> bool {
        let counts = |id: &&u64| self.opinions.get(id).is_some_and(&counts);
        let has_majority = |all: &BTreeSet<u64>| 2 * all.iter().filter(counts).count() > all.len();
        self.voters.iter().all(has_majority)
    }

    /// The best candidate: the longest log counts first, and then the order.
    fn first(&self, counts: impl Fn(&LeaderGoneResponse) -> bool) -> Option<u64> {
        let known = self
            .order
            .iter()
            .filter_map(|id| Some((*id, self.opinions.get(id)?)));
        let candidates = known.filter(|(_, it)| it.may_campaign && counts(it));
        Some(candidates.min_by_key(|(_, it)| Reverse(last(it)))?.0)
    }
}

fn agrees(opinion: &LeaderGoneResponse) -> bool {
    opinion.verdict() == Verdict::Gone
}

fn last(opinion: &LeaderGoneResponse) -> Option<LogId> {
    opinion.last.as_ref().map(log_id_from_message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use Verdict::{Gone, Objects, Undecided};
    use sternpost_proto::internal as pb;

    const PATIENCE: Duration = Duration::from_millis(50);

    /// A verdict, the length of the log, and whether the voter may campaign.
    type Opinion = (Verdict, u64, bool);

    /// The members that campaign at once, and those that do after the patience. Member 5 has led, and
    /// the opinions are those of 1, 2 and so on.
    async fn candidates(halves: &[&[u64]], opinions: &[Opinion]) -> [Vec<u64>; 2] {
        let voters: Vec<BTreeSet<u64>> = halves
            .iter()
            .map(|it| it.iter().copied().collect())
            .collect();
        let poll = |member| Poll::new(member, voters.clone(), vec![1, 2, 3, 4], PATIENCE);
        let mut polls: Vec<Poll> = (1..=opinions.len() as u64).map(poll).collect();
        let mut round = || {
            let due = polls.iter_mut().filter_map(|poll| {
                let mut is_due = false;
                for (voter, &(verdict, index, may_campaign)) in (1..).zip(opinions) {
                    let opinion = LeaderGoneResponse {
                        verdict: verdict.into(),
                        last: Some(pb::LogId { term: 1, index }),
                        may_campaign,
                    };
                    is_due = poll.note(voter, opinion);
                }
                is_due.then_some(poll.member)
            });
            due.collect()
        };
        let at_once = round();
        tokio::time::advance(PATIENCE).await;
        [at_once, round()]
    }

    const FIVE: &[&[u64]] = &[&[1, 2, 3, 4, 5]];
    const YES: Opinion = (Gone, 7, true);
    const UNSURE: Opinion = (Undecided, 7, true);

    #[tokio::test(start_paused = true)]
    async fn only_the_best_voter_campaigns() {
        assert_eq!(candidates(FIVE, &[YES; 4]).await, [[1], [1]]);
        let longer = (Gone, 8, true);
        assert_eq!(
            candidates(FIVE, &[YES, YES, longer, longer]).await,
            [[3], [3]]
        );
        let unfit = (Gone, 8, false);
        assert_eq!(candidates(FIVE, &[unfit, YES, YES, YES]).await, [[2], [2]]);
        let cannot_win = candidates(FIVE, &[unfit, unfit, YES, YES]).await;
        assert!(cannot_win.concat().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_quorum_waits_a_moment_for_a_voter_that_may_be_better() {
        assert_eq!(
            candidates(FIVE, &[UNSURE, YES, YES, YES]).await,
            [vec![], vec![2]]
        );
        assert_eq!(candidates(FIVE, &[YES; 3]).await, [vec![], vec![1]]);
        assert_eq!(candidates(FIVE, &[YES, YES, YES, UNSURE]).await, [[1], [1]]);
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_campaigns_without_a_quorum_of_each_half() {
        let minority = candidates(FIVE, &[YES, YES, UNSURE, UNSURE]).await;
        assert!(minority.concat().is_empty());
        let joint = candidates(&[&[1, 2, 5], &[3, 4, 5]], &[YES, YES, YES, UNSURE]).await;
        assert!(joint.concat().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn one_objection_prevents_the_election() {
        let heard = candidates(FIVE, &[YES, YES, YES, (Objects, 7, true)]).await;
        assert!(heard.concat().is_empty());
    }
}
