//! Decides when this member sends its clients to the others (ADR 0036).
//!
//! etcd exits when its disk fails, and so loses its clients. This member keeps running, so it has to
//! shed them. It does so only while the other voters have a quorum that is better off. Otherwise the
//! clients would have nowhere to go, and couldn't delete keys on a full cluster.
//!
//! A member whose data is known to be wrong sheds its readers in any case.
//!
//! A leader that can't read or trust its data also transfers leadership. It may be unable to load the leases
//! or to send a snapshot, and no other member can do that in its place.

use crate::{
    error::last_storage_fault,
    member::{Fitness, Member, PeerState, Unfit},
};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// The time between checks of this member's own state.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The further pause after the others have been asked.
const ASK_PAUSE: Duration = Duration::from_millis(400);
/// A failed read keeps clients away this long. The next one shows whether the damage has remained.
const UNREADABLE_FOR: Duration = Duration::from_secs(60);
/// A member that has applied nothing for this long asks how far the others are.
const QUIET_FOR: Duration = Duration::from_secs(3);

/// The fitness that this member reports to the others.
pub fn own_fitness(member: &Member) -> Fitness {
    let room_bytes = member.node.space().room_bytes();
    if room_bytes == 0 || member.shedding.is_active() || disk_trouble(member).is_some() {
        Fitness::Unfit
    } else {
        Fitness::Fit { room_bytes }
    }
}

/// Runs until the server stops.
pub async fn run(member: Arc<Member>) {
    let member = &*member;
    let (mut reason, mut lag) = (None, Lag::at(0));
    loop {
        // At the edge of its space, a member would otherwise change its mind with each flush.
        let stays_full = reason == Some(Unfit::Full) && member.node.space().room_bytes() == 0;
        let trouble = divergence(member).or_else(|| disk_trouble(member));
        let trouble = trouble.or(stays_full.then_some(Unfit::Full));
        reason = match trouble {
            Some(Unfit::Diverged) => trouble,
            Some(_) if member.others_have_room(1).await => {
                lag.goal = None;
                trouble
            }
            _ => (lag.is_behind(member, reason.is_some()).await).then_some(Unfit::Behind),
        };
        member.shedding.set(reason);
        if matches!(trouble, Some(Unfit::Unreadable | Unfit::Diverged))
            && member.leadership.leading_term().is_some()
        {
            hand_over(member).await;
        }
        sleep(CHECK_INTERVAL + trouble.or(reason).map_or(Duration::ZERO, |_| ASK_PAUSE)).await;
    }
}

/// Transfers leadership to a member that can serve, if there is one.
async fn hand_over(member: &Member) {
    let (voters, limit) = (member.other_voters(), member.config.election_timeout);
    let is_fit = |it: &PeerState| it.fitness != Fitness::Unfit;
    let fit = member.peers.select(&voters, voters.len(), limit, is_fit);
    let fit: Vec<u64> = fit.await.into_iter().map(|(id, _)| id).collect();
    if !fit.is_empty()
        && let Err(error) = member.node.hand_over(&fit).await
    {
        tracing::warn!(%error, "leadership transfer failed; this member leads with unusable data");
    }
}

fn divergence(member: &Member) -> Option<Unfit> {
    let view = member.node.reads().view();
    view.is_diverged(member.identity.member_id)
        .then_some(Unfit::Diverged)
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
    async fn is_behind(&mut self, member: &Member, is_shedding: bool) -> bool {
        let applied = member.node.status().applied_index;
        let has_recovered = if is_shedding {
            self.goal.is_some_and(|goal| applied >= goal)
        } else {
            applied != self.applied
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
        let ahead = member.other_quorum(|it| it.applied_index > applied).await;
        *self = Self::at(applied);
        self.goal = ahead.iter().flatten().map(|it| it.applied_index).min();
        was_behind && self.goal.is_some()
    }
}
