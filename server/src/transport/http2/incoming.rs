//! The bodies of requests, and the bound on the memory of their unread frames.
//!
//! h2 needs about 250 bytes for each unread frame, so a window full of one-byte frames would take
//! hundreds of megabytes. h2's own budget for small frames is never refunded for frames that arrive
//! after a refusal, so it would close a healthy connection in the end. [`Bodies`] regularly merges
//! the unread frames of each body into one buffer instead, and counts that in the memory pool. A body
//! whose buffer doesn't fit is refused.

use crate::{
    memory::{CALL_BYTES, ConnectionMemory, MemoryReservation, UnreadRefused, Use},
    transport::frame::{FrameCount, PAYLOAD_MAX_BYTES},
};
use axum::BoxError;
use bytes::{Bytes, BytesMut};
use h2::{Reason, RecvStream};
use http_body::{Body, Frame};
use parking_lot::Mutex;
use std::{
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, Waker, ready},
};

/// h2's memory for a frame, besides its data.
const FRAME_BYTES: u64 = 256;
/// Unread frames are merged whenever they may take this much memory, plus a frame's for each body.
const UNMERGED_BYTES_MAX: u64 = 16 << 10;

/// The request bodies of one connection.
pub struct Bodies {
    all: Vec<Weak<Mutex<Unread>>>,
    received: FrameCount,
    account: ConnectionMemory,
    /// The value of [`Self::traffic_bytes`] at the last merge.
    merged_at: u64,
}

impl Bodies {
    /// `received` counts the frames of the connection.
    pub fn new(received: FrameCount, account: ConnectionMemory) -> Self {
        Self {
            all: Vec::new(),
            received,
            account,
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
            charge: None,
            is_refused: false,
            reader: Waker::noop().clone(),
        }));
        self.all.push(Arc::downgrade(&unread));
        IncomingBody(unread)
    }

    /// Grows at least as fast as the memory of the frames that h2 receives.
    fn traffic_bytes(&self) -> u64 {
        self.account.moved() + self.received.get() as u64 * FRAME_BYTES
    }

    /// Whether enough has arrived since the last merge.
    pub fn is_merge_due(&self) -> bool {
        let allowed = UNMERGED_BYTES_MAX + self.all.len() as u64 * FRAME_BYTES;
        self.traffic_bytes() - self.merged_at >= allowed
    }

    /// Takes the unread frames out of h2. The newest bodies are refused first.
    pub fn merge(&mut self) {
        self.merged_at = self.traffic_bytes();
        self.all.retain(|body| body.strong_count() > 0);
        let mut kept_bytes = 0;
        for body in self.all.iter().filter_map(Weak::upgrade) {
            let mut body = body.lock();
            let bytes = body.merge(&self.account);
            if bytes > CALL_BYTES && self.account.refuses_unread(kept_bytes + bytes) {
                body.refuse();
            } else {
                kept_bytes += bytes;
            }
        }
    }
}

/// The part of a request that its handler has not read yet.
struct Unread {
    stream: RecvStream,
    /// Data that precedes the frames in `stream`. It still occupies the flow control window.
    merged: BytesMut,
    /// The memory of `merged`.
    charge: Option<MemoryReservation>,
    /// Whether data was dropped for lack of memory.
    is_refused: bool,
    /// The last reader that had to wait. h2 keeps only one waker, which a merge must not displace.
    reader: Waker,
}

impl Unread {
    /// Returns the memory of the merged data. h2 reports an error or the end again when the reader gets
    /// there.
    fn merge(&mut self, account: &ConnectionMemory) -> usize {
        let mut cx = Context::from_waker(&self.reader);
        while let Poll::Ready(Some(Ok(data))) = self.stream.poll_data(&mut cx) {
            if !self.is_refused {
                self.merged.extend_from_slice(&data);
            }
        }
        let bytes = self.merged.capacity();
        if bytes > 0 {
            let charge = (self.charge).get_or_insert_with(|| account.charge(Use::Request, 0));
            charge.set(bytes.max(charge.bytes()));
        }
        bytes
    }

    /// The reader needs no wake-up, since it had one for the dropped data.
    fn refuse(&mut self) {
        (self.merged, self.charge, self.is_refused) = (BytesMut::new(), None, true);
    }

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        // In pieces, so that the rest stays counted if the reader stops again.
        if self.merged.len() > PAYLOAD_MAX_BYTES {
            return Poll::Ready(Some(Ok(self.merged.split_to(PAYLOAD_MAX_BYTES).freeze())));
        }
        if self.charge.take().is_some() {
            return Poll::Ready(Some(Ok(std::mem::take(&mut self.merged).freeze())));
        }
        let polled = self.stream.poll_data(cx);
        if polled.is_pending() {
            self.reader.clone_from(cx.waker());
        }
        polled
    }
}

/// The body of a request. Trailers are ignored. A refused body fails with an [`UnreadRefused`].
pub struct IncomingBody(Arc<Mutex<Unread>>);

impl Body for IncomingBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let mut unread = self.0.lock();
        if unread.is_refused {
            return Poll::Ready(Some(Err(UnreadRefused.into())));
        }
        Poll::Ready(match ready!(unread.poll_data(cx)) {
            Some(Ok(data)) => {
                // If the stream is closed, h2 releases its share of the window.
                let _ = unread.stream.flow_control().release_capacity(data.len());
                Some(Ok(Frame::data(data)))
            }
            Some(Err(error)) if error.reason() != Some(Reason::NO_ERROR) => Some(Err(error.into())),
            Some(Err(_)) | None => None,
        })
    }

    fn is_end_stream(&self) -> bool {
        let unread = self.0.lock();
        !unread.is_refused && unread.merged.is_empty() && unread.stream.is_end_stream()
    }
}
