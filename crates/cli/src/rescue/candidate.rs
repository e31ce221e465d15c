//! A state that the sources can yield, and the way to build it.

use super::history::DataCopy;
use crate::{
    backup::{Backups, text_field},
    print::Field,
};
use sternpost_backup::{Timeline, lineage};
use sternpost_proto::internal::MemberRecord;
use sternpost_raft::{Identity, NewestState};
use sternpost_storage::LogMark;

/// The members of a cluster with their IDs.
pub type Members = Vec<(u64, MemberRecord)>;

/// A state from which a cluster can be recovered.
pub struct Candidate {
    /// The path or the URL, with the other directories that contribute.
    pub name: String,
    pub base: Base,
    /// The directories whose logs continue the base. The first one has the last entry.
    pub logs: Vec<usize>,
    /// The entries that these logs add to a snapshot or to backups. `history` lacks them, because
    /// only a restore can apply them.
    pub tail: Option<Tail>,
    pub condition: Condition,
    pub history: DataCopy,
    /// Empty for backups.
    pub members: Members,
    /// The member whose log has led to the state; 0 if there is none.
    pub member_id: u64,
}

/// The data that the logs continue. Each number is a position in [`super::Sources`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Base {
    /// None: the logs begin with the cluster's first entry.
    Empty,
    /// The store of a directory.
    Store(usize),
    File(usize),
    /// The candidate's timeline in a backup location.
    Backups(usize),
}

/// Some consecutive log entries.
#[derive(Clone, Copy, Debug)]
pub struct Tail {
    /// The entry before the first one.
    pub after: LogMark,
    pub end: LogMark,
}

/// What a candidate consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// One directory, on which its member can start.
    Intact,
    /// One directory without damage, on which its member doesn't simply start.
    Marked,
    /// The intact parts of one directory.
    Damaged,
    /// Parts of several directories.
    Combined,
    Snapshot,
    Backups,
}

impl Candidate {
    /// A candidate without logs and members.
    pub fn new(name: String, base: Base, condition: Condition, history: DataCopy) -> Self {
        Self {
            name,
            base,
            logs: Vec::new(),
            tail: None,
            condition,
            history,
            members: Members::new(),
            member_id: 0,
        }
    }

    /// The state that the log of `owner` has led to. This closes the store.
    pub fn of_state(
        name: String,
        base: Base,
        condition: Condition,
        state: NewestState,
        owner: Identity,
    ) -> Self {
        let view = &state.view;
        let members = Members::from_iter(view.members().iter().map(|it| (it.0.0, it.1.clone())));
        let voters = members.iter().filter(|it| !it.1.is_learner).map(|it| it.0);
        let history = DataCopy {
            cluster_id: owner.cluster_id,
            lineage: lineage::of(view.lineage(), owner.cluster_id),
            term: view.applied().map(|it| it.term),
            last: view.point(),
            // The entries of the only voter are committed once they are logged.
            committed: if voters.eq([owner.member_id]) {
                view.point()
            } else {
                state.committed
            },
            points: if view.digest_is_comparable() {
                state.points
            } else {
                Vec::new()
            },
            entries: state.entries,
            compacted: view.compact_revision(),
            is_unused: view.is_new_cluster(),
            terms: view.term_history(),
            ..DataCopy::default()
        };
        Self {
            members,
            member_id: owner.member_id,
            ..Self::new(name, base, condition, history)
        }
    }

    /// The last state of a timeline; `None` if the timeline restores nothing.
    pub fn of_backups(
        url: &str,
        location: usize,
        backups: &Backups,
        timeline: &Timeline,
    ) -> anyhow::Result<Option<Self>> {
        let Some(last) = timeline.last_restorable() else {
            return Ok(None);
        };
        let terms = timeline.newest_history(&backups.repository, last);
        let history = DataCopy {
            cluster_id: u64::from_str_radix(&timeline.cluster, 16).unwrap_or(0),
            lineage: timeline.lineage.clone(),
            last: last.point(),
            committed: last.point(),
            named: timeline.names().map(|it| it.point()).collect(),
            terms: backups.runtime.block_on(terms)?,
            ..DataCopy::default()
        };
        let base = Base::Backups(location);
        Ok(Some(Self::new(
            url.to_owned(),
            base,
            Condition::Backups,
            history,
        )))
    }

    /// Whether its last revisions may not be committed, so that clients may have seen others.
    pub fn has_open_tail(&self) -> bool {
        self.tail.is_some() || self.history.committed.revision < self.history.last.revision
    }

    /// Whether it needs the store or the log of this directory.
    pub fn uses(&self, directory: usize) -> bool {
        self.base == Base::Store(directory) || self.logs.contains(&directory)
    }

    /// Whether a member can run on it.
    pub fn can_start(&self) -> bool {
        self.condition == Condition::Intact
    }

    /// Whether it is the state of this directory alone.
    pub fn is_own_of(&self, directory: usize) -> bool {
        let is_own = [Condition::Intact, Condition::Marked, Condition::Damaged];
        is_own.contains(&self.condition) && self.logs == [directory]
    }

    /// The members that vote.
    pub fn voters(&self) -> impl Iterator<Item = &(u64, MemberRecord)> {
        let members = self.members.iter();
        members.filter(|it| it.1.votes())
    }

    /// The record of the member whose log has led to the state.
    pub fn member(&self) -> Option<&MemberRecord> {
        let own = self.members.iter().find(|it| it.0 == self.member_id);
        own.map(|it| &it.1)
    }

    /// Its row in a comparison.
    pub fn row(&self, is_newest: bool) -> Vec<Field> {
        let history = &self.history;
        let state = match self.condition {
            Condition::Intact => "intact",
            Condition::Marked => "marked",
            Condition::Damaged => "damaged",
            Condition::Combined => "combined",
            Condition::Snapshot => "snapshot",
            Condition::Backups => "backups",
        };
        let timeline = history.timeline().to_string();
        vec![
            text_field("Source", "source", "source", self.name.clone()),
            text_field("State", "state", "state", state.to_owned()),
            id_field("Member", "member", self.member_id),
            text_field("Timeline", "timeline", "timeline", timeline),
            Field::number("Term", "term", "term", history.term.unwrap_or(0)),
            Field::number("Applied", "applied", "applied", history.last.index + 1),
            Field::number("Revision", "revision", "revision", history.last.revision),
            Field::number("Newest", "newest", "newest", is_newest),
        ]
    }
}

/// A number that people read in hexadecimal.
pub fn id_field(name: &'static str, key: &'static str, value: u64) -> Field {
    Field {
        display: format!("{value:x}"),
        ..Field::number(name, key, key, value)
    }
}
