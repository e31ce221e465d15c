//! Finds the first key in an encoded request or list of events, which may be truncated.

use sternpost_proto::delimited_fields;

/// The key of a range, put or deletion, or the first key of a transaction. A lock has its name.
pub fn find<'a>(method: &str, request: &'a [u8]) -> Option<&'a [u8]> {
    match method {
        "Range" | "RangeStream" | "Put" | "DeleteRange" | "Lock" | "Unlock" => field(request, 1),
        "Txn" => first_key(request),
        _ => None,
    }
}

fn first_key(mut txn: &[u8]) -> Option<&[u8]> {
    const COMPARE: u32 = 1;
    const COMPARED_KEY: u32 = 3;
    const NESTED_TXN: u32 = 4;
    loop {
        txn = match delimited_fields(txn).next()? {
            (COMPARE, compare) => return field(compare, COMPARED_KEY),
            (_, operation) => match delimited_fields(operation).next()? {
                (NESTED_TXN, nested) => nested,
                (_, request) => return field(request, 1),
            },
        };
    }
}

/// The key of the first event in an encoded `WatchResponse`.
pub fn event_key(response: &[u8]) -> Option<&[u8]> {
    const EVENTS: u32 = 11;
    const KEY_VALUE: u32 = 2;
    field(field(field(response, EVENTS)?, KEY_VALUE)?, 1)
}

fn field(message: &[u8], wanted: u32) -> Option<&[u8]> {
    delimited_fields(message).find_map(|(number, bytes)| (number == wanted).then_some(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;
    use sternpost_proto::etcdserverpb::{
        Compare, PutRequest, RequestOp, TxnRequest, request_op::Request,
    };

    fn transactions() -> [Vec<u8>; 2] {
        let put = PutRequest {
            key: "key".into(),
            value: vec![0; 200].into(),
            ..PutRequest::default()
        };
        let compare = Compare {
            target: 2,
            key: "key".into(),
            ..Compare::default()
        };
        [vec![], vec![compare]].map(|compare| {
            let request = Some(Request::RequestPut(put.clone()));
            let success = vec![RequestOp { request }];
            TxnRequest {
                compare,
                success,
                failure: Vec::new(),
            }
            .encode_to_vec()
        })
    }

    #[test]
    fn the_head_of_a_transaction_has_its_key() {
        for txn in transactions() {
            assert_eq!(find("Txn", &txn[..20]), Some(&b"key"[..]));
        }
    }

    #[test]
    fn no_changed_byte_causes_a_panic() {
        for txn in transactions() {
            for (at, byte) in (0..20).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
                let mut changed = txn[..20].to_vec();
                changed[at] = byte;
                assert!(find("Txn", &changed).is_none_or(|key| key.len() < 20));
            }
        }
    }
}
