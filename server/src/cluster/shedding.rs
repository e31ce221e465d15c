//! Decides when this member sends its clients to the others (ADR 0036).
//!
//! etcd exits when its disk fails, and so loses its clients. This member keeps running, so it has to
//! shed them. It does so only while the other voters have a quorum that is better off. Otherwise the
//! clients would have nowhere to go, and couldn't delete keys on a full cluster.
//!
//! A leader that can't read its data also transfers leadership. It may be unable to load the leases
//! or to send a snapshot, and no other member can do that in its place.

use super::Prober;
use crate::{
    error::last_storage_fault,
    member::{Member, Unfit},
};
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use std::{future::ready, sync::Arc, time::Duration};
use sternpost_proto::internal::{ProbeResponse, duties_client::DutiesClient};
use sternpost_raft::peer::MemberConnection;
use tokio::time::{Instant, sleep, timeout};

/// The time between checks of this member's own state.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The further pause after the others have been asked.
const ASK_PAUSE: Duration = Duration::from_millis(400);
/// A failed read keeps clients away this long. The next one shows whether the damage has remained.
const UNREADABLE_FOR: Duration = Duration::from_secs(60);
/// A member that has applied nothing for this long asks how far the others are.
const QUIET_FOR: Duration = Duration::from_secs(3);

/// The room for puts that this member reports to the others: none if it can't serve.
pub fn offered_room(member: &Member) -> u64 {
    match member.shedding.is_active() || disk_trouble(member).is_some() {
        true => 0,
        false => member.node.space().room_bytes(),
    }
}

/// Runs until the server stops.
pub async fn run(prober: Arc<Prober>) {
    let member = &prober.member;
    let (mut reason, mut lag) = (None, Lag::at(0));
    loop {
        // At the edge of its space, a member would otherwise change its mind with each flush.
        let stays_full = reason == Some(Unfit::Full) && member.node.space().room_bytes() == 0;
        let trouble = disk_trouble(member).or(stays_full.then_some(Unfit::Full));
        reason = match trouble {
            Some(_) if prober.others_have_room(1).await => {
                lag.goal = None;
                trouble
            }
            _ => (lag.is_behind(&prober, reason.is_some()).await).then_some(Unfit::Behind),
        };
        member.shedding.set(reason);
        if trouble == Some(Unfit::Unreadable) && member.leadership.leading_term().is_some() {
            hand_over(&prober).await;
        }
        sleep(CHECK_INTERVAL + trouble.or(reason).map_or(Duration::ZERO, |_| ASK_PAUSE)).await;
    }
}

/// Transfers leadership to a member that can serve, if there is one.
async fn hand_over(prober: &Prober) {
    let member = &prober.member;
    let asked = prober.others().into_iter().map(|(id, client)| async move {
        let answer = timeout(member.config.election_timeout, prober.state_of(id, client)).await;
        (answer.ok()??.room_bytes > 0).then_some(id)
    });
    let fit: Vec<u64> = join_all(asked).await.into_iter().flatten().collect();
    if !fit.is_empty()
        && let Err(error) = member.node.hand_over(&fit).await
    {
        tracing::warn!(%error, "leadership transfer failed; this member leads with unreadable data");
    }
}

fn disk_trouble(member: &Member) -> Option<Unfit> {
    if member.node.is_out_of_space() {
        return Some(Unfit::Full);
    }
    let fault = last_storage_fault().filter(|at| at.elapsed() < UNREADABLE_FOR);
    fault.map(|_| Unfit::Unreadable)
}

/// Compares this member's applied index with those of the others.
struct Lag {
    applied: u64,
    /// When `applied` last changed, or the others were last asked.
    since: Instant,
    /// The higher index that the others had at that time.
    goal: Option<u64>,
}

impl Lag {
    fn at(applied: u64) -> Self {
        Self {
            applied,
            since: Instant::now(),
            goal: None,
        }
    }

    /// A member is behind once it has applied none of the others' entries for a request timeout, so a
    /// slow member that could still answer is not. If it sheds, it is behind until it has caught up.
    async fn is_behind(&mut self, prober: &Prober, is_shedding: bool) -> bool {
        let member = &prober.member;
        let applied = member.node.status().applied_index;
        let has_recovered = match is_shedding {
            true => self.goal.is_some_and(|goal| applied >= goal),
            false => applied != self.applied,
        };
        if has_recovered {
            *self = Self::at(applied);
            return false;
        }
        let patience = (self.goal).map_or(QUIET_FOR, |_| member.config.request_timeout());
        // A goal stays for a while, or a member that is steadily a little late would never reach one.
        if self.since.elapsed() < patience && (!is_shedding || self.goal.is_some()) {
            return is_shedding;
        }
        let was_behind = is_shedding || self.goal.is_some();
        let ahead = prober.other_quorum(|it| it.applied_index > applied).await;
        *self = Self::at(applied);
        self.goal = ahead.iter().flatten().map(|it| it.applied_index).min();
        was_behind && self.goal.is_some()
    }
}

impl Prober {
    /// Whether the cluster has a quorum with this much room, without this member.
    pub async fn others_have_room(&self, bytes: u64) -> bool {
        let quorum = self.other_quorum(|it| it.room_bytes >= bytes);
        quorum.await.is_some()
    }

    async fn state_of(
        &self,
        id: u64,
        mut client: DutiesClient<MemberConnection>,
    ) -> Option<ProbeResponse> {
        match self.member.etcd_member(id) {
            // etcd exits when it has no room.
            Some(_) => Some(ProbeResponse {
                room_bytes: u64::MAX,
                ..Default::default()
            }),
            None => self.ask(id, &mut client, None).await,
        }
    }

    /// Probes the other voters. Returns the first answers that meet a condition, if they are a quorum.
    async fn other_quorum(
        &self,
        condition: impl Fn(&ProbeResponse) -> bool,
    ) -> Option<Vec<ProbeResponse>> {
        let mut voters = self.member.node.members();
        voters.retain(|it| it.is_voter);
        let (quorum, mut others) = (voters.len() / 2 + 1, self.others());
        others.retain(|(id, _)| {
            voters.iter().any(|it| it.id == *id) && self.probes.is_active_for(*id, Duration::ZERO)
        });
        if others.len() < quorum {
            return None;
        }
        let asked = FuturesUnordered::new();
        for (id, client) in others {
            asked.push(self.state_of(id, client));
        }
        let answers = asked.filter_map(|answer| ready(answer.filter(&condition)));
        let limit = self.member.config.request_timeout() / 2;
        let answers: Vec<_> = timeout(limit, answers.take(quorum).collect()).await.ok()?;
        (answers.len() == quorum).then_some(answers)
    }
}
