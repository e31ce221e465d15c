//! Drops a Go client's first bandwidth probe, after which the client sends no other. Sternpost
//! answers few of these pings, so a server that answers all of them would be no lower bound.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};

/// grpc-go's probe: a PING frame with a fixed payload.
const PROBE: [u8; 17] = [0, 0, 8, 6, 0, 0, 0, 0, 0, 2, 4, 16, 16, 9, 14, 7, 7];

/// The reading side of a connection.
pub(super) struct WithoutProbe<R> {
    reader: R,
    is_dropped: bool,
}

impl<R> WithoutProbe<R> {
    pub(super) fn new(reader: R) -> Self {
        Self {
            reader,
            is_dropped: false,
        }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for WithoutProbe<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(cx, buffer))?;
        let new = &mut buffer.filled_mut()[before..];
        if !self.is_dropped
            && let Some(at) = new.windows(PROBE.len()).position(|bytes| bytes == PROBE)
        {
            // HTTP/2 ignores frames of an unknown type.
            new[at + 3] = u8::MAX;
            self.is_dropped = true;
        }
        Poll::Ready(Ok(()))
    }
}
