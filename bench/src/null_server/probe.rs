//! Answers a Go client's first bandwidth probe late, which grows the client's window, and drops the
//! second, after which the client sends no other. Sternpost answers few of these pings and grows
//! the window as well, so a server that did otherwise would be no lower bound.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// grpc-go's probe: a PING frame with a fixed payload.
const PROBE: [u8; 17] = [0, 0, 8, 6, 0, 0, 0, 0, 0, 2, 4, 16, 16, 9, 14, 7, 7];
/// The same frame with the flag ACK.
const ANSWER: [u8; 17] = [0, 0, 8, 6, 1, 0, 0, 0, 0, 2, 4, 16, 16, 9, 14, 7, 7];
/// The probe is answered when this much was sent. Sternpost holds no probe for longer.
const SENT_BYTES: usize = 256 << 10;

/// A connection that hides probes from h2.
pub(super) struct OneProbe {
    socket: TcpStream,
    has_probe: bool,
    has_answered: bool,
    sent: usize,
}

impl OneProbe {
    pub(super) fn new(socket: TcpStream) -> Self {
        Self {
            socket,
            has_probe: false,
            has_answered: false,
            sent: 0,
        }
    }
}

impl AsyncRead for OneProbe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        let new = &mut buffer.filled_mut()[before..];
        if !self.has_probe
            && let Some(at) = new.windows(PROBE.len()).position(|bytes| bytes == PROBE)
        {
            // HTTP/2 ignores frames of an unknown type.
            new[at + 3] = u8::MAX;
            self.has_probe = true;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for OneProbe {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let length = ready!(Pin::new(&mut self.socket).poll_write(cx, bytes))?;
        self.sent += length;
        Poll::Ready(Ok(length))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length = ready!(Pin::new(&mut self.socket).poll_write_vectored(cx, slices))?;
        self.sent += length;
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// h2 flushes only between frames, so the answer can be inserted here.
    fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.has_probe && !self.has_answered && self.sent >= SENT_BYTES {
            match self.socket.try_write(&ANSWER) {
                Ok(length) => {
                    assert_eq!(length, ANSWER.len(), "the socket takes a whole ping");
                    (self.has_probe, self.has_answered) = (false, true);
                }
                // The next flush tries again.
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
