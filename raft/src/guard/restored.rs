//! Keeps a member from before a restore from undoing it (docs/adr/0047).
//!
//! Two restores of one snapshot with the same flags give the same IDs, and the same first state. A
//! host that has missed the second restore has a longer log, and would win the election. But the
//! terms of a restored cluster come from the clock, so they show that its log is from before.

use super::Guard;
use crate::types::clock_term;
use sternpost_proto::internal::{LogId, MembersResponse, TermSpan};

impl Guard {
    /// If this member was restored and has not served since, the term of that time.
    pub(crate) fn restored_term(&self) -> Option<u64> {
        let view = self.parts.reads.view();
        let own = view.lineage().first().filter(|_| view.is_new_cluster())?;
        let unix_millis = u64::try_from(own.began_unix_millis).ok()?;
        (unix_millis > 0).then(|| clock_term::at(unix_millis))
    }

    /// Whether the answer is from a cluster with another log, which doesn't list this member, and was
    /// restored after this member's own restore and its last election.
    pub fn is_replaced_by(&self, answer: &MembersResponse) -> bool {
        let (identity, own) = (self.parts.identity, self.history());
        let mut listed = answer.members.iter().filter_map(|it| it.node.as_ref());
        let is_listed = answer.cluster_id == identity.cluster_id
            && listed.any(|it| it.id == identity.member_id);
        let Some(last) = self.parts.log.marks().last.filter(|_| !is_listed) else {
            return false;
        };
        let since = self.restored_term().unwrap_or(clock_term::MIN);
        let theirs = answer.history.as_ref().map_or(&[][..], |it| &it.applied);
        // A forced cluster continues the log, and tells this member that it is removed.
        let is_shared = |span: &TermSpan| {
            let mut known = own.applied.iter().chain(&own.logged);
            span.id != 0 && known.any(|it| (it.term, it.id) == (span.term, span.id))
        };
        let first = theirs.iter().find(|it| it.term > clock_term::MIN);
        !theirs.iter().any(is_shared)
            && first.is_some_and(|it| it.term > since.max(last.leader_id.term))
    }

    /// Whether the last leader of a log was elected before this member was restored. The restored
    /// state itself has term 1.
    pub(super) fn predates_restore(&self, last: Option<&LogId>) -> bool {
        let terms = last.zip(self.restored_term());
        terms.is_some_and(|(last, restored)| (2..restored).contains(&last.term))
    }
}
