//! Opens TLS connections to other members, and to servers that this process uses as a client.

use super::{
    dial::connect_tcp,
    movable::{MovableSocket, Socket},
    reloader::TlsReloader,
    settings::{Settings, Side},
    source::FlagFile,
    suites::Suites,
    thread::HandshakeThreads,
    x509::{Certificate, Purpose},
};
use rustls::pki_types::ServerName;
use std::{
    future::Future,
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
};
use sternpost_config::Config;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;

/// A TLS connection to a member.
pub type TlsConnection = TlsStream<MovableSocket<TcpStream>>;

/// A client's TLS options, which correspond to etcdctl's flags.
#[derive(Clone, Debug, Default)]
pub struct ClientFiles {
    /// `--cacert`: trusted CA certificates; `None` for those of the operating system.
    pub authorities: Option<PathBuf>,
    /// `--cert` and `--key`: the client certificate.
    pub client_cert: Option<[PathBuf; 2]>,
    /// `--insecure-skip-tls-verify`: accepts every server certificate.
    pub skip_verify: bool,
}

/// A failed handshake with a server. [`TlsDialer`] returns it inside an [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[error("TLS with {authority}: {error}")]
pub struct HandshakeError {
    authority: String,
    /// Not a `source`: callers that report only the innermost cause would lose the address.
    error: io::Error,
}

impl HandshakeError {
    /// The failed handshake that `error` reports, if any.
    pub fn find(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }

    /// Whether the server has sent a TLS alert, which shows that it speaks TLS.
    pub fn is_alert(&self) -> bool {
        let cause = self.error.get_ref().and_then(|cause| cause.downcast_ref());
        matches!(cause, Some(rustls::Error::AlertReceived(_)))
    }
}

/// Whether TLS itself has ended a connection, in its handshake or afterwards.
pub fn is_refusal(error: &io::Error) -> bool {
    let error = HandshakeError::find(error).map_or(error, |it| &it.error);
    error.get_ref().is_some_and(|it| it.is::<rustls::Error>())
}

/// Opens TLS connections.
pub struct TlsDialer {
    /// Whether to skip ALPN, so that the server speaks HTTP/1.
    is_http1: bool,
    reloader: Arc<TlsReloader>,
    /// The name that server certificates must be valid for. `None` means the host in the URL.
    name: Option<String>,
    /// The local address; `None` lets the system choose.
    from: Option<IpAddr>,
    threads: HandshakeThreads,
}

impl TlsDialer {
    /// Uses the certificates and rules of `reloader`.
    pub fn new(reloader: Arc<TlsReloader>) -> Self {
        Self {
            is_http1: false,
            reloader,
            name: None,
            from: None,
            threads: HandshakeThreads::of(Side::Members),
        }
    }

    /// Requires server certificates to be valid for this name.
    pub fn for_name(self, name: String) -> Self {
        let name = Some(name);
        Self { name, ..self }
    }

    /// Connects for HTTP/1 instead of gRPC.
    pub fn for_http1(self) -> Self {
        Self {
            is_http1: true,
            ..self
        }
    }

    /// A second dialer with the same certificates and rules.
    pub fn duplicate(&self) -> Self {
        Self {
            is_http1: self.is_http1,
            name: self.name.clone(),
            from: self.from,
            ..Self::new(self.reloader.clone())
        }
    }

    /// Whether a server needs a certificate from a CA file, which a stranger can't get.
    pub fn has_authorities(&self) -> bool {
        self.reloader.check_soon().has_authorities()
    }

    /// Connects from this local address, if one is given.
    pub fn bound_to(self, from: Option<IpAddr>) -> Self {
        Self { from, ..self }
    }

    /// A dialer for the discovery service, from the flags.
    pub fn to_discovery(config: &Config) -> anyhow::Result<Self> {
        let settings = Settings::of_discovery(config)?;
        let reloader = TlsReloader::open(settings, Suites::new(config)?)?;
        Ok(Self::new(Arc::new(reloader)))
    }

    /// A dialer for a client with these options. Invalid files are an error.
    pub fn of_client(files: ClientFiles) -> anyhow::Result<Self> {
        let source = |flag: &str, path| FlagFile {
            flag: flag.to_owned(),
            path,
        };
        let client_cert = files.client_cert;
        let client_cert =
            client_cert.map(|[cert, key]| [source("--cert", cert), source("--key", key)]);
        let authorities = files.authorities.map(|path| source("--cacert", path));
        let settings = Settings::of_client(client_cert, authorities, files.skip_verify);
        let reloader = TlsReloader::open(settings, Suites::new(&Config::default())?)?;
        Ok(Self::new(Arc::new(reloader)))
    }

    /// Connects to `host:port`. The connection belongs to the current runtime. The caller sets the
    /// timeout.
    pub async fn call(&self, authority: &str) -> io::Result<TlsConnection> {
        let (called, from) = (authority.to_owned(), self.from);
        let connecting = async move { connect_tcp(&called, from).await };
        self.secure(connecting, authority).await
    }

    /// Opens a TCP connection from this dialer's local address.
    pub async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        connect_tcp(&address.to_string(), self.from).await
    }

    /// When the certificate of the server at `host:port` expires, in seconds since 1970.
    pub async fn server_expires(&self, authority: &str) -> Option<i64> {
        let connection = self.call(authority).await.ok()?;
        let certificate = connection.get_ref().1.peer_certificates()?.first()?;
        Some(*Certificate::read(certificate).ok()?.validity.end())
    }

    /// Performs a handshake on the socket that `connecting` returns, then moves the socket to the
    /// current runtime. `authority` is the `host:port` that the server certificate must be valid
    /// for.
    pub async fn secure<S: Socket>(
        &self,
        connecting: impl Future<Output = io::Result<S>> + Send + 'static,
        authority: &str,
    ) -> io::Result<TlsStream<MovableSocket<S>>> {
        let (reloader, authority) = (self.reloader.clone(), authority.to_owned());
        let (name, is_http1) = (self.name.clone(), self.is_http1);
        let work = async move {
            let socket = connecting.await?;
            handshake(&reloader, socket, &authority, name.as_deref(), is_http1).await
        };
        let mut stream = self.threads.run(work).await?;
        stream.get_mut().0.move_here()?;
        Ok(stream)
    }

    /// Uses TLS for `https://` URLs and plain TCP for `http://` URLs.
    pub async fn dial(&self, url: &str) -> io::Result<Either<TlsConnection, TcpStream>> {
        let authority = |scheme| Some(url.strip_prefix(scheme)?.trim_end_matches('/'));
        match (authority("https://"), authority("http://")) {
            (Some(authority), _) => self.call(authority).await.map(Either::Left),
            (None, Some(authority)) => connect_tcp(authority, self.from).await.map(Either::Right),
            (None, None) => {
                let why = format!("{url}: the scheme must be http:// or https://");
                Err(io::Error::new(io::ErrorKind::InvalidInput, why))
            }
        }
    }
}

/// Performs a handshake. The server certificate must be valid for `name`. If no name is given, it
/// must be valid for the host in `authority`.
async fn handshake<S: Socket>(
    reloader: &TlsReloader,
    socket: S,
    authority: &str,
    name: Option<&str>,
    is_http1: bool,
) -> io::Result<TlsStream<MovableSocket<S>>> {
    let host = authority
        .rsplit_once(':')
        .map_or(authority, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let host = name.unwrap_or(host);
    let host = ServerName::try_from(host.to_owned()).map_err(|_| {
        let why = format!("{host:?} is not a valid host name for TLS");
        io::Error::new(io::ErrorKind::InvalidInput, why)
    })?;
    let state = reloader.current().await;
    let mut config = state.outgoing();
    if is_http1 {
        Arc::make_mut(&mut config).alpn_protocols.clear();
    }
    let connected = TlsConnector::from(config).connect(host, MovableSocket::to_server(socket));
    let mut stream = connected.await.map_err(|error| {
        let authority = authority.to_owned();
        io::Error::new(error.kind(), HandshakeError { authority, error })
    })?;
    let verified = state.verified(stream.get_ref().1.peer_certificates(), Purpose::Server);
    stream.get_mut().0.revocable = verified.map(|it| reloader.connections().add(it));
    Ok(stream)
}
