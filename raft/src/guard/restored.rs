//! Keeps a member from before a restore from undoing it (docs/adr/0047).
//!
//! Two restores of one snapshot with the same flags give the same IDs, and the same first state. A
//! host that has missed the second restore has a longer log, and would win the election. But the
//! terms of a restored cluster come from the clock, so they show that its log is from before.

use super::Guard;
use crate::types::clock_term;
use sternpost_proto::internal::{LogId, MembersResponse};

impl Guard {
    /// If this member was restored and has not served since, the term of that time.
    pub(crate) fn restored_term(&self) -> Option<u64> {
        let view = self.parts.reads.view();
        let own = view.lineage().first().filter(|_| view.is_new_cluster())?;
        let unix_millis = u64::try_from(own.began_unix_millis).ok()?;
        (unix_millis > 0).then(|| clock_term::at(unix_millis))
    }

    /// Whether the answer is from a cluster without this member, whose log began with a restore after
    /// this member's last leader was elected.
    pub fn is_replaced_by(&self, answer: &MembersResponse) -> bool {
        let own = self.parts.identity;
        let mut listed = answer.members.iter().filter_map(|it| it.node.as_ref());
        let is_listed =
            answer.cluster_id == own.cluster_id && listed.any(|it| it.id == own.member_id);
        let terms = answer.history.iter().flat_map(|it| &it.applied);
        let first = terms.map(|it| it.term).find(|term| *term > 1);
        let last = self.parts.log.marks().last.map(|it| it.leader_id.term);
        let is_later = |(first, last): (u64, u64)| first > last.max(clock_term::MIN);
        !is_listed && first.zip(last).is_some_and(is_later)
    }

    /// Whether the last leader of a log was elected before this member was restored. The restored
    /// state itself has term 1.
    pub(super) fn predates_restore(&self, last: Option<&LogId>) -> bool {
        let terms = last.zip(self.restored_term());
        terms.is_some_and(|(last, restored)| (2..restored).contains(&last.term))
    }
}
