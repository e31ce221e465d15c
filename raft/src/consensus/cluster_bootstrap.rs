//! Bootstraps a new cluster, and starts the first election if there is one voter.

use super::term;
use crate::{
    apply::Raft,
    guard::Guard,
    types::{Bootstrap, Node, OpenError, membership::is_sole_voter},
};
use std::collections::BTreeMap;

/// Bootstraps the cluster on its first start. A sole voter also campaigns at once, since no other
/// member could become the leader. Nor could another member lift the refusal of an earlier run.
pub(crate) async fn begin(
    raft: &Raft,
    member: u64,
    bootstrap: &Bootstrap,
    guard: &Guard,
) -> Result<(), OpenError> {
    bootstrap_cluster(raft, bootstrap).await?;
    let refused = |error: &dyn std::fmt::Display| OpenError::Consensus(error.to_string());
    let sole = raft
        .with_raft_state(move |state| is_sole_voter(state.membership_state.effective(), member));
    if sole.await.map_err(|error| refused(&error))? {
        if let Some(refusal) = guard.permit.earlier_refusal() {
            return Err(OpenError::Identity(refusal.to_string()));
        }
        let raised = term::raise_if_restored(raft, guard).await;
        raised.ok_or_else(|| refused(&"the term can't be raised"))?;
        raft.trigger()
            .elect(false)
            .await
            .map_err(|error| refused(&error))?;
    }
    Ok(())
}

/// Bootstraps the cluster if it is new and this is its first start. Every initial member writes the
/// same first entry. If the process dies before it has written the entry, the next start tries
/// again.
async fn bootstrap_cluster(raft: &Raft, bootstrap: &Bootstrap) -> Result<(), OpenError> {
    let refused = |error: &dyn std::fmt::Display| {
        OpenError::Consensus(format!("can't bootstrap the cluster: {error}"))
    };
    if raft
        .is_initialized()
        .await
        .map_err(|error| refused(&error))?
    {
        return Ok(());
    }
    let Bootstrap::New { members, .. } = bootstrap else {
        return Ok(());
    };
    let members: BTreeMap<u64, Node> = members
        .iter()
        .map(|member| (member.id, Node::from(member.clone())))
        .collect();
    raft.initialize(members)
        .await
        .map_err(|error| refused(&error))
}
