//! Membership changes as etcd's ConfChange.

use super::members::MemberJson;
use anyhow::anyhow;
use bytes::Bytes;
use prost::Message as _;
use sternpost_proto::etcdlog::{ConfChange, ConfChangeType as Kind};
use sternpost_raft::MembershipChange;

/// Encodes a change under a new request ID.
pub(crate) fn encode(change: &MembershipChange) -> Bytes {
    let mut member = MemberJson::default();
    let kind;
    (kind, member.id) = match change {
        MembershipChange::Add {
            id,
            peer_urls,
            learners_max,
        } => {
            (member.peer_urls, member.is_learner) =
                (Some(peer_urls.clone()), learners_max.is_some());
            if member.is_learner {
                (Kind::ConfChangeAddLearnerNode, *id)
            } else {
                (Kind::ConfChangeAddNode, *id)
            }
        }
        MembershipChange::Promote { id } => {
            member.is_promote = true;
            (Kind::ConfChangeAddNode, *id)
        }
        MembershipChange::Remove { id } => (Kind::ConfChangeRemoveNode, *id),
        MembershipChange::Update { id, peer_urls } => {
            member.peer_urls = Some(peer_urls.clone());
            (Kind::ConfChangeUpdateNode, *id)
        }
    };
    let change = ConfChange {
        id: rand::random(),
        r#type: kind.into(),
        node_id: member.id,
        context: serde_json::to_vec(&member)
            .expect("a member is plain data")
            .into(),
    };
    change.encode_to_vec().into()
}

/// Decodes a change. `learners_max` is the value of `--max-learners`.
pub(crate) fn decode(encoded: &Bytes, learners_max: u64) -> anyhow::Result<MembershipChange> {
    let invalid = |why: &dyn std::fmt::Display| anyhow!("invalid membership change: {why}");
    let change = ConfChange::decode(encoded.clone()).map_err(|error| invalid(&error))?;
    let (id, kind) = (change.node_id, Kind::try_from(change.r#type));
    let kind = kind.map_err(|error| invalid(&error))?;
    if kind == Kind::ConfChangeRemoveNode {
        return Ok(MembershipChange::Remove { id });
    }
    let member: MemberJson = serde_json::from_slice(&change.context).map_err(|it| invalid(&it))?;
    if id == 0 || member.id != id {
        return Err(invalid(&"wrong member ID"));
    }
    let peer_urls = member.peer_urls.unwrap_or_default();
    Ok(match kind {
        Kind::ConfChangeUpdateNode => MembershipChange::Update { id, peer_urls },
        _ if member.is_promote => MembershipChange::Promote { id },
        _ => MembershipChange::Add {
            id,
            peer_urls,
            learners_max: (kind == Kind::ConfChangeAddLearnerNode).then_some(learners_max),
        },
    })
}
