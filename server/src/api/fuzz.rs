//! A fuzz target that interprets arbitrary bytes as write requests.

use super::validate;
use bytes::Buf as _;
use prost::Message as _;
use std::sync::Arc;
use sternpost_proto::{
    decode_txn, etcdserverpb as pb,
    internal::{Command, CommandHeader, command::Verb},
};
use sternpost_storage::{
    EntryPayload,
    testing::fuzz::{commands_input, fuzz_commands},
};

/// The default of `--max-txn-ops`.
const TXN_OPS_MAX: usize = 128;

/// The maximum length of a request. Longer requests are truncated, so that the length of the whole
/// command fits into two bytes.
const REQUEST_MAX: usize = 60_000;

/// The input is a list of requests, each preceded by one byte for its kind and two bytes for its
/// length. The valid requests are applied in two ways: one by one, and as a single batch. The
/// results must agree.
pub fn fuzz_requests(data: &[u8]) {
    let mut rest = data;
    let mut payloads = Vec::new();
    while let Ok(kind) = rest.try_get_u8()
        && let Ok(length) = rest.try_get_u16_le()
    {
        let length = usize::from(length).min(REQUEST_MAX);
        let (request, left) = rest.split_at(length.min(rest.len()));
        rest = left;
        let Some(verb) = checked(kind, request) else {
            continue;
        };
        let command = Command {
            header: Some(CommandHeader {
                feature_level: 1,
                ..Default::default()
            }),
            verb: Some(verb),
        };
        let back = Command::decode(command.encode_to_vec().as_slice());
        assert_eq!(back.as_ref(), Ok(&command), "decoding changed the command");
        payloads.push(EntryPayload::Command(Arc::new(command)));
    }
    fuzz_commands(&commands_input(&payloads));
}

fn checked(kind: u8, request: &[u8]) -> Option<Verb> {
    match kind % 4 {
        0 => {
            let request = pb::PutRequest::decode(request).ok()?;
            validate::put(&request).ok()?;
            Some(Verb::Put(request))
        }
        1 => {
            let request = pb::DeleteRangeRequest::decode(request).ok()?;
            validate::delete_range(&request).ok()?;
            Some(Verb::DeleteRange(request))
        }
        2 => {
            let decoded = decode_txn(request.to_vec().into());
            let request = pb::TxnRequest::decode(request).ok()?;
            assert_eq!(decoded.as_ref(), Ok(&request), "the decoders differ");
            validate::txn(&request, TXN_OPS_MAX).ok()?;
            Some(Verb::Txn(request))
        }
        _ => pb::CompactionRequest::decode(request)
            .ok()
            .map(Verb::Compaction),
    }
}
