//! Filters the frames that an HTTP/2 client sends.
//!
//! [`FrameFilter`] sits between a socket and h2. It lets `authority` repair header blocks, `probe`
//! hold back bandwidth probes, `empty_data` drop empty frames, and `backpressure` pause reading. All
//! other bytes pass unchanged. HTTP/1 connections are recognised by their first bytes and aren't
//! inspected further.

use super::{
    authority::header_block,
    backpressure::Backpressure,
    empty_data,
    frame::{FrameCount, HEAD_BYTES, HEADERS, Head, Next, PAYLOAD_MAX_BYTES},
    probe::{PROBE, Probes},
};
use bytes::{Buf as _, BytesMut};
use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

/// The first bytes of every HTTP/2 connection.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The position in the client's stream of frames.
struct FrameCursor {
    /// How many bytes of the preface have been received.
    preface: usize,
    /// How many of the next bytes pass without inspection.
    unread: usize,
    is_http1: bool,
    has_request: bool,
    /// A header block counts as one frame.
    received: FrameCount,
}

impl FrameCursor {
    fn next(&mut self, bytes: &[u8]) -> Next {
        if self.preface < PREFACE.len() {
            let expected = &PREFACE[self.preface..];
            let length = bytes.len().min(expected.len());
            self.preface += length;
            if bytes[..length] != expected[..length] {
                self.is_http1 = true;
                (self.preface, self.unread) = (PREFACE.len(), usize::MAX);
            }
            return Next::Pass(length);
        }
        if self.unread == 0 {
            let Some(head) = Head::read(bytes) else {
                return Next::Wait;
            };
            if head.kind == HEADERS && head.length <= PAYLOAD_MAX_BYTES {
                self.has_request = true;
                let next = header_block(bytes);
                if matches!(next, Next::Pass(_)) {
                    self.received.increment();
                }
                return next;
            }
            if let Some(next) = empty_data::inspect(&head, bytes) {
                return next;
            }
            if bytes.starts_with(&PROBE) {
                return Next::Probe;
            }
            if PROBE.starts_with(bytes) {
                return Next::Wait;
            }
            self.received.increment();
            self.unread = HEAD_BYTES + head.length;
        }
        let length = self.unread.min(bytes.len());
        self.unread -= length;
        Next::Pass(length)
    }
}

/// A socket wrapper that filters the frames of an HTTP/2 client. The socket must accept a write
/// completely or not at all, so that the filter's own frames stay whole.
pub struct FrameFilter<S> {
    socket: S,
    frames: FrameCursor,
    probes: Probes,
    backpressure: Backpressure,
    /// The filter's own frames for the client. They are sent when h2 flushes, which it does between
    /// two frames.
    answers: Vec<u8>,
    /// Bytes that can't be inspected yet.
    waiting: BytesMut,
    /// Inspected bytes, which are returned first.
    ready: BytesMut,
}

impl<S> FrameFilter<S> {
    /// Wraps a new connection.
    pub fn new(socket: S) -> Self {
        let frames = FrameCursor {
            preface: 0,
            unread: 0,
            is_http1: false,
            has_request: false,
            received: FrameCount::default(),
        };
        Self {
            socket,
            frames,
            probes: Probes::default(),
            backpressure: Backpressure::default(),
            answers: Vec::new(),
            waiting: BytesMut::new(),
            ready: BytesMut::new(),
        }
    }

    /// The wrapped socket.
    pub fn get_ref(&self) -> &S {
        &self.socket
    }

    /// The number of frames that the client has sent, now and later.
    pub fn received(&self) -> FrameCount {
        self.frames.received.clone()
    }

    /// Waits until the client's first bytes show its protocol. Later reads still return these bytes.
    pub async fn is_http1(&mut self) -> io::Result<bool>
    where
        S: AsyncRead + Unpin,
    {
        self.read_until(|it| it.frames.preface == PREFACE.len())
            .await?;
        Ok(self.frames.is_http1)
    }

    /// Waits until an HTTP/2 client begins a request, or has sent a frame's worth of other bytes. Later
    /// reads still return all of them.
    pub async fn first_request(&mut self) -> io::Result<()>
    where
        S: AsyncRead + Unpin,
    {
        let is_done = |it: &Self| it.frames.has_request || it.ready.len() > PAYLOAD_MAX_BYTES;
        self.read_until(is_done).await
    }

    async fn read_until(&mut self, is_done: impl Fn(&Self) -> bool) -> io::Result<()>
    where
        S: AsyncRead + Unpin,
    {
        while !is_done(self) {
            if self.socket.read_buf(&mut self.waiting).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.advance();
        }
        Ok(())
    }

    /// The number of bytes at the start that pass unchanged.
    fn unchanged(&mut self, bytes: &[u8]) -> usize {
        let mut length = 0;
        while length < bytes.len()
            && let Next::Pass(more) = self.frames.next(&bytes[length..])
        {
            length += more;
        }
        length
    }

    /// Inspects the bytes in `waiting`.
    fn advance(&mut self) {
        while !self.waiting.is_empty() {
            let length = match self.frames.next(&self.waiting) {
                Next::Pass(length) => {
                    self.ready.extend_from_slice(&self.waiting[..length]);
                    length
                }
                Next::Replace(length, new) => {
                    self.frames.received.increment();
                    self.ready.extend_from_slice(&new);
                    length
                }
                Next::Answer(length, answer) => {
                    self.frames.received.increment();
                    self.answers.extend(answer);
                    length
                }
                Next::Probe => {
                    if !self.probes.hold() {
                        self.ready.extend_from_slice(&PROBE);
                    }
                    PROBE.len()
                }
                Next::Wait => return,
            };
            self.waiting.advance(length);
        }
        self.waiting = BytesMut::new();
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for FrameFilter<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.ready.is_empty() {
            // A probe can only be inserted between two frames.
            if this.frames.unread == 0 && this.probes.poll_release(cx).is_ready() {
                this.ready.extend_from_slice(&PROBE);
                break;
            }
            ready!(this.backpressure.poll_admit(this.frames.received.get(), cx));
            let before = buffer.filled().len();
            ready!(Pin::new(&mut this.socket).poll_read(cx, buffer))?;
            let new = &buffer.filled()[before..];
            if new.is_empty() {
                // End of the stream. h2 reports the error if a frame is incomplete.
                this.ready = std::mem::take(&mut this.waiting);
                break;
            }
            let unchanged = if this.waiting.is_empty() {
                this.unchanged(new)
            } else {
                0
            };
            if unchanged < new.len() {
                this.waiting.extend_from_slice(&new[unchanged..]);
                buffer.set_filled(before + unchanged);
                this.advance();
            }
            if unchanged > 0 {
                return Poll::Ready(Ok(()));
            }
        }
        let length = this.ready.len().min(buffer.remaining());
        buffer.put_slice(&this.ready[..length]);
        this.ready.advance(length);
        if this.ready.is_empty() {
            this.ready = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FrameFilter<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.backpressure.record_write(&written, cx);
        written.map_ok(|length| self.probes.count_sent(length))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(cx, slices);
        self.backpressure.record_write(&written, cx);
        written.map_ok(|length| self.probes.count_sent(length))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if !this.answers.is_empty() {
            let written = Pin::new(&mut this.socket).poll_write(cx, &this.answers);
            this.backpressure.record_write(&written, cx);
            let length = ready!(written)?;
            this.answers = this.answers.split_off(length);
        }
        Pin::new(&mut this.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::probe::{HOLD_MAX, SENT_BYTES_FIRST},
        *,
    };
    use futures_util::FutureExt as _;
    use tokio::{
        io::{AsyncWriteExt as _, DuplexStream, duplex},
        time::Instant,
    };

    const DATA: &[u8] = b"\0\0\x04\0\0\0\0\0\x01data";
    const KEEPALIVE: &[u8] = b"\0\0\x08\x06\0\0\0\0\0\0\0\0\0\0\0\0\0";

    struct Connection {
        client: DuplexStream,
        server: FrameFilter<DuplexStream>,
    }

    impl Connection {
        async fn open() -> Self {
            let (client, server) = duplex(1 << 20);
            let server = FrameFilter::new(server);
            let mut connection = Self { client, server };
            assert_eq!(connection.pass(&[PREFACE]).await, PREFACE);
            connection
        }

        /// Sends bytes as the client. Returns what h2 can read without waiting.
        async fn pass(&mut self, sent: &[&[u8]]) -> Vec<u8> {
            self.client.write_all(&sent.concat()).await.unwrap();
            let mut read = Vec::new();
            while self.server.read_buf(&mut read).now_or_never().is_some() {}
            read
        }

        async fn respond(&mut self, bytes: usize) {
            self.server.write_all(&vec![0; bytes]).await.unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_on_an_idle_connection_passes_after_the_time_limit() {
        let mut connection = Connection::open().await;
        for _ in 0..2 {
            let begun = Instant::now();
            let (first, rest) = PROBE.split_at(12);
            assert_eq!(connection.pass(&[DATA, first]).await, DATA);
            assert_eq!(connection.pass(&[rest, DATA]).await, DATA);
            let mut read = [0; PROBE.len()];
            connection.server.read_exact(&mut read).await.unwrap();
            assert_eq!((read, begun.elapsed()), (PROBE, HOLD_MAX));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn long_responses_release_a_probe_between_two_frames() {
        let mut connection = Connection::open().await;
        let (first, rest) = DATA.split_at(11);
        assert_eq!(connection.pass(&[&PROBE, first]).await, first);
        connection.respond(SENT_BYTES_FIRST).await;
        assert_eq!(connection.pass(&[]).await, b"");
        assert_eq!(connection.pass(&[rest]).await, [rest, &PROBE].concat());

        // A probe that follows a long response is not held at all.
        connection.respond(2 * SENT_BYTES_FIRST).await;
        assert_eq!(connection.pass(&[&PROBE]).await, PROBE);
    }

    #[tokio::test(start_paused = true)]
    async fn the_amount_that_releases_a_probe_doubles_up_to_a_limit() {
        let mut connection = Connection::open().await;
        // A release by the time limit doesn't count.
        assert_eq!(connection.pass(&[&PROBE]).await, b"");
        let mut read = [0; PROBE.len()];
        connection.server.read_exact(&mut read).await.unwrap();
        for kib in [32, 64, 128, 256, 256] {
            connection.respond((kib << 10) - 1).await;
            assert_eq!(connection.pass(&[&PROBE]).await, b"", "{kib}");
            connection.respond(1).await;
            assert_eq!(connection.pass(&[]).await, PROBE, "{kib}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_one_probe_and_no_other_ping_is_held() {
        let mut connection = Connection::open().await;
        let passed = connection.pass(&[&PROBE, KEEPALIVE, &PROBE]).await;
        assert_eq!(passed, [KEEPALIVE, &PROBE].concat());
    }
}
