//! The server's part in mixed mode, in which other members may run etcd: it compares the data, ends
//! the mode, and changes the membership through an etcd leader.

use super::{consistency::ConsistencyChecker, leader::ForwardError};
use crate::{
    actor::Actor,
    error::ApiError,
    member::{Member, exit_fatally},
    write::propose::Proposer,
};
use std::{sync::Arc, time::Duration};
use sternpost_mixed::{Agreement, EtcdMember, Mixed};
use sternpost_proto::internal::{DigestBase, command::Verb};
use sternpost_raft::MembershipChange;
use tokio::time::{Instant, sleep, timeout_at};

/// How often the leader checks whether mixed mode can end.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often HashKV is compared, and the longest pause after a failed attempt to end mixed mode.
/// Each comparison makes all members read their whole history.
const COMPARE_INTERVAL: Duration = Duration::from_secs(3600);
/// The pause between two comparisons of the facts that are cheap to read.
const FACTS_INTERVAL: Duration = Duration::from_secs(2);
/// If those facts settle nothing, HashKV is compared after this multiple of the time that it last
/// took. An etcd member applies no write while it hashes.
const HASH_PAUSE_FACTOR: u32 = 1000;
/// How long a change that was sent to an etcd leader is waited for, before it is sent again.
const RESEND_AFTER: Duration = Duration::from_secs(1);

/// Runs until mixed mode has ended.
pub async fn run(proposer: Arc<Proposer>, checker: Arc<ConsistencyChecker>) {
    let member = &proposer.member;
    let Some(mixed) = member.mixed() else { return };
    let once_decided = async {
        mixed.decided().await;
        report_waiting_flags(member);
        compare(mixed, &checker).await;
    };
    tokio::select! {
        () = mixed.ended() => {}
        () = mixed.removed() => member.role.set_removed(),
        () = once_decided => {}
        () = end_when_settled(mixed, &proposer, &checker) => {}
    }
}

fn report_waiting_flags(member: &Member) {
    let flags = member.config.flags_waiting_in_mixed_mode();
    if !flags.is_empty() && member.mixed().is_some() {
        tracing::warn!(
            flags = flags.join(" "),
            "these flags take effect when mixed mode ends, after all members have switched to Sternpost"
        );
    }
}

/// Ends the process if this member's state differs from that of the majority.
async fn compare(mixed: &Mixed, checker: &ConsistencyChecker) {
    let mut comparison = mixed.comparison();
    let (mut hashed, mut took) = (Instant::now(), Duration::ZERO);
    loop {
        sleep(FACTS_INTERVAL).await;
        let agreement = comparison.round().await;
        let pause = match &agreement {
            Agreement::Outvoted(why) => exit_fatally(&mixed.give_up(why)),
            Agreement::Holds => COMPARE_INTERVAL,
            Agreement::Unknown | Agreement::Disputed(_) => {
                COMPARE_INTERVAL.min(HASH_PAUSE_FACTOR * took)
            }
        };
        if hashed.elapsed() >= pause {
            if let Agreement::Disputed(why) = agreement {
                tracing::error!("{why}; comparing HashKV");
            }
            hashed = Instant::now();
            checker.matches_majority().await;
            took = hashed.elapsed();
        }
    }
}

async fn end_when_settled(mixed: &Mixed, proposer: &Proposer, checker: &ConsistencyChecker) {
    let mut pause = POLL_INTERVAL;
    loop {
        sleep(pause).await;
        let term = proposer.member.leadership.leading_term();
        let Some(term) = term.filter(|_| mixed.has_settled()) else {
            pause = POLL_INTERVAL;
            continue;
        };
        pause = COMPARE_INTERVAL.min(2 * pause);
        if !checker.matches_all().await {
            tracing::warn!("mixed mode continues until all members have reported the same HashKV");
            continue;
        }
        // etcd may have served up to this term, so no member's takeover counts as outdated.
        let base = Verb::DigestBase(DigestBase { etcd_term: term });
        if let Some(Err(error)) = mixed
            .end(async || proposer.propose_in_term(base, term).await)
            .await
        {
            tracing::warn!(error = error.text(), "ending mixed mode failed; retrying");
        }
    }
}

/// Has an etcd leader make a change, and waits a moment for `is_applied`.
pub(super) async fn change_at(
    leader: &EtcdMember,
    (member, actor): (&Member, &Actor),
    change: &MembershipChange,
    is_applied: impl Fn() -> bool,
    deadline: Instant,
) -> Result<u64, ForwardError> {
    let checked = member.node.check_as_etcd(change).await;
    checked.map_err(|error| ForwardError::Refused(error.into()))?;
    if let MembershipChange::Promote { id } = change {
        // Only the leader knows whether the learner has caught up.
        let token = actor.credentials().and_then(|it| it.token());
        if token.is_none() && member.node.reads().view().auth().is_enabled() {
            return Err(ForwardError::Refused(ApiError::PromoteAtLeader));
        }
        let promoted = timeout_at(deadline, leader.promote(*id, token)).await;
        promoted
            .map_err(|_| ForwardError::OutcomeUnknown)?
            .map_err(|error| not_promoted(&error.to_string()))?;
    } else {
        let sent = leader.propose_change(change);
        sent.map_err(|_| ForwardError::Retry)?;
    }
    let until = deadline.min(Instant::now() + RESEND_AFTER);
    let applied = member.wait_until(is_applied, until).await;
    applied
        .map(|()| 0)
        .map_err(|_| ForwardError::OutcomeUnknown)
}

fn not_promoted(text: &str) -> ForwardError {
    tracing::warn!(error = text, "the etcd leader did not promote the learner");
    if text.contains(ApiError::LearnerNotReady.text()) {
        ForwardError::Refused(ApiError::LearnerNotReady)
    } else {
        ForwardError::OutcomeUnknown
    }
}
