//! Splits a request body into its JSON values. A unary call has one; a stream has any number.

use crate::{
    error::{ApiError, message_too_large},
    memory::{ConnectionMemory, MemoryReservation, SMALL_MESSAGE_BYTES, Use},
};
use axum::{BoxError, body::Body};
use bytes::{Bytes, BytesMut};
use http_body::Body as _;
use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
};
use sternpost_protojson::{JsonError, ScanResult, Scanner};
use tonic::Status;

/// The maximum number of JSON bytes per byte of a protobuf message. Base64 turns three bytes into
/// four characters, and each character may be written as a six-byte escape such as `\u0041`.
const JSON_PER_BYTE: usize = 8;

/// The maximum size of the JSON that represents a message of `message_max` bytes.
pub fn json_bytes_max(message_max: usize) -> usize {
    message_max.saturating_mul(JSON_PER_BYTE)
}

/// Reads the JSON values of a body.
pub struct JsonValues {
    body: Body,
    /// Bytes that have been received but not yet returned to the caller.
    received: BytesMut,
    /// How many of the received bytes the scanner has processed.
    scanned: usize,
    scanner: Scanner,
    bytes_max: usize,
    /// Memory reservation for received bytes of an incomplete value.
    reservation: MemoryReservation,
    /// Shows those bytes to the watchdog.
    pinned: Option<MemoryReservation>,
    /// A value up to this size is never refused. 0 until the first value has opened a stream.
    unrefused_bytes: usize,
}

/// The status for invalid JSON, as grpc-gateway returns it.
pub fn invalid_json(error: JsonError) -> Status {
    Status::invalid_argument(error.0)
}

impl JsonValues {
    /// Reads a body whose values are converted to messages of at most `message_max` bytes.
    pub fn new(body: Body, message_max: usize) -> Self {
        Self {
            body,
            received: BytesMut::new(),
            scanned: 0,
            scanner: Scanner::default(),
            bytes_max: json_bytes_max(message_max),
            reservation: ConnectionMemory::default().charge(Use::Request, 0),
            pinned: None,
            unrefused_bytes: 0,
        }
    }

    /// Charges the buffered bytes of an incomplete value to the connection's memory account.
    pub fn on(mut self, account: &ConnectionMemory) -> Self {
        self.reservation = account.charge(Use::Request, 0);
        self
    }

    /// The next value; `None` at the end of the body.
    pub async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        loop {
            match self.scanner.find_end(&self.received[self.scanned..]) {
                Ok(ScanResult::End(length)) => {
                    let value = self.take(self.scanned + length);
                    (self.pinned, self.unrefused_bytes) = (None, SMALL_MESSAGE_BYTES);
                    return Poll::Ready(Some(self.check_size(value.len()).map(|()| value)));
                }
                Ok(ScanResult::Incomplete) => self.scanned = self.received.len(),
                Err(refusal) => return Poll::Ready(Some(Err(invalid_json(refusal)))),
            }
            if self.scanner.is_before() {
                // Drop the buffer that held the last value, because the stream may stay idle.
                (self.received, self.scanned) = (BytesMut::new(), 0);
                self.reservation.set(0);
            }
            if let Err(refusal) = self.check_size(self.received.len()) {
                return Poll::Ready(Some(Err(refusal)));
            }
            let account = &self.reservation.account;
            if self.received.len() > self.unrefused_bytes && account.refuses(0) {
                return Poll::Ready(Some(Err(ApiError::RequestTooManyRequests.into())));
            }
            self.pinned = Some(account.charge(Use::Pinned, self.received.len()));
            match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        self.received.extend_from_slice(&data);
                        self.reservation.set(self.received.len());
                    }
                }
                Some(Err(error)) => {
                    let status = Status::from_error(BoxError::from(error));
                    return Poll::Ready(Some(Err(status)));
                }
                None if self.scanner.is_before() => return Poll::Ready(None),
                None if self.scanner.is_complete_at_eof() => {
                    let value = self.take(self.scanned);
                    return Poll::Ready(Some(Ok(value)));
                }
                None => return Poll::Ready(Some(Err(invalid_json(JsonError::of_end())))),
            }
        }
    }

    fn check_size(&self, bytes: usize) -> Result<(), Status> {
        if bytes > self.bytes_max {
            return Err(message_too_large(bytes, self.bytes_max));
        }
        Ok(())
    }

    /// Returns the first value. The rest of the body is read and discarded.
    pub async fn only(mut self) -> Result<Option<Bytes>, Status> {
        let first = self.next().await.transpose()?;
        self.received = BytesMut::new();
        // The rest is ignored, even if it is not valid JSON.
        while let Some(Ok(_)) = poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx)).await {}
        Ok(first)
    }

    /// Removes the value that ends at `end` from the buffer, and returns it without leading
    /// whitespace.
    fn take(&mut self, end: usize) -> Bytes {
        let value = self.received.split_to(end).freeze();
        (self.scanned, self.scanner) = (0, Scanner::default());
        let is_space = |byte: &&u8| matches!(byte, b' ' | b'\t' | b'\r' | b'\n');
        let space = value.iter().take_while(is_space).count();
        value.slice(space..)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::stream;
    use std::convert::Infallible;

    fn values(pieces: &[&'static str]) -> JsonValues {
        let pieces: Vec<_> = pieces.iter().copied().map(Ok::<_, Infallible>).collect();
        JsonValues::new(Body::from_stream(stream::iter(pieces)), 10)
    }

    async fn all(pieces: &[&'static str]) -> Vec<Result<Bytes, String>> {
        let mut values = values(pieces);
        let mut all = Vec::new();
        while let Some(value) = values.next().await {
            let is_refused = value.is_err();
            all.push(value.map_err(|status| status.message().to_owned()));
            if is_refused {
                break;
            }
        }
        all
    }

    #[tokio::test]
    async fn values_are_split_regardless_of_chunk_boundaries() {
        assert_eq!(all(&[]).await, []);
        assert_eq!(all(&[" \n", " "]).await, []);
        let expected = ["{\"a\": 1}", "[]", "12"].map(|value| Ok(value.into()));
        assert_eq!(all(&[" {\"a\"", ": 1}\n[]1", "2"]).await, expected);
        let cut = [Ok("{}".into()), Err(JsonError::of_end().0)];
        assert_eq!(all(&["{}{"]).await, cut);
    }

    #[tokio::test]
    async fn no_memory_is_reserved_between_values() {
        let memory = crate::memory::MemoryPool::new(1 << 20).account();
        let mut values = values(&["{}\n"]).on(&memory);
        assert!(values.next().await.is_some() && memory.bytes(Use::Request) > 0);
        assert!(values.next().await.is_none() && memory.bytes(Use::Request) == 0);
    }

    #[tokio::test]
    async fn unary_call_uses_only_the_first_value() {
        let only = async |pieces: &[&'static str]| values(pieces).only().await;
        assert_eq!(only(&["{}", " x", "y"]).await.unwrap().unwrap(), "{}");
        assert!(only(&[""]).await.unwrap().is_none());
        assert!(only(&["x"]).await.is_err());
    }

    #[tokio::test]
    async fn size_limit_applies_to_values_but_not_to_whitespace() {
        let space = " ".repeat(100).leak();
        assert_eq!(all(&[space, space, "{}"]).await, [Ok("{}".into())]);
        let long = "[".repeat(50).leak();
        let refused = "grpc: received message larger than max (100 vs. 80)";
        assert_eq!(all(&[long, long]).await, [Err(refused.to_owned())]);
        let end = "]".repeat(50).leak();
        assert_eq!(all(&[long, end]).await, [Err(refused.to_owned())]);
    }
}
