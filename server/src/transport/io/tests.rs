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
    (DeferredIo::new(near, ConnectionMemory::default()), far)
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
    let mut near = DeferredIo::new(Endless, ConnectionMemory::default());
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
    assert_eq!(near.0.lock().bytes.capacity(), 0);
    assert!(SPARE_BUFFER.take().capacity() <= SHRINK_ABOVE);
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
        if self.0 {
            Poll::Ready(Ok(bytes.len().min(4000)))
        } else {
            Poll::Pending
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
    let mut near = DeferredIo::new(Buffering::default(), ConnectionMemory::default());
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
    let mut near = DeferredIo::new(Slow(false), ConnectionMemory::default());
    let mut written = 0;
    while written < 100 * BUFFERED_MAX {
        while let Poll::Ready(result) = Pin::new(&mut near).poll_write(&mut cx, &[7; 1000]) {
            written += result.unwrap();
        }
        assert!(near.push(&mut cx).is_pending());
        assert!(near.0.lock().bytes.capacity() <= 4 * BUFFERED_MAX);
    }
}
