//! Converts recorded operations to gRPC requests, and gRPC responses to recorded ones.

use super::operation::{Change, OpRequest, OpResult, Put, Refusal, Row};
use super::watch::range;
use crate::environment::values;
use sternpost_proto::etcdserverpb as pb;
use tonic::{Code, Status};

use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as Op;
use pb::response_op::Response as Reply;

/// etcd's error texts for compacted and for future revisions.
const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const FUTURE: &str = "etcdserver: mvcc: required revision is a future revision";

/// Whether an error proves that the request had no effect, for example because its lease no longer
/// exists. Such a response needs no check. For a read of a past revision, `InvalidArgument` and
/// `NotFound` are not valid errors, so this returns `false` and the error is recorded and checked.
pub fn had_no_effect(ask: &OpRequest, status: &Status) -> bool {
    let is_read = matches!(ask, OpRequest::Past(_));
    let code = status.code();
    matches!(code, Code::InvalidArgument | Code::NotFound) && !is_read
        || code == Code::FailedPrecondition
}

/// Why the server rejected the requested revision. Returns `None` for error codes that can't mean a
/// rejected revision.
pub fn refusal(status: &Status) -> Option<Refusal> {
    match (status.code(), status.message()) {
        (Code::OutOfRange, COMPACTED) => Some(Refusal::Compacted),
        (Code::OutOfRange, FUTURE) => Some(Refusal::Future),
        (Code::OutOfRange | Code::InvalidArgument | Code::NotFound, _) => {
            Some(Refusal::Unknown(status.to_string()))
        }
        _ => None,
    }
}

pub fn told(header: Option<pb::ResponseHeader>) -> OpResult {
    OpResult {
        known: true,
        revision: header.map_or(0, |header| header.revision),
        succeeded: true,
        ..OpResult::default()
    }
}

pub fn rows(reply: &pb::RangeResponse) -> Vec<Row> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let row = |kv: &sternpost_proto::mvccpb::KeyValue| Row {
        key: text(&kv.key),
        value: values::short(&kv.value),
        modified: kv.mod_revision,
    };
    reply.kvs.iter().map(row).collect()
}

/// Reads a key, or all keys with a prefix, at a revision. Revision 0 is the newest.
pub fn read(key: &str, prefix: bool, revision: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.to_owned().into(),
        range_end: if prefix {
            range(key).1.into()
        } else {
            Vec::new().into()
        },
        revision,
        ..Default::default()
    }
}

pub fn put(one: &Put) -> pb::PutRequest {
    pb::PutRequest {
        key: one.key.clone().into(),
        value: values::long(&one.value),
        lease: one.lease,
        ..Default::default()
    }
}

pub fn delete(key: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    }
}

/// Builds a transaction. A write needs one if it is conditional, if it changes several keys, or if
/// it first reads all keys with `prefix` at a past revision.
pub fn transaction(change: &Change, prefix: &str) -> pb::TxnRequest {
    let wrapped = |request| pb::RequestOp {
        request: Some(request),
    };
    let guard = change.guard.as_ref();
    let compare = guard.map(|guard| pb::Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Mod as i32,
        key: guard.key.clone().into(),
        target_union: Some(TargetUnion::ModRevision(guard.modified)),
        ..Default::default()
    });
    let past = change.past.map(|at| read(prefix, true, at));
    let puts = change.puts.iter().map(|one| Op::RequestPut(put(one)));
    let deletes = change.deletes.iter();
    let deletes = deletes.map(|key| Op::RequestDeleteRange(delete(key)));
    let success = past.map(Op::RequestRange).into_iter();
    let failure = guard.map(|guard| Op::RequestRange(read(&guard.key, false, 0)));
    pb::TxnRequest {
        compare: compare.into_iter().collect(),
        success: success.chain(puts).chain(deletes).map(wrapped).collect(),
        failure: failure.into_iter().map(wrapped).collect(),
    }
}

pub fn of_transaction(reply: &pb::TxnResponse) -> OpResult {
    let mut told = OpResult {
        succeeded: reply.succeeded,
        ..told(reply.header)
    };
    for response in &reply.responses {
        match &response.response {
            Some(Reply::ResponseDeleteRange(deletion)) => told.deleted += deletion.deleted,
            Some(Reply::ResponseRange(read)) => told.rows = rows(read),
            _ => {}
        }
    }
    told
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exact_etcd_errors_count_as_compacted_or_future() {
        let compacted = Status::out_of_range(COMPACTED);
        assert_eq!(refusal(&compacted), Some(Refusal::Compacted));
        let future = Status::out_of_range(FUTURE);
        assert_eq!(refusal(&future), Some(Refusal::Future));
        for other in [
            Status::out_of_range("compacted"),
            Status::invalid_argument(COMPACTED),
            Status::not_found(FUTURE),
        ] {
            let refusal = refusal(&other);
            assert!(matches!(refusal, Some(Refusal::Unknown(_))), "{refusal:?}");
            assert!(!had_no_effect(&OpRequest::Past(1), &other));
        }
        assert_eq!(refusal(&Status::unavailable(COMPACTED)), None);
    }
}
