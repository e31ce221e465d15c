//! What the record of a member means.

use crate::internal::MemberRecord;

impl MemberRecord {
    /// Whether the member is a voter. One that is still joining counts as a learner.
    #[must_use]
    pub fn votes(&self) -> bool {
        !self.is_learner && !self.is_joining
    }
}
