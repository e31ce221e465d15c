//! Collects the facts from which `standing` decides, and remembers the earlier rounds.

use crate::{
    conflict::Rivals,
    original::{Displacement, Original},
    service::JoinService,
    size::SizeSource,
    sole_voter::{self, PodMarker, Verdict, is_sole_voter},
    standing::{self, Facts, Standing},
    survey::Survey,
};
use std::sync::Arc;
use sternpost_config::Config;
use sternpost_proto::internal::PeerStatus;
use sternpost_raft::RaftNode;
use sternpost_storage::MemberId;
use tokio::time::Instant;

/// Assesses the standing of one member.
pub struct Assessor {
    node: RaftNode,
    service: Arc<JoinService>,
    /// Set until it is clear that no other process owns this member's ID.
    displacement: Option<Displacement>,
    /// Set until it is clear that the data of a sole voter is not stale.
    may_be_older: bool,
    /// Set once the member has acted, or if an operator has made it the only voter.
    may_be_alone: bool,
    waiting_since: Instant,
    /// `None` outside of Kubernetes.
    marker: Option<PodMarker>,
    pub rivals: Rivals,
}

impl Assessor {
    /// Must be called before the member publishes its name, which changes the member list.
    pub fn new(config: &Config, node: RaftNode, service: Arc<JoinService>) -> Self {
        let is_forced = config.force_new_cluster;
        let displacement = Displacement::of(&service.status(), &node.members());
        Self {
            displacement: displacement.filter(|_| !is_forced),
            may_be_older: is_sole_voter(&node) && !is_forced,
            may_be_alone: is_forced,
            waiting_since: Instant::now(),
            marker: (!config.sternpost_statefulset.is_empty())
                .then(|| PodMarker::new(node.identity().member_id)),
            rivals: Rivals::default(),
            node,
            service,
        }
    }

    /// Whether the member must stay isolated until a survey has confirmed its data.
    pub fn has_doubts(&self) -> bool {
        self.may_be_older || self.displacement.is_some()
    }

    /// Waits until a sole voter has applied its whole log, which the check of its data needs.
    pub async fn prepare(&mut self) {
        if self.may_be_older {
            let _ = self.node.leadership().wait_for(|it| it.leads).await;
        }
        self.waiting_since = Instant::now();
    }

    /// Decides from a survey, and moves the processes with another history to its rivals.
    pub async fn assess(&mut self, survey: &mut Survey, sizes: &SizeSource) -> Standing {
        let facts = self.facts(survey, sizes).await;
        if facts.age == Verdict::TooFewAnswers {
            self.waiting_since = Instant::now();
        }
        let standing = standing::decide(&facts);
        if matches!(standing, Standing::Unready(_) | Standing::Acting) {
            (self.displacement, self.may_be_older) = (None, false);
        }
        self.may_be_alone |= standing == Standing::Acting;
        if let Some(marker) = self.marker.as_ref().filter(|_| self.may_be_alone) {
            marker.update(&self.node);
        }
        standing
    }

    async fn facts(&mut self, survey: &mut Survey, sizes: &SizeSource) -> Facts {
        let starts_alone = !self.may_be_alone && is_sole_voter(&self.node);
        let is_contested = self.rivals.count() > 0
            || !survey.rivals.is_empty()
            || survey.statuses().any(|it| self.is_stranger(it));
        // The API server is asked only if its answer matters.
        let size = if self.has_doubts() || starts_alone || is_contested {
            sizes.get(survey).await.map_err(|error| error.to_string())
        } else {
            Err("the intended size was not requested".to_owned())
        };
        let count = match &size {
            Ok(size) => Ok(size.count()),
            Err(_) if self.marker.as_ref().is_some_and(PodMarker::exists) => Ok(1),
            Err(error) => Err(error.clone()),
        };
        let (original, age) = self.check_data(survey, count.clone().unwrap_or(u64::MAX));
        let is_removed = survey.removers().next().is_some();
        if age != Verdict::TooFewAnswers {
            let strangers = survey
                .answers
                .extract_if(.., |_, it| self.is_stranger(&it.status));
            survey
                .rivals
                .extend(strangers.map(|(_, it)| it.status.name));
        }
        let size = size.ok();
        self.rivals.observe(survey, size);
        Facts {
            is_removed,
            original,
            age,
            waited: self.waiting_since.elapsed(),
            size: count,
            conflict: (self.rivals.count() > 0).then(|| self.rivals.advice()),
            is_outnumbered: self.rivals.prevail(survey, size),
            starts_alone,
        }
    }

    fn check_data(&self, survey: &Survey, size: u64) -> (Original, Verdict) {
        let own = self.service.status();
        let is_removed = |id| self.node.reads().view().is_removed_member(MemberId(id));
        let original = self.displacement.as_ref();
        let original = original.map_or(Original::None, |it| it.check(&own, survey, size));
        if self.may_be_older {
            (original, sole_voter::check(&own, survey, size, is_removed))
        } else {
            (original, Verdict::Current)
        }
    }

    /// An older copy that has served alone has the same cluster ID, but another history.
    fn is_stranger(&self, peer: &PeerStatus) -> bool {
        sole_voter::is_voter(peer) && self.service.is_stranger(peer.member_id)
    }
}
