//! Findings end after their cause, and name the member that has the problem.

use super::*;
use sternpost_proto::sternpostpb::{MemberState, Timed};

fn findings(
    before: &ReportResponse,
    now: &ReportResponse,
    metrics: &str,
    history: &History,
    clients: &[ClientUsage],
) -> Vec<String> {
    let [before, now] = &[before, now].map(|report| Observation {
        report: ReportResponse {
            leader: 1,
            ..report.clone()
        },
        metrics: Samples(metrics.to_owned()),
    });
    let found = diagnose(&Facts {
        tls_refusals: &[],
        name: "m0",
        config: Some(&Config::default()),
        before,
        now,
        history: &history.counters(),
        stored: &StoredData::default(),
        clients: &history.recent(clients.to_vec()),
        traffic: &Default::default(),
    });
    found
        .iter()
        .map(|it| format!("{} {}", it.check, it.subject))
        .collect()
}

#[test]
fn a_bad_first_minute_is_forgotten() {
    let history = History::default();
    history.record(Counters::default(), Vec::new());
    let clients = [ClientUsage {
        requests: 900,
        errors: 900,
        ..ClientUsage::default()
    }];
    let (log_syncs, db_bytes) = (
        Timed {
            count: 200,
            micros: 60_000_000,
        },
        60,
    );
    for minute in 1..400 {
        let uptime_millis = minute * 60_000;
        history.record(
            Counters {
                uptime_millis,
                elections: 50,
                log_syncs,
                db_bytes,
            },
            clients.to_vec(),
        );
        let now = ReportResponse {
            uptime_millis,
            db_bytes,
            quota_bytes: 100,
            log_syncs: Some(log_syncs),
            ..ReportResponse::default()
        };
        let found = findings(
            &now,
            &now,
            "etcd_server_leader_changes_seen_total 50",
            &history,
            &clients,
        );
        let all = [
            "leader-changes cluster",
            "slow-disk m0",
            "quota-trend m0",
            "failing-client m0",
        ];
        let count = match minute {
            1 => 4,
            2..=10 => 3,
            _ => 0,
        };
        assert_eq!(found, all[..count], "minute {minute}");
    }
}

#[test]
fn healthy_members_are_not_blamed() {
    let members = (0..3).map(|id| MemberState {
        id,
        name: format!("m{id}"),
        is_reachable: true,
        version: sternpost_config::version::build(),
        ..MemberState::default()
    });
    let before = ReportResponse {
        members: members.collect(),
        ..ReportResponse::default()
    };
    let after = |changed: usize, change: fn(&mut MemberState)| {
        let mut now = before.clone();
        now.members[1..=changed].iter_mut().for_each(change);
        findings(&before, &now, "", &History::default(), &[]).join(", ")
    };
    assert_eq!(after(1, |it| it.clock_skew_millis = 9000), "clock-skew m1");
    assert_eq!(after(2, |it| it.clock_skew_millis = 9000), "clock-skew m0");
    assert_eq!(
        after(2, |it| it.version.clear()),
        "version-mismatch cluster"
    );
    // One bad probe is no finding.
    assert_eq!(after(1, |it| it.is_reachable = false), "");
    assert_eq!(
        after(1, |it| (it.lag, it.round_trip_micros) = (9000, 900_000)),
        ""
    );
}
