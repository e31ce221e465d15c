//! A compaction succeeds only if its revision is higher than that of every earlier compaction and
//! no higher than the newest revision. Any other compaction request must fail with the matching
//! etcd error.

use super::super::change_log::ChangeLog;
use super::super::operation::Refusal;
use super::super::operation::{Compaction, Outcome};
use super::acknowledged::Acknowledged;

/// All compaction requests of a run.
pub struct Compactions<'a> {
    all: &'a [Compaction],
    /// The newest revision. A compaction above it can't have succeeded.
    last: i64,
}

impl<'a> Compactions<'a> {
    /// Creates the list for a store with this history.
    #[must_use]
    pub fn new(all: &'a [Compaction], change_log: &ChangeLog) -> Self {
        Self {
            all,
            last: change_log.last(),
        }
    }

    /// Finds responses to compaction requests that a correct server could not have sent.
    #[must_use]
    pub fn check(&self, acknowledged: &Acknowledged) -> Vec<String> {
        let mut wrong = Vec::new();
        for one in self.all {
            let why = match &one.outcome {
                Outcome::Open => None,
                Outcome::Done(revision) if *revision < one.revision => Some("future revision"),
                Outcome::Done(_) if self.done(one.revision, one.call) => Some("compacted twice"),
                Outcome::Done(_) => None,
                Outcome::Refused(Refusal::Compacted) => {
                    let others = self.all.iter().filter(|other| !std::ptr::eq(*other, one));
                    let mut others = others.filter(|other| self.may_be_done(other, one.back));
                    let done = others.any(|other| other.revision >= one.revision);
                    (!done).then_some("no other request has compacted this revision")
                }
                Outcome::Refused(Refusal::Future) => {
                    let known = acknowledged.before(one.call) >= one.revision;
                    known.then_some("the revision existed before")
                }
                Outcome::Refused(Refusal::Unknown(_)) => Some("unexpected error"),
            };
            wrong.extend(why.map(|why| format!("{why}: {one:?}")));
        }
        wrong
    }

    /// Whether a compaction at `revision` or above had certainly succeeded before this time.
    #[must_use]
    pub fn done(&self, revision: i64, before: u64) -> bool {
        let done = self
            .all
            .iter()
            .filter(|one| matches!(one.outcome, Outcome::Done(_)));
        let mut earlier = done.filter(|one| one.back < before);
        earlier.any(|one| one.revision >= revision)
    }

    /// Whether a compaction at `revision` or above may have succeeded before this time. Requests
    /// without a response count, too.
    #[must_use]
    pub fn may_be(&self, revision: i64, before: u64) -> bool {
        let mut earlier = self.all.iter().filter(|one| self.may_be_done(one, before));
        earlier.any(|one| one.revision >= revision)
    }

    /// Whether a compaction at exactly `revision` may have succeeded before this time.
    #[must_use]
    pub fn may_be_at(&self, revision: i64, before: u64) -> bool {
        let mut earlier = self.all.iter().filter(|one| self.may_be_done(one, before));
        earlier.any(|one| one.revision == revision)
    }

    fn may_be_done(&self, one: &Compaction, before: u64) -> bool {
        let refused = matches!(one.outcome, Outcome::Refused(_));
        !refused && one.call < before && one.revision <= self.last
    }
}
