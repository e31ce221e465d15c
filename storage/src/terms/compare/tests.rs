use super::{Relation::*, *};
use crate::{
    StatePoint,
    terms::{as_of, committed_up_to, with_log_end},
};

/// Each span has its term, ID, first index, last index and revision.
fn history(applied: &[[u64; 5]], logged: &[[u64; 5]]) -> History {
    let span = |&[term, id, first, last, revision]: &[u64; 5]| TermSpan {
        term,
        id,
        first,
        last,
        revision: revision.cast_signed(),
    };
    History {
        applied: applied.iter().map(span).collect(),
        logged: logged.iter().map(span).collect(),
        ..History::default()
    }
}

fn applied(spans: &[[u64; 5]]) -> History {
    history(spans, &[])
}

fn keyless(last_keyless_write: u64, history: History) -> History {
    History {
        last_keyless_write,
        ..history
    }
}

const SECOND: [u64; 5] = [2, 22, 10, 50, 5];
const THIRD: [u64; 5] = [3, 33, 51, 90, 8];

#[test]
fn two_histories_share_the_revisions_of_their_last_common_term() {
    let taken_over = |takeover, history| History {
        takeover,
        ..history
    };
    let own = taken_over(7, applied(&[[1, 0, 9, 9, 3], SECOND, THIRD]));
    for (case, other, expected) in [
        ("lags", applied(&[SECOND, [3, 33, 51, 60, 6]]), Some(6)),
        ("stayed in a term", applied(&[[2, 22, 10, 70, 9]]), Some(5)),
        (
            "repeats a term",
            applied(&[SECOND, [3, 34, 51, 90, 8]]),
            Some(5),
        ),
        ("has no IDs", applied(&[[1, 0, 9, 9, 3]]), None),
        (
            "has the takeover",
            taken_over(7, applied(&[[1, 0, 8, 8, 2]])),
            Some(2),
        ),
        (
            "has another one",
            taken_over(8, applied(&[[1, 0, 8, 8, 2]])),
            None,
        ),
    ] {
        assert_eq!(shared_revision(&own, &other), expected, "{case}");
    }
    let forced = |id| applied(&[SECOND, [3, id, 51, 90, 8], [4, 1, 91, 91, 8]]);
    assert_eq!(shared_revision(&forced(33), &forced(34)), Some(5));
    let restored = History {
        inherited: vec![own.applied[1]],
        ..applied(&[[2, 44, 1, 5, 20]])
    };
    assert_eq!(shared_revision(&restored, &own), Some(5));
}

#[test]
fn only_histories_that_have_parted_conflict() {
    let own = history(&[SECOND, THIRD], &[[5, 55, 95, 95, 0]]);
    for (case, other, expected) in [
        ("empty", history(&[], &[]), false),
        ("lags", history(&[[2, 22, 10, 20, 1]], &[]), false),
        ("lags far", history(&[[1, 11, 1, 4, 1]], &[]), false),
        (
            "is ahead",
            history(&[THIRD, [4, 44, 91, 99, 9]], &[]),
            false,
        ),
        ("has no IDs", history(&[[3, 0, 70, 70, 6]], &[]), false),
        (
            "was deposed",
            history(&[SECOND], &[[4, 44, 60, 60, 0]]),
            false,
        ),
        (
            "stayed in a term",
            history(&[[2, 22, 10, 51, 6]], &[]),
            true,
        ),
        ("left a term", history(&[[4, 44, 90, 99, 9]], &[]), true),
        ("repeats a term", history(&[[3, 34, 51, 90, 8]], &[]), true),
        ("logs it", history(&[SECOND], &[[3, 34, 51, 51, 0]]), true),
        ("both log it", history(&[], &[[5, 56, 95, 95, 0]]), true),
    ] {
        assert_eq!(compare(&own, &other).have_parted, expected, "{case}");
        assert_eq!(
            compare(&other, &own).have_parted,
            expected,
            "{case}, reversed"
        );
    }
}

/// Checks both orders of the arguments.
fn assert_relation(
    case: &str,
    own: &History,
    other: &History,
    expected: Relation,
    replaces_tail: bool,
) {
    let mirrored = match expected {
        Contains => IsContained,
        IsContained => Contains,
        neither => neither,
    };
    let found = [compare(own, other), compare(other, own)];
    let found = found.map(|it| (it.relation, it.replaces_tail));
    assert_eq!(
        found,
        [(expected, replaces_tail), (mirrored, replaces_tail)],
        "{case}"
    );
}

#[test]
fn only_a_copy_with_all_writes_of_the_other_contains_it() {
    let own = applied(&[SECOND, THIRD]);
    let elected = || applied(&[SECOND, [3, 34, 51, 55, 5], [9, 99, 56, 99, 5]]);
    let deposed = |revision| history(&[SECOND], &[[2, 22, 10, 200, revision]]);
    for (case, other, expected, replaces_tail) in [
        ("lags", applied(&[[2, 22, 10, 20, 1]]), Contains, false),
        (
            "is ahead",
            applied(&[THIRD, [4, 44, 91, 99, 9]]),
            IsContained,
            false,
        ),
        ("has only elected", elected(), Contains, false),
        (
            "has an earlier user",
            keyless(50, elected()),
            Contains,
            false,
        ),
        ("has a later user", keyless(51, elected()), Forked, false),
        (
            "has a later key",
            applied(&[[2, 22, 10, 51, 6]]),
            Forked,
            false,
        ),
        (
            "has far more keys",
            applied(&[SECOND, [7, 77, 51, 900, 800]]),
            Forked,
            false,
        ),
        ("has logged no write", deposed(5), Contains, false),
        ("has logged writes", deposed(99), Contains, true),
        ("has logged users", keyless(70, deposed(5)), Contains, true),
        ("has logged something", deposed(0), Contains, true),
        (
            "has logged a later term",
            history(&[SECOND], &[[4, 44, 51, 60, 7]]),
            Unknown,
            false,
        ),
        (
            "has logged after parting",
            history(&[SECOND, [3, 34, 51, 52, 5]], &[[3, 34, 51, 60, 7]]),
            Forked,
            false,
        ),
        ("has no IDs", applied(&[[2, 0, 10, 20, 1]]), Unknown, false),
        (
            "is a stranger",
            applied(&[[2, 23, 10, 20, 1]]),
            Unknown,
            false,
        ),
    ] {
        assert_relation(case, &own, &other, expected, replaces_tail);
    }
    assert_eq!(compare(&own, &own).relation, Contains);
}

#[test]
fn a_later_term_replaces_no_tail_once_the_logs_have_parted() {
    let reverted = applied(&[[2, 22, 10, 40, 5], [3, 33, 41, 90, 8]]);
    let deposed = history(&[SECOND], &[[2, 22, 10, 60, 9]]);
    assert_eq!(compare(&reverted, &deposed).relation, Forked);
}

#[test]
fn a_restored_copy_contains_its_parent_up_to_the_restored_state() {
    let restored = History {
        inherited: applied(&[SECOND]).applied,
        ..applied(&[[7000, 77, 2, 9, 999]])
    };
    for (case, parent, expected) in [
        ("the state", applied(&[SECOND]), Contains),
        (
            "an election",
            applied(&[SECOND, [3, 33, 51, 52, 5]]),
            Contains,
        ),
        ("a later key", applied(&[SECOND, THIRD]), Forked),
        (
            "a later user",
            keyless(51, applied(&[[2, 22, 10, 51, 5]])),
            Forked,
        ),
        (
            "a logged key",
            history(&[SECOND], &[[2, 22, 10, 51, 6]]),
            Forked,
        ),
        (
            "an earlier fork",
            applied(&[[2, 22, 10, 20, 2], [3, 34, 21, 30, 4]]),
            Forked,
        ),
    ] {
        assert_eq!(compare(&restored, &parent).relation, expected, "{case}");
    }
}

#[test]
fn a_history_is_cut_at_a_state_and_extended_to_the_end_of_its_log() {
    let whole = keyless(80, applied(&[SECOND, THIRD]));
    let state = StatePoint {
        index: 40,
        revision: 4,
        digest: 0,
    };
    let part = [2, 22, 10, 40, 4];
    assert_eq!(as_of(&whole, state), keyless(40, applied(&[part])));
    assert_eq!(
        committed_up_to(&whole, state),
        keyless(80, history(&[part], &[SECOND, THIRD]))
    );
    let running = history(&[part], &[[3, 33, 51, 51, 0]]);
    let logged = [[2, 22, 10, 50, 0], [3, 33, 51, 90, 0]];
    assert_eq!(with_log_end(running, 90), history(&[part], &logged));
}
