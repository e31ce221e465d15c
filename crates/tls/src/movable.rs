//! Moves a socket from one Tokio runtime to another during a TLS connection.
//!
//! A TLS handshake runs on a different thread than the requests after it, but a Tokio socket
//! belongs to one runtime.

use super::{connections::Revocable, sni::filter::ClientHelloFilter};
use socket2::SockRef;
use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, UnixStream},
};

/// A socket that can move to another runtime.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin + Sized + 'static {
    /// Registers the socket with the current runtime.
    fn moved_here(self) -> io::Result<Self>;

    /// Sends the TCP acknowledgement for received data immediately.
    fn acknowledge(&self);
}

impl Socket for UnixStream {
    fn moved_here(self) -> io::Result<Self> {
        Self::from_std(self.into_std()?)
    }

    /// Unix sockets need no acknowledgements.
    fn acknowledge(&self) {}
}

impl Socket for TcpStream {
    fn moved_here(self) -> io::Result<Self> {
        Self::from_std(self.into_std()?)
    }

    fn acknowledge(&self) {
        // Errors are ignored: this is only an optimisation, and later operations report a closed
        // socket.
        let _ = SockRef::from(self).set_tcp_quickack(true);
    }
}

/// A socket inside a TLS stream. If a move fails, the socket is closed.
pub struct MovableSocket<S> {
    socket: Option<S>,
    /// Filters the client's first TLS records, until no further `ClientHello` can arrive.
    first: Option<Box<ClientHelloFilter>>,
    /// Set after a handshake to which a revocation list applies.
    pub(crate) revocable: Option<Revocable>,
}

impl<S: Socket> MovableSocket<S> {
    /// A socket to a server, on the current runtime.
    pub fn to_server(socket: S) -> Self {
        Self {
            socket: Some(socket),
            first: None,
            revocable: None,
        }
    }

    /// A socket accepted from a client, on the current runtime.
    pub fn of_client(socket: S) -> Self {
        Self {
            socket: Some(socket),
            first: Some(Box::default()),
            revocable: None,
        }
    }

    /// Whether the server name in the last `ClientHello` was masked (hidden from rustls). An
    /// invalid name is masked, because rustls would reject it.
    pub fn is_masked(&self) -> bool {
        self.first.as_ref().is_some_and(|first| first.is_masked())
    }

    /// Moves the socket to the current runtime.
    pub fn move_here(&mut self) -> io::Result<()> {
        self.socket = self.socket.take().map(S::moved_here).transpose()?;
        Ok(())
    }

    /// Sends the TCP acknowledgement for received data immediately.
    pub fn acknowledge(&self) {
        if let Some(socket) = &self.socket {
            socket.acknowledge();
        }
    }

    fn socket(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut S>> {
        if let Some(revocable) = &mut self.revocable {
            revocable.check(cx)?;
        }
        let socket = self.socket.as_mut().map(Pin::new);
        socket.ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl<S: Socket> AsyncRead for MovableSocket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { socket, first, .. } = &mut *self;
        if let (Some(records), Some(socket)) = (first.as_mut(), socket) {
            let read = records.poll_read(socket, cx, buffer);
            if records.is_done() {
                *first = None;
            }
            return read;
        }
        self.socket(cx)?.poll_read(cx, buffer)
    }
}

impl<S: Socket> AsyncWrite for MovableSocket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.socket(cx)?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.socket(cx)?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.as_ref().is_some_and(S::is_write_vectored)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket(cx)?.poll_shutdown(cx)
    }
}
