//! Evaluates all conditions (`Compare` messages) of a transaction before the transaction changes
//! anything.

use super::{
    current,
    source::Source,
    visit::{Values, Version},
};
use crate::{
    error::{Fault, ReadError, Rejection},
    span::KeySpan,
};
use std::{cmp::Ordering, ops::ControlFlow};
use sternpost_proto::TXN_DEPTH_MAX;
use sternpost_proto::etcdserverpb::{
    self as pb, TxnRequest,
    compare::{CompareResult, CompareTarget, TargetUnion},
    request_op::Request,
};

/// Records whether the conditions of each transaction hold, in execution order. The outer
/// transaction comes first, followed by the transactions nested in its chosen branch.
#[derive(Debug)]
pub(crate) struct TxnPath {
    taken: Vec<bool>,
    next: usize,
}

impl TxnPath {
    /// Evaluates all conditions on `source`, the state before the transaction.
    pub(crate) fn decide(source: &Source<'_>, txn: &TxnRequest) -> Result<Self, ReadError> {
        let mut path = Self {
            taken: Vec::new(),
            next: 0,
        };
        path.decide_one(source, txn, 0)?;
        Ok(path)
    }

    fn decide_one(
        &mut self,
        source: &Source<'_>,
        txn: &TxnRequest,
        depth: usize,
    ) -> Result<(), ReadError> {
        if depth > TXN_DEPTH_MAX {
            // Return the same error as for a malformed operation.
            return Err(Rejection::KeyNotFound.into());
        }
        let mut all = true;
        for compare in &txn.compare {
            if !holds(source, compare)? {
                all = false;
                break;
            }
        }
        self.taken.push(all);
        for operation in branch(txn, all) {
            if let Some(Request::RequestTxn(nested)) = &operation.request {
                self.decide_one(source, nested, depth + 1)?;
            }
        }
        Ok(())
    }

    /// Advances to the next transaction in execution order, and returns whether its conditions
    /// hold.
    pub(crate) fn step(&mut self) -> bool {
        let taken = self.taken.get(self.next).copied().unwrap_or(false);
        self.next += 1;
        taken
    }

    /// Starts again at the outer transaction, for a second pass.
    pub(crate) fn rewind(&mut self) {
        self.next = 0;
    }
}

/// Returns the operations of the chosen branch.
pub(crate) fn branch(txn: &TxnRequest, succeeded: bool) -> &[pb::RequestOp] {
    if succeeded {
        &txn.success
    } else {
        &txn.failure
    }
}

/// Checks the revision of a range request inside a transaction. A negative revision gets no special
/// treatment, so it is rejected as compacted if it is below the compact revision. This differs from
/// a standalone range request, where a negative revision means the current one.
pub(crate) fn check_range(source: &Source<'_>, range: &pb::RangeRequest) -> Result<(), Rejection> {
    match range.revision {
        0 => Ok(()),
        revision if revision > source.revision => Err(Rejection::FutureRevision),
        revision if source.is_compacted(revision) => Err(Rejection::Compacted),
        _ => Ok(()),
    }
}

fn holds(source: &Source<'_>, compare: &pb::Compare) -> Result<bool, Fault> {
    let mut any = false;
    let mut all = true;
    let values = Values::wanted(compare.target == CompareTarget::Value as i32);
    current::walk(
        source.read,
        source.counts,
        KeySpan::new(&compare.key, &compare.range_end),
        values,
        &mut |version| {
            any = true;
            all = holds_for(compare, &version);
            Ok(if all {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            })
        },
    )?;
    if any {
        return Ok(all);
    }
    // A missing key has no value, so every comparison of its value fails, even
    // "not equal". Its version, revisions and lease count as 0.
    if compare.target == CompareTarget::Value as i32 {
        return Ok(false);
    }
    Ok(holds_for(
        compare,
        &Version {
            key: &[],
            header: Default::default(),
            value: &[],
        },
    ))
}

/// Whether the comparison holds for one version of a key. If the operand is missing or has the
/// wrong type, it counts as 0, or as an empty value.
fn holds_for(compare: &pb::Compare, version: &Version<'_>) -> bool {
    let operand = compare.target_union.as_ref();
    let header = &version.header;
    let order = match CompareTarget::try_from(compare.target) {
        Ok(CompareTarget::Version) => header.version.cmp(&match operand {
            Some(TargetUnion::Version(version)) => *version,
            _ => 0,
        }),
        Ok(CompareTarget::Create) => header.create_revision.cmp(&match operand {
            Some(TargetUnion::CreateRevision(revision)) => *revision,
            _ => 0,
        }),
        Ok(CompareTarget::Mod) => header.modified.main.cmp(&match operand {
            Some(TargetUnion::ModRevision(revision)) => *revision,
            _ => 0,
        }),
        Ok(CompareTarget::Value) => match operand {
            Some(TargetUnion::Value(value)) => version.value.cmp(value),
            _ => version.value.cmp(&[]),
        },
        Ok(CompareTarget::Lease) => header.lease.cmp(&match operand {
            Some(TargetUnion::Lease(lease)) => *lease,
            _ => 0,
        }),
        Err(_) => Ordering::Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => order == Ordering::Equal,
        Ok(CompareResult::NotEqual) => order != Ordering::Equal,
        Ok(CompareResult::Greater) => order == Ordering::Greater,
        Ok(CompareResult::Less) => order == Ordering::Less,
        // As in etcd, a comparison with an unknown operator holds.
        Err(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixture::{Store, bytes, op, success},
        ids::Revision,
        schema::rows::{Header, LARGE_VALUE_BYTES},
    };
    use bytes::Bytes;

    fn compare(
        target: CompareTarget,
        result: CompareResult,
        operand: Option<TargetUnion>,
    ) -> pb::Compare {
        pb::Compare {
            target: target as i32,
            result: result as i32,
            target_union: operand,
            key: Bytes::from_static(b"k"),
            range_end: Bytes::new(),
        }
    }

    #[test]
    fn operands_of_each_kind() {
        let header = Header {
            create_revision: 5,
            modified: Revision::new(9, 0),
            version: 3,
            lease: 7,
        };
        let version = Version {
            key: b"k",
            header,
            value: b"m",
        };
        let hold = |target, result, operand| holds_for(&compare(target, result, operand), &version);
        use CompareResult::*;
        assert!(hold(
            CompareTarget::Version,
            Equal,
            Some(TargetUnion::Version(3))
        ));
        assert!(hold(
            CompareTarget::Create,
            Less,
            Some(TargetUnion::CreateRevision(6))
        ));
        assert!(hold(
            CompareTarget::Mod,
            Greater,
            Some(TargetUnion::ModRevision(8))
        ));
        assert!(hold(
            CompareTarget::Lease,
            NotEqual,
            Some(TargetUnion::Lease(8))
        ));
        assert!(hold(
            CompareTarget::Value,
            Less,
            Some(TargetUnion::Value(Bytes::from_static(b"n")))
        ));
        assert!(!hold(CompareTarget::Value, Equal, None));
        // An operand of the wrong type counts as 0.
        assert!(hold(
            CompareTarget::Mod,
            Greater,
            Some(TargetUnion::Version(100))
        ));
    }

    #[test]
    fn unknown_enum_values_compare_as_in_etcd() {
        let version = Version {
            key: b"k",
            header: Header::default(),
            value: b"",
        };
        let mut unknown = compare(CompareTarget::Version, CompareResult::Equal, None);
        unknown.result = 77;
        assert!(holds_for(&unknown, &version));
        unknown.result = CompareResult::Equal as i32;
        unknown.target = 77;
        assert!(holds_for(&unknown, &version));
    }

    #[test]
    fn a_large_value_is_compared_in_full() {
        let mut store = Store::memory();
        let value = "v".repeat(2 * LARGE_VALUE_BYTES);
        store.put("k", &value);
        let view = store.view();
        for (operand, expected) in [(value.as_str(), true), (&value[1..], false), ("", false)] {
            let operand = Some(TargetUnion::Value(bytes(operand)));
            let equal = compare(CompareTarget::Value, CompareResult::Equal, operand);
            assert_eq!(holds(&view.source(), &equal).unwrap(), expected);
        }
    }

    #[test]
    fn transactions_nested_beyond_the_depth_limit_are_rejected() {
        let store = Store::memory();
        let view = store.view();
        let nest = |inner| success(vec![op(Request::RequestTxn(inner))]);
        let deepest = (0..TXN_DEPTH_MAX).fold(TxnRequest::default(), |inner, _| nest(inner));
        assert!(TxnPath::decide(&view.source(), &deepest).is_ok());
        assert!(matches!(
            TxnPath::decide(&view.source(), &nest(deepest)),
            Err(ReadError::Rejected(Rejection::KeyNotFound))
        ));
    }
}
