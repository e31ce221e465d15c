//! Lets responses share their large values.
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
/// This many values are kept for the next batch, since a burst of writes can span many small ones.
const KEPT_VALUES_MAX: usize = 2;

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

    /// Forgets the values, unless they are few.
    pub(crate) fn end_batch(&mut self) {
        if self.0.len() > KEPT_VALUES_MAX {
            self.0.clear();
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
            // The key can be a slice of the value's buffer, and would keep all of it in memory.
            kv.key = Bytes::copy_from_slice(&kv.key);
            match self.0.get(&kv.value) {
                Some(known) => kv.value = known.clone(),
                None => _ = self.0.insert(kv.value.clone()),
            }
        }
    }
}
