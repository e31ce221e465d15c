//! etcd's database schema: the names of the buckets, and the rows of the small buckets.

use crate::names;
use anyhow::anyhow;
use bytes::Bytes;
use prost::Message;
use serde_json::json;
use sternpost_config::version::{CLUSTER_VERSION, major_minor};
use sternpost_proto::{
    authpb,
    internal::{RoleRecord, SnapshotOrigin, UserRecord},
    sternpostpb::LimitRules,
};
use sternpost_storage::{EtcdMembers, LeaseId, LeaseInfo, MemberId, ReadView};

/// The history: one row for each change of a key, in revision order.
pub const KEY: &str = "key";
/// Leases by ID.
pub const LEASE: &str = "lease";
/// Active alarms. Each alarm is encoded in its row key; the values are empty.
pub const ALARM: &str = "alarm";
/// Whether authentication is on, and the auth revision.
pub const AUTH: &str = "auth";
/// Roles by name.
pub const AUTH_ROLES: &str = "authRoles";
/// Users by name.
pub const AUTH_USERS: &str = "authUsers";
/// The progress of compactions and of the raft log.
pub const META: &str = "meta";
/// The cluster version, and the state of a downgrade.
pub const CLUSTER: &str = "cluster";
const MEMBERS: &str = "members";
const MEMBERS_REMOVED: &str = "members_removed";

/// Key in [`CLUSTER`]: the cluster version.
pub const CLUSTER_VERSION_KEY: &str = "clusterVersion";
/// Key in [`AUTH`]: whether authentication is on.
pub const AUTH_ENABLED: &str = "authEnabled";
/// Key in [`AUTH`]: the auth revision.
pub const AUTH_REVISION: &str = "authRevision";
/// Key in [`META`]: the revision up to which obsolete rows have been removed.
pub const FINISHED_COMPACTION: &str = "finishedCompactRev";
/// Key in [`META`]: the revision up to which obsolete rows are to be removed.
pub const SCHEDULED_COMPACTION: &str = "scheduledCompactRev";
/// Key in [`META`]: the version of the database schema.
pub const STORAGE_VERSION: &str = "storageVersion";
/// Key in [`META`]: the rules of `sternpost limit`, if there are any. etcd ignores the row.
pub const LIMITS: &str = "sternpostLimits";

/// The key and the value of a row.
pub type Row = (Vec<u8>, Vec<u8>);

/// A bucket and its rows, in order.
pub type Bucket = (&'static str, Vec<Row>);

/// Who a file is written for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// A restore, which begins a new raft log.
    Restore,
    /// The same from a backup, which only Sternpost restores.
    Backup,
    /// An etcd member, which continues with this cluster's raft log.
    EtcdMember,
}

/// A lease in etcd's format.
#[derive(Clone, PartialEq, Message)]
pub struct StoredLease {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl_secs: i64,
    /// The remaining TTL in seconds at the last checkpoint; 0 if there was no checkpoint.
    #[prost(int64, tag = "3")]
    remaining_secs: i64,
}

/// A user in etcd's format, whose roles need not be UTF-8.
#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct StoredUser {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) password: Bytes,
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub(super) roles: Vec<Vec<u8>>,
    #[prost(message, optional, tag = "4")]
    pub(super) options: Option<authpb::UserAddOptions>,
}

impl From<StoredLease> for LeaseInfo {
    fn from(stored: StoredLease) -> Self {
        Self {
            id: LeaseId(stored.id),
            ttl_secs: stored.ttl_secs,
            remaining_secs: stored.remaining_secs,
            granted_index: 0,
        }
    }
}

/// Gives the bytes of the name of a user or role.
type Spell = fn(&str) -> Vec<u8>;

/// The version of etcd that a file is written for: the target of a downgrade, or the cluster's
/// version while it may have etcd members.
pub fn etcd_version(view: &ReadView) -> Option<&str> {
    view.downgrade_target().or(match view.etcd_members() {
        EtcdMembers::None => Some(CLUSTER_VERSION),
        EtcdMembers::Ignored | EtcdMembers::Followed => view.cluster_version(),
    })
}

fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    items.sort_unstable();
    items
}

/// The buckets that come before the history in a file.
pub fn buckets_before(view: &ReadView) -> [Bucket; 5] {
    let auth = view.auth();
    // etcd 3.7 can't read a user with a role that is not UTF-8.
    let spell: Spell = if etcd_version(view).and_then(major_minor) < Some((3, 7)) {
        names::to_etcd
    } else {
        |name| name.into()
    };
    // The cluster version follows the target of a downgrade only after a moment.
    let version = view.downgrade_target().or(view.cluster_version());
    let version = version.map(|version| {
        let row = (CLUSTER_VERSION_KEY, version.as_bytes().to_vec());
        named(row)
    });
    [
        (ALARM, alarms(view)),
        (
            AUTH,
            vec![
                named((AUTH_ENABLED, vec![u8::from(auth.is_enabled())])),
                named((AUTH_REVISION, auth.revision().to_be_bytes().to_vec())),
            ],
        ),
        (AUTH_ROLES, sorted(auth.roles().map(|it| role(it, spell)))),
        (AUTH_USERS, sorted(auth.users().map(|it| user(it, spell)))),
        (CLUSTER, version.into_iter().collect()),
    ]
}

/// The buckets that come after the history, except for the lease bucket, whose rows come from
/// [`leases`].
pub fn buckets_after(view: &ReadView, reader: Reader) -> [Bucket; 3] {
    let members = sorted(view.members().iter().map(member));
    let removed = sorted(
        view.removed_members()
            .map(|id| (hex(id), b"removed".to_vec())),
    );
    [
        (MEMBERS, members),
        (MEMBERS_REMOVED, removed),
        (META, meta(view, reader)),
    ]
}

/// The rows of [`LEASE`]. etcd sorts the IDs as unsigned numbers.
///
/// Only backups have the checkpoints. By default, etcd never clears one, and would renew the lease only to
/// the time that was left.
pub fn leases(mut leases: Vec<LeaseInfo>, reader: Reader) -> impl Iterator<Item = Row> {
    leases.sort_unstable_by_key(|lease| lease.id.0 as u64);
    leases.into_iter().map(move |lease| {
        let stored = StoredLease {
            id: lease.id.0,
            ttl_secs: lease.ttl_secs,
            remaining_secs: match reader {
                Reader::Backup => lease.remaining_secs,
                Reader::Restore | Reader::EtcdMember => 0,
            },
        };
        (lease.id.0.to_be_bytes().to_vec(), stored.encode_to_vec())
    })
}

fn named((name, value): (&str, Vec<u8>)) -> Row {
    (name.as_bytes().to_vec(), value)
}

fn alarms(view: &ReadView) -> Vec<Row> {
    sorted(
        view.alarms()
            .iter()
            .map(|it| (it.encode_to_vec(), Vec::new())),
    )
}

fn role((name, record): (&str, &RoleRecord), spell: Spell) -> Row {
    let role = authpb::Role {
        name: spell(name).into(),
        key_permission: record.permissions.clone(),
    };
    (spell(name), role.encode_to_vec())
}

fn user((name, record): (&str, &UserRecord), spell: Spell) -> Row {
    let no_password = record.no_password;
    let user = StoredUser {
        name: spell(name),
        password: record.password_hash.clone(),
        roles: sorted(record.roles.iter().map(|role| spell(role))),
        options: Some(authpb::UserAddOptions { no_password }),
    };
    (spell(name), user.encode_to_vec())
}

/// A row of [`AUTH_ROLES`] or [`AUTH_USERS`], with the names as etcd 3.5 and 3.6 spell them.
pub(super) fn respelled(bucket: &str, key: &[u8], value: &[u8]) -> anyhow::Result<Row> {
    let spell = |name: &[u8]| str::from_utf8(name).map_or_else(|_| name.to_vec(), names::to_etcd);
    let damaged = |error| anyhow!("a row of {bucket} is damaged: {error}");
    let value = if bucket == AUTH_ROLES {
        let mut role = authpb::Role::decode(value).map_err(damaged)?;
        role.name = spell(&role.name).into();
        role.encode_to_vec()
    } else {
        let mut user = StoredUser::decode(value).map_err(damaged)?;
        user.name = spell(&user.name);
        user.roles = sorted(user.roles.iter().map(|role| spell(role)));
        user.encode_to_vec()
    };
    Ok((spell(key), value))
}

fn member((id, record): &(MemberId, sternpost_proto::internal::MemberRecord)) -> Row {
    let mut member = json!({ "id": id.0, "peerURLs": record.peer_urls });
    if !record.votes() {
        member["isLearner"] = json!(true);
    }
    if !record.name.is_empty() {
        member["name"] = json!(record.name);
    }
    if !record.client_urls.is_empty() {
        member["clientURLs"] = json!(record.client_urls);
    }
    (hex(*id), member.to_string().into_bytes())
}

fn hex(id: MemberId) -> Vec<u8> {
    format!("{:x}", id.0).into_bytes()
}

fn meta(view: &ReadView, reader: Reader) -> Vec<Row> {
    let votes = |wanted: bool| -> Vec<u64> {
        let members = view.members().iter();
        let members = members.filter(|(_, m)| wanted == m.votes());
        members.map(|(id, _)| id.0).collect()
    };
    let mut members = json!({ "voters": votes(true), "auto_leave": false });
    let learners = votes(false);
    if !learners.is_empty() {
        members["learners"] = json!(learners);
    }
    let applied = view.applied().unwrap_or_default();
    let compaction = |name, revision: i64| {
        let mut value = revision.to_be_bytes().to_vec();
        value.push(b'_');
        value.extend_from_slice(&[0; 8]);
        (revision >= 0).then(|| named((name, value)))
    };
    let index = match reader {
        // etcd counts log entries from 1, Sternpost from 0.
        Reader::Restore | Reader::Backup => applied.index + 1,
        // A log that began in etcd has etcd's indexes.
        Reader::EtcdMember => applied.index,
    };
    // etcd 3.5 has no storage version.
    let version = etcd_version(view).filter(|it| major_minor(it) > Some((3, 5)));
    let rules = view.limits().rules().to_vec();
    let rows = [
        Some(named(("confState", members.to_string().into_bytes()))),
        Some(named(("consistent_index", index.to_be_bytes().to_vec()))),
        compaction(FINISHED_COMPACTION, view.finished_compaction()),
        compaction(SCHEDULED_COMPACTION, view.compact_revision()),
        (!rules.is_empty()).then(|| named((LIMITS, LimitRules { rules }.encode_to_vec()))),
        Some(named((ORIGIN, origin_row(view)))),
        version.map(|version| named((STORAGE_VERSION, version.into()))),
        Some(named(("term", applied.term.to_be_bytes().to_vec()))),
    ];
    rows.into_iter().flatten().collect()
}

/// The key of the row in the bucket `meta` that names the timeline.
pub const ORIGIN: &str = "sternpostOrigin";

/// The value of that row for a snapshot of `view`.
fn origin_row(view: &ReadView) -> Vec<u8> {
    let applied = view.applied().unwrap_or_default();
    let origin = SnapshotOrigin {
        lineage: view.lineage().to_vec(),
        term: applied.term,
        index: applied.index,
        revision: view.revision(),
        digest: view.state_digest(),
        history: Some(view.term_history()),
        feature_level: view.feature_level(),
    };
    origin.encode_to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_backup_has_the_checkpoint_of_a_lease() {
        let lease = LeaseInfo {
            id: LeaseId(7),
            ttl_secs: 360,
            remaining_secs: 60,
            granted_index: 1,
        };
        for (reader, remaining_secs) in [(Reader::Restore, 0), (Reader::Backup, 60)] {
            let (_, row) = leases(vec![lease], reader).next().unwrap();
            let stored = StoredLease::decode(&*row).unwrap();
            assert_eq!(
                (stored.ttl_secs, stored.remaining_secs),
                (360, remaining_secs)
            );
        }
    }

    #[test]
    fn escaped_names_get_their_bytes_back() {
        let (name, record) = (names::from_etcd(b"b\xe4r"), RoleRecord::default());
        let of_user = UserRecord {
            roles: vec!["c".to_owned(), name.clone()],
            ..UserRecord::default()
        };
        let rows = |spell: Spell| {
            [
                (AUTH_ROLES, role((&name, &record), spell)),
                (AUTH_USERS, user((&name, &of_user), spell)),
            ]
        };
        let converted = rows(|name| name.into())
            .map(|(bucket, (key, value))| (bucket, respelled(bucket, &key, &value).unwrap()));
        assert_eq!(converted, rows(names::to_etcd));
    }
}
