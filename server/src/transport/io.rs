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

use super::kept::KeptBuffers;
use crate::memory::ConnectionMemory;
use parking_lot::Mutex;
use std::{
    cell::Cell,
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

thread_local! {
    /// The last buffer that was sent on this thread, for the next writer. Idle connections keep none.
    static SPARE_BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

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
    /// A byte that `poll_end` has taken from the socket, and that the next read returns.
    peeked: Option<u8>,
    /// The time of the first read in the current poll of the connection.
    first_read: Option<Instant>,
    /// The time of the latest read.
    last_read: Instant,
    /// Bytes that the socket has sent and received.
    moved: u64,
    /// Pauses reading, and receives `moved` for the memory watchdog.
    account: ConnectionMemory,
    kept: KeptBuffers,
}

impl<S> WriteBuffer<S> {
    fn unsent(&self) -> usize {
        self.bytes.len() - self.sent
    }

    fn record_moved(&mut self, bytes: usize) {
        self.moved += bytes as u64;
        self.account.set_moved(self.moved);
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
                    self.record_moved(written);
                    self.is_flushed = false;
                }
            }
        }
        self.bytes.clear();
        self.sent = 0;
        if self.bytes.capacity() > SHRINK_ABOVE {
            self.bytes.shrink_to(SHRINK_TO);
        }
        if self.bytes.capacity() > 0 {
            SPARE_BUFFER.set(std::mem::take(&mut self.bytes));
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
        if self.bytes.capacity() == 0 {
            self.bytes = SPARE_BUFFER.take();
        }
        // If the client reads slowly but steadily, the buffer may never be empty, so remove the
        // sent part.
        if self.sent >= BUFFERED_MAX {
            self.bytes.drain(..self.sent);
            self.sent = 0;
        }
        let total = slices.iter().map(|slice| slice.len()).sum();
        self.kept.record_write(total);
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
    pub fn new(socket: S, account: ConnectionMemory) -> Self {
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
            peeked: None,
            first_read: None,
            last_read: Instant::now(),
            moved: 0,
            kept: KeptBuffers::new(&account),
            account,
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

impl<S: AsyncRead + Unpin> DeferredIo<S> {
    /// Ready when the client has stopped sending for good and all its bytes have been read. Call
    /// this after each poll of the reader, in the reader's task.
    pub fn poll_end(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut buffered = self.0.lock();
        if buffered.peeked.is_none() {
            let mut byte = [0];
            let mut byte = ReadBuf::new(&mut byte);
            let read = ready!(Pin::new(&mut buffered.socket).poll_read(cx, &mut byte));
            if read.is_err() || byte.filled().is_empty() {
                return Poll::Ready(());
            }
            buffered.peeked = Some(byte.filled()[0]);
            cx.waker().wake_by_ref();
        }
        Poll::Pending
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
        ready!(buffered.account.poll_readable(cx));
        let before = buffer.filled().len();
        if let Some(byte) = buffered.peeked.take_if(|_| buffer.remaining() > 0) {
            buffer.put_slice(&[byte]);
        }
        // A read that ended after the peeked byte would let `poll_end` divide a body into single bytes.
        let read = Pin::new(&mut buffered.socket).poll_read(cx, buffer)?;
        if read.is_pending() && buffer.filled().len() == before {
            return Poll::Pending;
        }
        let length = buffer.filled().len() - before;
        buffered.record_moved(length);
        buffered.kept.record_read(length);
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
mod tests;
