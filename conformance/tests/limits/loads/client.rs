//! The calls that loads consist of. They return errors and never panic, because etcd may be killed.

use bytes::Bytes;
use rand::{Rng as _, RngExt as _};
use std::sync::LazyLock;
use std::time::Duration;
use sternpost_conformance::tls::credentials::Credentials;
use sternpost_conformance::wire::Wire;
use sternpost_proto::etcdserverpb::{
    self as pb, kv_client::KvClient, lease_client::LeaseClient, watch_client::WatchClient,
    watch_request::RequestUnion,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

pub type Served<T = ()> = Result<T, Box<dyn std::error::Error>>;

const VISIT_LIMIT: Duration = Duration::from_secs(30);

/// Values are random parts of these bytes, so that the store can't compress them.
static NOISE: LazyLock<Bytes> = LazyLock::new(|| {
    let mut noise = vec![0; 4 << 20];
    rand::rng().fill_bytes(&mut noise);
    noise.into()
});

/// An application that uses the keys with one prefix.
pub struct Tenant {
    pub endpoint: String,
    name: String,
}

impl Tenant {
    pub fn new(endpoint: &str, name: &str) -> Self {
        Self {
            endpoint: endpoint.to_owned(),
            name: name.to_owned(),
        }
    }

    /// As with Go's client, an unread stream doesn't block the others on its connection.
    pub async fn connect(&self) -> Served<Wire> {
        let plain = Credentials::default();
        let address = Wire::address(&self.endpoint, &plain)
            .initial_connection_window_size(1 << 30)
            .initial_stream_window_size(256 << 10);
        Ok(Wire::connect(&address, &plain).await?)
    }

    pub fn key(&self, nth: usize) -> Bytes {
        format!("/{}/{nth}", self.name).into()
    }

    /// The start and the end of the range of all keys.
    pub fn prefix(&self) -> [Bytes; 2] {
        ['/', '0'].map(|last| format!("/{}{last}", self.name).into())
    }

    /// A calm client connects, renews a lease, and watches, writes and reads a value of 100 kB.
    pub async fn visit(&self) -> Served {
        let calls = async {
            let (wire, key) = (self.connect().await?, Bytes::from(self.name.clone()));
            let mut leases = LeaseClient::new(wire.clone());
            let grant = leases.lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 0 });
            let id = grant.await?.into_inner().id;
            let renewal = tokio_stream::iter([pb::LeaseKeepAliveRequest { id }]);
            let mut renewals = leases.lease_keep_alive(renewal).await?.into_inner();
            renewals.message().await?.ok_or("no renewal")?;
            let mut stream = WatchStream::open(&wire, watch(key.clone())).await?;
            let mut kv = KvClient::new(wire);
            kv.put(put(key.clone(), 100_000)).await?;
            kv.range(get(key)).await?;
            stream.receive(1).await
        };
        let result = tokio::time::timeout(VISIT_LIMIT, calls).await;
        let result = result.unwrap_or_else(|_| Err("timed out".into()));
        result.map_err(|error| format!("a calm client: {error}").into())
    }
}

pub struct WatchStream {
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
}

impl WatchStream {
    pub async fn open(wire: &Wire, first: pb::WatchCreateRequest) -> Served<Self> {
        let (requests, queue) = mpsc::unbounded_channel();
        requests.send(creation(first))?;
        let mut client = WatchClient::new(wire.clone()).max_decoding_message_size(usize::MAX);
        let responses = client
            .watch(UnboundedReceiverStream::new(queue))
            .await?
            .into_inner();
        let mut stream = Self {
            requests,
            responses,
        };
        stream.next().await?;
        Ok(stream)
    }

    /// Requests another watch. A failure shows in the responses.
    pub fn add(&self, key: Bytes) {
        let _ = self.requests.send(creation(watch(key)));
    }

    /// Any response, including a cancellation.
    pub async fn response(&mut self) -> Served<pb::WatchResponse> {
        let response = self.responses.message().await;
        let response = response.map_err(|error| format!("a watch stream failed: {error}"))?;
        Ok(response.ok_or("a watch stream ended")?)
    }

    /// The next response, which must not be a cancellation.
    pub async fn next(&mut self) -> Served<pb::WatchResponse> {
        match self.response().await? {
            it if it.canceled => Err(format!("a watch was canceled: {}", it.cancel_reason).into()),
            it => Ok(it),
        }
    }

    pub async fn receive(&mut self, mut events: usize) -> Served {
        while events > 0 {
            let received = self.next().await?.events.len();
            events = events.checked_sub(received).ok_or("too many events")?;
        }
        Ok(())
    }
}

pub fn put(key: Bytes, value_bytes: usize) -> pb::PutRequest {
    let start = rand::rng().random_range(0..NOISE.len() - value_bytes);
    pb::PutRequest {
        key,
        value: NOISE.slice(start..start + value_bytes),
        ..Default::default()
    }
}

pub fn get(key: Bytes) -> pb::RangeRequest {
    pb::RangeRequest {
        key,
        ..Default::default()
    }
}

pub fn watch(key: Bytes) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        key,
        ..Default::default()
    }
}

fn creation(request: pb::WatchCreateRequest) -> pb::WatchRequest {
    pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(request)),
    }
}
