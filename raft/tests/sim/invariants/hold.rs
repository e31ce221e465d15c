//! No member is within its hold once a later term has a leader, and so before that term commits.

use super::{Checked, leaders::Leaders};
use sternpost_raft::RaftNode;

pub fn check(member: u64, node: &RaftNode, leaders: &Leaders) -> Checked {
    let (term, latest) = (node.term(), leaders.latest_term());
    if term < latest && node.is_within_hold(term) {
        return Err(format!(
            "member {member} is within its hold of term {term}, although term {latest} has a leader"
        ));
    }
    Ok(())
}
