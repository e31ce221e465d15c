//! Puts keys back into an earlier state, for `undo` and `backup extract`. Each write applies only
//! if the key is still as it was seen, so any of them may be repeated.

use crate::remote::{Endpoint, KeyError};
use futures_util::{StreamExt as _, stream};
use prost::bytes::Bytes;
use std::{cell::RefCell, collections::HashSet};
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

impl Outcome {
    /// The label for a key that is left alone, although it differs.
    pub fn skip(self) -> Option<&'static str> {
        match self {
            Self::Written(_) | Self::AsWanted | Self::Unknown => None,
            Self::Changed(_) => Some("skip (changed since)"),
            Self::NoLease => Some("skip (its lease has ended)"),
            Self::TooLarge => Some("skip (too large for the server's --max-request-bytes)"),
            Self::Denied => Some("skip (permission denied)"),
        }
    }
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

    /// Returns the outcomes in the order of `keys`, also if some requests fail.
    pub async fn write(&self, mut keys: &[PutBack]) -> Vec<Outcome> {
        let batches = std::iter::from_fn(|| {
            let mut bytes = 0;
            let fits = |key: &&PutBack| {
                bytes += key.bytes();
                bytes <= BATCH_BYTES
            };
            let count = keys.iter().take(BATCH_KEYS).take_while(fits).count();
            keys.split_off(..count.max(1))
        });
        let sent = stream::iter(batches).map(|batch| self.send(batch));
        sent.buffered(BATCHES_IN_FLIGHT).concat().await
    }

    /// Splits a batch that the server refuses, until the refusal concerns one key.
    async fn send(&self, batch: &[PutBack]) -> Vec<Outcome> {
        let (mut open, mut outcomes) = (vec![batch], Vec::new());
        while let Some(part) = open.pop() {
            let txn = pb::TxnRequest {
                success: part.iter().map(|key| self.request(key)).collect(),
                ..Default::default()
            };
            match (self.endpoint.txn(txn).await, part) {
                (Ok(done), _) => {
                    let revision = done.header.map_or(0, |it| it.revision);
                    let answers = part.iter().zip(done.responses);
                    outcomes.extend(answers.map(|(key, it)| outcome(key, it, revision)));
                }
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

    /// A transaction that writes the key if it is as it was seen, and otherwise reads it.
    fn request(&self, wish: &PutBack) -> pb::RequestOp {
        let key = || wish.key.clone();
        let read = || {
            Request::RequestRange(pb::RangeRequest {
                key: key(),
                ..Default::default()
            })
        };
        let has_ended = self.ended_leases.borrow().contains(&wish.lease());
        let write = match &wish.wanted {
            _ if has_ended && !self.outlives_leases => None,
            _ if self.is_dry_run => Some(read()),
            Some(kv) => Some(Request::RequestPut(pb::PutRequest {
                key: key(),
                value: kv.value.clone(),
                lease: if has_ended { 0 } else { kv.lease },
                ..Default::default()
            })),
            None => Some(Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key: key(),
                ..Default::default()
            })),
        };
        let operation = |request| pb::RequestOp {
            request: Some(request),
        };
        operation(Request::RequestTxn(pb::TxnRequest {
            compare: vec![pb::Compare {
                result: compare::CompareResult::Equal.into(),
                target: compare::CompareTarget::Mod.into(),
                key: key(),
                target_union: Some(compare::TargetUnion::ModRevision(wish.seen)),
                ..Default::default()
            }],
            success: Vec::from_iter(write.map(operation)),
            failure: vec![operation(read())],
        }))
    }
}

fn outcome(wish: &PutBack, answer: pb::ResponseOp, revision: i64) -> Outcome {
    let Some(Response::ResponseTxn(mut txn)) = answer.response else {
        return Outcome::Changed(0);
    };
    let current = match (
        txn.succeeded,
        txn.responses.pop().and_then(|it| it.response),
    ) {
        (true, Some(_)) => return Outcome::Written(revision),
        (true, None) => return Outcome::NoLease,
        (false, Some(Response::ResponseRange(mut range))) => range.kvs.pop(),
        (false, _) => None,
    };
    match current.as_ref().map(|kv| &kv.value) == wish.wanted.as_ref().map(|kv| &kv.value) {
        true => Outcome::AsWanted,
        false => Outcome::Changed(current.map_or(0, |kv| kv.mod_revision)),
    }
}
