//! Decodes transactions into an amount of memory that is known beforehand.
//!
//! An operation takes as few as two bytes in a message, and 128 when decoded. prost would also
//! allocate room for four operations in each branch, and stops at 49 levels of nesting, whereas an
//! etcd member may propose more. The results are otherwise those of prost.

use crate::{
    etcdserverpb::{Compare, RequestOp, TxnRequest, request_op::Request},
    internal::{Command, command::Verb},
    nested::NESTED,
};
use bytes::Bytes;
use prost::{
    DecodeError, Message as _,
    encoding::{DecodeContext, WireType::LengthDelimited, decode_key, decode_varint, skip_field},
};
use std::iter;

/// The deepest nesting that a log entry may have. By default, etcd accepts no more.
pub const TXN_DEPTH_MAX: usize = 128;

/// The field numbers of a transaction.
const COMPARE: u32 = 1;
const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;
/// The field number of the transaction in a command.
const COMMAND_TXN: u32 = 18;

const TOO_DEEP: &str = "the transaction is nested too deeply";

/// The memory that [`decode_txn`] allocates; keys and values stay in the message. Counting stops
/// once the result exceeds `bytes_max`.
pub fn decoded_txn_bytes(encoded: &[u8], bytes_max: usize) -> usize {
    let mut bytes = 0;
    measure(encoded, 0, &mut bytes, bytes_max);
    bytes
}

/// Like [`decoded_txn_bytes`], for a command. 0 if it is no transaction.
pub fn decoded_command_bytes(encoded: &[u8], bytes_max: usize) -> usize {
    let mut bytes = 0;
    for (_, txn) in delimited_fields(encoded).filter(|it| it.0 == COMMAND_TXN) {
        measure(txn, 0, &mut bytes, bytes_max);
    }
    bytes
}

/// Decodes a transaction of up to [`TXN_DEPTH_MAX`] levels.
pub fn decode_txn(encoded: Bytes) -> Result<TxnRequest, DecodeError> {
    merge_txn(TxnRequest::default(), encoded, 0)
}

/// Whether [`decode_txn`] has failed because the transaction exceeds [`TXN_DEPTH_MAX`].
pub fn is_too_deep(error: &DecodeError) -> bool {
    *error == invalid(TOO_DEEP)
}

/// Decodes a command, with [`decode_txn`] for its transaction.
pub fn decode_command(encoded: &Bytes) -> Result<Command, DecodeError> {
    let (mut command, mut rest) = (Command::default(), encoded.clone());
    while !rest.is_empty() {
        match decode_key(&mut rest)? {
            (COMMAND_TXN, LengthDelimited) => {
                let txn = match command.verb.take() {
                    Some(Verb::Txn(earlier)) => earlier,
                    _ => TxnRequest::default(),
                };
                command.verb = Some(Verb::Txn(merge_txn(txn, take_field(&mut rest)?, 0)?));
            }
            (field, kind) => command.merge_field(field, kind, &mut rest, Default::default())?,
        }
    }
    Ok(command)
}

/// The numbers and contents of a message's length-delimited fields, up to its first malformed byte.
/// A truncated field has the bytes that are present.
pub fn delimited_fields(mut message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    iter::from_fn(move || {
        while !message.is_empty() {
            let (field, kind) = decode_key(&mut message).ok()?;
            if kind == LengthDelimited {
                let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                return Some((field, message.split_off(..length.min(message.len()))?));
            }
            skip_field(kind, field, &mut message, DecodeContext::default()).ok()?;
        }
        None
    })
}

fn measure(txn: &[u8], depth: usize, bytes: &mut usize, bytes_max: usize) {
    for (field, content) in delimited_fields(txn) {
        if *bytes > bytes_max || depth > TXN_DEPTH_MAX {
            return;
        }
        if field == COMPARE {
            *bytes += size_of::<Compare>();
        } else if field == SUCCESS || field == FAILURE {
            *bytes += size_of::<RequestOp>();
            let parts = delimited_fields(content).filter(|it| it.0 == NESTED);
            for (nth, (_, part)) in parts.enumerate() {
                if *bytes > bytes_max {
                    return;
                }
                // Merging a further part reallocates the operations of the earlier ones.
                *bytes += usize::from(nth > 0) * 2 * size_of::<RequestOp>();
                measure(part, depth + 1, bytes, bytes_max);
            }
        }
    }
}

/// Adds to `txn`, because protobuf merges the parts of a message whose field occurs repeatedly.
fn merge_txn(
    mut txn: TxnRequest,
    mut rest: Bytes,
    depth: usize,
) -> Result<TxnRequest, DecodeError> {
    if depth > TXN_DEPTH_MAX {
        return Err(invalid(TOO_DEEP));
    }
    let mut counts = [0; FAILURE as usize + 1];
    for (field, _) in delimited_fields(&rest).filter(|it| it.0 <= FAILURE) {
        counts[field as usize] += 1;
    }
    txn.compare.reserve_exact(counts[COMPARE as usize]);
    txn.success.reserve_exact(counts[SUCCESS as usize]);
    txn.failure.reserve_exact(counts[FAILURE as usize]);
    while !rest.is_empty() {
        match decode_key(&mut rest)? {
            (SUCCESS, LengthDelimited) => txn.success.push(take_operation(&mut rest, depth)?),
            (FAILURE, LengthDelimited) => txn.failure.push(take_operation(&mut rest, depth)?),
            (field, kind) => txn.merge_field(field, kind, &mut rest, Default::default())?,
        }
    }
    Ok(txn)
}

fn take_operation(txn: &mut Bytes, depth: usize) -> Result<RequestOp, DecodeError> {
    let (mut operation, mut rest) = (RequestOp::default(), take_field(txn)?);
    while !rest.is_empty() {
        match decode_key(&mut rest)? {
            (NESTED, LengthDelimited) => {
                let nested = match operation.request.take() {
                    Some(Request::RequestTxn(earlier)) => earlier,
                    _ => TxnRequest::default(),
                };
                let nested = merge_txn(nested, take_field(&mut rest)?, depth + 1)?;
                operation.request = Some(Request::RequestTxn(nested));
            }
            (field, kind) => operation.merge_field(field, kind, &mut rest, Default::default())?,
        }
    }
    Ok(operation)
}

/// Takes the content of a length-delimited field whose key has been read.
fn take_field(message: &mut Bytes) -> Result<Bytes, DecodeError> {
    match usize::try_from(decode_varint(message)?) {
        Ok(length) if length <= message.len() => Ok(message.split_to(length)),
        _ => Err(invalid("buffer underflow")),
    }
}

#[expect(deprecated, reason = "prost has no other constructor")]
fn invalid(reason: &'static str) -> DecodeError {
    DecodeError::new(reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{encode_command, nested::tests::request};

    fn allocated(txn: &TxnRequest) -> usize {
        let nested = |operation: &RequestOp| match &operation.request {
            Some(Request::RequestTxn(nested)) => allocated(nested),
            _ => 0,
        };
        txn.compare.capacity() * size_of::<Compare>()
            + (txn.success.capacity() + txn.failure.capacity()) * size_of::<RequestOp>()
            + txn
                .success
                .iter()
                .chain(&txn.failure)
                .map(nested)
                .sum::<usize>()
    }

    fn command(txn: TxnRequest) -> Command {
        Command {
            header: Some(Default::default()),
            verb: Some(Verb::Txn(txn)),
        }
    }

    #[test]
    fn the_memory_is_known_before_decoding() {
        for levels in 0..6 {
            let encoded = Bytes::from(request(levels).encode_to_vec());
            let bytes = allocated(&decode_txn(encoded.clone()).unwrap());
            assert_eq!(decoded_txn_bytes(&encoded, usize::MAX), bytes);
            assert!((301..500).contains(&decoded_txn_bytes(&encoded, 300)));
        }
    }

    #[test]
    fn empty_parts_of_a_nested_transaction_count() {
        let operation = [0x22, 0].repeat(50);
        let txn = [&[0x12, 100], &operation[..]].concat();
        assert!(decoded_txn_bytes(&txn, usize::MAX) > 50 * size_of::<RequestOp>());
    }

    /// The changes also produce repeated fields, unknown fields and wrong lengths.
    #[test]
    fn any_changed_byte_is_decoded_as_by_prost() {
        let original = command(request(1)).encode_to_vec().repeat(2);
        for at in 0..original.len() {
            for byte in 0..=u8::MAX {
                let mut changed = original.clone();
                changed[at] = byte;
                let changed = Bytes::from(changed);
                let decoded = decode_command(&changed).ok();
                assert_eq!(decoded, Command::decode(changed.clone()).ok());
                if let Some(Verb::Txn(txn)) = decoded.and_then(|it| it.verb) {
                    assert!(allocated(&txn) <= decoded_command_bytes(&changed, usize::MAX));
                }
            }
        }
    }

    #[test]
    fn commands_are_decoded_up_to_the_depth_limit() {
        let put = RequestOp {
            request: Some(Request::RequestPut(Default::default())),
        };
        let nest = |inner, _| TxnRequest {
            compare: vec![Compare::default()],
            success: vec![put.clone()],
            failure: vec![RequestOp {
                request: Some(Request::RequestTxn(inner)),
            }],
        };
        for depth in [1, 60, TXN_DEPTH_MAX, TXN_DEPTH_MAX + 1] {
            let command = command((0..depth).fold(TxnRequest::default(), nest));
            let decoded = decode_command(&encode_command(&command).into()).ok();
            assert_eq!(decoded, (depth <= TXN_DEPTH_MAX).then_some(command));
        }
    }
}
