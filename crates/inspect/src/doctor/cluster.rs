//! Checks of leadership, the member list and the other members.

use super::{CLUSTER, Facts, critical, warning};
use std::time::Duration;
use sternpost_proto::sternpostpb::{Finding, MemberState};

/// Clock skew above this limit is reported. etcd uses the same limit for its clock drift warning.
const SKEW_MILLIS_MAX: u64 = 1000;
const LAG_MAX: u64 = 1000;
/// More elections per hour than this are reported. The limit is high enough that a rolling update
/// doesn't exceed it.
const ELECTIONS_PER_HOUR_MAX: f64 = 6.;

pub fn check(facts: &Facts<'_>) -> Vec<Finding> {
    let (before, now, name) = (&facts.before.report, &facts.now.report, &facts.config.name);
    let mut found = Vec::new();
    if before.leader == 0 && now.leader == 0 {
        found.push(critical("no-leader", name, "There is no leader, so writes and linearizable reads fail.", "Start the missing members, or repair the network between them. If a majority have lost their data, recover the cluster or restore a backup."));
    }
    let voters = now.members.iter().filter(|it| !it.is_learner).count();
    if voters.is_multiple_of(2) {
        found.push(warning(
            "even-members",
            CLUSTER,
            &format!("The number of voters is even ({voters}): one fewer would tolerate as many failures."),
            "Add or remove a member.",
        ));
    }
    let elections = facts
        .now
        .metrics
        .sum("etcd_server_leader_changes_seen_total");
    if elections > ELECTIONS_PER_HOUR_MAX * (now.uptime_millis as f64 / 3.6e6).max(1.) {
        found.push(warning(
            "leader-changes",
            CLUSTER,
            &format!(
                "The leader has changed {elections} times in {} minutes.",
                now.uptime_millis.div_ceil(60_000)
            ),
            "Look for slow disks, packet loss and CPU limits, or raise --election-timeout.",
        ));
    }
    if facts.view.downgrade_target().is_some() {
        found.push(warning(
            "downgrade",
            CLUSTER,
            "A downgrade is enabled.",
            "Complete it, or run `etcdctl downgrade cancel`.",
        ));
    }
    for member in &now.members {
        let earlier = before.members.iter().find(|it| it.id == member.id);
        found.extend(peer(
            earlier.unwrap_or(member),
            member,
            facts.config.heartbeat_interval,
        ));
    }
    if facts.now.metrics.sum("sternpost_membership_conflicts") > 0. {
        found.push(critical("two-clusters", name, "Processes at the --sternpost-join addresses have the data of another cluster.", "The member's log names them. Save a snapshot of each cluster, then empty the volumes of the one to give up."));
    }
    found
}

fn peer(before: &MemberState, now: &MemberState, heartbeat: Duration) -> Vec<Finding> {
    let name = &now.name;
    if name.is_empty() {
        return vec![warning(
            "member-not-started",
            &format!("{:x}", now.id),
            "The member was added, but has never started.",
            "Start it, or run `etcdctl member remove`.",
        )];
    }
    if !now.is_reachable {
        return vec![critical(
            "member-unreachable",
            name,
            "The member doesn't answer at its peer URLs.",
            "Start it, or check the network and its certificates. Don't restart any other member until it is back.",
        )];
    }
    let mut found = Vec::new();
    if now.version != sternpost_config::version::build() {
        found.push(warning(
            "version-mismatch",
            CLUSTER,
            "The members run different versions.",
            "Complete the rolling upgrade.",
        ));
    }
    if now.clock_skew_millis > SKEW_MILLIS_MAX {
        found.push(warning("clock-skew", name, &format!("The member's clock differs from another member's by {:.1} s. Certificates, JWTs and backup times need accurate clocks.", now.clock_skew_millis as f64 / 1000.), "Synchronize all hosts with NTP."));
    }
    let round_trip = Duration::from_micros(before.round_trip_micros.min(now.round_trip_micros));
    if round_trip > heartbeat {
        found.push(warning("slow-network", name, &format!("A round trip to the member takes {round_trip:.0?}, longer than the heartbeat interval."), "Check the network. If this latency is expected, raise --heartbeat-interval to the round-trip time, and --election-timeout to ten times that."));
    }
    if before.lag.min(now.lag) > LAG_MAX {
        found.push(warning(
            "member-lags",
            name,
            &format!(
                "The member is {} entries behind, so its reads are slow or stale.",
                now.lag
            ),
            "Unless it has just started, check its disk and CPU.",
        ));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_mismatch_is_reported_but_one_slow_probe_is_not() {
        let old = MemberState {
            name: "a".to_owned(),
            is_reachable: true,
            ..MemberState::default()
        };
        let slow = MemberState {
            round_trip_micros: 900_000,
            lag: 9000,
            ..old.clone()
        };
        let found = peer(&old, &slow, Duration::from_millis(100));
        assert_eq!(
            found.iter().map(|it| &it.check).collect::<Vec<_>>(),
            ["version-mismatch"]
        );
    }
}
