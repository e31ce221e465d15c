//! Queries on memberships: voters, learners and removed members.

use super::{node::Membership, raft::StoredMembership};
use std::collections::BTreeSet;
use sternpost_storage::{MemberId, ReadHandle};

/// Whether a member has been permanently removed from the cluster, according to the applied state.
pub(crate) fn is_removed(reads: &ReadHandle, member: u64) -> bool {
    reads.view().is_removed_member(MemberId(member))
}

/// The set of voters that a joint configuration is changing to. `None` if the configuration is not
/// joint.
pub(crate) fn joint_target(membership: &StoredMembership) -> Option<BTreeSet<u64>> {
    match membership.membership().get_joint_config().as_slice() {
        [_, .., target] => Some(target.clone()),
        _ => None,
    }
}

/// Whether `member` is the only voter.
pub(crate) fn is_sole_voter(membership: &StoredMembership, member: u64) -> bool {
    let mut voters = membership.membership().voter_ids();
    voters.next() == Some(member) && voters.next().is_none()
}

/// Whether there is more than one member, learners included.
pub(crate) fn has_others(membership: &Membership) -> bool {
    membership.nodes().nth(1).is_some()
}

/// Whether `member` is the only member, learners included.
pub(crate) fn is_only_member(membership: &StoredMembership, member: u64) -> bool {
    is_sole_voter(membership, member) && !has_others(membership.membership())
}

/// Whether `member` is a learner, which can't vote until an operator promotes it. A member that was
/// added as a voter doesn't count as a learner, even while it is still catching up and has no vote
/// yet.
pub(crate) fn is_learner(membership: &StoredMembership, member: u64) -> bool {
    let membership = membership.membership();
    let joining = membership
        .get_node(&member)
        .is_some_and(|node| node.joining);
    !joining
        && membership
            .non_write_voter_ids()
            .any(|learner| learner == member)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Node;
    use std::collections::BTreeMap;

    /// A learner can apply and acknowledge a write before the leader has applied it. If the leader
    /// skipped the read barrier (the read index step) because it is the only voter, a read could
    /// miss that write. So the leader may skip the barrier only if there are no learners either.
    #[test]
    fn a_sole_voter_with_a_learner_is_not_the_only_member() {
        let with = |nodes: &[u64]| {
            let nodes = nodes.iter().map(|id| (*id, Node::default()));
            let nodes: BTreeMap<u64, Node> = nodes.collect();
            let membership = Membership::new(vec![BTreeSet::from([1])], nodes).unwrap();
            StoredMembership::new(None, membership)
        };
        let (alone, with_learner) = (with(&[1]), with(&[1, 2]));
        assert!(is_only_member(&alone, 1) && !is_only_member(&alone, 2));
        assert!(is_sole_voter(&with_learner, 1) && !is_only_member(&with_learner, 1));
    }
}
