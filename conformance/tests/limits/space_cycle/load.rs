//! Draws keys and values.

use bytes::Bytes;
use rand::{RngExt as _, rngs::StdRng};
use std::collections::BTreeSet;
use sternpost_conformance::work::content::{Content, Kind};
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request};

/// The first byte of a key is one of this many, so that a range selects a part of every shape.
pub const GROUPS: u8 = 16;
/// The number of transactions that are sent at once, and their limits.
const TXNS: usize = 4;
const TXN_PUTS_MAX: usize = 128;
const TXN_BYTES_MAX: usize = 512 << 10;
const POOL_BYTES: usize = 3 << 20;

/// A kind of keys and values.
#[derive(Debug)]
struct Shape {
    key_bytes: usize,
    value_bytes: usize,
    keys: Kind,
    values: Kind,
    /// The number of keys that were ever put.
    count: u64,
}

/// The keys and values of one run.
pub struct Load {
    shapes: Vec<Shape>,
    /// Keys and values are slices of these.
    random: Bytes,
    json: Bytes,
}

impl Load {
    pub fn draw(rng: &mut StdRng) -> Self {
        let shape = |rng: &mut StdRng| {
            let mut length = |max: f64| rng.random_range(10_f64.ln()..=max.ln()).exp() as usize;
            let (key_bytes, value_bytes) = (length(1e3).max(10), length(1e6).max(10));
            let mut kind = || {
                if rng.random_bool(0.7) {
                    Kind::Random
                } else {
                    Kind::Json
                }
            };
            Shape {
                key_bytes,
                value_bytes,
                keys: kind(),
                values: kind(),
                count: 0,
            }
        };
        let shapes: Vec<_> = (0..rng.random_range(1..=2)).map(|_| shape(rng)).collect();
        println!("  {shapes:?}");
        let pool = |kind| {
            Content {
                kind,
                bytes: POOL_BYTES,
                seed: 1,
            }
            .value(0)
            .into()
        };
        Self {
            shapes,
            random: pool(Kind::Random),
            json: pool(Kind::Json),
        }
    }

    /// Returns transactions for different keys. With `overwrites`, these were put before.
    pub fn burst(&mut self, rng: &mut StdRng, overwrites: bool) -> Vec<pb::TxnRequest> {
        let nth = rng.random_range(0..self.shapes.len());
        let shape = &mut self.shapes[nth];
        let per_txn =
            (TXN_BYTES_MAX / (shape.key_bytes + shape.value_bytes)).clamp(1, TXN_PUTS_MAX);
        let puts = (TXNS * per_txn) as u64;
        let numbers: BTreeSet<u64> = if overwrites && shape.count > 0 {
            (0..puts)
                .map(|_| rng.random_range(0..shape.count))
                .collect()
        } else {
            shape.count += puts;
            (shape.count - puts..shape.count).collect()
        };
        let puts: Vec<_> = numbers
            .iter()
            .map(|number| self.put(nth, *number, rng))
            .collect();
        let txn = |puts: &[pb::RequestOp]| pb::TxnRequest {
            success: puts.to_vec(),
            ..Default::default()
        };
        puts.chunks(per_txn).map(txn).collect()
    }

    /// Returns a transaction that puts 128 KiB of random bytes into a key after all groups.
    pub fn filler(&self, rng: &mut StdRng, number: u64) -> pb::TxnRequest {
        let put = pb::PutRequest {
            key: format!("z{number}").into(),
            value: self.slice(Kind::Random, rng.random_range(0..POOL_BYTES / 2), 128 << 10),
            ..Default::default()
        };
        let success = vec![pb::RequestOp {
            request: Some(Request::RequestPut(put)),
        }];
        pb::TxnRequest {
            success,
            ..Default::default()
        }
    }

    fn put(&self, nth: usize, number: u64, rng: &mut StdRng) -> pb::RequestOp {
        let shape = &self.shapes[nth];
        let (name, offset) = match shape.keys {
            Kind::Random => {
                let name = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
                (name, (name >> 32) as usize % (POOL_BYTES / 2))
            }
            Kind::Json => (number, 0),
        };
        let head = [b'a' + (number % u64::from(GROUPS)) as u8, nth as u8];
        let tail = self.slice(shape.keys, offset, shape.key_bytes - 10);
        let put = pb::PutRequest {
            key: [&head[..], &name.to_be_bytes(), &tail].concat().into(),
            value: self.slice(
                shape.values,
                rng.random_range(0..POOL_BYTES / 2),
                shape.value_bytes,
            ),
            ..Default::default()
        };
        pb::RequestOp {
            request: Some(Request::RequestPut(put)),
        }
    }

    fn slice(&self, kind: Kind, offset: usize, bytes: usize) -> Bytes {
        let pool = if kind == Kind::Random {
            &self.random
        } else {
            &self.json
        };
        pool.slice(offset..offset + bytes)
    }
}

/// The puts of a transaction.
pub fn puts(txn: &pb::TxnRequest) -> impl Iterator<Item = &pb::PutRequest> {
    txn.success.iter().filter_map(|op| match &op.request {
        Some(Request::RequestPut(put)) => Some(put),
        _ => None,
    })
}

pub fn first_key(txn: &pb::TxnRequest) -> Bytes {
    puts(txn).next().expect("there is one").key.clone()
}
