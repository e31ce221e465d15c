//! Greedy clients. One requests a long response and never reads it, and another sends a transaction
//! with as many operations as possible. The module also provides the small requests of ordinary
//! clients. The greedy clients must not slow those requests down.

use super::raw::RawGrpcClient;
use crate::target::Target;
use crate::wire::Wire;
use sternpost_proto::etcdserverpb::{self as pb, kv_client::KvClient};

use pb::request_op::Request;

/// Size in MiB of the response that a greedy client leaves unread.
pub const UNREAD_MIB: u64 = 300;
/// Number of keys in the response to an ordinary client's request.
pub const LISTED: u64 = 100;
/// Number of operations on each level of nested transactions, outermost first. Of all the nestings
/// that the limit of 128 operations allows, this one fits the most deletes into a message.
const NESTED: [usize; 43] = {
    let mut widths = [1; 43];
    widths[39] = 16;
    widths[40] = 18;
    widths[41] = 20;
    widths[42] = 24;
    widths
};

/// Requests all large values and reads only the beginning of the response.
///
/// # Panics
/// When the server does not start to respond.
pub async fn unread(target: &Target) -> impl Send + use<> {
    let mut raw = RawGrpcClient::connect(target.endpoint()).await;
    let list = pb::RangeRequest {
        key: "large-".into(),
        range_end: "large.".into(),
        ..Default::default()
    };
    let answer = raw.begin(&list).await.expect("it is answered");
    (raw, answer)
}

/// Writes the large values that a greedy client requests, and the small values that ordinary
/// clients read.
///
/// # Panics
/// When a put fails.
pub async fn fill(target: &Target) {
    let mut kv = target.client().await.kv;
    for number in 0..UNREAD_MIB {
        put(&mut kv, format!("large-{number:03}"), 1 << 20).await;
    }
    fill_small(target).await;
}

/// Writes the small values.
///
/// # Panics
/// When a put fails.
pub async fn fill_small(target: &Target) {
    let mut kv = target.client().await.kv;
    for number in 0..LISTED {
        put(&mut kv, format!("small-{number:03}"), 100).await;
    }
}

async fn put(kv: &mut KvClient<Wire>, key: String, bytes: usize) {
    let request = pb::PutRequest {
        key: key.into(),
        value: vec![b'v'; bytes].into(),
        ..Default::default()
    };
    kv.put(request).await.expect("a put is answered");
}

/// A transaction with as many deletes as fit into a message, nested to stay within the limit of
/// operations.
#[must_use]
pub fn huge_txn() -> pb::TxnRequest {
    let mut keys = (0_u32..).map(|number| {
        let digits = [number / 3600, number / 60 % 60, number % 60];
        digits.map(|digit| b'0' + digit as u8).to_vec()
    });
    nest(&NESTED, &mut keys)
}

fn nest(widths: &[usize], keys: &mut impl Iterator<Item = Vec<u8>>) -> pb::TxnRequest {
    let operation = |_| {
        let request = match widths {
            [_, inner @ ..] if !inner.is_empty() => Request::RequestTxn(nest(inner, keys)),
            _ => Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key: keys.next().expect("the key iterator is infinite").into(),
                ..Default::default()
            }),
        };
        pb::RequestOp {
            request: Some(request),
        }
    };
    pb::TxnRequest {
        success: (0..widths[0]).map(operation).collect(),
        ..Default::default()
    }
}

/// A request for all small values.
#[must_use]
pub fn small() -> pb::RangeRequest {
    pb::RangeRequest {
        key: "small-".into(),
        range_end: "small.".into(),
        ..Default::default()
    }
}
