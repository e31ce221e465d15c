//! Normalizes the order of key-value pairs with equal sort values, because etcd leaves that order
//! undefined.

use super::op::{Op, Reply};
use std::cmp::Ordering;
use sternpost_proto::etcdserverpb as pb;
use sternpost_proto::mvccpb::KeyValue;

use pb::range_request::SortTarget;
use pb::request_op::Request;
use pb::response_op::Response;

/// Orders each group of pairs with equal sort values by key. If the request's limit cuts through
/// such a group, the pairs of the group are blanked, because each server may return a different
/// subset of the group.
pub fn normalize(op: &Op, reply: &mut Reply) {
    for_each_range(op, reply, normalize_range);
}

type RangeAction = fn(&pb::RangeRequest, &mut pb::RangeResponse);

/// Calls `act` for each range in a response, with its request.
pub fn for_each_range(op: &Op, reply: &mut Reply, act: RangeAction) {
    match (op, reply) {
        (Op::Range(request) | Op::RequireLeader(request), Reply::Range(reply)) => {
            act(request, reply)
        }
        (Op::RangeStream(request), Reply::RangeStream(chunks)) => {
            for reply in chunks
                .iter_mut()
                .filter_map(|chunk| chunk.range_response.as_mut())
            {
                act(request, reply);
            }
        }
        (Op::Txn(request), Reply::Txn(reply)) => for_each_in_txn(request, reply, act),
        _ => {}
    }
}

fn for_each_in_txn(request: &pb::TxnRequest, reply: &mut pb::TxnResponse, act: RangeAction) {
    let branch = if reply.succeeded {
        &request.success
    } else {
        &request.failure
    };
    for (op, response) in branch.iter().zip(&mut reply.responses) {
        match (&op.request, &mut response.response) {
            (Some(Request::RequestRange(op)), Some(Response::ResponseRange(reply))) => {
                act(op, reply);
            }
            (Some(Request::RequestTxn(op)), Some(Response::ResponseTxn(reply))) => {
                for_each_in_txn(op, reply, act);
            }
            _ => {}
        }
    }
}

fn normalize_range(request: &pb::RangeRequest, reply: &mut pb::RangeResponse) {
    let Ok(target) = SortTarget::try_from(request.sort_target) else {
        return;
    };
    if target == SortTarget::Key {
        return;
    }
    let kvs = &mut reply.kvs;
    let mut from = 0;
    while from < kvs.len() {
        let run = kvs[from..]
            .iter()
            .take_while(|kv| by(target, kv, &kvs[from]).is_eq())
            .count();
        let whole_page_seen = !(reply.more && from + run == kvs.len());
        if whole_page_seen {
            kvs[from..from + run].sort_by(|one, other| one.key.cmp(&other.key));
        } else {
            kvs[from..].fill(KeyValue::default());
        }
        from += run;
    }
}

/// Compares two pairs by the sort target. With `keys_only` the values are empty, so all pairs are
/// equal and their order by value is not checked.
fn by(target: SortTarget, one: &KeyValue, other: &KeyValue) -> Ordering {
    match target {
        SortTarget::Key => one.key.cmp(&other.key),
        SortTarget::Version => one.version.cmp(&other.version),
        SortTarget::Create => one.create_revision.cmp(&other.create_revision),
        SortTarget::Mod => one.mod_revision.cmp(&other.mod_revision),
        SortTarget::Value => one.value.cmp(&other.value),
    }
}
