//! Request messages as bytes: removes gRPC's framing and compression, so that handlers don't have
//! to.

use super::{
    call::header,
    framed::{PREFIX_LEN, announced, next_message, prefix},
};
use axum::{BoxError, body::Body};
use bytes::{Buf as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue};
use http_body::Body as _;
use http_body_util::{BodyExt as _, Full};
use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio_stream::Stream as _;
use tonic::{
    Status, Streaming,
    codec::{CompressionEncoding, DecodeBuf, Decoder},
    metadata::MetadataValue,
};

/// The buffer for an incomplete message grows to at most this multiple of the bytes received.
const GROWTH: usize = 2;

/// The compression that the headers declare. An unknown encoding fails with tonic's error.
pub fn encoding(headers: &HeaderMap) -> Result<Option<CompressionEncoding>, Status> {
    match header(headers, "grpc-encoding").map(HeaderValue::as_bytes) {
        None | Some(b"identity") => Ok(None),
        Some(b"gzip") => Ok(Some(CompressionEncoding::Gzip)),
        Some(other) => {
            let mut status = Status::unimplemented(format!(
                "Content is compressed with `{}` which isn't supported",
                String::from_utf8_lossy(other)
            ));
            let accepted = MetadataValue::from_static("gzip,identity");
            status
                .metadata_mut()
                .insert("grpc-accept-encoding", accepted);
            Err(status)
        }
    }
}

/// The message of a unary call. `body` must reject messages above `bytes_max` bytes.
pub async fn read_message<B>(
    body: &mut B,
    encoding: Option<CompressionEncoding>,
    bytes_max: usize,
) -> Result<Bytes, Status>
where
    B: http_body::Body<Data = Bytes> + Unpin,
    B::Error: Into<BoxError>,
{
    match read(body, bytes_max).await? {
        UnaryBody::Message(message) => Ok(message),
        UnaryBody::Other(bytes) => Box::pin(decoded(bytes, encoding, bytes_max)).await,
    }
}

/// Decodes the first message of `bytes` with tonic, which handles compression and errors.
async fn decoded(
    bytes: Bytes,
    encoding: Option<CompressionEncoding>,
    bytes_max: usize,
) -> Result<Bytes, Status> {
    let mut messages = Streaming::new_request(Raw, Full::new(bytes), encoding, Some(bytes_max));
    let first = messages.message().await?;
    let first = first.ok_or_else(|| Status::internal("Missing request message."))?;
    // The rest of the body isn't used, but must be well-formed.
    messages.trailers().await?;
    Ok(first)
}

/// The body of a unary call.
pub enum UnaryBody {
    /// One uncompressed message, which is by far the most frequent case.
    Message(Bytes),
    /// Anything else, for tonic to decode.
    Other(Bytes),
}

/// Reads `body` to its end. `body` must reject messages that are too large.
pub async fn read<B>(body: &mut B, bytes_max: usize) -> Result<UnaryBody, Status>
where
    B: http_body::Body<Data = Bytes> + Unpin,
    B::Error: Into<axum::BoxError>,
{
    let mut whole = Bytes::new();
    let mut joined = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| Status::from_error(error.into()))?;
        let Ok(data) = frame.into_data() else {
            continue;
        };
        if whole.is_empty() {
            whole = data;
            continue;
        }
        if joined.is_empty() {
            joined.extend_from_slice(&whole);
        }
        // The body holds more than one message. Only the first is used, so the rest isn't read.
        if joined.len() > PREFIX_LEN + bytes_max {
            break;
        }
        let needed = joined.len() + data.len();
        if needed > joined.capacity() {
            // Reserve memory for the announced length, but not much more than the client has
            // actually sent.
            let whole = announced(&joined).map_or(0, |(_, length)| PREFIX_LEN + length);
            let capacity = whole.min(needed * GROWTH);
            joined.reserve(capacity.max(needed) - joined.len());
        }
        joined.extend_from_slice(&data);
    }
    if !joined.is_empty() {
        whole = joined.freeze();
    }
    Ok(match announced(&whole) {
        Some((0, length)) if length == whole.len() - PREFIX_LEN => {
            UnaryBody::Message(whole.slice(PREFIX_LEN..))
        }
        _ => UnaryBody::Other(whole),
    })
}

/// Decoder that returns the bytes of a message.
struct Raw;

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, source: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(source.copy_to_bytes(source.remaining())))
    }
}

/// The request messages of a streaming call.
pub struct Requests {
    /// The encoded messages.
    pub body: Body,
    /// The compression that the client declared.
    pub encoding: Option<CompressionEncoding>,
    /// Size limit of a message.
    pub bytes_max: usize,
    /// The client wants the stream to end when the leader is lost.
    pub needs_leader: bool,
}

impl Requests {
    /// Decodes the messages with `decoder`.
    pub fn decoded<D>(self, decoder: D) -> Streaming<D::Item>
    where
        D: Decoder<Error = Status> + Send + 'static,
    {
        Streaming::new_request(decoder, self.body, self.encoding, Some(self.bytes_max))
    }

    /// Returns the bytes of each message.
    pub fn messages(self) -> Messages {
        Messages {
            source: match self.encoding {
                None => Source::Plain(self.body),
                Some(_) => Source::Decoded(Box::new(self.decoded(Raw))),
            },
            received: BytesMut::new(),
        }
    }
}

/// A stream of request messages. Uncompressed messages need no buffer besides the received bytes.
pub struct Messages {
    source: Source,
    received: BytesMut,
}

enum Source {
    Plain(Body),
    Decoded(Box<Streaming<Bytes>>),
}

impl Messages {
    /// The next message, if it is complete.
    pub fn next(&mut self) -> Result<Option<Bytes>, Status> {
        next_message(&mut self.received)
    }

    /// Waits for more data; `None` at the end of the stream.
    pub fn poll_more(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<(), Status>>> {
        let body = match &mut self.source {
            Source::Plain(body) => body,
            Source::Decoded(messages) => {
                let message = ready!(Pin::new(messages).poll_next(cx));
                return Poll::Ready(message.map(|message| self.add(&message?)));
            }
        };
        match ready!(Pin::new(body).poll_frame(cx)) {
            Some(Ok(frame)) => {
                if let Ok(data) = frame.into_data() {
                    self.received.extend_from_slice(&data);
                }
                Poll::Ready(Some(Ok(())))
            }
            None if self.received.is_empty() => Poll::Ready(None),
            None => Poll::Ready(Some(Err(Status::internal("unexpected EOF")))),
            Some(Err(error)) => {
                let status = Status::from_error(BoxError::from(error));
                Poll::Ready(Some(Err(status)))
            }
        }
    }

    fn add(&mut self, message: &[u8]) -> Result<(), Status> {
        self.received.extend_from_slice(&prefix(message.len())?);
        self.received.extend_from_slice(message);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
