//! Background clients that generate disruptive load during a suite. The server must not let this
//! load affect the suite's own clients.

use super::{Condition, Environment};
use crate::client::Client;
use crate::ordered_watch;
use crate::tls::credentials::{Credentials, Stream};
use crate::wire::Wire;
use futures_util::FutureExt as _;
use std::collections::VecDeque;
use std::thread::JoinHandle;
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinSet, coop};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Status, Streaming};

/// Maximum number of unread responses on a connection.
const UNREAD: usize = 16;
/// Interval between two requests whose responses are not read.
const UNREAD_EVERY: Duration = Duration::from_millis(100);
/// Time limit of a request, after which it is sent again.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a failed request.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Number of idle connections to each member.
const IDLE: usize = 1000;
/// Number of idle connections to a member that is limited to 256 descriptors. etcd then accepts
/// only 106 connections, and the suite needs some of them.
const IDLE_REDUCED: usize = 50;
/// Interval between two checks of the idle connections.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The client preface of HTTP/2, with an empty SETTINGS frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// The type of a GOAWAY frame.
const GO_AWAY: u8 = 7;
/// Size of the read buffer for an idle connection. A server sends less than this on such a
/// connection.
const READ_BUFFER_BYTES: usize = 1024;

/// Clients that run until this value is dropped. They reconnect to restarted members.
pub struct BackgroundClients {
    shutdown: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl BackgroundClients {
    /// For each endpoint, starts the clients that the test environment's conditions (such as
    /// `NeverReads`) call for. Returns `None` if no condition needs a background client.
    #[must_use]
    pub fn start(
        environment: &Environment,
        endpoints: Vec<String>,
        credentials: &Credentials,
    ) -> Option<Self> {
        let conditions = [
            Condition::NeverReads,
            Condition::ListsAll,
            Condition::IdleConnections,
        ];
        if !conditions
            .iter()
            .any(|condition| environment.has(*condition))
        {
            return None;
        }
        let (environment, credentials) = (environment.clone(), credentials.clone());
        let (shutdown, dropped) = oneshot::channel();
        // The clients need a separate thread, because they may have to outlive the suite's Tokio
        // runtime.
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            runtime.expect("a runtime starts").block_on(async {
                let mut all = JoinSet::new();
                for endpoint in endpoints {
                    let config = ClientConfig {
                        endpoint,
                        credentials: credentials.clone(),
                    };
                    if environment.has(Condition::NeverReads) {
                        all.spawn(never_reads(config.clone()));
                    }
                    if environment.has(Condition::ListsAll) {
                        all.spawn(lists_all(config.clone()));
                    }
                    if environment.has(Condition::IdleConnections) {
                        let few = environment.has(Condition::FewDescriptors);
                        all.spawn(idle(config, if few { IDLE_REDUCED } else { IDLE }));
                    }
                }
                let _ = dropped.await;
            });
        });
        Some(Self {
            shutdown: Some(shutdown),
            thread: Some(thread),
        })
    }
}

impl Drop for BackgroundClients {
    fn drop(&mut self) {
        self.shutdown = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// The endpoint of a background client, and its credentials.
#[derive(Clone)]
struct ClientConfig {
    endpoint: String,
    credentials: Credentials,
}

/// Repeatedly requests all keys while also watching all keys, and never reads a response.
async fn never_reads(config: ClientConfig) {
    loop {
        let connected = ordered_watch::small_window_wire(&config.endpoint, &config.credentials);
        if let Ok(Ok(wire)) = timeout(REQUEST_TIMEOUT, connected).await {
            let _ = leave_unread(wire).await;
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Sends requests without reading the responses, until the connection fails.
async fn leave_unread(wire: Wire) -> Result<(), Status> {
    let late = |_| Status::deadline_exceeded("no response");
    let (requests, queue) = mpsc::channel(1);
    let create = pb::WatchCreateRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        prev_kv: true,
        ..Default::default()
    };
    let create = pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
    };
    let _ = requests.send(create).await;
    let mut watch = pb::watch_client::WatchClient::new(wire.clone());
    let watch = watch.watch(ReceiverStream::new(queue));
    let _changes = timeout(REQUEST_TIMEOUT, watch).await.map_err(late)??;
    let mut unread = VecDeque::new();
    loop {
        let answer = timeout(REQUEST_TIMEOUT, begin_range(wire.clone()));
        unread.push_back(answer.await.map_err(late)??);
        if unread.len() > UNREAD {
            unread.pop_front();
        }
        sleep(UNREAD_EVERY).await;
    }
}

/// Sends a Range request as if it were a streaming call. The call then returns when the response
/// headers arrive, and leaves the body unread.
async fn begin_range(wire: Wire) -> Result<Streaming<pb::RangeResponse>, Status> {
    let mut grpc = tonic::client::Grpc::new(wire);
    let ready = grpc.ready().await;
    ready.map_err(|error| Status::unavailable(error.to_string()))?;
    let path = PathAndQuery::from_static("/etcdserverpb.KV/Range");
    let codec = tonic_prost::ProstCodec::<pb::RangeRequest, pb::RangeResponse>::default();
    let answer = grpc.server_streaming(Request::new(everything()), path, codec);
    Ok(answer.await?.into_inner())
}

async fn lists_all(config: ClientConfig) {
    let mut client = Client::lazy(&config.endpoint, &config.credentials);
    loop {
        let answer = timeout(REQUEST_TIMEOUT, client.kv.range(everything())).await;
        if !answer.is_ok_and(|answer| answer.is_ok()) {
            sleep(RETRY_DELAY).await;
        }
    }
}

fn everything() -> pb::RangeRequest {
    pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..Default::default()
    }
}

/// Keeps `count` idle connections open. Replaces those that the member has closed.
async fn idle(config: ClientConfig, count: usize) {
    let mut open: Vec<Stream> = Vec::new();
    loop {
        open.retain_mut(is_usable);
        while open.len() < count {
            match timeout(REQUEST_TIMEOUT, connect_idle(&config)).await {
                Ok(Ok(stream)) => open.push(stream),
                _ => break,
            }
        }
        sleep(IDLE_POLL_INTERVAL).await;
    }
}

/// Whether the connection is still usable: the server has not closed it and has not sent GOAWAY.
fn is_usable(stream: &mut Stream) -> bool {
    let mut buffer = [0; READ_BUFFER_BYTES];
    // Without `unconstrained`, Tokio's cooperative budget would make the reads return pending after
    // the first few connections.
    let read = coop::unconstrained(stream.read(&mut buffer)).now_or_never();
    match read {
        None => true,
        Some(Ok(length)) => length > 0 && !has_goaway(&buffer[..length]),
        Some(Err(_)) => false,
    }
}

/// Connects and sends the HTTP/2 preface. Without the preface, the connection would delay etcd's
/// shutdown, because etcd keeps waiting for the preface.
async fn connect_idle(config: &ClientConfig) -> std::io::Result<Stream> {
    let mut stream = config.credentials.dial(&config.endpoint).await?;
    stream.write_all(PREFACE).await?;
    stream.flush().await?;
    Ok(stream)
}

/// Whether the frames include a GOAWAY frame.
fn has_goaway(mut frames: &[u8]) -> bool {
    while let [one, two, three, kind, rest @ ..] = frames {
        if *kind == GO_AWAY {
            return true;
        }
        let length = u32::from_be_bytes([0, *one, *two, *three]) as usize;
        // Skip the flags and the stream ID, which end the frame header, and then the payload.
        frames = rest.get(5 + length..).unwrap_or_default();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn goaway_frame_is_detected() {
        let settings = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 5, 0, 0, 64, 7];
        let goaway = [
            0, 0, 8, GO_AWAY, 0, 0, 0, 0, 0, 127, 255, 255, 255, 0, 0, 0, 0,
        ];
        assert!(!has_goaway(&settings));
        assert!(has_goaway(&goaway));
        assert!(has_goaway(&[&settings[..], &goaway[..]].concat()));
    }
}
