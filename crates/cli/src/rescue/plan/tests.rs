use super::*;
use crate::rescue::{
    candidate::{Base, Condition, Tail},
    history::{
        DataCopy,
        tests::{backups, log, stopped},
    },
};

/// The directory of one of three voters.
fn member(id: u64, condition: Condition, history: DataCopy) -> Candidate {
    let record = |id| MemberRecord {
        name: format!("m{id}"),
        ..MemberRecord::default()
    };
    Candidate {
        members: (1..=3).map(|id| (id, record(id))).collect(),
        member_id: id,
        ..Candidate::new(format!("m{id}"), Base::Empty, condition, history)
    }
}

fn intact(id: u64, history: DataCopy) -> Candidate {
    member(id, Condition::Intact, history)
}

fn archive(history: DataCopy) -> Candidate {
    Candidate::new(
        "backups".to_owned(),
        Base::Backups(0),
        Condition::Backups,
        history,
    )
}

fn unreached(term: u64, index: u64) -> [UnreachedLog; 1] {
    [UnreachedLog {
        name: "log".to_owned(),
        directory: 0,
        has_writes: true,
        cluster_id: 0,
        end: LogMark { term, index },
    }]
}

/// The plan in a few words.
fn planned(all: &[Candidate], logs: &[UnreachedLog], goal: Goal) -> String {
    let names = |all: &[&Candidate]| Vec::from_iter(all.iter().map(|it| &*it.name)).join(" ");
    let plan = plan(all, logs, goal);
    let outcome = match &plan.outcome {
        Outcome::NoData => "nothing".to_owned(),
        Outcome::Start(it) => format!(
            "start {}, then [{}], replace {}",
            names(&it.first),
            names(&it.later),
            it.lost.len()
        ),
        Outcome::Restore(it) => format!("restore {}", it.name),
        Outcome::Choose => format!("choose {}", names(&plan.newest)),
    };
    let doubts = plan.doubts.iter().map(|it| match it {
        Doubt::Unreached(log, count) => format!("; {count} entries of {}", log.name),
        Doubt::Replaced(it, count) => format!("; {count} writes of {}", it.name),
    });
    outcome + &String::from_iter(doubts)
}

#[test]
fn members_start_only_if_a_quorum_keeps_the_newest_data() {
    let (old, new) = (|| log(&[1], 1), || log(&[1, 1], 2));
    let damaged = || member(3, Condition::Damaged, log(&[1, 1, 1], 2));
    for (all, expected) in [
        (vec![], "nothing"),
        (
            vec![intact(1, old()), intact(2, new()), intact(3, new())],
            "start m2 m3, then [m1], replace 0",
        ),
        (
            vec![intact(1, new()), intact(2, new())],
            "start m1 m2, then [], replace 1",
        ),
        (vec![intact(1, new()), intact(1, new())], "restore m1"),
        (vec![intact(1, old()), intact(2, new())], "restore m2"),
        (
            vec![intact(1, new()), intact(2, new()), damaged()],
            "restore m3",
        ),
        (
            vec![
                intact(1, old()),
                intact(2, old()),
                archive(backups(&[1, 1])),
            ],
            "restore backups",
        ),
    ] {
        assert_eq!(planned(&all, &[], Goal::StartCluster), expected);
    }
}

#[test]
fn the_goal_decides_between_a_start_and_a_restore() {
    let all = [intact(1, log(&[1], 1)), intact(2, log(&[1], 1))];
    assert_eq!(planned(&all, &[], Goal::Restore), "restore m1");
    assert_eq!(planned(&all[..1], &[], Goal::StartCluster), "restore m1");
    assert_eq!(
        planned(&all[..1], &[], Goal::StartMember),
        "start m1, then [], replace 0"
    );
}

#[test]
fn entries_that_no_state_reaches_are_reported_and_need_a_restore() {
    let all = [intact(1, log(&[2, 2], 2)), intact(2, log(&[2, 2], 2))];
    let with_log = |term, index| planned(&all, &unreached(term, index), Goal::StartCluster);
    assert_eq!(with_log(2, 5), "restore m1; 3 entries of log");
    assert_eq!(with_log(1, 5), "start m1 m2, then [], replace 1");
}

#[test]
fn backups_that_a_log_continues_beat_a_directory_with_their_state() {
    let [after, end] = [2, 5].map(|index| LogMark { term: 1, index });
    let continued = Candidate {
        tail: Some(Tail { after, end }),
        ..archive(backups(&[1, 1]))
    };
    let all = [
        intact(1, log(&[1, 1], 2)),
        intact(2, log(&[1, 1], 2)),
        continued,
    ];
    assert_eq!(
        planned(&all, &unreached(1, 5), Goal::StartCluster),
        "restore backups"
    );
}

#[test]
fn the_last_write_before_a_fork_is_never_dropped_in_silence() {
    let before = |id| {
        let mut history = stopped(&[(1, 1), (1, 2)], 1);
        history.points = vec![history.committed, history.last];
        intact(id, history)
    };
    let elected = || intact(3, stopped(&[(1, 1), (2, 0)], 2));
    let written = || intact(3, stopped(&[(1, 1), (2, 0), (2, 3)], 3));
    for (mut all, expected) in [
        (vec![elected(), before(1)], "restore m1"),
        (vec![written(), before(1), before(2)], "choose m3 m1"),
        (vec![written(), before(1)], "restore m3; 1 writes of m1"),
    ] {
        note_majorities(&mut all);
        assert_eq!(planned(&all, &[], Goal::StartCluster), expected);
    }
}

#[test]
fn the_unreached_log_of_another_cluster_stops_a_restore_if_it_has_writes() {
    let all = [intact(1, log(&[9, 9], 2))];
    for has_writes in [false, true] {
        let [log] = unreached(1, 1);
        let logs = [UnreachedLog {
            cluster_id: 5,
            has_writes,
            ..log
        }];
        assert_eq!(
            plan(&all, &logs, Goal::Restore).leaves_out_a_log(),
            has_writes
        );
    }
}
