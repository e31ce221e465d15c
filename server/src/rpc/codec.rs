//! The codec of the generated services. It leaves requests encoded until the caller is authorized,
//! and accepts responses that are already encoded.

use bytes::{Buf as _, BufMut as _, Bytes};
use prost::{DecodeError, Message};
use std::marker::PhantomData;
use tonic::{
    Status,
    codec::{self, BufferSettings, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

/// The initial size of tonic's buffers, which holds most messages.
const BUFFER_BYTES: usize = 512;
/// tonic hands over the messages of a stream once they have this size. It is small, because a stream
/// keeps its buffer until it ends.
pub(super) const YIELD_BYTES: usize = 1 << 10;

/// An encoded request of type `M`. Only the functions in `handler.rs` can open it.
pub struct Received<M>(pub(super) Bytes, PhantomData<fn() -> M>);

/// A response of type `M`.
pub enum Reply<M> {
    /// The message itself.
    Message(M),
    /// Its encoding. Large buffers must already be charged to a memory budget.
    Encoded(Vec<Bytes>),
    /// Its encoding in two buffers, which needs no list.
    Pair([Bytes; 2]),
}

impl<M> From<M> for Reply<M> {
    fn from(message: M) -> Self {
        Self::Message(message)
    }
}

impl<M: Message> Reply<M> {
    /// The length of the encoded message.
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Message(message) => message.encoded_len(),
            Self::Encoded(buffers) => length(buffers),
            Self::Pair([first, second]) => first.len() + second.len(),
        }
    }
}

/// The total length of `buffers`.
pub(super) fn length(buffers: &[Bytes]) -> usize {
    buffers.iter().map(Bytes::len).sum()
}

/// Decodes a request.
pub fn decode<Q: Message + Default>(bytes: Bytes) -> Result<Q, Status> {
    Q::decode(bytes).map_err(|error| malformed(&error))
}

/// The status of a request that can't be decoded.
pub fn malformed(error: &DecodeError) -> Status {
    Status::internal(format!(
        "grpc: failed to unmarshal the received message: {error}"
    ))
}

/// The codec for requests of type `Q` and responses of type `A`.
pub struct Codec<A, Q>(PhantomData<fn(A) -> Q>);

impl<A, Q> Default for Codec<A, Q> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<A: Message + 'static, Q: 'static> codec::Codec for Codec<A, Q> {
    type Encode = Reply<A>;
    type Decode = Received<Q>;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<A: Message, Q> Encoder for Codec<A, Q> {
    type Item = Reply<A>;
    type Error = Status;

    fn encode(&mut self, reply: Reply<A>, target: &mut EncodeBuf<'_>) -> Result<(), Status> {
        match reply {
            Reply::Message(message) => message.encode_raw(target),
            Reply::Encoded(buffers) => {
                target.reserve(length(&buffers));
                buffers.iter().for_each(|buffer| target.put_slice(buffer));
            }
            Reply::Pair([first, second]) => {
                target.put_slice(&first);
                target.put_slice(&second);
            }
        }
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, YIELD_BYTES)
    }
}

impl<A, Q> Decoder for Codec<A, Q> {
    type Item = Received<Q>;
    type Error = Status;

    fn decode(&mut self, source: &mut DecodeBuf<'_>) -> Result<Option<Received<Q>>, Status> {
        Ok(Some(Received(
            source.copy_to_bytes(source.remaining()),
            PhantomData,
        )))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, YIELD_BYTES)
    }
}
