//! Updates this member's role, its rate limits and the list of members to probe. Runs whenever the
//! members, the authentication state or the rules change.

use super::probe::Prober;
use std::sync::Arc;
use sternpost_raft::ChangeItem;
use sternpost_storage::StateChange;

/// Reacts to each such change, until the node stops.
pub async fn run(prober: Arc<Prober>) {
    let member = &prober.member;
    // Subscribe before reading the role, so that no change in between is missed.
    let mut changes = member.node.feed().changes();
    loop {
        prober.probe_soon();
        member.update_role();
        member.rates.update(member.node.reads());
        loop {
            match changes.next().await {
                None => return,
                Some(ChangeItem::Next(chunk)) if !chunk.changes.iter().any(is_relevant) => {}
                Some(ChangeItem::Next(_) | ChangeItem::Lagged) => break,
            }
        }
    }
}

fn is_relevant(change: &StateChange) -> bool {
    matches!(
        change,
        StateChange::Members | StateChange::Auth | StateChange::Limits
    )
}
