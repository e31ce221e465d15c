//! Connects to a member. This module uses plain TCP; another implementation of [`Dial`] adds
//! encryption.

use futures_util::future::{BoxFuture, select_ok};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

/// How long a dial has before a member's next URL is dialled too.
const NEXT_URL_DELAY: Duration = Duration::from_millis(50);

/// A connection.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Connection for T {}

/// Makes connections.
pub trait Dial: Send + Sync + 'static {
    /// Connects to the member that listens at this peer URL.
    fn dial<'a>(&'a self, url: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>>;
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

/// For each member that has a channel, the position of the URL that was last connected to. Many
/// channels serve a single call, and so can't find out that a URL accepts connections but is dead.
#[derive(Clone, Default)]
pub(super) struct WorkingUrls(Arc<Mutex<PositionsByUrls>>);

type PositionsByUrls = BTreeMap<Vec<String>, Weak<AtomicUsize>>;

impl WorkingUrls {
    /// Returns the choice for a new channel.
    pub(super) fn choice(&self, urls: &[String]) -> Arc<UrlChoice> {
        let mut positions = self.0.lock();
        positions.retain(|_, position| position.strong_count() > 0);
        let working = positions.get(urls).and_then(Weak::upgrade);
        let working = working.unwrap_or_default();
        positions.insert(urls.to_vec(), Arc::downgrade(&working));
        Arc::new(UrlChoice {
            urls: urls.to_vec(),
            working,
            last: Mutex::new(None),
        })
    }
}

/// Chooses among a member's URLs for one channel.
pub(super) struct UrlChoice {
    urls: Vec<String>,
    working: Arc<AtomicUsize>,
    /// The position of this channel's last connection. It has failed if the channel dials again.
    last: Mutex<Option<usize>>,
}

impl UrlChoice {
    /// Connects to any of the URLs, and prefers the one that is most likely to work.
    pub(super) async fn dial(&self, dial: &dyn Dial) -> io::Result<Box<dyn Connection>> {
        if self.urls.is_empty() {
            return Err(io::Error::other("the member has no peer URL"));
        }
        let after_last = self.last.lock().map(|last| last + 1);
        let first = after_last.unwrap_or_else(|| self.working.load(Relaxed));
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
        *self.last.lock() = Some(position);
        self.working.store(position, Relaxed);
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
        let choice = WorkingUrls::default().choice(&urls);
        assert_eq!(reached(&choice).await, "works");
    }

    #[tokio::test]
    async fn a_new_channel_avoids_the_url_on_which_another_has_failed() {
        let (urls, working) = (["a", "b"].map(String::from), WorkingUrls::default());
        let lasting = working.choice(&urls);
        assert_eq!(reached(&lasting).await, "a");
        assert_eq!(reached(&lasting).await, "b");
        assert_eq!(reached(&working.choice(&urls)).await, "b");
    }
}
