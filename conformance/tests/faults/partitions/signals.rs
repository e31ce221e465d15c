//! The signals by which clients and probes decide whether to use a member.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::Cluster;
use sternpost_conformance::http::{self, HttpResponse};
use sternpost_conformance::metrics;
use sternpost_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use tokio::time::{sleep, sleep_until, timeout};
use tokio_stream::StreamExt as _;
use tonic::{Request, Status, Streaming};

/// The timeout of a probe or a call.
const LIMIT: Duration = Duration::from_secs(2);
/// The pause between two samples.
const SAMPLE_PAUSE: Duration = Duration::from_millis(500);
const HAS_LEADER: &str = "etcd_server_has_leader";

/// Each value that each signal has had. A signal that flaps appears twice.
pub type Shown = BTreeSet<String>;

/// The entry of [`Shown`] for the metric.
pub fn has_leader(value: bool) -> String {
    format!("{HAS_LEADER}: {value}")
}

/// A client of one member.
pub struct Observer {
    endpoint: String,
    client: Client,
    /// A watch that requires a leader, opened before the partition.
    watch: Streaming<pb::WatchResponse>,
}

impl Observer {
    pub async fn new(cluster: &Cluster, nth: usize) -> Self {
        let endpoint = cluster.endpoint(nth).to_owned();
        let client = Client::connect(&endpoint).await;
        let watch = watch(client.clone()).await.expect("there is a leader");
        Self {
            endpoint,
            client,
            watch,
        }
    }

    /// Samples the signals during `period`, and then checks the watch.
    pub async fn observe(mut self, period: Range<Instant>) -> Shown {
        sleep_until(period.start.into()).await;
        // Rendering the metrics takes a debug build so long that it would disturb a busy machine.
        // The status has the same information, and is sampled throughout.
        let mut shown = Shown::from([self.metric().await]);
        loop {
            shown.extend(self.probes().await);
            shown.extend(self.calls().await);
            if Instant::now() >= period.end {
                break;
            }
            sleep(SAMPLE_PAUSE).await;
        }
        shown.insert(match timeout(SAMPLE_PAUSE, self.watch.message()).await {
            Ok(ended) => format!("earlier watch: {:?}", ended.map_err(describe)),
            Err(_elapsed) => "earlier watch: open".to_owned(),
        });
        shown
    }

    async fn metric(&self) -> String {
        let page = self.get("/metrics").await.map(|it| it.body);
        let samples = metrics::samples(&page.unwrap_or_default(), &[HAS_LEADER]);
        has_leader(samples.get(HAS_LEADER) == Some(&1.0))
    }

    async fn probes(&self) -> [String; 3] {
        let health = self.get("/health").await.map(|it| (it.status, it.body));
        let passes = |answer: Option<HttpResponse>| answer.is_some_and(|it| it.status == 200);
        [
            format!("/health: {health:?}"),
            format!("/livez passes: {}", passes(self.get("/livez").await)),
            format!("/readyz passes: {}", passes(self.get("/readyz").await)),
        ]
    }

    async fn calls(&self) -> [String; 5] {
        let mut client = self.client.clone();
        let range = |serializable| pb::RangeRequest {
            key: "key".into(),
            serializable,
            ..Default::default()
        };
        let put = pb::PutRequest {
            key: "key".into(),
            ..Default::default()
        };
        let status = timeout(LIMIT, client.maintenance.status(pb::StatusRequest {})).await;
        let status = status.ok().and_then(Result::ok).map(|it| it.into_inner());
        [
            format!("status: {:?}", status.map(|it| (it.leader != 0, it.errors))),
            outcome("put", client.kv.put(requiring_leader(put))).await,
            outcome("range", client.kv.range(requiring_leader(range(false)))).await,
            outcome(
                "local range",
                client.kv.range(requiring_leader(range(true))),
            )
            .await,
            outcome("new watch", watch(client.clone())).await,
        ]
    }

    async fn get(&self, path: &'static str) -> Option<HttpResponse> {
        let endpoint = self.endpoint.clone();
        let answer = tokio::task::spawn_blocking(move || {
            let stream = http::connect(&endpoint)?;
            stream.set_read_timeout(Some(LIMIT))?;
            let request = http::Request {
                host: &endpoint,
                method: "GET",
                path,
                headers: &[],
                body: "",
            };
            request.send(stream)
        });
        let answer = answer.await.expect("a probe doesn't panic");
        // A signal lacks the reason, which differs between the servers.
        match &answer {
            Ok(page) if page.status == 200 => {}
            Ok(page) => println!("{}{path}: {:?}", self.endpoint, page.body),
            Err(error) => println!("{}{path}: {error}", self.endpoint),
        }
        answer.ok()
    }
}

fn requiring_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    let value = "true".parse().expect("it is ASCII");
    request.metadata_mut().insert("hasleader", value);
    request
}

/// Opens a watch that requires a leader, on a key that never changes.
async fn watch(mut client: Client) -> Result<Streaming<pb::WatchResponse>, Status> {
    let create = pb::WatchCreateRequest {
        key: "unchanged".into(),
        ..Default::default()
    };
    let request_union = Some(RequestUnion::CreateRequest(create));
    let requests = tokio_stream::once(pb::WatchRequest { request_union });
    let requests = requiring_leader(requests.chain(tokio_stream::pending()));
    let mut responses = client.watch.watch(requests).await?.into_inner();
    responses.message().await?;
    Ok(responses)
}

async fn outcome<T>(name: &str, call: impl Future<Output = Result<T, Status>>) -> String {
    match timeout(LIMIT, call).await {
        Ok(result) => format!("{name}: {:?}", result.map(drop).map_err(describe)),
        Err(_elapsed) => format!("{name}: no response"),
    }
}

fn describe(status: Status) -> String {
    format!("{:?}, {}", status.code(), status.message())
}
