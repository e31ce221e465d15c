//! HTTP/1 requests to a member's peer URLs.

use crate::codec::members::MemberJson;
use anyhow::anyhow;
use axum::body::{Body, to_bytes};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, request::Builder};
use hyper_util::{
    client::legacy::{
        Client,
        connect::{Connected, Connection},
    },
    rt::{TokioExecutor, TokioIo},
};
use parking_lot::Mutex;
use std::{
    error::Error as _,
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use sternpost_config::version::ETCD_VERSION;
use sternpost_raft::peer::{self, Caller, Dial};
use tower::util::BoxCloneSyncService;

pub(crate) const CLUSTER_ID: &str = "x-etcd-cluster-id";
pub(crate) const FROM: &str = "x-server-from";
pub(crate) const TO: &str = "x-raft-to";
pub(crate) const PEER_URLS: &str = "x-peerurls";
pub(crate) const VERSION: &str = "x-server-version";

/// etcd closes a connection after five seconds without a request.
const IDLE_MAX: Duration = Duration::from_secs(3);
/// It includes the TLS handshake, and ends before a probe does, so that the next URL is tried.
const DIAL_TIMEOUT: Duration = Duration::from_secs(4);
/// The maximum size of a response other than a stream.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

trait Io: peer::Connection {}

impl Io for Box<dyn peer::Connection> {}

impl Connection for Box<dyn Io> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

type Connector = BoxCloneSyncService<http::Uri, TokioIo<Box<dyn Io>>, io::Error>;

/// The peer URLs of a member.
#[derive(Default)]
pub(crate) struct Urls {
    /// From the member list.
    pub(crate) listed: Vec<String>,
    /// From the member's own requests. They are newer while this member catches up.
    pub(crate) announced: Vec<String>,
    /// From the member lists of others. A member announces its flag, which may predate its move.
    pub(crate) reported: Vec<String>,
}

/// An HTTP client for one member.
pub(crate) struct Http {
    client: Client<Connector, Body>,
    pub(crate) urls: Arc<Mutex<Urls>>,
    headers: HeaderMap,
}

/// A complete response.
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Answer {
    /// The status and the start of the body, for an error message.
    pub(crate) fn describe(&self) -> String {
        let text = String::from_utf8_lossy(&self.body[..self.body.len().min(200)]);
        format!("{}: {}", self.status, text.trim())
    }

    /// The members in a response to `/members`.
    pub(crate) fn members(&self) -> anyhow::Result<Vec<MemberJson>> {
        serde_json::from_slice(&self.body).map_err(|_| anyhow!(self.describe()))
    }
}

/// The ID in a header.
pub(crate) fn id_in(headers: &HeaderMap, name: &str) -> Option<u64> {
    u64::from_str_radix(headers.get(name)?.to_str().ok()?, 16).ok()
}

pub(crate) fn hex(id: u64) -> HeaderValue {
    HeaderValue::try_from(format!("{id:x}")).expect("digits are a header value")
}

impl Http {
    /// `sender` has the IDs and the peer URLs of this member, once it has them.
    pub(crate) fn new(
        dial: Arc<dyn Dial>,
        urls: &[String],
        sender: Option<(Caller, &str)>,
    ) -> Self {
        let mut headers = HeaderMap::new();
        if let Some((caller, own_urls)) = sender {
            headers.insert(CLUSTER_ID, hex(caller.cluster_id));
            headers.insert(FROM, hex(caller.from));
            headers.insert(TO, hex(caller.to));
            headers.insert(VERSION, HeaderValue::from_static(ETCD_VERSION));
            headers.insert("x-min-cluster-version", HeaderValue::from_static("3.0.0"));
            if let Ok(own_urls) = HeaderValue::try_from(own_urls) {
                headers.insert(PEER_URLS, own_urls);
            }
        }
        let urls = Arc::new(Mutex::new(Urls {
            listed: urls.to_vec(),
            ..Urls::default()
        }));
        let (known, failures) = (urls.clone(), Arc::new(AtomicUsize::new(0)));
        let connect = move |_| connect(dial.clone(), known.clone(), failures.clone());
        let client = Client::builder(TokioExecutor::new())
            .pool_idle_timeout(IDLE_MAX)
            .build(BoxCloneSyncService::new(tower::service_fn(connect)));
        Self {
            client,
            urls,
            headers,
        }
    }

    /// Begins a request.
    pub(crate) fn request(&self, method: Method, path: &str) -> Builder {
        // This host name is a placeholder and is never resolved: `connect` dials the URLs.
        let mut request = Request::builder()
            .method(method)
            .uri(format!("http://member{path}"));
        if let Some(headers) = request.headers_mut() {
            headers.clone_from(&self.headers);
        }
        request
    }

    /// Sends a request, and returns once the response's headers have arrived. The caller sets the
    /// deadline.
    pub(crate) async fn open(
        &self,
        request: Builder,
        body: Body,
    ) -> anyhow::Result<Response<Body>> {
        let request = request.body(body)?;
        match self.client.request(request).await {
            Ok(response) => Ok(response.map(Body::new)),
            Err(error) => Err(anyhow!("{}", error.source().unwrap_or(&error))),
        }
    }

    /// Sends a request and reads the whole response.
    pub(crate) async fn call(
        &self,
        request: Builder,
        body: impl Into<Body>,
    ) -> anyhow::Result<Answer> {
        read(self.open(request, body.into()).await?).await
    }

    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<Answer> {
        self.call(self.request(Method::GET, path), ()).await
    }
}

pub(crate) async fn read(response: Response<Body>) -> anyhow::Result<Answer> {
    let (head, body) = response.into_parts();
    let body = to_bytes(body, RESPONSE_BYTES_MAX).await;
    Ok(Answer {
        status: head.status,
        headers: head.headers,
        body: body?,
    })
}

/// Dials a URL. After each failure, the next attempt takes the next one.
async fn connect(
    dial: Arc<dyn Dial>,
    urls: Arc<Mutex<Urls>>,
    failures: Arc<AtomicUsize>,
) -> io::Result<TokioIo<Box<dyn Io>>> {
    let url = {
        let urls = urls.lock();
        let mut all = urls
            .listed
            .iter()
            .chain(&urls.announced)
            .chain(&urls.reported);
        let count = all.clone().count();
        all.nth(failures.load(Ordering::Relaxed) % count.max(1))
            .cloned()
    };
    let url = url.ok_or_else(|| io::Error::other("the member has no peer URL"))?;
    match tokio::time::timeout(DIAL_TIMEOUT, dial.dial(&url)).await {
        Ok(Ok(connection)) => Ok(TokioIo::new(Box::new(connection))),
        failed => {
            failures.fetch_add(1, Ordering::Relaxed);
            Err(failed?
                .err()
                .unwrap_or_else(|| io::ErrorKind::TimedOut.into()))
        }
    }
}
