//! Describes requests for the audit log: keys, ranges, names and numbers, but never values.

use bytes::Bytes;
use prost::Message;
use serde_json::{Value, json};
use sternpost_inspect::{rules::kind_name, traffic::request_key};
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request};
use sternpost_proto::sternpostpb::{
    BrowseRequest, ChangeLimitsRequest, HistoryRequest, LimitRule, SearchRequest,
};
use sternpost_proto::{
    decode_txn, decoded_txn_bytes, delimited_fields,
    v3electionpb::ResignRequest,
    v3lockpb::{LockRequest, UnlockRequest},
};

/// Longer keys and names are truncated.
const KEY_BYTES_MAX: usize = 1 << 10;
/// At most this many operations of a transaction are listed, starting with the first. That is both
/// branches at the default of `--max-txn-ops`.
const OPERATIONS_MAX: usize = 256;
/// The list also ends once its keys have this size.
const LISTED_BYTES_MAX: usize = 64 << 10;
/// A request that is larger in decoded form, with thousands of operations, is logged by size only.
/// Decoding it again would block an RPC thread.
const DECODED_BYTES_MAX: usize = 512 << 10;

/// Describes the request message of a call. Returns JSON null if the method has no parameters worth
/// logging, or if the message can't be decoded. In the second case, the call's status code shows
/// the failure.
pub fn describe_request(method: &str, message: &Bytes) -> Value {
    let (_, name) = method.rsplit_once('/').unwrap_or(("", method));
    match name {
        "Range" | "RangeStream" => decode_with(message, |range: pb::RangeRequest| {
            span(&range.key, &range.range_end)
        }),
        "Put" => decode_with(message, |put: pb::PutRequest| describe_put(&put)),
        "DeleteRange" => decode_with(message, |delete: pb::DeleteRangeRequest| {
            span(&delete.key, &delete.range_end)
        }),
        "Txn" => decode_short_txn(message).map_or_else(
            || json!({ "bytes": message.len() }),
            |txn| describe_txn(&txn),
        ),
        "Compact" => decode_with(
            message,
            |compaction: pb::CompactionRequest| json!({ "revision": compaction.revision }),
        ),
        "LeaseGrant" => decode_with(
            message,
            |lease: pb::LeaseGrantRequest| json!({ "lease": lease.id, "ttl": lease.ttl }),
        ),
        "LeaseRevoke" => decode_with(
            message,
            |lease: pb::LeaseRevokeRequest| json!({ "lease": lease.id }),
        ),
        "LeaseTimeToLive" => decode_with(
            message,
            |lease: pb::LeaseTimeToLiveRequest| json!({ "lease": lease.id, "keys": lease.keys }),
        ),
        "Alarm" => decode_with(
            message,
            |alarm: pb::AlarmRequest| json!({ "action": alarm.action().as_str_name(), "alarm": alarm.alarm().as_str_name() }),
        ),
        "MoveLeader" => decode_with(
            message,
            |to: pb::MoveLeaderRequest| json!({ "member": format!("{:x}", to.target_id) }),
        ),
        _ if method.starts_with("/etcdserverpb.Cluster/") => describe_member_call(name, message),
        _ if method.starts_with("/etcdserverpb.Auth/") => describe_auth_call(name, message),
        _ if method.starts_with("/sternpostpb.Inspect/") => describe_inspect_call(name, message),
        _ => describe_lock_call(name, message),
    }
}

/// Describes a request of which only the beginning is left, by its first key.
pub fn describe_head(method: &str, head: &[u8]) -> Value {
    let (_, name) = method.rsplit_once('/').unwrap_or(("", method));
    request_key(name, head).map_or(Value::Null, |key| span(key, b""))
}

/// Decodes a transaction for a log or a trace. `None` if it is malformed or has too many operations.
pub fn decode_short_txn(message: &Bytes) -> Option<pb::TxnRequest> {
    let is_short = decoded_txn_bytes(message, DECODED_BYTES_MAX) <= DECODED_BYTES_MAX;
    is_short.then(|| decode_txn(message.clone()).ok())?
}

/// Describes the creation of a watch.
pub fn describe_watch(create: &pb::WatchCreateRequest) -> Value {
    let mut what = span(&create.key, &create.range_end);
    what["revision"] = create.start_revision.into();
    what
}

fn decode_with<M: Message + Default>(message: &Bytes, describe: impl FnOnce(M) -> Value) -> Value {
    M::decode(message.clone()).map_or(Value::Null, describe)
}

/// A key as text. Unprintable bytes are escaped as `\x00`.
fn text(key: &[u8]) -> String {
    let shown = &key[..key.len().min(KEY_BYTES_MAX)];
    let rest = if shown.len() < key.len() { "..." } else { "" };
    format!("{}{rest}", shown.escape_ascii())
}

/// A login needs no credentials, so anyone could fill the log with long names.
fn shortened(mut name: String) -> String {
    if name.len() > KEY_BYTES_MAX {
        name.replace_range(name.floor_char_boundary(KEY_BYTES_MAX).., "...");
    }
    name
}

fn urls(urls: Vec<String>) -> Value {
    urls.into_iter()
        .take(OPERATIONS_MAX)
        .map(shortened)
        .collect()
}

fn span(key: &[u8], range_end: &[u8]) -> Value {
    match range_end {
        [] => json!({ "key": text(key) }),
        end => json!({ "key": text(key), "range_end": text(end) }),
    }
}

fn describe_put(put: &pb::PutRequest) -> Value {
    match put.lease {
        0 => json!({ "key": text(&put.key) }),
        lease => json!({ "key": text(&put.key), "lease": lease }),
    }
}

/// Lists the operations of both branches; nested transactions follow their parents.
fn describe_txn(txn: &pb::TxnRequest) -> Value {
    let (mut operations, mut open, mut all) = (Vec::new(), vec![txn], 0);
    let (mut next, mut bytes) = (0, 0);
    while let Some(txn) = open.get(next).copied() {
        next += 1;
        for operation in txn.success.iter().chain(&txn.failure) {
            let (kind, what) = match &operation.request {
                Some(Request::RequestRange(range)) => ("range", span(&range.key, &range.range_end)),
                Some(Request::RequestPut(put)) => ("put", describe_put(put)),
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
            if operations.len() < OPERATIONS_MAX && bytes < LISTED_BYTES_MAX {
                let length = |field| what[field].as_str().map_or(0, str::len);
                bytes += length("key") + length("range_end");
                operations.push(json!({ kind: what }));
            }
        }
    }
    json!({ "operations": all, "first": operations })
}

/// Locks and elections. The messages of each arm begin with the same fields.
fn describe_lock_call(name: &str, message: &Bytes) -> Value {
    match name {
        "Lock" | "Campaign" => decode_with(
            message,
            |lock: LockRequest| json!({ "name": text(&lock.name), "lease": lock.lease }),
        ),
        "Unlock" => decode_with(message, |unlock: UnlockRequest| span(&unlock.key, b"")),
        "Proclaim" | "Resign" => decode_with(message, |resign: ResignRequest| {
            span(&resign.leader.unwrap_or_default().key, b"")
        }),
        _ => Value::Null,
    }
}

fn describe_inspect_call(name: &str, message: &Bytes) -> Value {
    match name {
        "ChangeLimits"
            if delimited_fields(message).count() * size_of::<LimitRule>() > DECODED_BYTES_MAX =>
        {
            json!({ "bytes": message.len() })
        }
        "ChangeLimits" => decode_with(message, |change: ChangeLimitsRequest| {
            let list = |rules: &[LimitRule]| {
                Value::from_iter(rules.iter().take(OPERATIONS_MAX).map(describe_rule))
            };
            json!({ "removed": list(&change.removed), "set": list(&change.set), "lifetime_ms": change.lifetime_millis })
        }),
        "History" => decode_with(message, |history: HistoryRequest| span(&history.key, b"")),
        "Browse" => decode_with(
            message,
            |browse: BrowseRequest| json!({ "prefix": text(&browse.prefix) }),
        ),
        "Search" => decode_with(
            message,
            |search: SearchRequest| json!({ "prefix": text(&search.prefix), "text": text(&search.text) }),
        ),
        _ => Value::Null,
    }
}

fn describe_rule(rule: &LimitRule) -> Value {
    json!({
        "kind": kind_name(rule.kind()), "client": text(rule.client.as_bytes()),
        "prefix": text(&rule.prefix), "limit": rule.limit, "only_warns": rule.only_warns,
    })
}

fn describe_member_call(name: &str, message: &Bytes) -> Value {
    match name {
        "MemberAdd" => decode_with(
            message,
            |add: pb::MemberAddRequest| json!({ "peer_urls": urls(add.peer_ur_ls), "learner": add.is_learner }),
        ),
        "MemberUpdate" => decode_with(
            message,
            |update: pb::MemberUpdateRequest| json!({ "member": format!("{:x}", update.id), "peer_urls": urls(update.peer_ur_ls) }),
        ),
        "MemberRemove" | "MemberPromote" => decode_with(
            message,
            |one: pb::MemberRemoveRequest| json!({ "member": format!("{:x}", one.id) }),
        ),
        _ => Value::Null,
    }
}

fn describe_auth_call(name: &str, message: &Bytes) -> Value {
    match name {
        // All these messages have the user name as their first field, so one type decodes them all.
        "Authenticate" | "UserAdd" | "UserGet" | "UserDelete" | "UserChangePassword" => {
            decode_with(
                message,
                |user: pb::AuthUserGetRequest| json!({ "user": shortened(user.name) }),
            )
        }
        "UserGrantRole" | "UserRevokeRole" => decode_with(
            message,
            |grant: pb::AuthUserGrantRoleRequest| json!({ "user": shortened(grant.user), "role": shortened(grant.role) }),
        ),
        "RoleAdd" | "RoleGet" | "RoleDelete" => decode_with(
            message,
            |role: pb::AuthRoleGetRequest| json!({ "role": shortened(role.role) }),
        ),
        "RoleGrantPermission" => {
            decode_with(message, |grant: pb::AuthRoleGrantPermissionRequest| {
                let permission = grant.perm.unwrap_or_default();
                let mut what = span(&permission.key, &permission.range_end);
                what["role"] = shortened(grant.name).into();
                what["permission"] = permission.perm_type().as_str_name().into();
                what
            })
        }
        "RoleRevokePermission" => {
            decode_with(message, |revoke: pb::AuthRoleRevokePermissionRequest| {
                let mut what = span(&revoke.key, &revoke.range_end);
                what["role"] = shortened(revoke.role).into();
                what
            })
        }
        _ => Value::Null,
    }
}
