//! Connections to other members, over TCP or Unix sockets, with or without TLS. The transferred
//! bytes are counted for the metrics.

use super::callback::Callbacks;
use futures_util::future::{BoxFuture, select_ok};
use socket2::SockRef;
use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
    time::Duration,
};
use sternpost_autojoin::PeerRoutes;
use sternpost_config::Url;
use sternpost_metrics::{Metrics, PeerBytes, RemoteEnd, Traffic};
use sternpost_raft::peer::{Connection, Dial, Dialled};
use sternpost_tls::{Resolver, TlsDialer};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, UnixStream},
};

/// The host name used to verify the certificate if a Unix socket's URL has no host.
const LOCAL_HOST: &str = "localhost";

/// The kernel closes a connection that delivers no byte for this long, as after a firewall has
/// forgotten it. A slow link delivers some. etcd waits as long.
const UNDELIVERED_MAX: Duration = Duration::from_secs(5);

/// How long an address has before the next one of its host is dialled too.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(50);

/// Dials other members.
pub fn dial(
    metrics: &Metrics,
    tls: Arc<TlsDialer>,
    routes: Option<Arc<PeerRoutes>>,
) -> Arc<dyn Dial> {
    dial_with_callbacks(metrics, tls, routes, Arc::default())
}

/// Like [`dial`], but also asks for callbacks, and makes them.
pub fn dial_with_callbacks(
    metrics: &Metrics,
    tls: Arc<TlsDialer>,
    routes: Option<Arc<PeerRoutes>>,
    callbacks: Arc<Callbacks>,
) -> Arc<dyn Dial> {
    Arc::new(CountedDial {
        traffic: metrics.traffic.clone(),
        tls,
        routes,
        resolver: Resolver::default(),
        callbacks,
    })
}

/// Opens connections and counts the bytes for each URL.
struct CountedDial {
    traffic: Arc<Traffic>,
    routes: Option<Arc<PeerRoutes>>,
    tls: Arc<TlsDialer>,
    resolver: Resolver,
    callbacks: Arc<Callbacks>,
}

/// Where the TCP socket of a connection comes from.
enum Source {
    /// A dial of this address, or else of any address of the URL's host.
    Dial(Option<SocketAddr>),
    Callback(TcpStream),
}

impl Dial for CountedDial {
    fn dial<'a>(&'a self, url: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        Box::pin(async move { Ok(self.dial_at(url, None).await?.0) })
    }

    fn addresses(&self, url: &str) -> Vec<SocketAddr> {
        let Ok(target) = self.redirect(url) else {
            return Vec::new();
        };
        match Url::parse(target.as_deref().unwrap_or(url)) {
            Ok(parsed) if !parsed.scheme.is_file() => self.resolver.known(&parsed.authority),
            _ => Vec::new(),
        }
    }

    fn dial_at<'a>(
        &'a self,
        url: &'a str,
        address: Option<SocketAddr>,
    ) -> BoxFuture<'a, io::Result<Dialled>> {
        Box::pin(self.open(url, Source::Dial(address)))
    }

    fn called_back<'a>(&'a self, url: &'a str, member: u64) -> BoxFuture<'a, io::Result<Dialled>> {
        Box::pin(async move {
            let socket = self.callbacks.ask(member).await?;
            self.open(url, Source::Callback(socket)).await
        })
    }

    fn call_back(&self, address: SocketAddr, token: u64) {
        let (callbacks, tls) = (self.callbacks.clone(), self.tls.clone());
        tokio::spawn(async move {
            if let Err(error) = callbacks.answer(token, tls.connect(address)).await {
                tracing::debug!(%error, %address, "callback failed");
            }
        });
    }
}

impl CountedDial {
    async fn open(&self, url: &str, source: Source) -> io::Result<Dialled> {
        if let Some(routes) = &self.routes {
            routes.opened().await;
        }
        let target = self.redirect(url)?;
        let (inner, reached): Dialled = match Url::parse(target.as_deref().unwrap_or(url)) {
            Ok(parsed) if parsed.scheme.is_file() => (self.dial_file(&parsed).await?, None),
            Ok(parsed) => self.open_host(&parsed, source).await?,
            // A stored member list may contain a URL that a request would be refused for.
            Err(_) => (Box::new(self.tls.dial(url).await?), None),
        };
        let counted = Counted {
            inner,
            bytes: self.traffic.of(RemoteEnd::Outgoing(url.to_owned())),
            route: self.routes.clone().map(|routes| Route {
                routes,
                listed: url.to_owned(),
                target,
            }),
        };
        Ok((Box::new(counted) as Box<dyn Connection>, reached))
    }

    /// The URL that automatic membership has found for `url`. Fails if it forbids the connection.
    fn redirect(&self, url: &str) -> io::Result<Option<String>> {
        let Some(routes) = &self.routes else {
            return Ok(None);
        };
        let target = routes.redirect(url);
        if target.is_none() {
            routes.admit(url).map_err(io::Error::other)?;
        }
        Ok(target)
    }

    /// Connects to `address`, or else to any address of the URL's host.
    async fn dial_host(&self, url: &Url, address: Option<SocketAddr>) -> io::Result<TcpStream> {
        let addresses = match address {
            Some(address) => vec![address],
            None => self.resolver.resolve(&url.authority).await?,
        };
        let dials = (0..).zip(addresses).map(|(nth, address)| {
            Box::pin(async move {
                if nth > 0 {
                    tokio::time::sleep(NEXT_ADDRESS_DELAY * nth).await;
                }
                self.tls.connect(address).await
            })
        });
        Ok(select_ok(dials).await?.0)
    }

    /// Makes a connection for a URL that names a host.
    async fn open_host(&self, url: &Url, source: Source) -> io::Result<Dialled> {
        let (socket, reached) = match source {
            Source::Callback(socket) => (socket, None),
            Source::Dial(address) => {
                let socket = self.dial_host(url, address).await?;
                let reached = socket.peer_addr().ok();
                (socket, reached)
            }
        };
        // Some sandboxes lack this option.
        let _ = SockRef::from(&socket).set_tcp_user_timeout(Some(UNDELIVERED_MAX));
        if !url.scheme.is_tls() {
            return Ok((Box::new(socket), reached));
        }
        // The handshake runs on another runtime.
        let socket = socket.into_std()?;
        let secured = self
            .tls
            .secure(async { TcpStream::from_std(socket) }, &url.authority);
        Ok((Box::new(secured.await?), reached))
    }

    /// Connects to the socket of a `unix://` or `unixs://` URL.
    async fn dial_file(&self, url: &Url) -> io::Result<Box<dyn Connection>> {
        let path = url.socket_path();
        let connecting = async move {
            let connected = UnixStream::connect(&path).await;
            connected.map_err(|error| io::Error::new(error.kind(), format!("{path}: {error}")))
        };
        if !url.scheme.is_tls() {
            return Ok(Box::new(connecting.await?));
        }
        let host = match url.authority.as_str() {
            "" => LOCAL_HOST,
            host => host,
        };
        Ok(Box::new(self.tls.secure(connecting, host).await?))
    }
}

struct Counted {
    inner: Box<dyn Connection>,
    bytes: Arc<PeerBytes>,
    route: Option<Route>,
}

/// Where a peer URL led when a connection was opened. `listed` is the URL in the member list, and
/// `target` is the URL that was dialed instead, if `listed` was redirected.
struct Route {
    routes: Arc<PeerRoutes>,
    listed: String,
    target: Option<String>,
}

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Drop the connection if the member has moved: another member may own the old address by
        // now, and would keep the connection open.
        if let Some(route) = &self.route
            && let current @ Some(_) = route.routes.redirect(&route.listed)
            && current != route.target
        {
            return Poll::Ready(Err(io::Error::other("the member's address has changed")));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(cx, buffer))?;
        let read = buffer.filled().len() - before;
        self.bytes.received.fetch_add(read as u64, Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Counted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write(cx, data))?;
        self.bytes.sent.fetch_add(written as u64, Relaxed);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write_vectored(cx, slices))?;
        self.bytes.sent.fetch_add(written as u64, Relaxed);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_tls::ClientFiles;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::{TcpListener, UnixListener},
    };

    fn dial() -> CountedDial {
        CountedDial {
            routes: None,
            callbacks: Arc::default(),
            resolver: Resolver::default(),
            traffic: Arc::default(),
            tls: Arc::new(TlsDialer::of_client(ClientFiles::default()).unwrap()),
        }
    }

    #[tokio::test]
    async fn a_socket_file_is_dialled_and_counted() {
        let dir = tempfile::tempdir().unwrap();
        let url = format!("unix://{}/a%20b", dir.path().display());
        let dial = dial();
        let refused = dial.dial(&url).await.err().unwrap();
        assert!(refused.to_string().contains("/a b: "), "{refused}");
        let listener = UnixListener::bind(dir.path().join("a b")).unwrap();
        let mut called = dial.dial(&url).await.unwrap();
        called.write_all(b"hello").await.unwrap();
        let mut received = [0; 5];
        let (mut caller, _) = listener.accept().await.unwrap();
        caller.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"hello");
        assert_eq!(dial.traffic.take(0, &[url]), (5, 0));
    }

    #[tokio::test]
    async fn userinfo_in_a_url_is_ignored_when_dialling() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        dial().dial(&format!("http://u:p@{address}")).await.unwrap();
        // A stored member list may contain an invalid URL like this one.
        let refused = dial().dial("http://${IP}:2380").await.err();
        assert!(refused.is_some());
    }
}
