//! Validates requests before they are executed. The checks depend only on the request and run in
//! etcd's order.

use crate::{error::ApiError, read::has_revision_filter};
use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
    ops::Bound,
};
use sternpost_proto::{
    etcdserverpb::{
        self as pb,
        range_request::{SortOrder, SortTarget},
        request_op::Request,
    },
    every_operation,
};

/// Validates a range.
pub fn range(request: &pb::RangeRequest) -> Result<(), ApiError> {
    if request.key.is_empty() {
        return Err(ApiError::EmptyKey);
    }
    if SortOrder::try_from(request.sort_order).is_err()
        || SortTarget::try_from(request.sort_target).is_err()
    {
        return Err(ApiError::InvalidSortOption);
    }
    Ok(())
}

/// Validates a streamed range: only requests that can be served in key order are accepted.
pub fn range_stream(request: &pb::RangeRequest) -> Result<(), ApiError> {
    range(request)?;
    let by_key = request.sort_target() == SortTarget::Key;
    match request.sort_order() {
        SortOrder::None => {}
        SortOrder::Ascend if by_key => {}
        SortOrder::Ascend | SortOrder::Descend => return Err(ApiError::StreamSortOrder),
    }
    if has_revision_filter(request) {
        return Err(ApiError::StreamRevisionFilter);
    }
    Ok(())
}

/// Validates a put.
pub fn put(request: &pb::PutRequest) -> Result<(), ApiError> {
    if request.key.is_empty() {
        return Err(ApiError::EmptyKey);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(ApiError::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(ApiError::LeaseProvided);
    }
    Ok(())
}

/// Validates a delete.
pub fn delete_range(request: &pb::DeleteRangeRequest) -> Result<(), ApiError> {
    if request.key.is_empty() {
        Err(ApiError::EmptyKey)
    } else {
        Ok(())
    }
}

/// Validates a transaction. It first validates each operation of both branches, including nested
/// operations. Then it checks that no branch writes a key twice.
pub fn txn(request: &pb::TxnRequest, ops_max: usize) -> Result<(), ApiError> {
    txn_shape(request, ops_max)?;
    if has_no_put_conflicts(request) {
        return Ok(());
    }
    Writes::of(&request.success)?;
    Writes::of(&request.failure)?;
    Ok(())
}

/// Validates the operations. The limit for a nested transaction is `ops_max` minus the number of
/// operations in its parent. The decoder has limited the depth.
fn txn_shape(request: &pb::TxnRequest, ops_max: usize) -> Result<(), ApiError> {
    let ops = request
        .compare
        .len()
        .max(request.success.len())
        .max(request.failure.len());
    if ops > ops_max {
        return Err(ApiError::TooManyOps);
    }
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(ApiError::EmptyKey);
    }
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(Request::RequestRange(request)) => range(request)?,
            Some(Request::RequestPut(request)) => put(request)?,
            Some(Request::RequestDeleteRange(request)) => delete_range(request)?,
            Some(Request::RequestTxn(request)) => txn_shape(request, ops_max - ops)?,
            None => return Err(ApiError::KeyNotFound),
        }
    }
    Ok(())
}

/// Fast path: true if no put shares its key with another put or a delete in any branch. Nearly all
/// transactions pass this check and so have no duplicates. The full check costs more, because it
/// works out which writes of nested transactions can run together.
fn has_no_put_conflicts(request: &pb::TxnRequest) -> bool {
    let (mut puts, mut deletes) = (Vec::new(), Vec::new());
    for operation in every_operation(request) {
        match operation {
            Request::RequestPut(put) => puts.push(&put.key[..]),
            Request::RequestDeleteRange(delete) => {
                deletes.push((&delete.key[..], End::of(&delete.key, &delete.range_end)));
            }
            _ => {}
        }
    }
    if puts.len() + deletes.len() < 2 {
        return true;
    }
    puts.sort_unstable();
    let covers_a_put = |&(begin, end): &(&[u8], End<'_>)| {
        let next = puts.partition_point(|put| *put < begin);
        puts.get(next).is_some_and(|put| end.is_beyond(put))
    };
    puts.is_sorted_by(|one, next| one < next) && !deletes.iter().any(covers_a_put)
}

/// The keys that a list of operations writes, including nested operations.
///
/// Sets are joined by moving the smaller one into the larger one, so that the number of moves per
/// key stays small at any depth.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Ranges<'a>,
}

impl<'a> Writes<'a> {
    /// Collects the writes in etcd's order, which determines what counts as a duplicate. The
    /// deletes in `ops` come first. The nested transactions follow, and each is checked against the
    /// writes collected so far. The puts in `ops` come last.
    fn of(ops: &'a [pb::RequestOp]) -> Result<Self, ApiError> {
        let mut writes = Self::default();
        for op in ops {
            if let Some(Request::RequestDeleteRange(delete)) = &op.request {
                writes.deletes.insert(&delete.key, &delete.range_end);
            }
        }
        for op in ops {
            if let Some(Request::RequestTxn(nested)) = &op.request {
                // Only one branch of a nested transaction runs, so the two branches may write the
                // same key.
                let mut nested_writes = Self::of(&nested.success)?;
                nested_writes.join(Self::of(&nested.failure)?);
                writes.check(&nested_writes.puts)?;
                writes.join(nested_writes);
            }
        }
        for op in ops {
            if let Some(Request::RequestPut(put)) = &op.request
                && (writes.deletes.contains(&put.key) || !writes.puts.insert(&put.key))
            {
                return Err(ApiError::DuplicateKey);
            }
        }
        Ok(writes)
    }

    /// Fails if a key in `puts` conflicts with a put or a delete that `self` already contains.
    fn check(&self, puts: &BTreeSet<&'a [u8]>) -> Result<(), ApiError> {
        let (fewer, more) = order_by_len(&self.puts, puts, |keys| keys.len());
        if fewer.iter().any(|key| more.contains(key)) || self.deletes.contains_any(puts) {
            return Err(ApiError::DuplicateKey);
        }
        Ok(())
    }

    fn join(&mut self, other: Self) {
        let (fewer, more) = order_by_len(take(&mut self.puts), other.puts, BTreeSet::len);
        self.puts = more;
        self.puts.extend(fewer);
        let (fewer, more) = order_by_len(take(&mut self.deletes), other.deletes, Ranges::len);
        self.deletes = more;
        self.deletes.extend(fewer);
    }
}

/// Returns the two sets with the smaller one first.
fn order_by_len<T>(one: T, other: T, len: impl Fn(&T) -> usize) -> (T, T) {
    if len(&one) <= len(&other) {
        (one, other)
    } else {
        (other, one)
    }
}

/// Disjoint key ranges, as a map from start to end.
#[derive(Default)]
struct Ranges<'a>(BTreeMap<&'a [u8], End<'a>>);

/// The end of a key range: its last key if `inclusive`, otherwise the first key after it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct End<'a> {
    key: &'a [u8],
    inclusive: bool,
}

impl<'a> End<'a> {
    /// An empty `range_end` means that the range contains only `key`.
    fn of(key: &'a [u8], range_end: &'a [u8]) -> Self {
        let inclusive = range_end.is_empty();
        let key = if inclusive { key } else { range_end };
        Self { key, inclusive }
    }

    fn is_beyond(&self, key: &[u8]) -> bool {
        key < self.key || (self.inclusive && key == self.key)
    }
}

impl<'a> Ranges<'a> {
    fn len(&self) -> usize {
        self.0.len()
    }

    /// Adds a range. As in etcd's check, a range that ends in `\0` ("all following keys") counts as
    /// empty here. A delete of such a range therefore never conflicts with a put.
    fn insert(&mut self, begin: &'a [u8], range_end: &'a [u8]) {
        let end = End::of(begin, range_end);
        if end.is_beyond(begin) {
            self.insert_range(begin, end);
        }
    }

    fn insert_range(&mut self, mut begin: &'a [u8], mut end: End<'a>) {
        while let Some((other_begin, other_end)) = self.last_up_to(end.key) {
            if !other_end.is_beyond(begin) {
                break;
            }
            self.0.remove(other_begin);
            begin = begin.min(other_begin);
            end = end.max(other_end);
        }
        self.0.insert(begin, end);
    }

    fn last_up_to(&self, key: &[u8]) -> Option<(&'a [u8], End<'a>)> {
        let up_to = (Bound::Unbounded, Bound::Included(key));
        let last = self.0.range::<[u8], _>(up_to).next_back();
        last.map(|(begin, end)| (*begin, *end))
    }

    fn extend(&mut self, other: Self) {
        for (begin, end) in other.0 {
            self.insert_range(begin, end);
        }
    }

    fn contains(&self, key: &[u8]) -> bool {
        self.last_up_to(key)
            .is_some_and(|(_, end)| end.is_beyond(key))
    }

    /// Whether one of these keys lies in a range.
    fn contains_any(&self, keys: &BTreeSet<&'a [u8]>) -> bool {
        if keys.len() <= self.len() {
            return keys.iter().any(|key| self.contains(key));
        }
        self.0.iter().any(|(begin, end)| {
            let from = (Bound::Included(*begin), Bound::Unbounded);
            let next = keys.range::<[u8], _>(from).next();
            next.is_some_and(|key| end.is_beyond(key))
        })
    }
}

#[cfg(test)]
mod tests;
