//! The body of a request on its way to tonic: counts its messages, limits their size, and charges
//! their memory.
//!
//! tonic allocates the announced length as soon as it sees a prefix, so five bytes could occupy
//! megabytes. It therefore gets only complete messages.

use super::{
    call::{Call, check_memory, memory_refusal},
    frames::{MessageScanner, PREFIX_LEN},
};
use crate::{
    error::message_too_large,
    memory::{CALL_BYTES, MemoryReservation, SMALL_MESSAGE_BYTES, UnreadRefused, Use},
};
use bytes::{Bytes, BytesMut};
use flate2::bufread::GzDecoder;
use http_body::{Body, Frame};
use std::{
    error::Error,
    io::{self, Read as _},
    mem::take,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tonic::{Code, Status};

/// The body of a request.
pub struct RequestBody {
    /// `None` after the end.
    body: Option<axum::body::Body>,
    call: Arc<Call>,
    frames: MessageScanner,
    message_max: usize,
    /// Received bytes that tonic doesn't get yet.
    withheld: BytesMut,
    /// Shows them to the watchdog.
    pinned: Option<MemoryReservation>,
}

impl RequestBody {
    /// Rejects any message larger than `message_max` bytes.
    pub(super) fn new(body: axum::body::Body, call: Arc<Call>, message_max: usize) -> Self {
        Self {
            body: Some(body),
            call,
            frames: MessageScanner::default(),
            message_max,
            withheld: BytesMut::new(),
            pinned: None,
        }
    }

    /// Returns the bytes that tonic may see now. If the method takes one message, those are none
    /// until the body ends: tonic would keep the message, uncharged, while it waits for the end.
    fn receive(&mut self, data: Bytes) -> Result<Bytes, Status> {
        let (seen, method) = (self.frames.read(&data), &self.call.method);
        method.received.inc_by(seen.messages);
        method.received_bytes.inc_by(seen.bytes);
        if seen.largest > self.message_max {
            return Err(message_too_large(seen.largest, self.message_max));
        }
        let all = self.withheld.len() + data.len();
        let has_excess = !method.client_streams && all > PREFIX_LEN + self.message_max;
        let passed = match self.body.take_if(|body| has_excess || body.is_end_stream()) {
            None if !method.client_streams => 0,
            Some(_) if !has_excess => all,
            _ => all - self.frames.unfinished(),
        };
        if passed == all && self.withheld.is_empty() {
            self.pinned = None;
            return Ok(data);
        }
        // The buffer of a large request grows in steps, and tonic copies it.
        let overhead = all.saturating_sub(SMALL_MESSAGE_BYTES) / 2;
        self.call.hold(all + overhead);
        self.pinned = Some(self.call.account.charge(Use::Pinned, all - passed));
        // A refusal would end all watches of a stream. No ordinary request of a stream is that large.
        if !method.client_streams || all - passed > SMALL_MESSAGE_BYTES {
            check_memory(&self.call.account, method, all, None)?;
        }
        self.withheld.extend_from_slice(&data);
        if passed == 0 {
            return Ok(Bytes::new());
        }
        let rest = BytesMut::from(&self.withheld[passed..]);
        Ok(std::mem::replace(&mut self.withheld, rest)
            .freeze()
            .slice(..passed))
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        while let Some(body) = &mut this.body {
            let polled = Pin::new(body).poll_frame(cx);
            if polled.is_pending() && !this.call.method.client_streams {
                // A call whose request never comes holds its memory in vain.
                let pin = || this.call.account.charge(Use::Pinned, CALL_BYTES);
                this.pinned.get_or_insert_with(pin);
            }
            let data = match ready!(polled) {
                Some(Ok(frame)) => this.receive(frame.into_data().unwrap_or_default())?,
                Some(Err(error))
                    if error.source().is_some_and(<dyn Error>::is::<UnreadRefused>) =>
                {
                    this.body = None;
                    return Poll::Ready(Some(Err(memory_refusal(&this.call.method))));
                }
                // The client has reset the stream or lost its connection. Whatever status follows
                // reaches no client, and is not a failure.
                Some(Err(_)) => {
                    this.call.finish(Code::Cancelled);
                    this.body = None;
                    Bytes::new()
                }
                None => {
                    (this.body, this.pinned) = (None, None);
                    take(&mut this.withheld).freeze()
                }
            };
            if !data.is_empty() {
                if !this.call.method.client_streams {
                    check_gzip(&data, this.message_max)?;
                }
                return Poll::Ready(Some(Ok(Frame::data(data))));
            }
        }
        Poll::Ready(None)
    }
}

/// Rejects a compressed message with several gzip members. tonic would decompress only the first, so
/// a put could lose its value. tonic reports all other errors.
fn check_gzip(body: &[u8], message_max: usize) -> Result<(), Status> {
    let Some(([1, ..], mut rest)) = body.split_first_chunk::<PREFIX_LEN>() else {
        return Ok(());
    };
    let limit = message_max as u64 + 1;
    let first = io::copy(&mut GzDecoder::new(&mut rest).take(limit), &mut io::sink());
    if first.is_ok_and(|bytes| bytes < limit) && !rest.is_empty() {
        return Err(Status::internal(
            "grpc: a compressed request must be a single gzip member",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::{Compression, read::GzEncoder};

    #[test]
    fn a_second_gzip_member_is_refused() {
        let mut body = vec![1; PREFIX_LEN];
        for is_accepted in [true, false] {
            GzEncoder::new(&b"field"[..], Compression::fast())
                .read_to_end(&mut body)
                .unwrap();
            assert_eq!(check_gzip(&body, 5).is_ok(), is_accepted);
        }
    }
}
