//! The summary claims only what the observations show.

use super::*;
use crate::doctor::Samples;
use sternpost_proto::sternpostpb::{
    BackupsResponse, MemberState, MixedMode, ReportResponse, RestorableRange,
    backups_response::DefaultRestore,
};

const STERNPOST: &str = "sternpost_build_info 1\n";
const ETCD: &str = "etcd_server_has_leader 1\n";

/// The view of the leader m1. Each letter is a member: a voter, a learner, or a voter that is down.
fn leader(members: &str, metrics: &str) -> Observation {
    let members = members.chars().zip(1_u64..).map(|(kind, id)| MemberState {
        id,
        name: format!("m{id}"),
        client_urls: vec![format!("http://m{id}")],
        is_learner: kind == 'l',
        is_reachable: kind != '-',
        ..MemberState::default()
    });
    Observation {
        report: ReportResponse {
            member_id: 1,
            leader: 1,
            revision: 30,
            members: members.collect(),
            ..ReportResponse::default()
        },
        metrics: Samples(metrics.to_owned()),
    }
}

fn text(seen: &[Observation], nth: usize) -> String {
    Summary::new(seen, Vec::new()).lines().remove(nth).text
}

fn listed(default_restore: DefaultRestore, ends: &[i64]) -> BackupsResponse {
    let ranges = ends.iter().map(|end| RestorableRange {
        first_revision: *end,
        last_revision: *end,
        last_unix_millis: now_millis() - 3 * 3_600_000 - 60_000,
        ..RestorableRange::default()
    });
    BackupsResponse {
        is_configured: true,
        ranges: ranges.collect(),
        default_restore: default_restore.into(),
        ..BackupsResponse::default()
    }
}

#[test]
fn only_voters_that_answer_may_fail() {
    for (members, expected) in [
        ("v", "1 of 1 voter up; none may fail"),
        ("vvvl", "3 of 3 voters up, 1 learner; 1 more may fail"),
        ("vv-l", "2 of 3 voters up, 1 learner; none may fail"),
        ("vvvv", "4 of 4 voters up; 1 more may fail"),
        ("vvvvv", "5 of 5 voters up; 2 more may fail"),
    ] {
        assert_eq!(text(&[leader(members, ETCD)], 0), expected);
    }
    assert_eq!(text(&[leader("vvv", "")], 0), "unknown");
}

#[test]
fn a_member_that_is_cut_off_does_not_describe_the_cluster() {
    let mut alone = leader("--v", STERNPOST);
    (alone.report.member_id, alone.report.leader) = (3, 0);
    let seen = [leader("vv-", STERNPOST), alone];
    assert_eq!(text(&seen, 0), "2 of 3 voters up; none may fail");
    assert_eq!(text(&seen[1..], 0), "1 of 3 voters up; there is no leader");
}

#[test]
fn the_first_certificate_is_named() {
    let in_days = |days: i64| now_millis() / 1000 + days * DAY_SECS + 3600;
    let metrics = format!(
        "{STERNPOST}sternpost_tls_certificate_expiry_timestamp_seconds{{side=\"client\"}} {}\n\
         sternpost_tls_certificate_expiry_timestamp_seconds{{side=\"peer\"}} {}\n",
        in_days(90),
        in_days(30)
    );
    let first = "the first expires in 30 days (--peer-cert-file of m1)";
    assert_eq!(text(&[leader("v", &metrics)], 1), first);
    let partly = format!("{first}; others are unknown");
    assert_eq!(text(&[leader("vvv", &metrics)], 1), partly);
    assert_eq!(text(&[leader("v", STERNPOST)], 1), "none");
    assert_eq!(text(&[leader("v", ETCD)], 1), "unknown");
}

#[test]
fn the_earliest_timer_closes_the_way_back() {
    let member = |is_kept: bool, settles_unix_millis: i64| {
        let mut member = leader("vvv", STERNPOST);
        member.report.mixed_mode = Some(MixedMode {
            is_kept,
            settles_unix_millis,
        });
        member
    };
    let timers = [member(false, 9), member(false, 0), member(false, 7)];
    assert_eq!(WayBack::new(&timers), Some(WayBack::Closes(7)));
    assert_eq!(WayBack::new(&[member(false, 0)]), Some(WayBack::Open));
    assert_eq!(WayBack::new(&[member(true, 0)]), Some(WayBack::Kept));
    for (metrics, expected) in [
        ("sternpost_mixed_mode 0", None),
        ("sternpost_mixed_mode 1", Some(WayBack::Unknown)),
        (
            "sternpost_mixed_member_info{kind=\"etcd\",member=\"2\"} 1",
            Some(WayBack::Open),
        ),
    ] {
        assert_eq!(WayBack::new(&[leader("vvv", metrics)]), expected);
    }
}

#[test]
fn backups_are_denied_only_if_every_member_answers() {
    let state = |seen: Observation| BackupState::new(&[seen], None);
    let none = state(leader("vvv", STERNPOST));
    assert_eq!((none.finding(), none), (None, BackupState::NotConfigured));
    let mut beside_a_backup = leader("vvv", STERNPOST);
    beside_a_backup.report.last_backup_unix_secs = 7;
    for seen in [leader("vv-", STERNPOST), leader("v", ETCD), beside_a_backup] {
        assert!(matches!(state(seen), BackupState::Unknown(_)));
    }
}

#[test]
fn a_newest_state_that_is_not_restorable_is_a_finding() {
    let metrics = "sternpost_backup_active 1\nsternpost_backup_archived_revision 20";
    let found = |listing: BackupListing| {
        let state = BackupState::new(&[leader("v", metrics)], Some(&listing));
        state.finding().map(|it| it.check).unwrap_or_default()
    };
    for restore in [DefaultRestore::Newest, DefaultRestore::Unknown] {
        assert_eq!(found(Ok(listed(restore, &[5, 20]))), "");
        assert_eq!(found(Ok(listed(restore, &[19]))), "backups-not-restorable");
        assert_eq!(found(Ok(listed(restore, &[]))), "backups-not-restorable");
    }
    for restore in [
        DefaultRestore::BehindGap,
        DefaultRestore::OtherTimeline,
        DefaultRestore::Refused,
    ] {
        assert_eq!(found(Ok(listed(restore, &[20]))), "backups-not-restorable");
    }
    assert_eq!(found(Err("no answer".to_owned())), "backups-not-checked");
}

#[test]
fn an_earlier_version_leaves_some_facts_unknown() {
    let lines = |listed: BackupsResponse| -> Vec<String> {
        let state = BackupState::new(&[leader("v", STERNPOST)], Some(&Ok(listed)));
        state.lines().into_iter().map(|it| it.text).collect()
    };
    assert_eq!(
        lines(listed(DefaultRestore::Unknown, &[30])),
        [
            "restorable to revision 30 (3 h old, up to date); the default restore's result is unknown",
            "unknown",
            "none"
        ]
    );
    assert_eq!(
        lines(BackupsResponse {
            encrypted_backups: 2,
            plaintext_backups: 1,
            ..listed(DefaultRestore::Newest, &[5, 28])
        }),
        [
            "restorable to revision 28 (3 h old, 2 revisions behind)",
            "only 2 of 3 full backups",
            "1 before that revision; see `sternpost backup list`"
        ]
    );
}
