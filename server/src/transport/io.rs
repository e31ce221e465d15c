//! Buffered socket writes: one system call for each poll of a connection.
//!
//! HTTP/2 writes and flushes every frame, and a frame has at most 16 KiB. `BufWriter` would turn
//! each flush into a system call. [`DeferredIo`] ignores `poll_flush` and collects the frames. The
//! owner of the connection calls [`DeferredIo::push`] after each poll, which sends everything at
//! once.
//!
//! When the buffer is full, the current poll of the connection ends. Otherwise a client on a fast
//! network could receive hundreds of megabytes without a pause, while the other connections of the
//! thread wait.

use parking_lot::Mutex;
use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};

/// Writers wait while this many bytes are unsent.
const BUFFERED_MAX: usize = 128 << 10;
/// A buffer that has grown beyond this size is shrunk when it is empty.
const SHRINK_ABOVE: usize = 64 << 10;
/// Size of a shrunk buffer.
const SHRINK_TO: usize = 16 << 10;
/// Time slice for reading. When it is used up, the connection yields to the thread's other
/// connections. Otherwise a client that sends faster than the server can process would starve those
/// connections.
const READ_TIME_SLICE: Duration = Duration::from_millis(1);

/// A socket with a write buffer. Clones share the socket.
pub struct DeferredIo<S>(Arc<Mutex<WriteBuffer<S>>>);

impl<S> Clone for DeferredIo<S> {
    fn clone(&self) -> Self {
        self.0.lock().clones += 1;
        Self(self.0.clone())
    }
}

impl<S> Drop for DeferredIo<S> {
    fn drop(&mut self) {
        let mut buffered = self.0.lock();
        buffered.clones = buffered.clones.saturating_sub(1);
        if let Some(owner) = buffered.owner.take() {
            owner.wake();
        }
    }
}

struct WriteBuffer<S> {
    socket: S,
    bytes: Vec<u8>,
    /// How many bytes at the start of `bytes` have been sent.
    sent: usize,
    /// Whether the underlying socket has flushed all the data that it accepted. A TLS stream may
    /// keep the last record until it is flushed.
    is_flushed: bool,
    /// A writer is waiting for buffer space.
    writer_waits: bool,
    /// The number of clones, not counting the original.
    clones: usize,
    /// The owner no longer calls `push`, so writers send directly.
    is_released: bool,
    /// Set by `cut`: reads report the end of the stream.
    is_cut: bool,
    /// The owner's task, which is woken when a clone is dropped.
    owner: Option<Waker>,
    /// The reading task, which `cut` wakes. Set only after `release`.
    reader: Option<Waker>,
    /// The time of the first read in the current poll of the connection.
    first_read: Option<Instant>,
    /// The time of the latest read.
    last_read: Instant,
}

impl<S> WriteBuffer<S> {
    fn unsent(&self) -> usize {
        self.bytes.len() - self.sent
    }

    fn is_time_slice_over(&self) -> bool {
        self.first_read
            .is_some_and(|first| self.last_read - first > READ_TIME_SLICE)
    }
}

impl<S: AsyncWrite + Unpin> WriteBuffer<S> {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.unsent() > 0 {
            let unsent = &self.bytes[self.sent..];
            match ready!(Pin::new(&mut self.socket).poll_write(cx, unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => {
                    self.sent += written;
                    self.is_flushed = false;
                }
            }
        }
        self.bytes.clear();
        self.sent = 0;
        if self.bytes.capacity() > SHRINK_ABOVE {
            self.bytes.shrink_to(SHRINK_TO);
        }
        if !self.is_flushed {
            ready!(Pin::new(&mut self.socket).poll_flush(cx))?;
            self.is_flushed = true;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_take(&mut self, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        if self.unsent() >= BUFFERED_MAX {
            self.writer_waits = true;
            return Poll::Pending;
        }
        // If the client reads slowly but steadily, the buffer may never be empty, so remove the
        // sent part.
        if self.sent >= BUFFERED_MAX {
            self.bytes.drain(..self.sent);
            self.sent = 0;
        }
        let total = slices.iter().map(|slice| slice.len()).sum();
        let needed = self.bytes.len() + total;
        if needed > SHRINK_ABOVE && needed > self.bytes.capacity() {
            // The response is long, so reserve space for its next parts.
            self.bytes.reserve(total + BUFFERED_MAX);
        }
        for slice in slices {
            self.bytes.extend_from_slice(slice);
        }
        Poll::Ready(Ok(total))
    }
}

impl<S: AsyncWrite + Unpin> DeferredIo<S> {
    /// Wraps a socket.
    pub fn new(socket: S) -> Self {
        Self(Arc::new(Mutex::new(WriteBuffer {
            socket,
            bytes: Vec::new(),
            sent: 0,
            is_flushed: true,
            writer_waits: false,
            clones: 0,
            is_released: false,
            is_cut: false,
            owner: None,
            reader: None,
            first_read: None,
            last_read: Instant::now(),
        })))
    }

    /// Whether a clone exists. Once the HTTP connection has ended, a remaining clone means that the
    /// connection was upgraded, for example to a WebSocket.
    pub fn is_shared(&self) -> bool {
        self.0.lock().clones > 0
    }

    /// Bytes that the socket hasn't accepted yet.
    pub fn unsent(&self) -> usize {
        self.0.lock().unsent()
    }

    /// The time since the last read.
    pub fn silence(&self) -> Duration {
        self.0.lock().last_read.elapsed()
    }

    /// Makes writers send directly, without `push`.
    pub fn release(&self) {
        self.0.lock().is_released = true;
    }

    /// Ready when all clones are dropped.
    pub fn poll_unshared(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut buffered = self.0.lock();
        if buffered.clones == 0 {
            return Poll::Ready(());
        }
        buffered.owner = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Makes reads on all clones report the end of the stream.
    pub fn cut(&self) {
        let mut buffered = self.0.lock();
        buffered.is_cut = true;
        if let Some(reader) = buffered.reader.take() {
            reader.wake();
        }
    }

    /// Sends as much of the buffer as the socket accepts. If data remains, `cx` is woken when the
    /// socket can accept more. `cx` is also woken if a writer is waiting for buffer space.
    pub fn push(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        buffered.first_read = None;
        ready!(buffered.poll_send(cx))?;
        if std::mem::take(&mut buffered.writer_waits) {
            // Yield: this task continues after the other tasks of the thread.
            cx.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for DeferredIo<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        if buffered.is_released {
            if buffered.is_cut {
                return Poll::Ready(Ok(()));
            }
            buffered.reader = Some(cx.waker().clone());
        } else if buffered.is_time_slice_over() {
            // Yield: this task continues after the other tasks of the thread.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        ready!(Pin::new(&mut buffered.socket).poll_read(cx, buffer))?;
        let now = Instant::now();
        buffered.first_read.get_or_insert(now);
        buffered.last_read = now;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for DeferredIo<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut buffered = self.0.lock();
        if buffered.is_released {
            ready!(buffered.poll_send(cx))?;
        }
        buffered.poll_take(slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        if buffered.is_released {
            return buffered.poll_send(cx);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        ready!(buffered.poll_send(cx))?;
        Pin::new(&mut buffered.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    async fn pair() -> (DeferredIo<TcpStream>, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let (far, _) = listener.accept().await.unwrap();
        (DeferredIo::new(near), far)
    }

    #[tokio::test]
    async fn small_writes_wait_for_the_flush() {
        let (mut near, mut far) = pair().await;
        near.write_all(b"one ").await.unwrap();
        near.flush().await.unwrap();
        near.write_all(b"two").await.unwrap();
        assert_eq!(near.unsent(), 7);
        poll_fn(|cx| near.push(cx)).await.unwrap();
        let mut got = [0; 7];
        far.read_exact(&mut got).await.unwrap();
        assert_eq!(&got, b"one two");
    }

    #[tokio::test]
    async fn bytes_per_poll_are_limited() {
        let (mut near, mut far) = pair().await;
        let reader = tokio::spawn(async move {
            let mut all = Vec::new();
            far.read_to_end(&mut all).await.unwrap();
            all
        });
        let pieces: Vec<u8> = (0..8 * BUFFERED_MAX).map(|n| (n / 7) as u8).collect();
        let (mut polls, mut total) = (0, 0);
        while total < pieces.len() {
            // Polls like an RPC thread: write until pending, then push.
            let written = poll_fn(|cx| {
                let mut written = 0;
                while let Some(piece) = pieces[total + written..].chunks(10_000).next()
                    && let Poll::Ready(result) = Pin::new(&mut near).poll_write(cx, piece)
                {
                    written += result.unwrap();
                }
                near.push(cx).map(|pushed| pushed.map(|()| written))
            })
            .await
            .unwrap();
            assert!(written < BUFFERED_MAX + 10_000, "{written}");
            (polls, total) = (polls + 1, total + written);
            // Lets the reader run when the socket is full.
            tokio::task::yield_now().await;
        }
        assert!(polls >= 8);
        near.shutdown().await.unwrap();
        drop(near);
        assert!(reader.await.unwrap() == pieces, "data lost or reordered");
    }

    /// A socket that always has more data to read.
    struct Endless;

    impl AsyncRead for Endless {
        fn poll_read(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            buffer.initialize_unfilled();
            buffer.advance(buffer.remaining());
            Poll::Ready(Ok(()))
        }
    }

    impl AsyncWrite for Endless {
        fn poll_write(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn endless_sender_yields_after_its_time_slice() {
        let mut cx = Context::from_waker(std::task::Waker::noop());
        let mut near = DeferredIo::new(Endless);
        for _turn in 0..3 {
            let begun = Instant::now();
            let mut bytes = [0; 1000];
            while Pin::new(&mut near)
                .poll_read(&mut cx, &mut ReadBuf::new(&mut bytes))
                .is_ready()
            {}
            assert!(begun.elapsed() >= READ_TIME_SLICE);
            assert!(near.push(&mut cx).is_ready());
        }
    }

    #[tokio::test]
    async fn a_slow_reader_stops_the_writer() {
        let (mut near, mut far) = pair().await;
        let piece = vec![7; 8 << 10];
        // Without a reader, the socket fills up first, and then the write buffer does.
        let written = poll_fn(|cx| {
            let mut written = 0;
            loop {
                let before = written;
                while let Poll::Ready(result) = Pin::new(&mut near).poll_write(cx, &piece) {
                    written += result.unwrap();
                }
                if near.push(cx).is_pending() && written == before {
                    return Poll::Ready(written);
                }
            }
        })
        .await;
        let buffered = near.unsent();
        assert!(
            buffered >= BUFFERED_MAX && buffered < BUFFERED_MAX + piece.len(),
            "{buffered}"
        );
        let reader = tokio::spawn(async move {
            let mut all = Vec::new();
            far.read_to_end(&mut all).await.unwrap();
            all.len()
        });
        near.shutdown().await.unwrap();
        assert!(near.0.lock().bytes.capacity() <= SHRINK_ABOVE);
        drop(near);
        assert_eq!(reader.await.unwrap(), written);
    }

    /// A socket that accepts only every other write, and then only a few bytes.
    struct Slow(bool);

    impl AsyncWrite for Slow {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.0 = !self.0;
            match self.0 {
                true => Poll::Ready(Ok(bytes.len().min(4000))),
                false => Poll::Pending,
            }
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    /// A socket that buffers data until it is flushed. A flush succeeds only at the second attempt.
    #[derive(Default)]
    struct Buffering {
        kept: usize,
        passed: usize,
        tried: bool,
    }

    impl AsyncWrite for Buffering {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.kept += bytes.len();
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            self.tried = !self.tried;
            if self.tried {
                return Poll::Pending;
            }
            self.passed += std::mem::take(&mut self.kept);
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn push_flushes_data_buffered_by_the_socket() {
        let mut cx = Context::from_waker(std::task::Waker::noop());
        let mut near = DeferredIo::new(Buffering::default());
        let written = Pin::new(&mut near).poll_write(&mut cx, b"a last record");
        assert!(matches!(written, Poll::Ready(Ok(13))));
        assert!(near.push(&mut cx).is_pending());
        assert!(near.push(&mut cx).is_ready());
        assert_eq!(near.0.lock().socket.passed, 13);
        // Nothing new to flush.
        assert!(near.push(&mut cx).is_ready());
    }

    #[tokio::test]
    async fn released_socket_works_without_push_until_cut() {
        let (owner, mut far) = pair().await;
        let mut near = owner.clone();
        assert!(owner.is_shared());
        near.write_all(b"before ").await.unwrap();
        owner.release();
        near.write_all(b"after").await.unwrap();
        near.flush().await.unwrap();
        let mut got = [0; 12];
        far.read_exact(&mut got).await.unwrap();
        assert_eq!(&got, b"before after");
        let reader = tokio::spawn(async move { near.read(&mut [0; 9]).await.unwrap() });
        let mut alone = std::pin::pin!(poll_fn(|cx| owner.poll_unshared(cx)));
        while !reader.is_finished() {
            assert!(futures_util::poll!(&mut alone).is_pending());
            owner.cut();
            tokio::task::yield_now().await;
        }
        assert_eq!(reader.await.unwrap(), 0);
        alone.await;
    }

    /// If a client reads slowly but steadily, the write buffer is never empty. The buffer must
    /// still release the bytes that were sent, or it would grow without limit.
    #[test]
    fn buffer_stays_bounded_for_a_slow_reader() {
        let mut cx = Context::from_waker(std::task::Waker::noop());
        let mut near = DeferredIo::new(Slow(false));
        let mut written = 0;
        while written < 100 * BUFFERED_MAX {
            while let Poll::Ready(result) = Pin::new(&mut near).poll_write(&mut cx, &[7; 1000]) {
                written += result.unwrap();
            }
            assert!(near.push(&mut cx).is_pending());
            assert!(near.0.lock().bytes.capacity() <= 4 * BUFFERED_MAX);
        }
    }
}
