//! The one comparison of two copies of a cluster's data (docs/adr/0042, docs/adr/0047).
//!
//! A history lists terms, each with its random ID and its indexes. For example, a standby has applied
//! the entries 10 to 90 of term 2. Its voter is reverted to entry 50, and elects itself:
//!
//! | member | applied |
//! |---|---|
//! | standby | term 2: 10 to 90 |
//! | voter | term 2: 10 to 50, term 3: 51 to 200 |
//!
//! Term 2 has the same ID in both, so they share the entries up to 50. Entry 90 can't be of term 2
//! in a log whose term 3 begins at 51, so they have parted there. If both have writes after entry 50,
//! they have forked. If only one has, it contains the other, because elections alone lose nothing.
//!
//! Each span is a fact about its copy. So a list with gaps, or without IDs, can leave the answer
//! unknown, but never makes it wrong.

use std::cmp::Ordering;
use sternpost_proto::internal::{History, TermSpan};

/// A comparison takes quadratic time, so it ignores older spans than these. Members send fewer.
const SPANS_MAX: usize = 128;

/// Which of two copies has the other's writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The first has all writes of the second, and perhaps no others.
    Contains,
    /// The second has all writes of the first, and further ones.
    IsContained,
    /// Each has writes that the other lacks.
    Forked,
    /// The terms prove none of these.
    Unknown,
}

/// The result of [`compare`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// Which copy has the other's writes.
    pub relation: Relation,
    /// Whether the contained copy may have logged further writes, which a later term has replaced.
    /// If raft has elected that term's leader, they were never acknowledged.
    pub replaces_tail: bool,
    /// Whether raft must not combine the two logs, because neither is a prefix of the other.
    pub have_parted: bool,
}

/// Compares two copies.
pub fn compare(own: &History, other: &History) -> Comparison {
    let have_parted = have_parted(own, other);
    let (theirs, ours) = (shared_end(own, other), shared_end(other, own));
    let is_restored = shares_inherited(own, other) || shares_inherited(other, own);
    let is_later = |one: &History, other: &History| {
        let term = |it: &History| spans(it).last().map(|it| it.term);
        !have_parted && !is_restored && term(one) > term(other)
    };
    let (relation, replaces_tail) = match (theirs, ours) {
        (Some(end), _) if !has_writes(other, spans(other), end) => (Relation::Contains, false),
        (_, Some(end)) if !has_writes(own, spans(own), end) => (Relation::IsContained, false),
        (Some(end), _) if is_later(own, other) && !has_writes(other, &other.applied, end) => {
            (Relation::Contains, true)
        }
        (_, Some(end)) if is_later(other, own) && !has_writes(own, &own.applied, end) => {
            (Relation::IsContained, true)
        }
        (None, None) => (Relation::Unknown, false),
        _ if have_parted || is_restored => (Relation::Forked, false),
        _ => (Relation::Unknown, false),
    };
    Comparison {
        relation,
        replaces_tail,
        have_parted,
    }
}

/// Whether `history` has had another leader's `term` than the one with this ID.
pub fn has_other_id(history: &History, term: u64, id: u64) -> bool {
    id != 0 && spans(history).any(|it| it.term == term && ![0, id].contains(&it.id))
}

/// The revision up to which `whole` is known to have the changes of `part`.
///
/// The term in which a cluster's last etcd member leaves has no ID. The takeover's ID stands in.
pub fn shared_revision(whole: &History, part: &History) -> Option<i64> {
    let named = |mut history: History| {
        for span in history.applied.iter_mut().filter(|it| it.id == 0) {
            span.id = history.takeover;
        }
        history
    };
    // A term of one entry may be a forced one, whose ID repeats with each copy of the member.
    let mut whole = whole.clone();
    for spans in [&mut whole.applied, &mut whole.inherited] {
        spans.retain(|it| it.id == 0 || it.first < it.last);
    }
    shared_end(&named(whole), &named(part.clone())).map(|(_, revision)| revision)
}

/// Raft may replace an entry that is only logged. But it takes entries of equal terms and indexes as
/// equal, so the IDs of all terms must agree.
fn have_parted(one: &History, other: &History) -> bool {
    let overlaps = |span: &TermSpan| newest(&other.applied).iter().any(|it| overlap(span, it));
    newest(&one.applied).iter().any(overlaps)
        || spans(one).any(|span| has_other_id(other, span.term, span.id))
}

/// Whether the later of two terms begins before the earlier one has ended.
fn overlap(one: &TermSpan, other: &TermSpan) -> bool {
    match one.term.cmp(&other.term) {
        Ordering::Less => one.last >= other.first,
        Ordering::Equal => false,
        Ordering::Greater => other.last >= one.first,
    }
}

/// The index and the revision up to which `whole` is known to have the log of `part`.
fn shared_end(whole: &History, part: &History) -> Option<(u64, i64)> {
    let known = spans(whole).chain(newest(&whole.inherited));
    let pairs = known.flat_map(|one| spans(part).map(move |other| (one, other)));
    let ends = pairs
        .filter(|(one, other)| is_same_term(one, other))
        .map(|(one, other)| (one.last.min(other.last), one.revision.min(other.revision)));
    // The revision after a logged entry may be unknown, so the two maxima can be from different pairs.
    ends.reduce(|one, other| (one.0.max(other.0), one.1.max(other.1)))
}

/// Whether `child` was restored from the history of `parent`.
fn shares_inherited(child: &History, parent: &History) -> bool {
    let mut inherited = newest(&child.inherited).iter();
    inherited.any(|one| spans(parent).any(|other| is_same_term(one, other)))
}

fn is_same_term(one: &TermSpan, other: &TermSpan) -> bool {
    one.id != 0 && (one.term, one.id) == (other.term, other.id)
}

/// Whether these spans of a history may have a write after an index and a revision.
fn has_writes<'a>(
    history: &History,
    spans: impl IntoIterator<Item = &'a TermSpan>,
    (index, revision): (u64, i64),
) -> bool {
    // The first entry of a term is no write.
    let is_unread = |span: &TermSpan| span.revision == 0 && span.last > span.first;
    spans.into_iter().filter(|it| it.last > index).any(|span| {
        history.last_keyless_write > index || span.revision > revision || is_unread(span)
    })
}

fn spans(history: &History) -> impl Iterator<Item = &TermSpan> {
    newest(&history.applied)
        .iter()
        .chain(newest(&history.logged))
}

fn newest(spans: &[TermSpan]) -> &[TermSpan] {
    &spans[spans.len().saturating_sub(SPANS_MAX)..]
}

#[cfg(test)]
mod tests;
