//! HTTP bodies that count their bytes for the metrics.

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use std::{
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
};
use sternpost_metrics::PeerBytes;

/// The body of a request or response.
pub struct CountedBody<B> {
    body: B,
    bytes: Arc<PeerBytes>,
    is_response: bool,
}

impl<B> CountedBody<B> {
    /// The body of a request.
    pub fn call(body: B, bytes: Arc<PeerBytes>) -> Self {
        Self {
            body,
            bytes,
            is_response: false,
        }
    }

    /// The body of a response.
    pub fn answer(body: B, bytes: Arc<PeerBytes>) -> Self {
        Self {
            body,
            bytes,
            is_response: true,
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for CountedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            let count = if self.is_response {
                &self.bytes.sent
            } else {
                &self.bytes.received
            };
            count.fetch_add(data.len() as u64, Relaxed);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
