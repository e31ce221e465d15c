//! A frame is the length of a raft message, as 8 big-endian bytes, followed by the message.

use anyhow::{anyhow, bail};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use sternpost_proto::etcdlog::{Message, MessageType};
use sternpost_raft::peer::MESSAGE_BYTES_MAX;

const LENGTH_BYTES: usize = 8;
/// No cluster reaches a higher term or index, so sums of them can't overflow.
const NUMBER_MAX: u64 = 1 << 62;

/// The context of a request for a vote that the leader has asked for.
pub(crate) const TRANSFER: &[u8] = b"CampaignTransfer";

/// The message that keeps an idle stream open.
pub(crate) fn keepalive() -> Message {
    Message {
        r#type: MessageType::MsgHeartbeat.into(),
        ..Message::default()
    }
}

/// The frame of `message`, after `prefix`.
pub(crate) fn encode(prefix: &[u8], message: &Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = Vec::with_capacity(prefix.len() + LENGTH_BYTES + length);
    frame.put_slice(prefix);
    frame.put_u64(length as u64);
    message.encode_raw(&mut frame);
    frame.into()
}

/// Decodes a message without a frame.
pub(crate) fn decode(encoded: Bytes) -> anyhow::Result<Message> {
    checked(Message::decode(encoded)?)
}

pub(super) fn checked(message: Message) -> anyhow::Result<Message> {
    let snapshot = message.snapshot.iter().flat_map(|it| &it.metadata);
    let positions = snapshot.map(|it| it.index.max(it.term));
    let entries = message.entries.iter().map(|it| it.index.max(it.term));
    let own = [
        message.term,
        message.log_term,
        message.index,
        message.commit,
    ];
    if positions
        .chain(entries)
        .chain(own)
        .any(|it| it > NUMBER_MAX)
    {
        Err(anyhow!("a term or an index is too large"))
    } else {
        Ok(message)
    }
}

/// Splits received bytes into messages. It takes memory only for bytes that have arrived.
#[derive(Default)]
pub(crate) struct Decoder(BytesMut);

impl Decoder {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.0.put_slice(bytes);
    }

    /// The next message, once it is complete.
    pub(crate) fn next(&mut self) -> anyhow::Result<Option<Message>> {
        self.frame()?.map(decode).transpose()
    }

    /// Takes the next byte.
    pub(super) fn byte(&mut self) -> Option<u8> {
        self.0.try_get_u8().ok()
    }

    /// Takes the next number, once it is complete.
    pub(super) fn number(&mut self) -> Option<u64> {
        self.0.try_get_u64().ok()
    }

    /// Takes the content of the next frame, once it is complete.
    pub(super) fn frame(&mut self) -> anyhow::Result<Option<Bytes>> {
        let Some(length) = self.0.first_chunk().map(|it| u64::from_be_bytes(*it)) else {
            return Ok(None);
        };
        if length > MESSAGE_BYTES_MAX as u64 {
            bail!("a message of {length} bytes is too large");
        }
        if self.0.len() < LENGTH_BYTES + length as usize {
            return Ok(None);
        }
        self.0.advance(LENGTH_BYTES);
        Ok(Some(self.0.split_to(length as usize).freeze()))
    }

    /// The bytes after the last complete message.
    pub(crate) fn rest(self) -> Bytes {
        self.0.freeze()
    }
}
