//! The writes that clients send in crash tests. Given the state of the store, this module computes
//! exactly which changes a write makes.

use crate::environment::values;
use std::collections::BTreeMap;
use sternpost_proto::etcdserverpb as pb;

use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use pb::response_op::Response;

/// A change to a key. It holds the key and, for a put, the new value and lease.
pub type Change = (String, Option<(String, i64)>);

/// The state of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The value. A long value is recorded only as a unique name and a length (see [`values`]).
    pub value: String,
    /// The attached lease; 0 for none.
    pub lease: i64,
    /// The revision that created the key.
    pub created: i64,
    /// The revision of the last put.
    pub modified: i64,
    /// Number of puts since the key was created.
    pub version: i64,
}

/// All keys at one revision.
pub type Rows = BTreeMap<String, Row>;

/// A single operation of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Puts a key with a value and a lease.
    Put(String, String, i64),
    /// Deletes a single key, or a range if the second field gives its end.
    Delete(String, Option<String>),
}

/// The kind of request that contains the operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// A Put or DeleteRange request, for a single operation without a condition.
    Single,
    /// A transaction.
    Flat,
    /// A transaction with the first operation at the top level and the rest in a nested
    /// transaction.
    Nested,
}

/// Operations that are applied atomically. Values are unique, so that a put can be identified by
/// its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// A condition: the key was last modified in this revision (0: the key doesn't exist).
    pub guard: Option<(String, i64)>,
    /// Operations if the condition holds.
    pub then: Vec<Op>,
    /// Operations if the condition does not hold.
    pub otherwise: Vec<Op>,
    /// The kind of request.
    pub shape: Shape,
}

impl Write {
    /// Whether the condition holds.
    #[must_use]
    pub fn succeeds(&self, rows: &Rows) -> bool {
        self.guard.as_ref().is_none_or(|(key, revision)| {
            let modified = rows.get(key).map_or(0, |row| row.modified);
            modified == *revision
        })
    }

    /// The changes that the write makes, in the order of their events.
    #[must_use]
    pub fn changes(&self, rows: &Rows) -> Vec<Change> {
        let ops = if self.succeeds(rows) {
            &self.then
        } else {
            &self.otherwise
        };
        let mut changes: Vec<Change> = Vec::new();
        for op in ops {
            match op {
                Op::Put(key, value, lease) => {
                    changes.push((key.clone(), Some((value.clone(), *lease))));
                }
                Op::Delete(from, to) => {
                    let mut existing: Vec<&String> = rows.keys().collect();
                    existing.extend(changes.iter().filter(|c| c.1.is_some()).map(|c| &c.0));
                    let meant = |key: &&String| match to {
                        None => *key == from,
                        Some(to) => *key >= from && *key < to,
                    };
                    let gone = |key: &&String| {
                        let newest = changes.iter().rev().find(|change| change.0 == **key);
                        newest.is_some_and(|change| change.1.is_none())
                    };
                    existing.retain(|key| meant(key) && !gone(key));
                    existing.sort_unstable();
                    existing.dedup();
                    let deleted: Vec<Change> =
                        existing.iter().map(|k| ((*k).clone(), None)).collect();
                    changes.extend(deleted);
                }
            }
        }
        changes
    }

    /// The write as a transaction.
    #[must_use]
    pub fn transaction(&self) -> pb::TxnRequest {
        let compare = self.guard.as_ref().map(|(key, revision)| pb::Compare {
            result: CompareResult::Equal as i32,
            target: CompareTarget::Mod as i32,
            key: key.clone().into(),
            target_union: Some(TargetUnion::ModRevision(*revision)),
            ..Default::default()
        });
        pb::TxnRequest {
            compare: compare.into_iter().collect(),
            success: self.branch(&self.then),
            failure: self.branch(&self.otherwise),
        }
    }

    fn branch(&self, ops: &[Op]) -> Vec<pb::RequestOp> {
        let mut all: Vec<Request> = ops.iter().map(request).collect();
        if self.shape == Shape::Nested && all.len() > 1 {
            let inner = pb::TxnRequest {
                success: all.split_off(1).into_iter().map(wrapped).collect(),
                ..Default::default()
            };
            all.push(Request::RequestTxn(inner));
        }
        all.into_iter().map(wrapped).collect()
    }
}

fn wrapped(request: Request) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request),
    }
}

fn request(op: &Op) -> Request {
    match op {
        Op::Put(..) => Request::RequestPut(put(op)),
        Op::Delete(..) => Request::RequestDeleteRange(delete(op)),
    }
}

/// Converts a put to a request.
///
/// # Panics
/// When `op` is not a put.
#[must_use]
pub fn put(op: &Op) -> pb::PutRequest {
    let Op::Put(key, value, lease) = op else {
        panic!("{op:?} is not a put");
    };
    pb::PutRequest {
        key: key.clone().into(),
        value: values::long(value),
        lease: *lease,
        ..Default::default()
    }
}

/// Converts a delete to a request.
///
/// # Panics
/// When `op` is not a delete.
#[must_use]
pub fn delete(op: &Op) -> pb::DeleteRangeRequest {
    let Op::Delete(from, to) = op else {
        panic!("{op:?} is not a delete");
    };
    pb::DeleteRangeRequest {
        key: from.clone().into(),
        range_end: to.clone().unwrap_or_default().into(),
        ..Default::default()
    }
}

/// Whether a transaction has changed the store, according to its response.
#[must_use]
pub fn changed(reply: &pb::TxnResponse) -> bool {
    reply.responses.iter().any(|op| match &op.response {
        Some(Response::ResponsePut(_)) => true,
        Some(Response::ResponseDeleteRange(deletion)) => deletion.deleted > 0,
        Some(Response::ResponseTxn(inner)) => changed(inner),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(keys: &[&str]) -> Rows {
        let row = Row {
            value: "v".into(),
            lease: 0,
            created: 2,
            modified: 2,
            version: 1,
        };
        keys.iter()
            .map(|key| ((*key).to_owned(), row.clone()))
            .collect()
    }

    #[test]
    fn changes_of_a_write_depend_on_the_existing_keys() {
        let delete = |from: &str, to: &str| Op::Delete(from.into(), Some(to.into()));
        let mut write = Write {
            guard: Some(("a".into(), 2)),
            then: vec![
                Op::Put("x".into(), "1".into(), 0),
                delete("a", "c"),
                delete("b", "z"),
            ],
            otherwise: Vec::new(),
            shape: Shape::Flat,
        };
        let existing = rows(&["a", "b", "c"]);
        let changes = write.changes(&existing);
        let keys: Vec<&str> = changes.iter().map(|change| change.0.as_str()).collect();
        assert_eq!(keys, ["x", "a", "b", "c", "x"]);
        write.guard = Some(("b".into(), 0));
        assert!(write.changes(&existing).is_empty());
        assert!(write.succeeds(&rows(&["a"])));
    }
}
