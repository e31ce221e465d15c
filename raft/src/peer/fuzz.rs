//! Fuzzes the decoders of the peer port.

use super::wire::{caller::Caller, codec::Convert};
use crate::{guard::history, types::TypeConfig};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use prost::Message;
use std::fmt::Debug;
use sternpost_proto::internal as pb;
use tonic::metadata::{Ascii, MetadataKey, MetadataMap, MetadataValue};

/// The first byte selects the type of the message. If a message is valid, encoding and decoding it
/// again must not change it. Metadata is read as `name:value` lines.
pub fn fuzz_peer_messages(data: &[u8]) {
    let Some((kind, data)) = data.split_first() else {
        return;
    };
    match kind % 6 {
        0 => round_trip::<AppendEntriesRequest<TypeConfig>, pb::AppendRequest>(data),
        1 => round_trip::<AppendResult<TypeConfig>, pb::AppendResponse>(data),
        2 => round_trip::<VoteRequest<TypeConfig>, pb::VoteRequest>(data),
        3 => round_trip::<VoteResponse<TypeConfig>, pb::VoteResponse>(data),
        4 => round_trip::<TransferLeaderRequest<TypeConfig>, pb::TransferLeaderRequest>(data),
        _ => metadata(data),
    }
    histories(data);
}

fn round_trip<T, M>(data: &[u8])
where
    T: Convert<M>,
    M: Message + Default + PartialEq + Clone + Debug,
{
    let Ok(message) = M::decode(data) else {
        return;
    };
    if let Ok(value) = T::from_message(message) {
        let sent = value.to_message();
        let again = T::from_message(sent.clone()).expect("a re-encoded message is valid");
        assert_eq!(again.to_message(), sent);
    }
}

fn histories(data: &[u8]) {
    let (one, other) = data.split_at(data.len() / 2);
    let [one, other] = [one, other].map(|it| pb::History::decode(it).unwrap_or_default());
    let conflict = history::conflict(&one, &other);
    assert_eq!(conflict, history::conflict(&other, &one));
    assert!(conflict || !history::has_writes_missing_from(&one, &other));
}

fn metadata(data: &[u8]) {
    let mut map = MetadataMap::new();
    for line in data.split(|byte| *byte == b'\n') {
        let colon = line.iter().position(|byte| *byte == b':');
        let (name, value) = line.split_at(colon.unwrap_or(line.len()));
        if let Ok(name) = MetadataKey::<Ascii>::from_bytes(name)
            && let Ok(value) = MetadataValue::try_from(value.get(1..).unwrap_or_default())
        {
            map.insert(name, value);
        }
    }
    if let Ok(caller) = Caller::read(&map) {
        let mut written = MetadataMap::new();
        caller.write(&mut written);
        assert_eq!(Caller::read(&written).ok(), Some(caller));
    }
}
