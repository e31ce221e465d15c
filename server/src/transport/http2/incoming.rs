//! The bodies of requests, and the bound on the memory of their unread frames.
//!
//! h2 needs about 250 bytes for each unread frame, so a window full of one-byte frames would take
//! hundreds of megabytes. h2's own budget for small frames is never refunded for frames that arrive
//! after a refusal, so it would close a healthy connection in the end. [`Bodies`] regularly merges
//! the unread frames of each body into one buffer instead, which flow control bounds.

use crate::transport::frame::FrameCount;
use bytes::{Bytes, BytesMut};
use h2::{Reason, RecvStream};
use http_body::{Body, Frame};
use parking_lot::Mutex;
use std::{
    mem::take,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, Waker, ready},
};

/// Unread frames are merged whenever the client has sent this many frames, plus one for each body.
pub const UNMERGED_MAX: usize = 4096;

/// The request bodies of one connection.
pub struct Bodies {
    all: Vec<Weak<Mutex<Unread>>>,
    received: FrameCount,
    /// The value of `received` at the last merge.
    merged_at: usize,
}

impl Bodies {
    /// `received` counts the frames of the connection.
    pub fn new(received: FrameCount) -> Self {
        Self {
            all: Vec::new(),
            received,
            merged_at: 0,
        }
    }

    /// Wraps the receiving half of a new stream.
    pub fn add(&mut self, stream: RecvStream) -> IncomingBody {
        if self.all.len() == self.all.capacity() {
            self.all.retain(|body| body.strong_count() > 0);
            self.all.reserve(self.all.len());
        }
        let unread = Arc::new(Mutex::new(Unread {
            stream,
            merged: BytesMut::new(),
            reader: Waker::noop().clone(),
        }));
        self.all.push(Arc::downgrade(&unread));
        IncomingBody(unread)
    }

    /// Takes the unread frames out of h2, if enough frames have arrived since the last time.
    pub fn merge_if_due(&mut self) {
        let received = self.received.get();
        if received - self.merged_at < UNMERGED_MAX + self.all.len() {
            return;
        }
        self.merged_at = received;
        self.all.retain(|body| body.strong_count() > 0);
        for body in self.all.iter().filter_map(Weak::upgrade) {
            body.lock().merge();
        }
    }
}

/// The part of a request that its handler has not read yet.
struct Unread {
    stream: RecvStream,
    /// Data that precedes the frames in `stream`. It still occupies the flow control window.
    merged: BytesMut,
    /// The last reader that had to wait. h2 keeps only one waker, which a merge must not displace.
    reader: Waker,
}

impl Unread {
    /// h2 reports an error or the end again when the reader gets there.
    fn merge(&mut self) {
        let mut cx = Context::from_waker(&self.reader);
        while let Poll::Ready(Some(Ok(data))) = self.stream.poll_data(&mut cx) {
            self.merged.extend_from_slice(&data);
        }
    }

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        if !self.merged.is_empty() {
            return Poll::Ready(Some(Ok(take(&mut self.merged).freeze())));
        }
        let polled = self.stream.poll_data(cx);
        if polled.is_pending() {
            self.reader.clone_from(cx.waker());
        }
        polled
    }
}

/// The body of a request. Trailers are ignored.
pub struct IncomingBody(Arc<Mutex<Unread>>);

impl Body for IncomingBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let mut unread = self.0.lock();
        Poll::Ready(match ready!(unread.poll_data(cx)) {
            Some(Ok(data)) => {
                // If the stream is closed, h2 releases its share of the window.
                let _ = unread.stream.flow_control().release_capacity(data.len());
                Some(Ok(Frame::data(data)))
            }
            Some(Err(error)) if error.reason() != Some(Reason::NO_ERROR) => Some(Err(error)),
            Some(Err(_)) | None => None,
        })
    }

    fn is_end_stream(&self) -> bool {
        let unread = self.0.lock();
        unread.merged.is_empty() && unread.stream.is_end_stream()
    }
}
