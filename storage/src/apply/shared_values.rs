//! Lets the responses of one batch share their large values.
//!
//! A member reserves memory for a response before it proposes the write. If an earlier entry enlarges
//! a key that hundreds of those writes return, a copy for each of them would far exceed that memory.

use super::Response;
use bytes::Bytes;
use std::collections::BTreeSet;
use sternpost_proto::{
    etcdserverpb::{self as pb, response_op::Response as Operation},
    mvccpb::KeyValue,
};

/// Smaller values are not worth the comparison.
const SHARED_BYTES_MIN: usize = 16 << 10;

/// The large values that have been returned so far.
#[derive(Default)]
pub(crate) struct SharedValues(BTreeSet<Bytes>);

impl SharedValues {
    /// Replaces each large value of a response with an equal one that was returned earlier.
    pub(crate) fn share(&mut self, response: &mut Response) {
        match response {
            Response::Put(put) => self.share_all(put.prev_kv.as_mut_slice()),
            Response::Txn(txn) => self.share_txn(txn),
            _ => {}
        }
    }

    fn share_txn(&mut self, txn: &mut pb::TxnResponse) {
        for operation in txn.responses.iter_mut().flat_map(|it| &mut it.response) {
            match operation {
                Operation::ResponseRange(range) => self.share_all(&mut range.kvs),
                Operation::ResponsePut(put) => self.share_all(put.prev_kv.as_mut_slice()),
                Operation::ResponseTxn(nested) => self.share_txn(nested),
                // A value is deleted only once.
                Operation::ResponseDeleteRange(_) => {}
            }
        }
    }

    fn share_all(&mut self, kvs: &mut [KeyValue]) {
        for kv in kvs
            .iter_mut()
            .filter(|it| it.value.len() >= SHARED_BYTES_MIN)
        {
            match self.0.get(&kv.value) {
                Some(known) => kv.value = known.clone(),
                None => _ = self.0.insert(kv.value.clone()),
            }
        }
    }
}
