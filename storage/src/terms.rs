//! The terms of the applied entries, by which members tell histories apart (docs/adr/0042).
//!
//! A store may have applied entries without recording their terms. So the list may have gaps, is not
//! part of the state digest, and no other state may depend on it.

mod compare;

pub use compare::{Comparison, Relation, compare, has_other_id, shared_revision};

use crate::{
    Entry, EntryPayload, EtcdMembers, Fault, LogMark, ReadView, StatePoint,
    backend::{Read, get_owned},
    mvcc::writer::Writer,
    schema::{Family, corrupt, meta},
};
use prost::Message as _;
use sternpost_proto::internal::{History, StoredMembership, TermSpan, command::Verb};

/// The maximum number of stored terms. Calls between members carry them, at about 25 bytes each.
const TERMS_MAX: usize = 64;
/// The oldest terms are never dropped, because they tell separately founded clusters apart.
const OLDEST_KEPT: usize = 4;
/// A restored store keeps this many terms from before the restore.
const INHERITED_MAX: usize = 16;

/// Records the term of an entry that is about to be applied, if it is a new one. The positions in a
/// store that came from etcd are left out until the cluster has no etcd members.
#[inline]
pub(crate) fn note(writer: &mut Writer, entry: &Entry) {
    if let Some(before) = writer.state.applied
        && before.term != entry.mark.term
        && writer.cluster.etcd_members == EtcdMembers::None
    {
        begin(writer, before, entry);
    }
}

#[cold]
fn begin(writer: &mut Writer, before: LogMark, entry: &Entry) {
    let revision = writer.state.revision;
    let mut applied = up_to(&writer.cluster.terms, before, revision);
    let id = match &entry.payload {
        EntryPayload::TermStart(id) => *id,
        EntryPayload::Membership(bytes) => sole_voter(bytes).unwrap_or(0),
        _ => 0,
    };
    applied.push(span(entry.mark, id, revision));
    while applied.len() > TERMS_MAX {
        applied.remove(OLDEST_KEPT);
    }
    writer.cluster.terms = applied.into();
    writer.has_unsaved_terms = true;
}

/// Records an entry that has succeeded, if it is a client's write that the revision may not show.
#[inline]
pub(crate) fn note_write(writer: &mut Writer, entry: &Entry) {
    let EntryPayload::Command(command) = &entry.payload else {
        return;
    };
    let is_keyless_write = match &command.verb {
        Some(Verb::LeaseGrant(_) | Verb::Auth(_) | Verb::Limits(_)) => true,
        Some(Verb::LeaseRevoke(revoke)) => revoke.expired_in_term == 0,
        _ => false,
    };
    if is_keyless_write && writer.cluster.etcd_members == EtcdMembers::None {
        writer.cluster.last_keyless_write = entry.mark.index;
        writer.has_unsaved_terms = true;
    }
}

/// Adds the row to the pending changes, if it is outdated.
pub(crate) fn save(writer: &mut Writer) {
    if std::mem::take(&mut writer.has_unsaved_terms) {
        let row = History {
            applied: writer.cluster.terms.to_vec(),
            logged: Vec::new(),
            last_keyless_write: writer.cluster.last_keyless_write,
            inherited: writer.cluster.inherited_terms.to_vec(),
            takeover: writer.cluster.takeover_id,
        };
        writer.overlay.put_meta(meta::TERMS, &row.encode_to_vec());
    }
}

/// Stores the last terms of the history that a store is restored from.
pub(crate) fn inherit(writer: &mut Writer, parent: &History) {
    let spans = parent.inherited.iter().chain(&parent.applied);
    let spans = Vec::from_iter(spans.filter(|it| it.id != 0).copied());
    writer.cluster.inherited_terms = spans[spans.len().saturating_sub(INHERITED_MAX)..].into();
    writer.has_unsaved_terms = true;
}

/// Counts the applied entries after the state `committed` as only logged.
pub fn committed_up_to(history: &History, committed: StatePoint) -> History {
    let (mut applied, mut logged) = (Vec::new(), Vec::new());
    for &span in &history.applied {
        if span.last <= committed.index {
            applied.push(span);
            continue;
        }
        if span.first <= committed.index {
            let (last, revision) = (committed.index, committed.revision);
            applied.push(TermSpan {
                last,
                revision,
                ..span
            });
        }
        logged.push(span);
    }
    logged.extend(&history.logged);
    History {
        applied,
        logged,
        ..history.clone()
    }
}

/// The history of an earlier state.
pub fn as_of(history: &History, state: StatePoint) -> History {
    History {
        logged: Vec::new(),
        last_keyless_write: history.last_keyless_write.min(state.index),
        ..committed_up_to(history, state)
    }
}

/// Extends a running member's history, which has only the first entry of each logged term, to the
/// `last` index of its log.
pub fn with_log_end(mut history: History, last: u64) -> History {
    let continued = history
        .applied
        .last()
        .map(|it| TermSpan { revision: 0, ..*it });
    history.logged.splice(..0, continued);
    let mut end = last;
    for span in history.logged.iter_mut().rev() {
        span.last = span.last.max(end);
        end = span.first.saturating_sub(1);
    }
    let applied = history.applied.last().map(|it| it.last);
    history.logged.retain(|span| Some(span.last) > applied);
    history
}

/// `--force-new-cluster` makes a term whose only entry is a membership with one voter. That member's
/// ID serves as the term's, because the old cluster may elect a leader in a term of the same number.
fn sole_voter(membership: &[u8]) -> Option<u64> {
    let configs = StoredMembership::decode(membership)
        .ok()?
        .membership?
        .configs;
    match configs.last()?.ids[..] {
        [id] => Some(id),
        _ => None,
    }
}

/// The stored terms, continued to the last applied entry.
fn up_to(stored: &[TermSpan], applied: LogMark, revision: i64) -> Vec<TermSpan> {
    let mut terms = stored.to_vec();
    match terms.last_mut().filter(|it| it.term == applied.term) {
        Some(newest) => (newest.last, newest.revision) = (applied.index, revision),
        None => terms.push(span(applied, 0, revision)),
    }
    terms
}

fn span(mark: LogMark, id: u64, revision: i64) -> TermSpan {
    TermSpan {
        term: mark.term,
        id,
        first: mark.index,
        last: mark.index,
        revision,
    }
}

pub(crate) fn load(read: &dyn Read) -> Result<History, Fault> {
    let row = get_owned(read, Family::Meta, meta::TERMS)?.unwrap_or_default();
    let stored = History::decode(&row[..]);
    stored.map_err(|error| corrupt(Family::Meta, meta::TERMS, &error.to_string()))
}

impl ReadView {
    /// The terms of the applied entries, oldest first. Empty while there may be etcd members.
    pub fn terms(&self) -> Vec<TermSpan> {
        match self.applied() {
            Some(applied) if self.etcd_members() == EtcdMembers::None => {
                up_to(&self.cluster().terms, applied, self.revision())
            }
            _ => Vec::new(),
        }
    }

    /// The terms, and what else a [comparison](compare) needs.
    pub fn term_history(&self) -> History {
        History {
            applied: self.terms(),
            logged: Vec::new(),
            last_keyless_write: self.cluster().last_keyless_write,
            inherited: self.cluster().inherited_terms.to_vec(),
            takeover: self.cluster().takeover_id,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{StateMachine, backend::Memory, fixture::command};
    use std::sync::Arc;
    use sternpost_proto::{
        etcdserverpb::AuthRoleAddRequest,
        internal::{AuthChange, LeaseCheckpoints, LeaseGrant, LeaseRevoke, auth_change::Change},
    };

    #[test]
    fn only_a_clients_successful_change_is_a_keyless_write() {
        let grant = |id| Verb::LeaseGrant(LeaseGrant { id, ttl_secs: 9 });
        let revoke = |id, expired_in_term| {
            Verb::LeaseRevoke(LeaseRevoke {
                id,
                expired_in_term,
            })
        };
        let change = Some(Change::RoleAdd(AuthRoleAddRequest { name: "r".into() }));
        let backend = Arc::new(Memory::default());
        for (index, verb, expected) in [
            (1, grant(1), 1),
            (2, grant(2), 2),
            (3, grant(2), 2),
            (4, Verb::LeaseCheckpoints(LeaseCheckpoints::default()), 2),
            (5, revoke(1, 1), 2),
            (6, revoke(2, 0), 6),
            (7, Verb::Auth(AuthChange { change }), 7),
        ] {
            let entry = Entry {
                mark: LogMark { term: 1, index },
                payload: EntryPayload::Command(Arc::new(command(verb))),
                is_awaited: false,
            };
            let open = || StateMachine::on(backend.clone()).unwrap();
            open().apply_batch(&[entry]).unwrap();
            let found = open()
                .read_handle()
                .view()
                .term_history()
                .last_keyless_write;
            assert_eq!(found, expected, "after entry {index}");
        }
    }

    #[test]
    fn the_oldest_and_the_newest_terms_survive_a_restart() {
        let backend = Arc::new(Memory::default());
        let mut machine = StateMachine::on(backend.clone()).unwrap();
        let entries = (1..200).map(|index| Entry {
            mark: LogMark {
                term: index / 2,
                index,
            },
            payload: match index % 2 {
                0 => EntryPayload::TermStart(1000 + index),
                _ => EntryPayload::Blank,
            },
            is_awaited: false,
        });
        machine.apply_batch(&entries.collect::<Vec<_>>()).unwrap();
        drop(machine);
        let view = StateMachine::on(backend).unwrap().read_handle().view();
        let terms = view.terms().into_iter();
        let terms: Vec<_> = terms
            .map(|it| (it.term, it.id, it.first, it.last))
            .collect();
        assert_eq!(terms.len(), TERMS_MAX);
        assert_eq!(terms[..2], [(0, 0, 1, 1), (1, 1002, 2, 3)]);
        assert_eq!(terms[OLDEST_KEPT], (40, 1080, 80, 81));
        assert_eq!(terms.last(), Some(&(99, 1198, 198, 199)));
    }

    #[test]
    fn entries_that_an_earlier_version_has_applied_leave_a_gap() {
        let mark = |term, index| LogMark { term, index };
        let stored = span(mark(2, 5), 7, 1);
        let terms = up_to(&[stored], mark(4, 90), 3);
        assert_eq!(terms, [stored, span(mark(4, 90), 0, 3)]);
    }
}
