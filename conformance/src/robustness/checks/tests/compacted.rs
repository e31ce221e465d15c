//! Tests of the checks on histories with compactions. A compaction makes some responses valid, such
//! as a cancelled watch, but the checks must still report the responses that it doesn't explain.

use super::super::super::operation::Outcome;
use super::super::super::operation::Refusal;
use super::super::super::watch::Cancellation;
use super::*;

/// A compaction request that is sent at time `call` and answered one nanosecond later.
fn compaction(revision: i64, call: u64, outcome: Outcome) -> Compaction {
    let open = outcome == Outcome::Open;
    Compaction {
        member: 0,
        revision,
        physical: false,
        call,
        back: if open { 0 } else { call + 1 },
        outcome,
    }
}

fn done(revision: i64, call: u64) -> Compaction {
    compaction(revision, call, Outcome::Done(5))
}

fn refused(revision: i64, call: u64, refusal: Refusal) -> Compaction {
    compaction(revision, call, Outcome::Refused(refusal))
}

/// A watch from `start` that receives these events and is then cancelled by a compaction.
fn ended(start: i64, events: &[Event], compacted: i64) -> Watch {
    let header = events.last().map_or(5, crate::history::event::revision);
    let mut ended = watch(vec![(header, events.to_vec())]);
    ended
        .responses
        .retain(|response| !response.events.is_empty());
    ended.options.start = start;
    ended.behind = Some(Cancellation {
        compacted,
        at: SENT,
    });
    ended
}

#[test]
fn watch_may_be_cancelled_only_if_its_events_were_compacted() {
    let all = happened();
    let none = Vec::<String>::new();
    assert_eq!(found_with(&ended(2, &[], 4), &[done(4, 10)]), none);
    assert_eq!(found_with(&ended(3, &[], 4), &[done(4, 10)]), none);
    let open = [compaction(4, 10, Outcome::Open)];
    assert_eq!(found_with(&ended(3, &[], 4), &open), none);
    // The events of the compact revision itself remain.
    assert_eq!(found_with(&ended(4, &[], 4), &[done(4, 10)]), ["behind"]);
    assert_eq!(
        found_with(&ended(2, &all[..2], 4), &[done(4, 10)]),
        ["behind"]
    );
    assert_eq!(found_with(&ended(2, &all[..1], 4), &[done(4, 10)]), none);
    // The compaction was at another revision, was rejected, or came later.
    assert_eq!(found_with(&ended(2, &[], 4), &[done(5, 10)]), ["behind"]);
    assert_eq!(
        found_with(&ended(2, &[], 4), &[done(4, SENT + 1)]),
        ["behind"]
    );
    let refusal = [refused(4, 10, Refusal::Compacted), done(5, 8)];
    assert_eq!(found_with(&ended(2, &[], 4), &refusal), ["behind"]);
}

#[test]
fn prev_kv_may_be_missing_only_if_it_was_compacted() {
    let mut missing = happened();
    missing[2].prev_kv = None;
    let watch = watch(vec![(5, missing)]);
    let none = Vec::<String>::new();
    assert_eq!(found_with(&watch, &[done(4, 10)]), none, "3 is compacted");
    let open = [compaction(5, 10, Outcome::Open)];
    assert_eq!(found_with(&watch, &open), none, "it may have succeeded");
    assert_eq!(
        found_with(&watch, &[done(3, 10)]),
        ["previous"],
        "3 remains"
    );
    assert_eq!(found_with(&watch, &[done(4, SENT)]), ["previous"], "later");
    let future = [refused(9, 10, Refusal::Future)];
    assert_eq!(found_with(&watch, &future), ["previous"], "refused");
    let far = [compaction(9, 10, Outcome::Open)];
    assert_eq!(
        found_with(&watch, &far),
        ["previous"],
        "above the newest revision"
    );
    let mut wrong = happened();
    wrong[4].prev_kv = Some(kv("k1", "a", 2, 2, 1));
    let wrong = super::watch(vec![(5, wrong)]);
    assert_eq!(
        found_with(&wrong, &[done(5, 10)]),
        ["previous"],
        "not missing"
    );
}

/// The number of violations for a read of revision `at`, sent at time 20 and answered at 30.
/// Revision 4 was acknowledged at time 10.
fn past(at: i64, local: bool, response: OpResult, compactions: &[Compaction]) -> usize {
    let change_log = change_log();
    let mut read = operation(OpRequest::Past(at), response, local);
    (read.call, read.back) = (20, 30);
    let mut before = operation(
        OpRequest::Grant { lease: 1 },
        read_result(4, Vec::new()),
        false,
    );
    (before.call, before.back) = (9, 10);
    let operations = [before, read];
    let acknowledged = Acknowledged::new(&operations, &[]);
    let compactions = Compactions::new(compactions, &change_log);
    past_reads::check(&operations, &change_log, &compactions, &acknowledged).len()
}

fn read_result(revision: i64, rows: Vec<Row>) -> OpResult {
    OpResult {
        known: true,
        succeeded: true,
        revision,
        rows,
        ..OpResult::default()
    }
}

#[test]
fn wrong_read_of_a_past_revision_is_detected() {
    for local in [true, false] {
        assert_eq!(past(1, local, read_result(5, Vec::new()), &[]), 0);
        assert_eq!(past(2, local, read_result(5, vec![row("a", 2)]), &[]), 0);
        assert_eq!(past(4, local, read_result(4, vec![row("c", 4)]), &[]), 0);
        assert_eq!(
            past(2, local, read_result(5, vec![row("c", 4)]), &[]),
            1,
            "a later state"
        );
        assert_eq!(
            past(4, local, read_result(5, Vec::new()), &[]),
            1,
            "a lost key"
        );
        assert_eq!(
            past(5, local, read_result(4, vec![row("d", 5)]), &[]),
            1,
            "above the revision of its response"
        );
        assert_eq!(
            past(9, local, read_result(9, vec![row("d", 5)]), &[]),
            1,
            "the revision does not exist"
        );
    }
    let old = read_result(3, vec![row("a", 2)]);
    assert_eq!(
        past(2, true, old.clone(), &[]),
        0,
        "serializable reads may be stale"
    );
    assert_eq!(past(2, false, old, &[]), 1, "4 was acknowledged before");
}

#[test]
fn compacted_error_is_valid_only_for_compacted_revisions() {
    let compacted = OpResult::refused(Refusal::Compacted);
    let state = read_result(5, vec![row("a", 2)]);
    for local in [true, false] {
        assert_eq!(past(3, local, compacted.clone(), &[done(4, 12)]), 0);
        assert_eq!(
            past(3, local, compacted.clone(), &[done(4, 25)]),
            0,
            "concurrent"
        );
        let open = [compaction(4, 12, Outcome::Open)];
        assert_eq!(
            past(3, local, compacted.clone(), &open),
            0,
            "it may have succeeded"
        );
        assert_eq!(
            past(4, local, compacted.clone(), &[done(4, 12)]),
            1,
            "4 remains"
        );
        assert_eq!(
            past(3, local, compacted.clone(), &[done(4, 31)]),
            1,
            "later"
        );
        let refusal = [refused(4, 12, Refusal::Compacted)];
        assert_eq!(
            past(3, local, compacted.clone(), &refusal),
            1,
            "the compaction was rejected"
        );
        assert_eq!(
            past(2, local, state.clone(), &[done(2, 12)]),
            0,
            "2 remains"
        );
        assert_eq!(
            past(2, local, state.clone(), &[done(4, 25)]),
            0,
            "concurrent"
        );
        let words = OpResult::refused(Refusal::Unknown("no".into()));
        assert_eq!(past(2, local, words, &[]), 1);
    }
    assert_eq!(
        past(2, true, state.clone(), &[done(3, 12)]),
        0,
        "serializable reads may be stale"
    );
    assert_eq!(
        past(2, false, state, &[done(3, 12)]),
        1,
        "compacted before the request"
    );
}

#[test]
fn future_revision_error_is_valid_only_for_future_revisions() {
    let future = OpResult::refused(Refusal::Future);
    assert_eq!(past(5, false, future.clone(), &[]), 0);
    assert_eq!(
        past(4, false, future.clone(), &[]),
        1,
        "4 was acknowledged before"
    );
    assert_eq!(
        past(4, true, future, &[]),
        0,
        "serializable reads may be stale"
    );
}

#[test]
fn transaction_rejected_for_its_read_must_not_write() {
    let refused = |value: &str, past| {
        let ask = OpRequest::Write(Change {
            puts: vec![Put {
                key: "k1".into(),
                value: value.into(),
                lease: 0,
            }],
            past,
            ..Change::default()
        });
        let response = OpResult::refused(Refusal::Compacted);
        let history = History {
            change_log: &change_log(),
            watches: &[],
            operations: &[operation(ask, response, false)],
            compactions: &[done(4, 0)],
        };
        history.check().len()
    };
    assert_eq!(refused("never", Some(3)), 0);
    assert_eq!(refused("a", Some(3)), 1, "the value exists");
    assert_eq!(
        refused("never", None),
        1,
        "the request reads no past revision"
    );
}

/// The number of violations for these compactions. A watch receives all revisions at time 50.
fn compacted(compactions: &[Compaction]) -> usize {
    let watch = watch(vec![(5, happened())]);
    let acknowledged = Acknowledged::new(&[], &[watch]);
    Compactions::new(compactions, &change_log())
        .check(&acknowledged)
        .len()
}

#[test]
fn wrong_compaction_response_is_detected() {
    let again = |revision, call| refused(revision, call, Refusal::Compacted);
    let future = |revision, call| refused(revision, call, Refusal::Future);
    let open = |revision, call| compaction(revision, call, Outcome::Open);
    assert_eq!(
        compacted(&[done(3, 10), again(3, 12), done(4, 14), future(9, 60)]),
        0
    );
    assert_eq!(compacted(&[done(3, 10), done(3, 12)]), 1, "again");
    assert_eq!(compacted(&[done(4, 10), done(3, 12)]), 1, "below");
    assert_eq!(
        compacted(&[open(4, 10), done(3, 12)]),
        0,
        "4 may have failed"
    );
    assert_eq!(
        compacted(&[open(4, 10), again(3, 12)]),
        0,
        "4 may have succeeded"
    );
    assert_eq!(
        compacted(&[again(3, 12)]),
        1,
        "its own request does not count"
    );
    assert_eq!(
        compacted(&[done(3, 10), again(4, 12)]),
        1,
        "no other compaction was at 4 or above"
    );
    assert_eq!(
        compacted(&[done(6, 10)]),
        1,
        "above the revision of its response"
    );
    assert_eq!(
        compacted(&[future(5, 49)]),
        0,
        "no client had received revision 5"
    );
    assert_eq!(
        compacted(&[future(5, 60)]),
        1,
        "a client had received revision 5"
    );
    assert_eq!(
        compacted(&[refused(3, 60, Refusal::Unknown("no".into()))]),
        1
    );
}
