//! Connects to a member. This module uses plain TCP; another implementation of [`Dial`] adds
//! encryption.

use futures_util::future::{BoxFuture, select_ok};
use std::{
    io,
    net::SocketAddr,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

/// How long a dial has before a member's next URL is dialled too.
pub(super) const NEXT_URL_DELAY: Duration = Duration::from_millis(50);

/// A connection.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Connection for T {}

/// A connection, and the address at its other end if it has one.
pub type Dialled = (Box<dyn Connection>, Option<SocketAddr>);

/// Makes connections.
pub trait Dial: Send + Sync + 'static {
    /// Connects to the member that listens at this peer URL.
    fn dial<'a>(&'a self, url: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>>;

    /// The addresses of the URL's host, as far as they are known without waiting.
    fn addresses(&self, _url: &str) -> Vec<SocketAddr> {
        Vec::new()
    }

    /// Like [`Self::dial`], but connects to `address` if one is given. The server's certificate must
    /// still be valid for the URL.
    fn dial_at<'a>(
        &'a self,
        url: &'a str,
        _address: Option<SocketAddr>,
    ) -> BoxFuture<'a, io::Result<Dialled>> {
        Box::pin(async move { Ok((self.dial(url).await?, None)) })
    }

    /// Like [`Self::dial`], but has `member` open the socket, for the case that a firewall lets only
    /// that member dial. Fails at once if it has no connection on which it could be asked.
    fn called_back<'a>(
        &'a self,
        _url: &'a str,
        _member: u64,
    ) -> BoxFuture<'a, io::Result<Dialled>> {
        Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())))
    }

    /// Begins to open a socket for [`Self::called_back`] of the member at `address`.
    fn call_back(&self, _address: SocketAddr, _token: u64) {}
}

/// Connections without encryption.
#[derive(Clone, Copy, Debug, Default)]
pub struct PlainTcp;

impl Dial for PlainTcp {
    fn dial<'a>(&'a self, url: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        Box::pin(async move {
            let refused = |detail| io::Error::new(io::ErrorKind::InvalidInput, detail);
            let address = url.strip_prefix("http://").ok_or_else(|| {
                refused(format!(
                    "{url}: only http:// URLs are supported without TLS"
                ))
            })?;
            let stream = TcpStream::connect(address.trim_end_matches('/')).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn Connection>)
        })
    }
}

/// Chooses among a server's URLs for one channel.
pub(super) struct UrlChoice {
    urls: Vec<String>,
    /// The position after that of the last connection, which has failed if the channel dials again.
    next: AtomicUsize,
}

impl UrlChoice {
    pub(super) fn new(urls: &[String]) -> Self {
        Self {
            urls: urls.to_vec(),
            next: AtomicUsize::new(0),
        }
    }

    /// Connects to any of the URLs, and prefers the one that is most likely to work.
    pub(super) async fn dial(&self, dial: &dyn Dial) -> io::Result<Box<dyn Connection>> {
        if self.urls.is_empty() {
            return Err(io::Error::other("the member has no peer URL"));
        }
        let first = self.next.load(Relaxed);
        let dials = (0..self.urls.len()).map(|nth| {
            Box::pin(async move {
                if nth > 0 {
                    tokio::time::sleep(NEXT_URL_DELAY * nth as u32).await;
                }
                let position = (first + nth) % self.urls.len();
                io::Result::Ok((position, dial.dial(&self.urls[position]).await?))
            })
        });
        let ((position, connection), _) = select_ok(dials).await?;
        self.next.store(position + 1, Relaxed);
        Ok(connection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    /// Each connection yields its URL.
    struct Named;

    impl Dial for Named {
        fn dial<'a>(&'a self, url: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
            Box::pin(async move {
                match url {
                    "refuses" => return Err(io::ErrorKind::ConnectionRefused.into()),
                    "drops" => std::future::pending().await,
                    _ => {}
                }
                let (near, mut far) = tokio::io::duplex(64);
                far.write_all(url.as_bytes()).await?;
                Ok(Box::new(near) as Box<dyn Connection>)
            })
        }
    }

    async fn reached(choice: &UrlChoice) -> String {
        let (mut connection, mut url) = (choice.dial(&Named).await.unwrap(), String::new());
        connection.read_to_string(&mut url).await.unwrap();
        url
    }

    #[tokio::test]
    async fn the_first_dial_of_a_channel_gets_past_dead_urls() {
        let urls = ["refuses", "drops", "works"].map(String::from);
        let choice = UrlChoice::new(&urls);
        assert_eq!(reached(&choice).await, "works");
    }

    #[tokio::test]
    async fn a_channel_avoids_the_url_on_which_it_has_failed() {
        let choice = UrlChoice::new(&["a", "b"].map(String::from));
        assert_eq!(reached(&choice).await, "a");
        assert_eq!(reached(&choice).await, "b");
    }
}
