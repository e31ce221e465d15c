//! The state in which `--force-new-cluster` has left a member.
//!
//! The forced start raises the revision, which a comparison of histories takes for a write. This record
//! shows that nothing was written since, so that only the history before that start counts.

use std::{io, path::Path};
use sternpost_proto::internal::History;
use sternpost_storage::{
    ReadView, StatePoint,
    layout::Marker,
    terms::{self, Relation},
};

/// The content of [`Marker::Unwritten`].
#[derive(Clone)]
pub(super) struct Unwritten {
    /// The last entry before the forced membership.
    index: u64,
    /// The revision at which the member has begun to serve.
    revision: i64,
    /// The peer URLs of the former members.
    pub(super) hosts: Vec<String>,
}

impl Unwritten {
    /// Records the state of a member that has applied its forced membership, and has not served yet.
    pub(super) fn record(dir: &Path, view: &ReadView, hosts: &[String]) -> io::Result<()> {
        let index = view.membership_index().unwrap_or(0).saturating_sub(1);
        let text = format!("{index} {} {}\n", view.revision(), hosts.join(" "));
        Marker::Unwritten.write(dir, &text)
    }

    /// The record of the member in `dir`. A damaged one proves nothing, and counts as none.
    pub(super) fn read(dir: &Path) -> io::Result<Option<Self>> {
        Ok(Marker::Unwritten.read(dir)?.and_then(|text| {
            let mut words = text.split_whitespace();
            Some(Self {
                index: words.next()?.parse().ok()?,
                revision: words.next()?.parse().ok()?,
                hosts: words.map(str::to_owned).collect(),
            })
        }))
    }

    /// Whether the member has applied no write since.
    pub(super) fn holds(&self, view: &ReadView) -> bool {
        view.revision() == self.revision && view.term_history().last_keyless_write <= self.index
    }

    /// Whether `theirs` is proven to have all writes that the member has applied.
    pub(super) fn is_contained(&self, view: &ReadView, theirs: &History) -> bool {
        let forced_at = StatePoint {
            index: self.index,
            ..view.point()
        };
        let found = terms::compare(theirs, &terms::as_of(&view.term_history(), forced_at));
        self.holds(view) && found.relation == Relation::Contains
    }
}
