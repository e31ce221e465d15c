//! Accepts TLS connections. This module performs the handshake, verifies the client certificate and
//! logs rejected clients.

use super::{
    address,
    movable::{MovableSocket, Socket},
    names::Names,
    reloader::TlsReloader,
    settings::Side,
    thread::HandshakeThreads,
    x509::Purpose,
};
use parking_lot::Mutex;
use rustls::{InvalidMessage, server::Acceptor};
use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    time::timeout,
};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};

/// Time limit for a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for a rejected client to read the TLS alert.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum interval between two warnings about rejected connections. Each warning includes the
/// number of rejections since the previous warning.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Accepts TLS connections for one kind of listener.
pub struct TlsAcceptor {
    reloader: Arc<TlsReloader>,
    side: Side,
    checks_address: bool,
    threads: HandshakeThreads,
    rejections: Mutex<RejectionLog>,
}

#[derive(Default)]
struct RejectionLog {
    last: Option<Instant>,
    suppressed: u64,
}

/// An accepted connection.
pub struct AcceptedTls<S> {
    /// The encrypted stream.
    pub stream: TlsStream<MovableSocket<S>>,
    /// The common name in the verified client certificate. `None` if no certificate was requested.
    pub certificate: Option<Arc<str>>,
}

impl TlsAcceptor {
    /// Creates an acceptor for connections from clients. If `checks_address` is true, a client
    /// certificate must be valid for the caller's IP address.
    pub fn of_clients(reloader: Arc<TlsReloader>, checks_address: bool) -> Self {
        Self::of(Side::Clients, reloader, checks_address)
    }

    /// Creates an acceptor for connections from other members.
    pub fn of_members(reloader: Arc<TlsReloader>, checks_address: bool) -> Self {
        Self::of(Side::Members, reloader, checks_address)
    }

    fn of(side: Side, reloader: Arc<TlsReloader>, checks_address: bool) -> Self {
        Self {
            reloader,
            side,
            checks_address,
            threads: HandshakeThreads::of(side),
            rejections: Mutex::default(),
        }
    }

    /// Accepts a connection on the socket that `open` returns. The handshake runs on a separate
    /// thread. Afterwards, the socket moves to the caller's runtime. If the handshake fails, this
    /// function logs the reason and returns `None`.
    pub async fn accept<S: Socket>(
        self: &Arc<Self>,
        open: impl FnOnce() -> io::Result<S> + Send + 'static,
        caller: Option<SocketAddr>,
    ) -> Option<AcceptedTls<S>> {
        let this = self.clone();
        let work = async move { Ok(this.timed_handshake(open, caller).await) };
        let mut accepted = self.threads.run(work).await.ok().flatten()?;
        accepted.stream.get_mut().0.move_here().ok()?;
        Some(accepted)
    }

    async fn timed_handshake<S: Socket>(
        &self,
        open: impl FnOnce() -> io::Result<S>,
        caller: Option<SocketAddr>,
    ) -> Option<AcceptedTls<S>> {
        let mut sni = String::new();
        let attempt = timeout(HANDSHAKE_TIMEOUT, self.handshake(open, caller, &mut sni));
        let why = match attempt.await {
            Ok(Ok(accepted)) => return Some(accepted),
            Ok(Err(error)) => error,
            Err(_elapsed) => io::Error::new(io::ErrorKind::TimedOut, "timed out after 10s"),
        };
        self.log_rejection(caller, &sni, &why);
        None
    }

    async fn handshake<S: Socket>(
        &self,
        open: impl FnOnce() -> io::Result<S>,
        caller: Option<SocketAddr>,
        sni: &mut String,
    ) -> io::Result<AcceptedTls<S>> {
        // Wait for the `ClientHello` before checking the certificate files. This way, an idle
        // connection causes no file access, and the handshake uses the newest files.
        let socket = MovableSocket::of_client(open()?);
        let begun = LazyConfigAcceptor::new(Acceptor::default(), socket).await;
        let begun = begun.map_err(name_plaintext)?;
        if let Some(host) = begun.client_hello().server_name() {
            host.clone_into(sni);
        }
        let state = self.reloader.current().await;
        let config = state.incoming(&begun.client_hello(), begun.io.is_masked());
        let config = config.ok_or_else(|| io::Error::other("no server certificate"))?;
        let mut stream = match begun.into_stream(config).into_fallible().await {
            Ok(stream) => stream,
            Err((error, socket)) => {
                close_gracefully(socket).await;
                return Err(error);
            }
        };
        // The client sends the last message of a handshake, and the server sends no reply that
        // could carry the TCP acknowledgement. Acknowledge the message now, because many clients'
        // kernels hold back the first request until the acknowledgement arrives.
        stream.get_ref().0.acknowledge();
        let verified = state.verified(stream.get_ref().1.peer_certificates(), Purpose::Client);
        stream.get_mut().0.revocable = verified.map(|it| self.reloader.connections().add(it));
        let presented = stream.get_ref().1.peer_certificates();
        let Some(presented) = presented.and_then(<[_]>::first) else {
            let certificate = None;
            return Ok(AcceptedTls {
                stream,
                certificate,
            });
        };
        let names =
            Names::of(presented).ok_or_else(|| io::Error::other("malformed certificate"))?;
        if let (true, Some(caller)) = (self.checks_address, caller) {
            let checked = address::check(&names, caller.ip()).await;
            if let Err(why) = checked {
                close_gracefully(stream).await;
                return Err(io::Error::other(why));
            }
        }
        Ok(AcceptedTls {
            certificate: Some(names.common.into()),
            stream,
        })
    }

    fn log_rejection(&self, caller: Option<SocketAddr>, sni: &str, why: &io::Error) {
        let endpoint = match self.side {
            Side::Clients => "client",
            Side::Members => "peer",
        };
        let caller = caller.map_or_else(|| "@".to_owned(), |caller| caller.to_string());
        // The client closed the connection without a handshake, as many health probes do.
        if why.kind() == io::ErrorKind::UnexpectedEof {
            tracing::debug!("remote-addr" = caller, error = %why, "rejected connection on {endpoint} endpoint");
            return;
        }
        let mut log = self.rejections.lock();
        if log.last.is_some_and(|last| last.elapsed() < LOG_INTERVAL) {
            log.suppressed += 1;
            return;
        }
        let suppressed = std::mem::take(&mut log.suppressed);
        log.last = Some(Instant::now());
        drop(log);
        tracing::warn!(
            "remote-addr" = caller,
            "server-name" = sni,
            error = %why,
            "others-since-the-last-line" = suppressed,
            "rejected connection on {endpoint} endpoint"
        );
    }
}

/// rustls calls plaintext a corrupt message. The first words here are etcd's.
fn name_plaintext(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            io::Error::other(
                "tls: first record does not look like a TLS handshake: the caller must use https://",
            )
        }
        _ => error,
    }
}

/// Closes a connection so that the client can read the TLS alert. Everything that the client has
/// sent must be read first: the kernel discards the alert if it closes a socket with unread data.
async fn close_gracefully(mut socket: impl AsyncRead + AsyncWrite + Unpin) {
    let closing = async {
        socket.shutdown().await?;
        let mut rest = [0; 4096];
        while socket.read(&mut rest).await? > 0 {}
        io::Result::Ok(())
    };
    let _ = timeout(CLOSE_TIMEOUT, closing).await;
}
