//! Checks of leadership, the member list and the other members.

use super::{CLUSTER, Check, Facts, RECENT_MINUTES};
use std::time::Duration;
use sternpost_process::text::escape;
use sternpost_proto::sternpostpb::{Finding, MemberState};

/// Clock skew above this limit is reported. etcd uses the same limit for its clock drift warning.
pub const SKEW_MILLIS_MAX: u64 = 1000;
pub const LAG_MAX: u64 = 1000;
/// More elections per hour than this are reported. The limit is high enough that a rolling update
/// doesn't exceed it.
pub const ELECTIONS_PER_HOUR_MAX: u64 = 6;

pub fn check(facts: &Facts<'_>) -> Vec<Finding> {
    let (before, now, name) = (&facts.before.report, &facts.now.report, facts.name);
    let mut found = Vec::new();
    if before.leader == 0 && now.leader == 0 {
        found.push(Check::NoLeader.at(
            name,
            "There is no leader, so writes and linearizable reads fail.",
        ));
    }
    let voters = now.members.iter().filter(|it| !it.is_learner).count();
    if voters > 0 && voters.is_multiple_of(2) {
        found.push(Check::EvenMembers.at(CLUSTER, &format!("The number of voters is even ({voters}): one fewer would tolerate as many failures.")));
    }
    found.extend(elections(facts));
    if facts.stored.is_downgrading {
        found.push(Check::Downgrade.at(CLUSTER, "A downgrade is enabled."));
    }
    found.extend(peers(facts));
    if facts.now.metrics.sum("sternpost_membership_conflicts") > 0. {
        found.push(Check::TwoClusters.at(
            name,
            "Processes at the --sternpost-join addresses have the data of another cluster.",
        ));
    }
    found
}

/// The finding for members with different versions.
pub fn version_mismatch() -> Finding {
    Check::VersionMismatch.at(CLUSTER, "The members run different versions.")
}

fn elections(facts: &Facts<'_>) -> Option<Finding> {
    let total = facts
        .now
        .metrics
        .sum("etcd_server_leader_changes_seen_total") as u64;
    let since = facts.last(60).first()?;
    let count = total.saturating_sub(since.elections);
    let has_settled = facts
        .last(RECENT_MINUTES)
        .first()
        .is_some_and(|it| it.elections == total);
    let minutes = facts
        .now
        .report
        .uptime_millis
        .saturating_sub(since.uptime_millis)
        .div_ceil(60_000);
    (count > ELECTIONS_PER_HOUR_MAX && !has_settled).then(|| {
        Check::LeaderChanges.at(
            CLUSTER,
            &format!("The leader has changed {count} times in {minutes} minutes."),
        )
    })
}

fn peers(facts: &Facts<'_>) -> Vec<Finding> {
    let (before, now) = (&facts.before.report, &facts.now.report);
    let heartbeat = facts
        .config
        .map_or(Duration::MAX, |it| it.heartbeat_interval);
    let others = now.members.iter().filter(|it| it.id != now.member_id);
    let mut found = Vec::new();
    for member in others.clone() {
        let earlier = before.members.iter().find(|it| it.id == member.id);
        found.extend(peer(earlier.unwrap_or(member), member, heartbeat));
    }
    let mut reachable = others.filter(|it| it.is_reachable);
    // If this member disagrees with all others, the cause is here and they are healthy.
    for check in ["clock-skew", "slow-network"] {
        let count = found.iter().filter(|it| it.check == check).count();
        if count > 1 && count == reachable.clone().count() {
            let last = found.extract_if(.., |it| it.check == check).last();
            let subject = escape(facts.name.as_bytes());
            found.extend(last.map(|it| Finding { subject, ..it }));
        }
    }
    let build = sternpost_config::version::build();
    if facts.now.metrics.sum("sternpost_mixed_mode") > 0. {
        found.push(mixed_mode(&now.members));
    } else if facts.config.is_some() && reachable.any(|it| it.version != build) {
        found.push(version_mismatch());
    }
    found
}

fn mixed_mode(members: &[MemberState]) -> Finding {
    let kinds = members.iter().map(|member| {
        let name = escape(member.name.as_bytes());
        match member.version.as_str() {
            "" if member.is_reachable => format!("{name} answers"),
            "" => format!("{name} doesn't answer"),
            etcd if etcd.starts_with("etcd ") => format!("{name} runs {etcd}"),
            _ => format!("{name} runs Sternpost"),
        }
    });
    let kinds = kinds.collect::<Vec<_>>().join(", ");
    Check::MixedMode.at(CLUSTER, &format!(
            "The cluster is in mixed mode, so the archive of changes, state digests and automatic membership wait: {kinds}."
        ))
}

fn peer(before: &MemberState, now: &MemberState, heartbeat: Duration) -> Vec<Finding> {
    let name = &now.name;
    if name.is_empty() {
        return vec![Check::MemberNotStarted.at(
            &format!("{:x}", now.id),
            "The member was added, but has never started.",
        )];
    }
    if !before.is_reachable && !now.is_reachable {
        // The quorum doesn't depend on a learner.
        let check = if now.is_learner {
            Check::LearnerUnreachable
        } else {
            Check::MemberUnreachable
        };
        return vec![check.at(name, "The member doesn't answer at its peer URLs.")];
    }
    let mut found = Vec::new();
    if now.clock_skew_millis > SKEW_MILLIS_MAX {
        found.push(Check::ClockSkew.at(name, &format!("The member's clock differs from another member's by {:.1} s. Certificates, JWTs and backup times need accurate clocks.", now.clock_skew_millis as f64 / 1000.)));
    }
    let round_trip = Duration::from_micros(before.round_trip_micros.min(now.round_trip_micros));
    if round_trip > heartbeat {
        found.push(Check::SlowNetwork.at(name, &format!("A round trip to the member takes {round_trip:.0?}, longer than the heartbeat interval.")));
    }
    if before.lag.min(now.lag) > LAG_MAX {
        found.push(Check::MemberLags.at(
            name,
            &format!(
                "The member is {} entries behind, so its reads are slow or stale.",
                now.lag
            ),
        ));
    }
    found
}
