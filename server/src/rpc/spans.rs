//! The span of a request, with etcd's name and attributes. Attributes contain keys, but never
//! values, passwords or tokens.

use super::is_read_only;
use crate::audit::decode_short_txn;
use bytes::Bytes;
use prost::Message;
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request, watch_request::RequestUnion};
use sternpost_telemetry::traces::{CallTrace, KeyValue};

/// Longer keys are cut, which bounds the memory of the export queue and the size of a batch.
const KEY_BYTES_MAX: usize = 512;

/// Opens the span of a call's only request. It ends with the call.
#[cold]
pub fn open(trace: &CallTrace, path: &str, message: &Bytes) {
    if let Some((name, attributes)) = describe(path, message) {
        trace.open(name, attributes);
    }
}

/// Marks the arrival of a request on a stream.
#[cold]
pub fn mark(trace: &CallTrace, path: &str, message: &Bytes) {
    if let Some((name, attributes)) = describe(path, message) {
        trace.open(name, attributes);
        trace.close();
    }
}

/// `None` for a malformed request, and for one that has no span in etcd.
fn describe(path: &str, message: &Bytes) -> Option<(&'static str, Vec<KeyValue>)> {
    Some(match path.strip_prefix("/etcdserverpb.")? {
        "KV/Range" => ("range", range(&decode(message)?)),
        "KV/RangeStream" => {
            let mut attributes = range(&decode(message)?);
            attributes.retain(|attribute| attribute.key.as_str() != "keys_only");
            ("range_streaming", attributes)
        }
        "KV/Put" => (
            "put",
            vec![key("key", &decode::<pb::PutRequest>(message)?.key)],
        ),
        "KV/DeleteRange" => {
            let delete: pb::DeleteRangeRequest = decode(message)?;
            let end = key("range_end", &delete.range_end);
            ("delete_range", vec![key("range_begin", &delete.key), end])
        }
        "KV/Txn" => (
            "txn",
            decode_short_txn(message)
                .as_ref()
                .map(txn)
                .unwrap_or_default(),
        ),
        "KV/Compact" => {
            let compact: pb::CompactionRequest = decode(message)?;
            let physical = KeyValue::new("is_physical", compact.physical);
            (
                "compact",
                vec![physical, KeyValue::new("rev", compact.revision)],
            )
        }
        "Lease/LeaseGrant" => {
            let grant: pb::LeaseGrantRequest = decode(message)?;
            let ttl = KeyValue::new("ttl", grant.ttl);
            ("lease_grant", vec![KeyValue::new("id", grant.id), ttl])
        }
        "Lease/LeaseRevoke" => {
            let revoke: pb::LeaseRevokeRequest = decode(message)?;
            ("lease_revoke", vec![KeyValue::new("id", revoke.id)])
        }
        "Lease/LeaseKeepAlive" => {
            let renew: pb::LeaseKeepAliveRequest = decode(message)?;
            ("lease_renew", vec![KeyValue::new("id", renew.id)])
        }
        "Watch/Watch" => match decode::<pb::WatchRequest>(message)?.request_union? {
            RequestUnion::CreateRequest(create) => ("watch", watch(&create)),
            _ => return None,
        },
        _ => return None,
    })
}

fn decode<Q: Message + Default>(message: &Bytes) -> Option<Q> {
    Q::decode(message.clone()).ok()
}

fn range(range: &pb::RangeRequest) -> Vec<KeyValue> {
    vec![
        key("range_begin", &range.key),
        key("range_end", &range.range_end),
        KeyValue::new("rev", range.revision),
        KeyValue::new("limit", range.limit),
        KeyValue::new("count_only", range.count_only),
        KeyValue::new("keys_only", range.keys_only),
    ]
}

fn txn(txn: &pb::TxnRequest) -> Vec<KeyValue> {
    let success = || txn.success.iter().filter_map(|op| op.request.as_ref());
    let compared = txn.compare.first().map(|compare| &compare.key[..]);
    let first_key = success().find_map(|request| type_and_key(request).1);
    let first_type = success().next().map(|request| type_and_key(request).0);
    let first_lease = success().find_map(|request| match request {
        Request::RequestPut(put) => Some(put.lease),
        _ => None,
    });
    vec![
        key("compare_first_key", compared.unwrap_or_default()),
        key("success_first_key", first_key.unwrap_or_default()),
        KeyValue::new("success_first_type", first_type.unwrap_or_default()),
        KeyValue::new("success_first_lease", first_lease.unwrap_or(-1)),
        KeyValue::new("compare_len", txn.compare.len() as i64),
        KeyValue::new("success_len", txn.success.len() as i64),
        KeyValue::new("failure_len", txn.failure.len() as i64),
        KeyValue::new("read_only", is_read_only(txn)),
    ]
}

fn type_and_key(request: &Request) -> (&'static str, Option<&[u8]>) {
    match request {
        Request::RequestPut(put) => ("put", Some(&put.key[..])),
        Request::RequestRange(range) => ("range", Some(&range.key[..])),
        Request::RequestDeleteRange(delete) => ("delete_range", Some(&delete.key[..])),
        Request::RequestTxn(_) => ("txn", None),
    }
}

fn watch(create: &pb::WatchCreateRequest) -> Vec<KeyValue> {
    vec![
        key("key", &create.key),
        key("range_end", &create.range_end),
        KeyValue::new("start_rev", create.start_revision),
        KeyValue::new("progress_notify", create.progress_notify),
        KeyValue::new("prev_kv", create.prev_kv),
        KeyValue::new("fragment", create.fragment),
    ]
}

fn key(name: &'static str, key: &[u8]) -> KeyValue {
    let start = &key[..key.len().min(KEY_BYTES_MAX)];
    KeyValue::new(name, String::from_utf8_lossy(start).into_owned())
}
