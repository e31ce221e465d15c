//! Membership changes in a cluster that has etcd members (docs/adr/0035).
//!
//! etcd counts a change of voters once it is applied, and openraft once it is in the log. Mixing
//! the two rules can elect two leaders. So while a change may be uncommitted, a Sternpost member
//! needs majorities of both the old and the new voters: openraft sees a joint configuration.
//!
//! Only a further entry ends a joint configuration, and an etcd leader writes none. If the number of
//! old voters is even, a majority of the new ones may not be a majority of the old ones, and the
//! cluster would tolerate one failure less. So an even set gets an extra, *virtual voter*. It is no
//! process: each member casts that vote itself, once it has applied the change.

use super::node::{Membership, Node};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use sternpost_storage::{MemberId, ReadView};

/// The virtual voter's ID, which etcd reserves for "no member".
pub(crate) const VIRTUAL_VOTER: u64 = 0;

/// The content of the log entry for a ConfChange of etcd.
#[derive(Clone, Debug)]
pub struct EtcdChange {
    /// The membership that openraft uses.
    pub membership: Membership,
    /// etcd's ConfChange.
    pub encoded: Bytes,
    /// An index that was committed before this entry was written, at or after the previous change.
    pub after: u64,
}

/// The membership after the change that has resulted in `membership` is committed.
pub(crate) fn settled(membership: &Membership) -> Membership {
    let [old, new] = membership.get_joint_config().as_slice() else {
        return membership.clone();
    };
    let nodes = membership.nodes();
    let kept = nodes.filter(|(id, _)| new.contains(id) || !old.contains(id));
    let kept: BTreeMap<u64, Node> = kept.map(|(id, node)| (*id, node.clone())).collect();
    Membership::new(vec![new.clone()], kept).expect("the new voters keep their nodes")
}

/// The membership to use while the change from `last` to `next` may be uncommitted. The two differ
/// in at most one voter.
pub(crate) fn while_uncommitted(last: &Membership, next: Membership) -> Membership {
    let mut old: BTreeSet<u64> = last.voter_ids().collect();
    let new: BTreeSet<u64> = next.voter_ids().collect();
    let changed = old.symmetric_difference(&new).next().copied();
    let Some(changed) = changed.filter(|_| !old.is_empty()) else {
        return next;
    };
    let nodes = last.nodes().filter(|(id, _)| old.contains(id));
    let nodes = nodes.chain(next.nodes());
    let mut nodes: BTreeMap<u64, Node> = nodes.map(|(id, node)| (*id, node.clone())).collect();
    if old.len().is_multiple_of(2) {
        let verb = if new.contains(&changed) { '+' } else { '-' };
        let virtual_voter = Node {
            peer_urls: vec![format!("{verb}{changed:x}")],
            ..Node::default()
        };
        nodes.insert(VIRTUAL_VOTER, virtual_voter);
        old.insert(VIRTUAL_VOTER);
    }
    Membership::new(vec![old, new], nodes).expect("each voter has a node")
}

/// Whether `view` shows the change that a virtual voter waits for. Its `urls` name the change: `+`
/// or `-`, and the member's ID. A change can't be undone, because IDs are never reused.
pub(crate) fn is_change_applied(urls: &[String], view: &ReadView) -> bool {
    let Some((verb, id)) = urls.first().and_then(|url| url.split_at_checked(1)) else {
        return false;
    };
    let Ok(id) = u64::from_str_radix(id, 16).map(MemberId) else {
        return false;
    };
    let mut members = view.members().iter();
    view.is_removed_member(id)
        || verb == "+" && members.any(|(known, record)| *known == id && !record.is_learner)
}

#[cfg(test)]
mod tests;
