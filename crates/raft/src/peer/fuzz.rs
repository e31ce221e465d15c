//! Fuzzes the decoders of the peer port.

use super::{caller::Caller, codec::Convert};
use crate::types::TypeConfig;
use openraft::raft::{
    AppendEntriesRequest, StreamAppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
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
        0 => comes_back::<AppendEntriesRequest<TypeConfig>, pb::AppendRequest>(data),
        1 => comes_back::<StreamAppendResult<TypeConfig>, pb::AppendResponse>(data),
        2 => comes_back::<VoteRequest<TypeConfig>, pb::VoteRequest>(data),
        3 => comes_back::<VoteResponse<TypeConfig>, pb::VoteResponse>(data),
        4 => comes_back::<TransferLeaderRequest<TypeConfig>, pb::TransferLeaderRequest>(data),
        _ => metadata(data),
    }
}

fn comes_back<T, M>(data: &[u8])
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
