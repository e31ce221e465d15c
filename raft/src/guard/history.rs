//! Compares the histories of two members (docs/adr/0042).
//!
//! A history lists terms, each with its random ID and its indexes. For example, a standby has applied
//! the entries 10 to 90 of term 2. Its voter is reverted to entry 50, and elects itself:
//!
//! | member | applied |
//! |---|---|
//! | standby | term 2: 10 to 90 |
//! | voter | term 2: 10 to 50, term 3: 51 to 200 |
//!
//! Entry 90 can't be of term 2 in a log whose term 3 begins at 51, so the two conflict. If the
//! standby has seen a term 3 too, the IDs of that term differ.
//!
//! Each span is a fact about its member's log, and a conflict is a pair of facts that can't both
//! hold. So a list with gaps, or that of a lagging member, never causes a false conflict.

use crate::types::LogId;
use std::cmp::Ordering;
use sternpost_proto::internal::{History, TermSpan};

/// A comparison takes quadratic time, so it ignores older spans than these. Members send fewer.
const SPANS_MAX: usize = 128;

fn newest(spans: &[TermSpan]) -> &[TermSpan] {
    &spans[spans.len().saturating_sub(SPANS_MAX)..]
}

fn all(history: &History) -> impl Iterator<Item = &TermSpan> {
    newest(&history.applied)
        .iter()
        .chain(newest(&history.logged))
}

/// Whether neither history is a prefix of the other. Raft may replace an entry that is only logged.
/// But it takes entries of equal terms and indexes as equal, so the IDs of all terms must agree.
pub(crate) fn conflict(one: &History, other: &History) -> bool {
    let overlaps = |span: &TermSpan| newest(&other.applied).iter().any(|it| overlap(span, it));
    newest(&one.applied).iter().any(overlaps)
        || all(one).any(|span| has_other_id(other, span.term, span.id))
}

/// Whether the later of two terms begins before the earlier one has ended.
fn overlap(one: &TermSpan, other: &TermSpan) -> bool {
    match one.term.cmp(&other.term) {
        Ordering::Less => one.last >= other.first,
        Ordering::Equal => false,
        Ordering::Greater => other.last >= one.first,
    }
}

/// Whether `history` has had another leader's `term` than the one with this ID.
pub(super) fn has_other_id(history: &History, term: u64, id: u64) -> bool {
    id != 0 && all(history).any(|it| it.term == term && ![0, id].contains(&it.id))
}

/// Whether two entries can be in one log. IDs are ordered by their terms first, and terms never fall
/// within a log.
pub(super) fn fit_one_log(one: LogId, other: LogId) -> bool {
    one.cmp(&other) == one.index.cmp(&other.index)
}

/// Whether `own` has left `other`, and has applied writes since. Elections alone lose nothing.
pub(crate) fn has_writes_missing_from(own: &History, other: &History) -> bool {
    let shared = |span: &TermSpan| {
        let theirs = newest(&other.applied)
            .iter()
            .find(|it| it.term == span.term)?;
        let end = (
            span.last.min(theirs.last),
            span.revision.min(theirs.revision),
        );
        (!has_other_id(other, span.term, span.id)).then_some(end)
    };
    let has_writes = own.applied.last().is_some_and(|latest| {
        let end = newest(&own.applied).iter().rev().find_map(shared);
        end.is_none_or(|(index, revision)| {
            own.last_keyless_write > index || latest.revision > revision
        })
    });
    conflict(own, other) && has_writes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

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
            last_keyless_write: 0,
        }
    }

    const SECOND: [u64; 5] = [2, 22, 10, 50, 5];
    const THIRD: [u64; 5] = [3, 33, 51, 90, 8];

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
            assert_eq!(conflict(&own, &other), expected, "{case}");
            assert_eq!(conflict(&other, &own), expected, "{case}, reversed");
        }
    }

    #[test]
    fn only_revisions_after_the_parting_are_missing() {
        let forced = history(&[SECOND, [3, 0, 51, 51, 5], [4, 44, 52, 60, 999]], &[]);
        let is_missing = |own: &[[u64; 5]]| has_writes_missing_from(&history(own, &[]), &forced);
        assert!(!is_missing(&[[2, 22, 10, 40, 4]]));
        assert!(!is_missing(&[
            SECOND,
            [3, 33, 51, 55, 5],
            [4, 45, 56, 56, 5]
        ]));
        assert!(is_missing(&[[2, 22, 10, 51, 6]]));
        assert!(is_missing(&[SECOND, THIRD]));
        assert!(is_missing(&[[9, 99, 55, 58, 2]]));
    }

    #[test]
    fn only_keyless_writes_after_the_parting_are_missing() {
        let forced = history(&[SECOND, [3, 1, 51, 51, 5]], &[]);
        for applied in [&[[2, 22, 10, 55, 5]][..], &[SECOND, [3, 33, 51, 55, 5]]] {
            let is_missing = |last_keyless_write| {
                let own = History {
                    last_keyless_write,
                    ..history(applied, &[])
                };
                has_writes_missing_from(&own, &forced)
            };
            assert_eq!([0, 50, 51].map(is_missing), [false, false, true]);
        }
    }

    #[test]
    fn terms_rise_with_indexes() {
        let fits = |(term, index)| fit_one_log(log_id(term, index), log_id(2, 5));
        assert_eq!(
            [(1, 4), (2, 4), (2, 5), (2, 6), (3, 6)].map(fits),
            [true; 5]
        );
        assert_eq!([(1, 5), (1, 6), (3, 4), (3, 5)].map(fits), [false; 4]);
    }
}
