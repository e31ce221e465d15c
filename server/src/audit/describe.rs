//! Describes requests for the audit log: keys, ranges, names and numbers, but never values.

use bytes::Bytes;
use prost::Message;
use serde_json::{Value, json};
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request};

/// Longer keys are truncated.
const KEY_BYTES_MAX: usize = 1 << 10;
/// Only the first operations of a transaction are listed.
const OPERATIONS_MAX: usize = 64;
/// Larger transactions are logged by size only. Decoding them a second time is too expensive:
/// they may hold a hundred thousand operations.
const TXN_BYTES_MAX: usize = 256 << 10;

/// Describes the request message of a call. Null if the method has no parameters worth logging, or
/// if the message can't be decoded (the call's status code shows that failure).
pub fn describe_request(method: &str, message: &Bytes) -> Value {
    let (_, name) = method.rsplit_once('/').unwrap_or(("", method));
    match name {
        "Range" | "RangeStream" => of(message, |range: pb::RangeRequest| {
            span(&range.key, &range.range_end)
        }),
        "Put" => of(message, |put: pb::PutRequest| of_put(&put)),
        "DeleteRange" => of(message, |delete: pb::DeleteRangeRequest| {
            span(&delete.key, &delete.range_end)
        }),
        "Txn" if message.len() > TXN_BYTES_MAX => json!({ "bytes": message.len() }),
        "Txn" => of(message, |txn: pb::TxnRequest| of_txn(&txn)),
        "Compact" => of(
            message,
            |compaction: pb::CompactionRequest| json!({ "revision": compaction.revision }),
        ),
        "LeaseGrant" => of(
            message,
            |lease: pb::LeaseGrantRequest| json!({ "lease": lease.id, "ttl": lease.ttl }),
        ),
        "LeaseRevoke" => of(
            message,
            |lease: pb::LeaseRevokeRequest| json!({ "lease": lease.id }),
        ),
        "LeaseTimeToLive" => of(
            message,
            |lease: pb::LeaseTimeToLiveRequest| json!({ "lease": lease.id, "keys": lease.keys }),
        ),
        "Alarm" => of(
            message,
            |alarm: pb::AlarmRequest| json!({ "action": alarm.action().as_str_name(), "alarm": alarm.alarm().as_str_name() }),
        ),
        "MoveLeader" => of(
            message,
            |to: pb::MoveLeaderRequest| json!({ "member": format!("{:x}", to.target_id) }),
        ),
        _ if method.starts_with("/etcdserverpb.Cluster/") => of_members(name, message),
        _ if method.starts_with("/etcdserverpb.Auth/") => of_users(name, message),
        _ => Value::Null,
    }
}

/// Whether all operations of both branches are ranges, so that the transaction needs no raft log
/// entry. As in etcd, a transaction that contains a nested transaction counts as a write.
pub fn is_read_only(txn: &pb::TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    operations.all(|operation| matches!(operation.request, Some(Request::RequestRange(_))))
}

/// Describes the creation of a watch.
pub fn describe_watch(create: &pb::WatchCreateRequest) -> Value {
    let mut what = span(&create.key, &create.range_end);
    what["revision"] = create.start_revision.into();
    what
}

fn of<M: Message + Default>(message: &Bytes, describe: impl FnOnce(M) -> Value) -> Value {
    M::decode(message.clone()).map_or(Value::Null, describe)
}

/// A key as text. Unprintable bytes are escaped as `\x00`.
fn text(key: &[u8]) -> String {
    let shown = &key[..key.len().min(KEY_BYTES_MAX)];
    let rest = if shown.len() < key.len() { "..." } else { "" };
    format!("{}{rest}", shown.escape_ascii())
}

fn span(key: &[u8], range_end: &[u8]) -> Value {
    match range_end {
        [] => json!({ "key": text(key) }),
        end => json!({ "key": text(key), "range_end": text(end) }),
    }
}

fn of_put(put: &pb::PutRequest) -> Value {
    match put.lease {
        0 => json!({ "key": text(&put.key) }),
        lease => json!({ "key": text(&put.key), "lease": lease }),
    }
}

/// Lists the operations of both branches; nested transactions follow their parents.
fn of_txn(txn: &pb::TxnRequest) -> Value {
    let (mut operations, mut open, mut all) = (Vec::new(), vec![txn], 0);
    let mut next = 0;
    while let Some(txn) = open.get(next).copied() {
        next += 1;
        for operation in txn.success.iter().chain(&txn.failure) {
            let (kind, what) = match &operation.request {
                Some(Request::RequestRange(range)) => ("range", span(&range.key, &range.range_end)),
                Some(Request::RequestPut(put)) => ("put", of_put(put)),
                Some(Request::RequestDeleteRange(delete)) => {
                    ("delete", span(&delete.key, &delete.range_end))
                }
                Some(Request::RequestTxn(nested)) => {
                    open.push(nested);
                    continue;
                }
                None => continue,
            };
            all += 1;
            if operations.len() < OPERATIONS_MAX {
                operations.push(json!({ kind: what }));
            }
        }
    }
    json!({ "operations": all, "first": operations })
}

fn of_members(name: &str, message: &Bytes) -> Value {
    match name {
        "MemberAdd" => of(
            message,
            |add: pb::MemberAddRequest| json!({ "peer_urls": add.peer_ur_ls, "learner": add.is_learner }),
        ),
        "MemberUpdate" => of(
            message,
            |update: pb::MemberUpdateRequest| json!({ "member": format!("{:x}", update.id), "peer_urls": update.peer_ur_ls }),
        ),
        "MemberRemove" | "MemberPromote" => of(
            message,
            |one: pb::MemberRemoveRequest| json!({ "member": format!("{:x}", one.id) }),
        ),
        _ => Value::Null,
    }
}

fn of_users(name: &str, message: &Bytes) -> Value {
    match name {
        // All these messages have the user name as their first field, so one type decodes them all.
        "Authenticate" | "UserAdd" | "UserGet" | "UserDelete" | "UserChangePassword" => of(
            message,
            |user: pb::AuthUserGetRequest| json!({ "user": user.name }),
        ),
        "UserGrantRole" | "UserRevokeRole" => of(
            message,
            |grant: pb::AuthUserGrantRoleRequest| json!({ "user": grant.user, "role": grant.role }),
        ),
        "RoleAdd" | "RoleGet" | "RoleDelete" => of(
            message,
            |role: pb::AuthRoleGetRequest| json!({ "role": role.role }),
        ),
        "RoleGrantPermission" => of(message, |grant: pb::AuthRoleGrantPermissionRequest| {
            let permission = grant.perm.unwrap_or_default();
            let mut what = span(&permission.key, &permission.range_end);
            what["role"] = grant.name.into();
            what["permission"] = permission.perm_type().as_str_name().into();
            what
        }),
        "RoleRevokePermission" => of(message, |revoke: pb::AuthRoleRevokePermissionRequest| {
            let mut what = span(&revoke.key, &revoke.range_end);
            what["role"] = revoke.role.into();
            what
        }),
        _ => Value::Null,
    }
}
