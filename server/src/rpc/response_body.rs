//! The body of a response on its way from tonic: counts its messages, inserts the large ones, charges
//! their memory until they are sent, and records the status of a stream.

use super::{
    call::{Call, STREAM_MESSAGE_BYTES},
    codec::{YIELD_BYTES, length},
    frames::MessageScanner,
    headers,
    large::LargeMessage,
    limits::{CallLimits, UnsentBuffers},
};
use crate::memory::{Use, holding};
use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use http::HeaderMap;
use http_body::{Body, Frame};
use std::{
    mem::take,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    vec,
};
use tonic::Status;

/// The messages of a stream are joined up to this size, because each HTTP/2 frame has a fixed cost.
const BATCH_BYTES: usize = 16 << 10;

/// The body of a response.
pub type ResponseBody = axum::body::Body;

/// The body of a call whose handler has succeeded.
pub struct CallBody {
    /// tonic's body; `None` after its end.
    messages: Option<tonic::body::Body>,
    call: Arc<Call>,
    frames: MessageScanner,
    is_compressed: bool,
    /// Only for a stream.
    stream: Option<(CallLimits, Arc<UnsentBuffers>)>,
    // The following are sent in this order.
    batch: BytesMut,
    large: vec::IntoIter<Bytes>,
    compressing: Option<BoxFuture<'static, Result<LargeMessage, Status>>>,
    trailers: Option<Box<HeaderMap>>,
}

impl CallBody {
    /// Wraps the body of tonic's response.
    pub fn new(
        messages: tonic::body::Body,
        call: Arc<Call>,
        limits: CallLimits,
        is_compressed: bool,
    ) -> Self {
        Self {
            messages: Some(messages),
            frames: MessageScanner::default(),
            is_compressed,
            stream: call.method.streams.then(|| (limits, Arc::default())),
            call,
            batch: BytesMut::new(),
            large: vec::IntoIter::default(),
            compressing: None,
            trailers: None,
        }
    }

    /// Takes messages from tonic until the batch is full or a large message follows it. Returns a
    /// frame that needs no batch as it is.
    fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, Status>> {
        let mut batch_max = BATCH_BYTES;
        if self.call.account.is_short() {
            if let Some((_, unsent)) = &self.stream {
                ready!(unsent.poll_sent(cx));
            }
            batch_max = YIELD_BYTES;
        }
        while self.batch.len() < batch_max
            && self.large.len() == 0
            && let Some(messages) = &mut self.messages
        {
            if let Some(compressing) = &mut self.compressing {
                let message = ready!(compressing.as_mut().poll(cx))?;
                self.compressing = None;
                self.push_large(message, batch_max);
                continue;
            }
            let frame = ready!(Pin::new(messages).poll_frame(cx)?);
            let frame = frame.ok_or_else(|| Status::internal("the response has no status"))?;
            let alone = match frame.into_trailers() {
                Ok(trailers) => self.end(trailers),
                Err(frame) => self.push(frame.into_data().unwrap_or_default(), batch_max)?,
            };
            if alone.is_some() {
                return Poll::Ready(Ok(alone));
            }
        }
        Poll::Ready(Ok(None))
    }

    fn push(&mut self, data: Bytes, batch_max: usize) -> Result<Option<Frame<Bytes>>, Status> {
        let (seen, large) = (self.frames.read(&data), self.call.take_large());
        self.call
            .record_sent(seen.bytes + large.as_deref().map_or(0, length) as u64);
        if self.stream.is_some() {
            self.call.method.sent.inc_by(seen.messages);
        }
        let Some(buffers) = large else {
            // tonic hands over a short buffer only if no further message is ready.
            if self.batch.is_empty() && (self.stream.is_none() || data.len() < YIELD_BYTES) {
                return Ok(Some(self.charged(data.len(), data)));
            }
            self.batch.extend_from_slice(&data);
            return Ok(None);
        };
        self.batch
            .extend_from_slice(&data[..data.len() - self.frames.last_len()]);
        if self.is_compressed {
            let account = self.call.account.clone();
            self.compressing = Some(Box::pin(LargeMessage::compressed(buffers, account)));
        } else {
            self.push_large(LargeMessage::plain(buffers)?, batch_max);
        }
        Ok(None)
    }

    /// Copies the short buffers at the start of a message into the batch.
    fn push_large(&mut self, message: LargeMessage, batch_max: usize) {
        self.batch.extend_from_slice(&message.prefix);
        self.large = message.buffers.into_iter();
        while let Some(buffer) = self.large.as_slice().first()
            && self.batch.len() + buffer.len() < 2 * batch_max
        {
            self.batch.extend_from_slice(buffer);
            self.large.next();
        }
    }

    /// Returns the trailers, unless they have to wait for the batch.
    fn end(&mut self, trailers: HeaderMap) -> Option<Frame<Bytes>> {
        self.messages = None;
        if self.stream.is_some()
            && let Some(code) = headers::status(&trailers)
        {
            self.call.finish(code);
        }
        if self.batch.is_empty() {
            return Some(Frame::trailers(trailers));
        }
        self.trailers = Some(Box::new(trailers));
        None
    }

    /// A frame that holds `bytes` of the connection's memory until it is sent.
    fn charged(&self, bytes: usize, data: Bytes) -> Frame<Bytes> {
        let charge = || self.call.account.charge(Use::Unsent, bytes);
        Frame::data(match &self.stream {
            Some((_, unsent)) => holding(data, (unsent.add(), charge())),
            None if bytes > STREAM_MESSAGE_BYTES => holding(data, charge()),
            None => data,
        })
    }

    /// A frame with a buffer of a large message, which is already charged.
    fn marked(&self, data: Bytes) -> Frame<Bytes> {
        let Some((_, unsent)) = &self.stream else {
            return Frame::data(data);
        };
        let mark = self.call.account.charge(Use::Pinned, data.len());
        Frame::data(holding(data, (unsent.add(), mark)))
    }

    fn queued(&mut self) -> Option<Frame<Bytes>> {
        if !self.batch.is_empty() {
            let batch = take(&mut self.batch);
            return Some(self.charged(batch.capacity(), batch.freeze()));
        }
        match self.large.find(|buffer| !buffer.is_empty()) {
            Some(buffer) => Some(self.marked(buffer)),
            None => self
                .trailers
                .take()
                .map(|trailers| Frame::trailers(*trailers)),
        }
    }
}

impl Body for CallBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        loop {
            let queued = this.queued();
            if queued.is_some() || this.messages.is_none() {
                return Poll::Ready(queued.map(Ok));
            }
            match this.poll_batch(cx)? {
                Poll::Ready(Some(frame)) => return Poll::Ready(Some(Ok(frame))),
                Poll::Pending if this.batch.is_empty() => break,
                _ => {}
            }
        }
        let Some((limits, _)) = &mut this.stream else {
            return Poll::Pending;
        };
        let status = Status::from(ready!(limits.poll_abort(cx)));
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers)?;
        Poll::Ready(this.end(trailers).map(Ok))
    }
}
