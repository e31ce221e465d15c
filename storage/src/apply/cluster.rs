//! Applies changes to the membership, member attributes and the cluster version.

use super::Response;
use crate::{
    cluster,
    error::Fault,
    etcd_rules::EtcdMembers,
    event::StateChange,
    failpoint,
    ids::{LogMark, MemberId},
    mvcc::{digest::DigestRecord, write_txn::WriteTxn},
    schema::meta,
};
use bytes::Bytes;
use prost::Message as _;
use std::sync::Arc;
use sternpost_proto::internal::{
    ClusterVersion, Downgrade, MemberAttributes, MemberRecord, StoredMembership,
};

/// Applies a new membership and stores its bytes unchanged. Deletes the
/// attributes of removed members, but records their IDs, which must never be
/// reused.
pub(super) fn membership(
    txn: &mut WriteTxn<'_>,
    mark: LogMark,
    bytes: &Bytes,
) -> Result<Response, Fault> {
    failpoint!("beforeApplyOneConfChange");
    let stored = StoredMembership::decode(bytes.clone()).map_err(|error| Fault::Entry {
        index: mark.index,
        detail: format!("membership: {error}"),
    })?;
    let writer = txn.writer();
    writer.overlay.put_meta(meta::MEMBERSHIP, bytes);
    let known = cluster::members(&stored, &writer.cluster.attributes);
    let is_member = |id: &MemberId| known.iter().any(|(known, _)| known == id);
    let removed_ids: Vec<MemberId> = writer
        .cluster
        .members
        .iter()
        .map(|(id, _)| *id)
        .filter(|id| !is_member(id))
        .collect();
    for id in removed_ids {
        if writer.cluster.attributes.contains_key(&id) {
            Arc::make_mut(&mut writer.cluster.attributes).remove(&id);
            writer.overlay.delete_meta(&meta::attributes(id));
        }
        Arc::make_mut(&mut writer.cluster.removed).insert(id);
        writer.overlay.put_meta(&meta::removed(id), &[]);
    }
    writer.cluster.members = Arc::new(known);
    // Copy the bytes, because a clone would keep the entry's whole buffer alive.
    writer.cluster.membership = Some(Bytes::copy_from_slice(bytes));
    txn.digest(DigestRecord::Membership(&cluster::without_names(stored)));
    txn.changed(StateChange::Members);
    failpoint!("afterApplyOneConfChange");
    Ok(Response::Empty)
}

/// Stores the attributes that a member has published. Has no effect if that member is not currently
/// in the cluster.
pub(super) fn attributes(txn: &mut WriteTxn<'_>, published: &MemberAttributes) -> Response {
    let id = MemberId(published.member_id);
    let writer = txn.writer();
    if published.begins_etcd_rules && writer.cluster.etcd_members == EtcdMembers::Ignored {
        writer.cluster.etcd_members = EtcdMembers::Followed;
        writer
            .overlay
            .put_meta(meta::ETCD_MEMBERS, EtcdMembers::FOLLOWED_ROW);
    }
    let Some(at) = writer
        .cluster
        .members
        .iter()
        .position(|(member, _)| *member == id)
    else {
        return Response::Empty;
    };
    crate::lineage::propose(writer, &published.lineage);
    let own = MemberRecord {
        name: published.name.clone(),
        client_urls: published.client_urls.clone(),
        ..MemberRecord::default()
    };
    let row = own.encode_to_vec();
    writer.overlay.put_meta(&meta::attributes(id), &row);
    let record = &mut Arc::make_mut(&mut writer.cluster.members)[at].1;
    record.name.clone_from(&own.name);
    record.client_urls.clone_from(&own.client_urls);
    Arc::make_mut(&mut writer.cluster.attributes).insert(id, own);
    txn.digest(DigestRecord::Attributes {
        member: id,
        record: &row,
    });
    txn.changed(StateChange::Members);
    Response::Empty
}

/// Sets the cluster version, which is a version that all members support.
pub(super) fn version(txn: &mut WriteTxn<'_>, request: &ClusterVersion) -> Response {
    let writer = txn.writer();
    writer
        .overlay
        .put_meta(meta::CLUSTER_VERSION, request.version.as_bytes());
    writer.cluster.version = Some(request.version.as_str().into());
    txn.digest(DigestRecord::ClusterVersion(&request.version));
    txn.changed(StateChange::Members);
    Response::Empty
}

/// Starts or ends a downgrade.
pub(super) fn downgrade(txn: &mut WriteTxn<'_>, request: &Downgrade) -> Response {
    let target = request.target_version.as_str();
    let writer = txn.writer();
    if target.is_empty() {
        writer.overlay.delete_meta(meta::DOWNGRADE);
    } else {
        let row = target.as_bytes();
        writer.overlay.put_meta(meta::DOWNGRADE, row);
    }
    writer.cluster.downgrade = (!target.is_empty()).then(|| target.into());
    txn.digest(DigestRecord::Downgrade(target));
    txn.changed(StateChange::Members);
    Response::Empty
}

/// Raises the cluster's feature level to `level`, unless it is that high already.
pub(super) fn raise_feature_level(txn: &mut WriteTxn<'_>, level: u32) {
    let writer = txn.writer();
    if level <= writer.cluster.feature_level() {
        return;
    }
    writer
        .overlay
        .put_meta(meta::FEATURE_LEVEL, &level.to_be_bytes());
    writer.cluster.raised_level = Some(level);
    txn.digest(DigestRecord::FeatureLevel(level));
    txn.changed(StateChange::Members);
}
