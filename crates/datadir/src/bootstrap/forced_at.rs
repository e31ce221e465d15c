//! The state in which `--force-new-cluster` has left a member.
//!
//! The forced start raises the revision, which a comparison of histories takes for a write. This record
//! shows whether anything was written since. If not, only the history before that start counts.

use super::round::lists;
use std::{io, path::Path};
use sternpost_proto::internal::{History, MembersResponse};
use sternpost_storage::{
    ReadView, StatePoint,
    layout::Marker,
    terms::{self, Relation},
};

/// Why a forced member can't serve beside a quorum of its former cluster, the best proven first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FormerWrites {
    /// That quorum has all writes of this member.
    All,
    /// It has writes that this member lacks, or goes on without this member.
    Other,
    /// It has entries that may be such writes, and has yet to apply them.
    Unapplied,
}

/// The content of [`Marker::ForcedAt`].
#[derive(Clone)]
pub(super) struct ForcedAt {
    /// The last entry before the forced membership.
    index: u64,
    /// The revision at which the member has begun to serve.
    revision: i64,
    /// The peer URLs of the former members.
    pub(super) hosts: Vec<String>,
}

impl ForcedAt {
    /// Records the state of a member that has applied its forced membership, and has not served yet.
    pub(super) fn record(dir: &Path, view: &ReadView, hosts: &[String]) -> io::Result<()> {
        let index = view.membership_index().unwrap_or(0).saturating_sub(1);
        let text = format!("{index} {} {}\n", view.revision(), hosts.join(" "));
        Marker::ForcedAt.write(dir, &text)
    }

    /// The record of the member in `dir`. A damaged one proves nothing, and counts as none.
    pub(super) fn read(dir: &Path) -> io::Result<Option<Self>> {
        Ok(Marker::ForcedAt.read(dir)?.and_then(|text| {
            let mut words = text.split_whitespace();
            Some(Self {
                index: words.next()?.parse().ok()?,
                revision: words.next()?.parse().ok()?,
                hosts: words.map(str::to_owned).collect(),
            })
        }))
    }

    /// `None` if the member `own` may serve: it has all writes of the one that has answered, or they have
    /// no history in common.
    pub(super) fn compare(
        &self,
        view: &ReadView,
        own: u64,
        answer: &MembersResponse,
    ) -> Option<FormerWrites> {
        let (history, theirs) = (view.term_history(), answer.history.as_ref()?);
        if self.is_contained(view, theirs) {
            return Some(FormerWrites::All);
        }
        terms::shared_revision(&history, theirs)?;
        let lacks = |it: &History| terms::compare(&history, it).relation != Relation::Contains;
        if lacks(theirs) || !lists(answer, own) {
            return Some(FormerWrites::Other);
        }
        let logged = terms::with_log_end(theirs.clone(), answer.last?.index);
        lacks(&logged).then_some(FormerWrites::Unapplied)
    }

    /// Whether the member has applied no write since.
    fn is_unwritten(&self, view: &ReadView) -> bool {
        view.revision() == self.revision && view.term_history().last_keyless_write <= self.index
    }

    /// Whether `theirs` is proven to have all writes that the member has applied.
    fn is_contained(&self, view: &ReadView, theirs: &History) -> bool {
        let forced_at = StatePoint {
            index: self.index,
            ..view.point()
        };
        let found = terms::compare(theirs, &terms::as_of(&view.term_history(), forced_at));
        self.is_unwritten(view) && found.relation == Relation::Contains
    }
}
