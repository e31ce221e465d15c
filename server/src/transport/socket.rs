//! TCP and Unix sockets behind common types: [`Listener`] and [`Stream`].

use crate::cluster::Callbacks;
use anyhow::anyhow;
use rustix::net::{RecvFlags, recv};
use socket2::{Domain, Protocol, SockAddr, Socket, TcpKeepalive, Type};
use std::{
    io::{self, IoSlice},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket},
    os::unix::fs::FileTypeExt as _,
    path::PathBuf,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use sternpost_autojoin::Plaintext;
use sternpost_config::{Config, Scheme, Url};
use sternpost_tls::{MovableSocket, TlsAcceptor};
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::{TcpStream, UnixStream},
};
use tokio_rustls::server::TlsStream;

/// How many connections the kernel queues until they are accepted.
const BACKLOG: i32 = 4096;

/// How much data the kernel accepts beyond what it can send at once. By default it takes megabytes,
/// which count toward a container's memory, delay short responses, and hide a slow client's progress.
const KERNEL_UNSENT_BYTES: u32 = 256 << 10;
/// The kernel closes the connection of an unreachable client after a few unanswered TCP keepalive
/// probes.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(30));

/// Protocols that a listener accepts. If none is set, the listener closes every connection.
#[derive(Clone, Default)]
pub struct Protocols {
    /// Plaintext, without TLS.
    pub plain: bool,
    /// Plaintext besides TLS for a while. Its end also closes those connections.
    pub rollout: Option<Plaintext>,
    /// TLS, with the acceptor for its handshakes.
    pub tls: Option<Arc<TlsAcceptor>>,
    /// The callbacks of other members, which are handed over instead of being served.
    pub callbacks: Option<Arc<Callbacks>>,
}

/// A listening socket for one URL, or for two URLs that differ only in their scheme.
pub struct Listener {
    /// The URL from the flags.
    pub url: Url,
    /// The bound address, with the actual port if the URL has port 0.
    pub address: String,
    /// The protocols that the listener accepts.
    pub protocols: Protocols,
    pub(super) socket: Socket,
    file: Option<PathBuf>,
}

impl Listener {
    /// Binds and listens. `tls` is used for URLs with a TLS scheme. Errors have etcd's wording.
    pub fn bind(
        url: &Url,
        config: &Config,
        tls: Option<&Arc<TlsAcceptor>>,
    ) -> anyhow::Result<Self> {
        let bound = match url.scheme {
            Scheme::Http | Scheme::Https => bind_tcp(url, config).map(|socket| (socket, None)),
            Scheme::Unix | Scheme::Unixs => {
                let path = PathBuf::from(url.socket_path());
                bind_file(&path).map(|socket| (socket, Some(path)))
            }
        };
        let (socket, file) = bound.map_err(|error| {
            let (network, at) = if url.host().is_empty() && url.port() == 0 {
                ("unix", url.socket_path())
            } else {
                ("tcp", url.authority.clone())
            };
            anyhow!("listen {network} {at}: bind: {}", go_text(&error))
        })?;
        let address = match &file {
            Some(path) => path.display().to_string(),
            None => socket
                .local_addr()
                .ok()
                .and_then(|address| address.as_socket())
                .map_or_else(String::new, |at| at.to_string()),
        };
        let mut listener = Self {
            url: url.clone(),
            address,
            protocols: Protocols::default(),
            socket,
            file,
        };
        listener.add_scheme(url, tls);
        Ok(listener)
    }

    /// Accepts the protocol of this URL as well.
    pub fn add_scheme(&mut self, url: &Url, tls: Option<&Arc<TlsAcceptor>>) {
        if url.scheme.is_tls() {
            self.protocols.tls = tls.cloned();
        } else {
            self.protocols.plain = true;
        }
    }

    /// Closes the listener, so that `accept` fails.
    pub(super) fn close(&self) {
        let _ = self.socket.shutdown(std::net::Shutdown::Both);
        if let Some(path) = &self.file {
            let _ = std::fs::remove_file(path);
        }
    }
}

/// The system's error message as Go writes it: in lower case, without the error number.
fn go_text(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or(&text);
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| {
        first.to_lowercase().chain(letters).collect()
    })
}

/// Tries the host's addresses in order and binds the first one that is available on this machine.
fn bind_tcp(url: &Url, config: &Config) -> io::Result<Socket> {
    let mut addresses = addresses(url.host())?.into_iter();
    let bind = |ip| bind_address(SocketAddr::new(ip, url.port()), config);
    let first = addresses.next().ok_or(io::ErrorKind::InvalidInput)?;
    addresses.fold(bind(first), |bound, next| match bound {
        Err(error) if is_missing(&error) => bind(next),
        bound => bound,
    })
}

/// Resolves the host of a listen URL as Go does: `0.0.0.0` and `[::]` each stand for both IPv4 and
/// IPv6, and `localhost` prefers IPv4.
fn addresses(host: &str) -> io::Result<Vec<IpAddr>> {
    let both = [
        IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        IpAddr::V4(Ipv4Addr::UNSPECIFIED),
    ];
    let local = [
        IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(Ipv6Addr::LOCALHOST),
    ];
    if host == "localhost" {
        // Ask the system's resolver first, because it reads /etc/hosts. Then add the usual loopback
        // addresses.
        let named = (host, 0).to_socket_addrs().into_iter().flatten();
        let mut named: Vec<IpAddr> = named.map(|at| at.ip()).collect();
        named.extend(local);
        named.sort_by_key(IpAddr::is_ipv6);
        return Ok(named);
    }
    let ip: IpAddr = host.parse().map_err(|_| io::ErrorKind::InvalidInput)?;
    Ok(if ip.is_unspecified() {
        both.to_vec()
    } else {
        vec![ip]
    })
}

/// Whether this machine lacks the address or the whole address family.
fn is_missing(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::EAFNOSUPPORT | libc::EADDRNOTAVAIL)
    )
}

/// Returns this machine's address on its default route, preferring IPv4 to IPv6. Returns `None` if
/// there is no default route. No packet is sent.
pub fn default_host() -> Option<IpAddr> {
    // These addresses are reserved for documentation, so only the default route covers them.
    // Connecting a UDP socket selects the route.
    let routes = [
        ("0.0.0.0:0", "203.0.113.1:9"),
        ("[::]:0", "[2001:db8::1]:9"),
    ];
    routes.into_iter().find_map(|(from, to)| {
        let socket = UdpSocket::bind(from).ok()?;
        socket.connect(to).ok()?;
        Some(socket.local_addr().ok()?.ip())
    })
}

fn bind_address(address: SocketAddr, config: &Config) -> io::Result<Socket> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    if address.is_ipv6() {
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    // Allows a restart while old connections are in TIME_WAIT. Go always sets this option too.
    socket.set_reuse_address(true)?;
    if config.socket_reuse_port {
        socket.set_reuse_port(true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

fn bind_file(path: &PathBuf) -> io::Result<Socket> {
    // Removes the socket file of a crashed server. The file counts as unused if connecting to it
    // fails.
    if std::fs::metadata(path).is_ok_and(|data| data.file_type().is_socket())
        && std::os::unix::net::UnixStream::connect(path).is_err()
    {
        std::fs::remove_file(path)?;
    }
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.bind(&SockAddr::unix(path)?)?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

/// A connected socket.
pub enum Stream {
    /// TCP.
    Tcp(TcpStream),
    /// A Unix socket.
    Unix(UnixStream),
    /// TLS over one of the above.
    Tls(Box<TlsStream<MovableSocket<Self>>>),
}

impl Stream {
    /// Wraps an accepted socket. Must run on the runtime that will serve it.
    pub fn new(socket: Socket) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        if socket.domain()? == Domain::UNIX {
            return UnixStream::from_std(socket.into()).map(Self::Unix);
        }
        // Without `TCP_NODELAY`, a response would wait for the client's delayed ACK.
        socket.set_tcp_nodelay(true)?;
        socket.set_tcp_keepalive(&KEEPALIVE)?;
        // Some sandboxes lack this option, and connections work without it.
        let _ = socket.set_tcp_notsent_lowat(KERNEL_UNSENT_BYTES);
        TcpStream::from_std(socket.into()).map(Self::Tcp)
    }

    /// Waits for the first byte and returns it without consuming it; `None` at the end of the
    /// stream.
    pub async fn first_byte(&self) -> io::Result<Option<u8>> {
        loop {
            let mut byte = [0_u8];
            let peeked = match self {
                Self::Tcp(stream) => {
                    stream.readable().await?;
                    let peek = || Ok(recv(stream, &mut byte[..], RecvFlags::PEEK)?.0);
                    stream.try_io(Interest::READABLE, peek)
                }
                Self::Unix(stream) => {
                    stream.readable().await?;
                    let peek = || Ok(recv(stream, &mut byte[..], RecvFlags::PEEK)?.0);
                    stream.try_io(Interest::READABLE, peek)
                }
                Self::Tls(_) => return Err(io::ErrorKind::Unsupported.into()),
            };
            match peeked {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return Ok((read? > 0).then_some(byte[0])),
            }
        }
    }
}

impl sternpost_tls::Socket for Stream {
    fn moved_here(self) -> io::Result<Self> {
        match self {
            Self::Tcp(stream) => TcpStream::from_std(stream.into_std()?).map(Self::Tcp),
            Self::Unix(stream) => UnixStream::from_std(stream.into_std()?).map(Self::Unix),
            Self::Tls(mut stream) => {
                stream.get_mut().0.move_here()?;
                Ok(Self::Tls(stream))
            }
        }
    }

    fn acknowledge(&self) {
        match self {
            Self::Tcp(stream) => stream.acknowledge(),
            Self::Unix(_) => {}
            Self::Tls(stream) => stream.get_ref().0.acknowledge(),
        }
    }
}

macro_rules! either {
    ($self:ident, $method:ident($($argument:expr),*)) => {
        match $self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).$method($($argument),*),
            Self::Unix(stream) => Pin::new(stream).$method($($argument),*),
            Self::Tls(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        either!(self, poll_read(cx, buffer))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        either!(self, poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        either!(self, poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bind_error_names_the_address_in_use() {
        let config = Config::default();
        let first =
            Listener::bind(&Url::parse("http://127.0.0.1:0").unwrap(), &config, None).unwrap();
        let again = Url::parse(&format!("http://{}", first.address)).unwrap();
        let error = Listener::bind(&again, &config, None).err().unwrap();
        assert_eq!(
            error.to_string(),
            format!("listen tcp {}: bind: address already in use", first.address)
        );
    }

    /// Given either `0.0.0.0` or `[::]`, Go listens on both IPv4 and IPv6, and so does etcd.
    /// Clients that resolve `localhost` to `::1` rely on that.
    #[test]
    fn unspecified_address_listens_on_ipv4_and_ipv6() {
        for any in ["0.0.0.0", "[::]"] {
            let url = Url::parse(&format!("http://{any}:0")).unwrap();
            let listener = Listener::bind(&url, &Config::default(), None).unwrap();
            let bound = listener.socket.local_addr().unwrap();
            let port = bound.as_socket().unwrap().port();
            std::net::TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
            // The machine may not support IPv6.
            if std::net::TcpListener::bind("[::1]:0").is_ok() {
                std::net::TcpStream::connect((Ipv6Addr::LOCALHOST, port)).unwrap();
            }
        }
    }

    #[test]
    fn a_socket_file_left_behind_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let url = Url::parse(&format!("unix://{}/s", dir.path().display())).unwrap();
        let first = Listener::bind(&url, &Config::default(), None).unwrap();
        assert!(Listener::bind(&url, &Config::default(), None).is_err());
        drop(first);
        let second = Listener::bind(&url, &Config::default(), None).unwrap();
        second.close();
        assert!(!dir.path().join("s").exists());
    }
}
