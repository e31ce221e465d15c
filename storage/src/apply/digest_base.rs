//! Resets the state digest (a rolling checksum of all applied changes) to the same value on all
//! members, so that they can compare their digests.

use super::{Response, alarm};
use crate::{
    etcd_rules::EtcdMembers,
    event::StateChange,
    mvcc::{digest::DigestRecord, write_txn::WriteTxn},
    schema::meta::{self, TakeoverTerms},
};
use prost::Message as _;
use std::sync::Arc;

/// Sets the digest to a value that depends only on the entry's `index`, the current revision and
/// the compact revision. Also records `index` as the entry that set every password and enabled
/// authentication, because data migrated from etcd doesn't say which entries did that.
///
/// `etcd_term` is the last term of the etcd log from which the leader's data was migrated. All
/// members store the `etcd_term` of the first `DigestBase` entry, because that term identifies
/// which run of etcd wrote the data. They also store the `id` of its proposal.
pub(super) fn begin(txn: &mut WriteTxn<'_>, index: u64, id: u64, etcd_term: u64) -> Response {
    set_credential_indexes(txn, index);
    let revision = txn.revision();
    let writer = txn.writer();
    if std::mem::take(&mut writer.cluster.etcd_members) != EtcdMembers::None {
        writer.overlay.delete_meta(meta::ETCD_MEMBERS);
        alarm::set_lifted(writer, None);
        (writer.cluster.takeover_id, writer.has_unsaved_terms) = (id, true);
        // A stored entry may lack `etcd_term`.
        let takeover_terms = (etcd_term > 0).then_some(TakeoverTerms {
            committed_term: etcd_term,
            last_term: etcd_term,
        });
        writer.cluster.takeover_terms = takeover_terms;
        match takeover_terms {
            Some(log) => writer.overlay.put_meta(meta::TAKEOVER_TERMS, &log.encode()),
            None => writer.overlay.delete_meta(meta::TAKEOVER_TERMS),
        }
    }
    let compact_revision = writer.state.compact_revision;
    txn.digest(DigestRecord::Base {
        index,
        revision,
        compact_revision,
    });
    Response::Empty
}

/// Records `index` as the entry that set all passwords and enabled authentication.
fn set_credential_indexes(txn: &mut WriteTxn<'_>, index: u64) {
    txn.changed(StateChange::Auth);
    let writer = txn.writer();
    // There is nothing to update: an auth revision of 1 means that no user or role was ever
    // created.
    if writer.cluster.auth.status.revision <= 1 {
        return;
    }
    let auth = Arc::make_mut(&mut writer.cluster.auth);
    auth.status.enabled_index = index;
    let overlay = &mut writer.overlay;
    overlay.put_meta(meta::AUTH, &auth.status.encode_to_vec());
    let names: Vec<Arc<str>> = auth.users.keys().cloned().collect();
    for name in names {
        let Some(user) = auth.users.get_mut(&name) else {
            continue;
        };
        let user = Arc::make_mut(user);
        user.password_index = index;
        overlay.put_meta(&meta::user(&name), &user.encode_to_vec());
    }
}
