//! Iterates over nested transactions, and encodes them in linear time.
//!
//! prost computes the length of a message before writing it, and thus measures
//! a nested message once per enclosing level. For 100,000 operations at depth
//! 43 that takes half a second, and clients control both numbers. This encoder
//! writes backwards, from the last byte to the first: by the time it needs the
//! length of a nested message, it has already written that message.

use crate::{
    etcdserverpb::{
        RequestOp, ResponseOp, TxnRequest, TxnResponse, request_op::Request, response_op::Response,
    },
    internal::{Command, command::Verb},
};
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint},
};
use std::iter;

/// The field number of a nested transaction, both in an operation and in its response.
pub(crate) const NESTED: u32 = 4;

/// Returns the operations of both branches at every depth. Doesn't recurse,
/// because clients control the depth.
pub fn every_operation(txn: &TxnRequest) -> impl Iterator<Item = &Request> {
    let mut open = vec![txn.operations()];
    iter::from_fn(move || {
        loop {
            match open.last_mut()?.next() {
                None => drop(open.pop()),
                Some((_, operation)) => match &operation.request {
                    Some(Request::RequestTxn(nested)) => open.push(nested.operations()),
                    Some(request) => return Some(request),
                    None => {}
                },
            }
        }
    })
}

/// Returns the same bytes as [`Message::encode_to_vec`], in linear time.
pub fn encode_command(command: &Command) -> Vec<u8> {
    let Some(Verb::Txn(txn)) = &command.verb else {
        return command.encode_to_vec();
    };
    if !txn
        .operations()
        .any(|(_, operation)| TxnRequest::nested(operation).is_some())
    {
        return command.encode_to_vec();
    }
    let without = Command {
        header: command.header.clone(),
        verb: Some(Verb::Txn(TxnRequest::default())),
    };
    let mut bytes = without.encode_to_vec();
    // `bytes` holds the command with an empty transaction as a placeholder. That field is encoded
    // last, so the last byte is its length (0). Replace that byte with the length and the bytes of
    // the real transaction.
    bytes.pop();
    let txn = encode(txn);
    encode_varint(txn.len() as u64, &mut bytes);
    bytes.extend(txn);
    bytes
}

/// Encodes a response; see [`encode_command`].
pub fn encode_answer(answer: &TxnResponse) -> Vec<u8> {
    encode(answer)
}

/// A transaction request or response.
trait Txn: Message + Sized {
    type Operation: Message;

    /// Returns a copy without the operations. The operations are the last fields in the encoding.
    fn head(&self) -> Self;

    /// Returns the operations in encoding order, each with its field number.
    fn operations(&self) -> impl DoubleEndedIterator<Item = (u32, &Self::Operation)>;

    /// Returns the nested transaction if the operation is one.
    fn nested(operation: &Self::Operation) -> Option<&Self>;
}

impl Txn for TxnRequest {
    type Operation = RequestOp;

    fn head(&self) -> Self {
        Self {
            compare: self.compare.clone(),
            ..Self::default()
        }
    }

    fn operations(&self) -> impl DoubleEndedIterator<Item = (u32, &RequestOp)> {
        let success = self.success.iter().map(|operation| (2, operation));
        success.chain(self.failure.iter().map(|operation| (3, operation)))
    }

    fn nested(operation: &RequestOp) -> Option<&Self> {
        match &operation.request {
            Some(Request::RequestTxn(txn)) => Some(txn),
            _ => None,
        }
    }
}

impl Txn for TxnResponse {
    type Operation = ResponseOp;

    fn head(&self) -> Self {
        Self {
            header: self.header.clone(),
            succeeded: self.succeeded,
            responses: Vec::new(),
        }
    }

    fn operations(&self) -> impl DoubleEndedIterator<Item = (u32, &ResponseOp)> {
        self.responses.iter().map(|operation| (3, operation))
    }

    fn nested(operation: &ResponseOp) -> Option<&Self> {
        match &operation.response {
            Some(Response::ResponseTxn(txn)) => Some(txn),
            _ => None,
        }
    }
}

fn encode(txn: &impl Txn) -> Vec<u8> {
    let mut backwards = ReverseEncoder::default();
    backwards.txn(txn);
    backwards.bytes.reverse();
    backwards.bytes
}

/// An encoder that writes from the last byte to the first.
#[derive(Default)]
struct ReverseEncoder {
    bytes: Vec<u8>,
    /// A scratch buffer for prost, which writes forwards. Its bytes are appended in reverse order.
    part: Vec<u8>,
}

impl ReverseEncoder {
    fn txn<T: Txn>(&mut self, txn: &T) {
        for (field, operation) in txn.operations().rev() {
            let after = self.bytes.len();
            match T::nested(operation) {
                Some(nested) => {
                    self.txn(nested);
                    self.prefix(NESTED, after);
                }
                None => self.message(operation),
            }
            self.prefix(field, after);
        }
        self.message(&txn.head());
    }

    /// Writes the tag and the length of a field. The field's content is everything that has been
    /// written since the buffer was `after` bytes long.
    fn prefix(&mut self, field: u32, after: usize) {
        let length = self.bytes.len() - after;
        encode_key(field, WireType::LengthDelimited, &mut self.part);
        encode_varint(length as u64, &mut self.part);
        self.append_reversed();
    }

    fn message(&mut self, message: &impl Message) {
        message.encode_raw(&mut self.part);
        self.append_reversed();
    }

    fn append_reversed(&mut self) {
        self.bytes.extend(self.part.iter().rev());
        self.part.clear();
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{
        etcdserverpb::{
            Compare, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
            RangeRequest, ResponseHeader,
        },
        internal::CommandHeader,
    };

    /// Builds a transaction with `levels` levels of nesting. Each level has a put, a range, a
    /// delete and an empty operation. Each level except the innermost also has two nested
    /// transactions.
    pub(crate) fn request(levels: usize) -> TxnRequest {
        let nested = (levels > 0).then(|| Request::RequestTxn(request(levels - 1)));
        let put = PutRequest {
            key: format!("key-{levels}").into(),
            value: vec![7; levels * 50].into(),
            ..Default::default()
        };
        let delete = DeleteRangeRequest {
            key: "k".into(),
            ..Default::default()
        };
        let operations = [
            Some(Request::RequestPut(put)),
            nested.clone(),
            None,
            Some(Request::RequestRange(RangeRequest::default())),
            nested,
            Some(Request::RequestDeleteRange(delete)),
        ];
        let all: Vec<_> = operations.map(|request| RequestOp { request }).into();
        TxnRequest {
            compare: vec![Compare::default(); levels % 3],
            success: all[levels % 2..].to_vec(),
            failure: all[..2].to_vec(),
        }
    }

    fn answer(levels: usize) -> TxnResponse {
        let nested = (levels > 0).then(|| Response::ResponseTxn(answer(levels - 1)));
        let deleted = DeleteRangeResponse {
            deleted: levels as i64,
            ..Default::default()
        };
        let operations = [
            nested.clone(),
            Some(Response::ResponsePut(PutResponse::default())),
            nested,
            None,
            Some(Response::ResponseDeleteRange(deleted)),
        ];
        TxnResponse {
            header: (levels % 2 == 0).then(ResponseHeader::default),
            succeeded: levels % 3 == 0,
            responses: operations.map(|response| ResponseOp { response }).into(),
        }
    }

    #[test]
    fn the_encoding_matches_prost() {
        for levels in 0..8 {
            let header = CommandHeader {
                id: 77,
                ..Default::default()
            };
            for header in [None, Some(header)] {
                let command = Command {
                    header,
                    verb: Some(Verb::Txn(request(levels))),
                };
                assert_eq!(encode_command(&command), command.encode_to_vec());
            }
            let answer = answer(levels);
            assert_eq!(encode_answer(&answer), answer.encode_to_vec());
        }
        let nothing = Command::default();
        assert_eq!(encode_command(&nothing), nothing.encode_to_vec());
    }
}
