//! Encoding of gRPC messages: each is preceded by a flag byte and its length.

use crate::memory::{CALL_BYTES, MemoryReservation};
use axum::body::Body;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::{Stream, stream::poll_fn};
use http::HeaderMap;
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use std::{
    collections::VecDeque,
    marker::PhantomData,
    task::{Poll, ready},
};
use tonic::{
    Status,
    codec::{EncodeBody, EncodeBuf, Encoder, SingleMessageCompressionOverride},
};

/// Length of the prefix: one flag byte and four bytes for the length.
pub const PREFIX_LEN: usize = 5;

/// An encoded response, with its prefix, as a list of buffers. This avoids copying large responses.
#[derive(Default)]
pub struct Framed {
    pieces: VecDeque<Bytes>,
    /// Keeps a resource alive until the last buffer is sent or the response is dropped.
    held: Option<Box<dyn Send + Sync>>,
    /// The memory reservation for the response, held until the client has read it.
    charge: Option<MemoryReservation>,
}

impl Framed {
    /// Builds a response from encoded buffers. `held` is dropped after the last buffer is sent.
    pub fn new(pieces: VecDeque<Bytes>, held: Option<Box<dyn Send + Sync>>) -> Self {
        Self {
            pieces,
            held,
            charge: None,
        }
    }

    /// Reserves the memory of this response until the client has read it.
    pub fn charge(&mut self, mut charge: MemoryReservation) {
        charge.set(CALL_BYTES + self.len());
        self.charge = Some(charge);
    }

    /// Records bytes that the client has read.
    pub fn moved(&self, bytes: usize) {
        if let Some(charge) = &self.charge {
            charge.moved(bytes);
        }
    }

    /// Encodes a small message.
    pub fn of(message: &impl Message) -> Result<Self, Status> {
        let mut bytes = BytesMut::new();
        put_frame(message, &mut bytes)?;
        Ok(Self::new([bytes.freeze()].into(), None))
    }

    /// Adds the prefix to an encoded message.
    pub fn of_encoded(message: Vec<u8>) -> Result<Self, Status> {
        let prefix = Bytes::copy_from_slice(&prefix(message.len())?);
        Ok(Self::new([prefix, message.into()].into(), None))
    }

    /// Bytes that are still to be sent.
    pub fn len(&self) -> usize {
        self.pieces.iter().map(Bytes::len).sum()
    }

    /// Takes the next buffer.
    pub fn next(&mut self) -> Option<Bytes> {
        let piece = self.pieces.pop_front();
        match &piece {
            // Count the buffer as progress: the connection requests a buffer only after it has sent
            // the previous one.
            Some(piece) => self.moved(piece.len()),
            None => (self.held, self.charge) = (None, None),
        }
        piece
    }
}

/// Decodes a message. On failure, returns the same error as tonic.
pub fn decode<Q: Message + Default>(bytes: Bytes) -> Result<Q, Status> {
    Q::decode(bytes).map_err(|error| Status::internal(error.to_string()))
}

/// The flag and the length in the prefix at the start of `bytes`.
pub(super) fn announced(bytes: &[u8]) -> Option<(u8, usize)> {
    let [flag, length @ ..] = *bytes.first_chunk::<PREFIX_LEN>()?;
    Some((flag, u32::from_be_bytes(length) as usize))
}

/// Takes the next message from the received bytes; `None` if it is incomplete.
pub fn next_message(received: &mut BytesMut) -> Result<Option<Bytes>, Status> {
    let Some((flag, length)) = announced(received) else {
        return Ok(None);
    };
    if flag != 0 {
        return Err(Status::internal(
            "grpc: compressed flag set with identity or empty encoding",
        ));
    }
    if received.len() < PREFIX_LEN + length {
        return Ok(None);
    }
    let mut message = received.split_to(PREFIX_LEN + length);
    message.advance(PREFIX_LEN);
    Ok(Some(message.freeze()))
}

/// Appends a message with its prefix.
pub fn put_frame(message: &impl Message, target: &mut BytesMut) -> Result<(), Status> {
    let length = message.encoded_len();
    target.reserve(PREFIX_LEN + length);
    target.put_slice(&prefix(length)?);
    message
        .encode(target)
        .expect("a buffer grows as much as needed");
    Ok(())
}

/// The prefix of a message of this length.
pub fn prefix(length: usize) -> Result<[u8; PREFIX_LEN], Status> {
    let length = u32::try_from(length)
        .map_err(|_| Status::resource_exhausted("the response exceeds 4 GiB"))?;
    let mut prefix = [0; PREFIX_LEN];
    prefix[1..].copy_from_slice(&length.to_be_bytes());
    Ok(prefix)
}

/// Encodes a stream of response messages.
pub fn answers<A: Message + 'static>(
    answers: impl Stream<Item = Result<A, Status>> + Send + 'static,
) -> Body {
    // Don't compress the response. etcd compresses responses only if the request was compressed.
    let by_request = SingleMessageCompressionOverride::default();
    let body = EncodeBody::new_server(Plain(PhantomData), answers, None, by_request, None);
    Body::new(body)
}

/// Sends buffers of encoded messages, and then the status: the first error, or OK.
pub fn encoded(buffers: impl Stream<Item = Result<Bytes, Status>> + Send + 'static) -> Body {
    let mut buffers = Some(Box::pin(buffers));
    Body::new(StreamBody::new(poll_fn(move |cx| {
        let Some(open) = &mut buffers else {
            return Poll::Ready(None);
        };
        let status = match ready!(open.as_mut().poll_next(cx)) {
            Some(Ok(buffer)) => return Poll::Ready(Some(Ok(Frame::data(buffer)))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        buffers = None;
        let mut trailers = HeaderMap::new();
        let added = status.add_header(&mut trailers);
        Poll::Ready(Some(added.map(|()| Frame::trailers(trailers))))
    })))
}

struct Plain<A>(PhantomData<fn(A)>);

impl<A: Message> Encoder for Plain<A> {
    type Item = A;
    type Error = Status;

    fn encode(&mut self, answer: A, target: &mut EncodeBuf<'_>) -> Result<(), Status> {
        answer
            .encode(target)
            .expect("a buffer grows as much as needed");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
        let mut bytes = vec![flag];
        bytes.extend(u32::try_from(message.len()).unwrap().to_be_bytes());
        bytes.extend(message);
        bytes
    }

    #[test]
    fn messages_are_parsed_when_bytes_arrive_one_at_a_time() {
        let messages: [&[u8]; 3] = [b"first", b"", b"third"];
        let bytes: Vec<u8> = messages.iter().flat_map(|m| framed(0, m)).collect();
        let (mut received, mut taken) = (BytesMut::new(), Vec::new());
        for byte in bytes {
            received.put_u8(byte);
            taken.extend(next_message(&mut received).unwrap());
        }
        assert_eq!(taken, messages);
        received.extend_from_slice(&framed(1, b"compressed"));
        assert!(next_message(&mut received).is_err());
    }
}
