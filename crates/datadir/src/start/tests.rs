use super::*;
use std::collections::BTreeSet;

const BOTH: [bool; 2] = [false, true];
const ANSWERS: [Option<bool>; 3] = [None, Some(false), Some(true)];

/// Replaces each combination by one for each value of a field.
fn vary<T: Copy>(all: &mut Vec<Facts>, values: &[T], set: fn(&mut Facts, T)) {
    let with = |mut facts, value: &T| {
        set(&mut facts, *value);
        facts
    };
    *all = all
        .iter()
        .flat_map(|facts| values.iter().map(|it| with(*facts, it)))
        .collect();
}

fn all_facts() -> Vec<Facts> {
    let mut all = vec![Facts {
        data: Data::None,
        is_restoring: false,
        has_unchecked_etcd_files: false,
        is_retired: false,
        has_rival: false,
        has_recovered_backup: false,
        recovery: None,
        membership: Membership::New,
        needs_discovery: false,
        force: None,
        has_other_voters: false,
        others_run: None,
        has_backups: None,
    }];
    let data = [
        Data::None,
        Data::Unused,
        Data::Member,
        Data::StoreOnly,
        Data::Etcd,
    ];
    let memberships = [
        Membership::New,
        Membership::NewByV2,
        Membership::Existing,
        Membership::Automatic,
    ];
    let recoveries = [None, Some(Recovery::ByFlag), Some(Recovery::ByCommand)];
    let forces = ANSWERS.map(|raises| {
        BOTH.map(|is_repeated| {
            Some(Force {
                raises,
                is_repeated,
            })
        })
    });
    vary(&mut all, &data, |it, value| it.data = value);
    vary(&mut all, &BOTH, |it, value| it.is_restoring = value);
    vary(&mut all, &BOTH, |it, value| {
        it.has_unchecked_etcd_files = value
    });
    vary(&mut all, &BOTH, |it, value| it.is_retired = value);
    vary(&mut all, &BOTH, |it, value| it.has_recovered_backup = value);
    vary(&mut all, &BOTH, |it, value| it.has_rival = value);
    vary(&mut all, &recoveries, |it, value| it.recovery = value);
    vary(&mut all, &memberships, |it, value| it.membership = value);
    vary(&mut all, &BOTH, |it, value| it.needs_discovery = value);
    vary(
        &mut all,
        &[forces.as_flattened(), &[None]].concat(),
        |it, value| it.force = value,
    );
    vary(&mut all, &BOTH, |it, value| it.has_other_voters = value);
    vary(&mut all, &ANSWERS, |it, value| it.others_run = value);
    vary(&mut all, &ANSWERS, |it, value| it.has_backups = value);
    all
}

/// Asserts a condition for all facts that lead to one of these decisions, of which there must be some.
fn assert_only_if(decisions: &[Decision], condition: fn(&Facts) -> bool) {
    let mut all = all_facts();
    all.retain(|it| decisions.contains(&decide(it)));
    assert!(!all.is_empty());
    assert_eq!(all.iter().find(|it| !condition(it)), None);
}

#[test]
fn no_cluster_is_founded_beside_data_or_backups() {
    assert_only_if(&[Decision::Found], |it| {
        (it.data, it.membership, it.has_backups) == (Data::None, Membership::New, Some(false))
            && !(it.is_restoring || it.has_unchecked_etcd_files || it.needs_discovery)
    });
}

#[test]
fn a_member_with_data_gets_no_new_identity_unless_that_data_is_retired() {
    assert_only_if(&[Decision::Join], |it| {
        it.data == Data::None && !it.has_unchecked_etcd_files
    });
    assert_only_if(
        &[Decision::AwaitAdmission, Decision::InstallRecovered],
        |it| it.is_retired || it.data == Data::None && !it.has_unchecked_etcd_files,
    );
    assert_only_if(&[Decision::GiveWay], |it| {
        it.data == Data::Unused && !it.has_unchecked_etcd_files
    });
}

#[test]
fn a_member_runs_only_on_its_own_complete_data() {
    assert_only_if(&[Decision::Run, Decision::Force, Decision::Recover], |it| {
        matches!(it.data, Data::Member | Data::Unused)
            && !it.is_restoring
            && !it.has_rival
            && !it.has_unchecked_etcd_files
    });
    assert_only_if(&[Decision::Run], |it| {
        it.force.is_none() && it.recovery.is_none()
    });
}

#[test]
fn members_are_removed_only_on_request_and_never_by_a_leftover_flag() {
    assert_only_if(
        &[Decision::Force, Decision::Recover, Decision::Unretire],
        |it| match it.recovery {
            Some(recovery) => recovery == Recovery::ByCommand || !it.has_other_voters,
            None => it.force.is_some_and(|force| {
                it.others_run == Some(false) || !(force.is_repeated || it.has_other_voters)
            }),
        },
    );
}

/// The facts after a step that needs no help from outside; `None` if the loop ends or waits.
fn after(decision: Decision, mut facts: Facts) -> Option<Facts> {
    match decision {
        Decision::TakeOver if facts.data == Data::Etcd => {
            (facts.data, facts.has_unchecked_etcd_files) = (Data::Member, false);
        }
        Decision::TakeOver => facts.has_unchecked_etcd_files = false,
        Decision::GiveWay => (facts.data, facts.is_retired) = (Data::None, false),
        Decision::Discover => facts.needs_discovery = false,
        Decision::LookForBackups => facts.has_backups = Some(false),
        Decision::InstallRecovered => {
            (facts.data, facts.is_retired, facts.has_recovered_backup) =
                (Data::Member, false, false);
        }
        Decision::AskMembers => facts.others_run = Some(true),
        Decision::IgnoreForce => facts.force = None,
        Decision::Unretire => facts.is_retired = false,
        Decision::CancelRecovery => facts.recovery = None,
        Decision::Recover => (facts.recovery, facts.force) = (None, None),
        Decision::Refuse(_)
        | Decision::AwaitOperator
        | Decision::AwaitAdmission
        | Decision::Found
        | Decision::Join
        | Decision::Force
        | Decision::Run => return None,
    }
    Some(facts)
}

#[test]
fn every_start_ends() {
    for facts in all_facts() {
        let mut steps = std::iter::successors(Some(facts), |it| after(decide(it), *it));
        assert_eq!(steps.nth(10), None, "{facts:?}");
    }
}

#[test]
fn the_manual_has_a_row_for_every_decision() {
    let page = include_str!("../../../../docs/operating/data-directory.md").replace('`', "");
    for text in BTreeSet::from_iter(all_facts().iter().map(|it| decide(it).text())) {
        assert!(
            page.contains(&format!("| {}", text.replace('`', ""))),
            "{text}"
        );
    }
}
