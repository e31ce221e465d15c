//! Puts keys back into an earlier state, for `undo` and `backup extract`. Each write applies only
//! if the key is still as it was seen, so any of them may be repeated.
//!
//! In general, each key gets a nested transaction with its own comparison. The keys of a deleted
//! range need less: one comparison shows that the range of a whole batch is still empty.

mod tally;

pub use tally::Tally;

use crate::remote::{Endpoint, KeyError};
use futures_util::{StreamExt as _, stream};
use prost::bytes::Bytes;
use std::{
    cell::{Cell, RefCell},
    collections::HashSet,
};
use sternpost_proto::{
    etcdserverpb::{self as pb, compare, request_op::Request, response_op::Response},
    mvccpb::KeyValue,
};

/// etcd allows 128 operations by default, and a nested transaction gets what its parent leaves.
const BATCH_KEYS: usize = 127;
/// A third of etcd's default limit for a request.
const BATCH_BYTES: usize = 512 << 10;
/// How many transactions run at a time.
const BATCHES_IN_FLIGHT: usize = 8;
/// How many keys to pass to [`Writer::write`] at a time. The server idles between two calls, so one
/// call should have several rounds of transactions.
pub const STEP_KEYS: usize = 4 * BATCHES_IN_FLIGHT * BATCH_KEYS;

/// The wish for one key.
#[derive(Clone, Debug)]
pub struct PutBack {
    /// The key.
    pub key: Bytes,
    /// The revision of its last change, or 0 if it must not exist.
    pub seen: i64,
    /// Its value and its lease, or `None` to delete it.
    pub wanted: Option<KeyValue>,
}

impl PutBack {
    /// About the size of its request.
    fn bytes(&self) -> usize {
        3 * self.key.len() + self.wanted.as_ref().map_or(0, |kv| kv.value.len())
    }

    fn lease(&self) -> i64 {
        self.wanted.as_ref().map_or(0, |kv| kv.lease)
    }
}

/// What has happened to one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was written at this revision.
    Written(i64),
    /// It has the wanted value already.
    AsWanted,
    /// It isn't as it was seen. It was last changed at this revision, or is absent.
    Changed(i64),
    /// Its lease has ended.
    NoLease,
    /// The server refuses a request of its size.
    TooLarge,
    /// The user may not write it.
    Denied,
    /// A request has failed. [`Writer::check`] has the reason.
    Unknown,
}

/// Sends the writes to one member.
pub struct Writer<'a> {
    endpoint: &'a Endpoint<'a>,
    /// Only finds out what would happen.
    pub is_dry_run: bool,
    /// Puts a key without its lease if that has ended.
    pub outlives_leases: bool,
    ended_leases: RefCell<HashSet<i64>>,
    failure: RefCell<Option<KeyError>>,
}

impl<'a> Writer<'a> {
    /// A writer that skips a key whose lease has ended.
    pub fn new(endpoint: &'a Endpoint<'a>) -> Self {
        Self {
            endpoint,
            is_dry_run: false,
            outlives_leases: false,
            ended_leases: RefCell::default(),
            failure: RefCell::default(),
        }
    }

    /// Fails if a request has failed.
    pub fn check(&self) -> Result<(), KeyError> {
        self.failure.take().map_or(Ok(()), Err)
    }

    /// Returns the outcomes in the order of `keys`, also if some requests fail. After a failure, no
    /// further batch begins, because each might wait for its timeout.
    pub async fn write(&self, mut keys: &[PutBack]) -> Vec<Outcome> {
        let expects_empty = self.fills_a_gap(keys).await;
        let batches = std::iter::from_fn(|| {
            let mut bytes = 0;
            let fits = |key: &&PutBack| {
                bytes += key.bytes();
                bytes <= BATCH_BYTES
            };
            let count = keys.iter().take(BATCH_KEYS).take_while(fits).count();
            keys.split_off(..count.max(1))
        });
        let has_failed = Cell::new(false);
        let sent = stream::iter(batches).map(async |batch| {
            let outcomes = if has_failed.get() {
                vec![Outcome::Unknown; batch.len()]
            } else if expects_empty && let Some(outcome) = self.send_if_empty(batch).await {
                vec![outcome; batch.len()]
            } else {
                self.send(batch).await
            };
            has_failed.update(|it| it || outcomes.contains(&Outcome::Unknown));
            outcomes
        });
        sent.buffered(BATCHES_IN_FLIGHT).concat().await
    }

    /// Whether all keys must be absent, and their range has fewer keys than they are. To compare a
    /// range, etcd reads all its values while other writes wait. A count needs only its index.
    async fn fills_a_gap(&self, keys: &[PutBack]) -> bool {
        let Some((key, range_end)) = range_of_absent(keys) else {
            return false;
        };
        let range = pb::RangeRequest {
            key,
            range_end,
            serializable: true,
            ..Default::default()
        };
        let count = self.endpoint.count(range).await;
        count.is_ok_and(|count| count < keys.len() as i64)
    }

    /// Writes the whole batch if its range is empty. `None` if its keys need their own comparisons.
    async fn send_if_empty(&self, batch: &[PutBack]) -> Option<Outcome> {
        let (key, range_end) = range_of_absent(batch)?;
        let writes = batch.iter().map(|wish| self.operation(wish));
        let txn = pb::TxnRequest {
            compare: vec![is_last_changed_at(key, range_end, 0)],
            success: writes.collect::<Option<_>>()?,
            failure: Vec::new(),
        };
        match self.endpoint.txn(txn).await {
            Ok(done) if done.succeeded => Some(Outcome::Written(revision_of(&done))),
            Err(error @ KeyError::Failed(_)) => {
                self.failure.replace(Some(error));
                Some(Outcome::Unknown)
            }
            _ => None,
        }
    }

    /// Splits a batch that the server refuses, until the refusal concerns one key.
    async fn send(&self, batch: &[PutBack]) -> Vec<Outcome> {
        let (mut open, mut outcomes) = (vec![batch], Vec::new());
        while let Some(part) = open.pop() {
            match (self.exchange(part).await, part) {
                (Ok(done), _) => outcomes.extend(done),
                (Err(KeyError::NoLease), [key]) if key.lease() != 0 => {
                    self.ended_leases.borrow_mut().insert(key.lease());
                    open.push(part);
                }
                (Err(KeyError::TooLarge(_)), [_]) => outcomes.push(Outcome::TooLarge),
                (Err(KeyError::Denied), [_]) => outcomes.push(Outcome::Denied),
                (Err(error), [_]) | (Err(error @ KeyError::Failed(_)), _) => {
                    self.failure.replace(Some(error));
                    break;
                }
                (Err(_), _) => {
                    let (first, second) = part.split_at(part.len() / 2);
                    open.extend([second, first]);
                }
            }
        }
        outcomes.resize(batch.len(), Outcome::Unknown);
        outcomes
    }

    /// Sends one transaction. That of a single key is not nested, so it fits any `--max-txn-ops`.
    async fn exchange(&self, wishes: &[PutBack]) -> Result<Vec<Outcome>, KeyError> {
        if let [wish] = wishes {
            let done = self.endpoint.txn(self.request(wish)).await?;
            return Ok(vec![outcome(wish, revision_of(&done), done)]);
        }
        let nested = |wish| pb::RequestOp {
            request: Some(Request::RequestTxn(self.request(wish))),
        };
        let txn = pb::TxnRequest {
            success: wishes.iter().map(nested).collect(),
            ..Default::default()
        };
        let done = self.endpoint.txn(txn).await?;
        let revision = revision_of(&done);
        let answers = wishes.iter().zip(done.responses);
        let outcomes = answers.map(|(wish, answer)| match answer.response {
            Some(Response::ResponseTxn(txn)) => outcome(wish, revision, txn),
            _ => Outcome::Changed(0),
        });
        Ok(outcomes.collect())
    }

    /// A transaction that writes the key if it is as it was seen, and otherwise reads it.
    fn request(&self, wish: &PutBack) -> pb::TxnRequest {
        let unchanged = is_last_changed_at(wish.key.clone(), Bytes::new(), wish.seen);
        pb::TxnRequest {
            compare: vec![unchanged],
            success: Vec::from_iter(self.operation(wish)),
            failure: vec![read(wish)],
        }
    }

    /// The write of a key, without a condition. `None` if the key is skipped for its lease.
    fn operation(&self, wish: &PutBack) -> Option<pb::RequestOp> {
        let has_ended = self.ended_leases.borrow().contains(&wish.lease());
        let request = match &wish.wanted {
            _ if has_ended && !self.outlives_leases => return None,
            _ if self.is_dry_run => return Some(read(wish)),
            Some(kv) => Request::RequestPut(pb::PutRequest {
                key: wish.key.clone(),
                value: kv.value.clone(),
                lease: if has_ended { 0 } else { kv.lease },
                ..Default::default()
            }),
            None => Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key: wish.key.clone(),
                ..Default::default()
            }),
        };
        Some(pb::RequestOp {
            request: Some(request),
        })
    }
}

/// The smallest range that contains the keys, if all of them must be absent.
fn range_of_absent(wishes: &[PutBack]) -> Option<(Bytes, Bytes)> {
    if wishes.iter().any(|wish| wish.seen != 0) {
        return None;
    }
    let keys = wishes.iter().map(|wish| &wish.key);
    let (first, last) = (keys.clone().min()?, keys.max()?);
    Some((first.clone(), [&last[..], b"\0"].concat().into()))
}

/// Holds if that is true of each key in the range. With the revision 0, the range must be empty.
fn is_last_changed_at(key: Bytes, range_end: Bytes, revision: i64) -> pb::Compare {
    pb::Compare {
        result: compare::CompareResult::Equal.into(),
        target: compare::CompareTarget::Mod.into(),
        key,
        range_end,
        target_union: Some(compare::TargetUnion::ModRevision(revision)),
    }
}

fn read(wish: &PutBack) -> pb::RequestOp {
    let range = pb::RangeRequest {
        key: wish.key.clone(),
        ..Default::default()
    };
    pb::RequestOp {
        request: Some(Request::RequestRange(range)),
    }
}

fn revision_of(done: &pb::TxnResponse) -> i64 {
    done.header.as_ref().map_or(0, |it| it.revision)
}

fn outcome(wish: &PutBack, revision: i64, mut txn: pb::TxnResponse) -> Outcome {
    let current = match (
        txn.succeeded,
        txn.responses.pop().and_then(|it| it.response),
    ) {
        (true, Some(_)) => return Outcome::Written(revision),
        (true, None) => return Outcome::NoLease,
        (false, Some(Response::ResponseRange(mut range))) => range.kvs.pop(),
        (false, _) => None,
    };
    if current.as_ref().map(|kv| &kv.value) == wish.wanted.as_ref().map(|kv| &kv.value) {
        Outcome::AsWanted
    } else {
        Outcome::Changed(current.map_or(0, |kv| kv.mod_revision))
    }
}
