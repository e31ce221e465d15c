//! Tests of the transport with real sockets, threads and gRPC clients.

use super::*;
use crate::{
    api::{generated::health_server::HealthServer, health::AlwaysServing},
    cluster,
    rpc::{LocalMember, Router, RpcServer, SlowCallLog},
};
use sternpost_config::{Config, Url};
use sternpost_metrics::Metrics;
use sternpost_raft::peer::{GrpcTransport, PeerError};
use sternpost_tls::{Tls, testing::Authority};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tonic::transport::Channel;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

/// A voting member that knows a leader.
struct Leading;

impl LocalMember for Leading {
    fn is_learner(&self) -> bool {
        false
    }

    fn has_leader(&self) -> bool {
        true
    }

    fn leader_loss(&self) -> CancellationToken {
        CancellationToken::new()
    }
}

fn service(stopping: &CancellationToken) -> ListenerService {
    let calls = RpcServer {
        router: Router::default().with(HealthServer::new(AlwaysServing)),
        metrics: Metrics::default(),
        receive_max: 1 << 20,
        member: Arc::new(Leading),
        slow: SlowCallLog::NEVER,
        audit: None,
        stopping: stopping.clone(),
    };
    ListenerService::new(Some(calls.into()), None)
}

fn started() -> (Transport, String) {
    let config = Config::default();
    let mut transport = Transport::start(Limits::new(&config), MemoryPool::new(1 << 30)).unwrap();
    let listener =
        Listener::bind(&Url::parse("http://127.0.0.1:0").unwrap(), &config, None).unwrap();
    let endpoint = format!("http://{}", listener.address);
    let service = service(transport.stopping());
    transport
        .listen(listener, service, ListenerClass::Clients)
        .unwrap();
    (transport, endpoint)
}

/// Starts a server that accepts both plaintext and TLS at one address. Also returns a client
/// transport for calling that server.
fn started_with_tls(dir: &tempfile::TempDir) -> (Transport, GrpcTransport, [String; 2]) {
    let urls = ["https://127.0.0.1:0", "http://127.0.0.1:0"].map(|url| Url::parse(url).unwrap());
    let config = Config {
        data_dir: dir.path().join("data"),
        listen_client_urls: urls.to_vec(),
        auto_tls: true,
        peer_auto_tls: true,
        ..Config::default()
    };
    let tls = Tls::open(&config).unwrap();
    let mut transport = Transport::start(Limits::new(&config), MemoryPool::new(1 << 30)).unwrap();
    let mut listener = Listener::bind(&urls[0], &config, tls.clients.as_ref()).unwrap();
    listener.add_scheme(&urls[1], tls.clients.as_ref());
    let reached = ["https", "http"].map(|scheme| format!("{scheme}://{}", listener.address));
    let service = service(transport.stopping());
    transport
        .listen(listener, service, ListenerClass::Clients)
        .unwrap();
    let dialer = dialer(&config, &tls);
    (transport, dialer, reached)
}

fn dialer(config: &Config, tls: &Tls) -> GrpcTransport {
    let dial = cluster::dial(&Metrics::default(), tls.outgoing.clone(), None);
    GrpcTransport::new(dial, config.election_timeout)
}

async fn channel(endpoint: &str) -> Result<Channel, tonic::transport::Error> {
    Channel::from_shared(endpoint.to_owned())
        .unwrap()
        .connect()
        .await
}

async fn connect(endpoint: &str) -> HealthClient<Channel> {
    HealthClient::new(channel(endpoint).await.unwrap())
}

fn check_request() -> HealthCheckRequest {
    HealthCheckRequest::default()
}

async fn drain(transport: Transport) -> usize {
    tokio::task::spawn_blocking(move || transport.drain(Duration::from_secs(30)))
        .await
        .unwrap()
}

#[tokio::test]
async fn connections_are_spread_over_the_threads() {
    let (transport, endpoint) = started();
    let mut clients = Vec::new();
    for _ in 0..2 * transport.workers.len() {
        let mut client = connect(&endpoint).await;
        client.check(check_request()).await.unwrap();
        clients.push(client);
    }
    let loads: Vec<usize> = transport.workers.iter().map(Worker::connections).collect();
    assert!(loads.iter().all(|load| *load == 2), "{loads:?}");
    assert_eq!(drain(transport).await, 0);
}

#[tokio::test]
async fn a_drain_ends_idle_connections_and_open_streams_of_the_server() {
    let (transport, endpoint) = started();
    let mut client = connect(&endpoint).await;
    client.check(check_request()).await.unwrap();
    assert_eq!(drain(transport).await, 0);
    assert!(client.check(check_request()).await.is_err());
    assert!(channel(&endpoint).await.is_err());
}

#[tokio::test]
async fn newest_connection_is_closed_first() {
    let (transport, endpoint) = started();
    let mut clients = Vec::new();
    for _ in 0..=transport.workers.len() {
        let mut client = connect(&endpoint).await;
        client.check(check_request()).await.unwrap();
        clients.push(client);
    }
    // The newest connection shares its thread with an older one.
    let shared = transport.workers.iter().find(|w| w.connections() == 2);
    let mut newest = clients.pop().unwrap();
    let mut watch = newest.watch(check_request()).await.unwrap().into_inner();
    assert!(watch.message().await.unwrap().is_some());
    assert!(shared.unwrap().close_newest());
    assert!(watch.message().await.is_err());
    for client in &mut clients {
        client.check(check_request()).await.unwrap();
    }
    drop((newest, watch));
    assert_eq!(drain(transport).await, 0);
}

#[test]
fn zero_means_unlimited_streams_and_no_pings() {
    let limits = Limits::new(&Config {
        max_concurrent_streams: 0,
        grpc_keepalive_timeout: Duration::ZERO,
        ..Config::default()
    });
    assert_eq!(limits.streams_max, u32::MAX);
    assert_eq!(limits.keepalive_interval, None);
}

#[tokio::test]
async fn drain_closes_an_endless_stream_after_the_grace_period() {
    let (transport, endpoint) = started();
    let mut client = connect(&endpoint).await;
    let mut watch = client.watch(check_request()).await.unwrap().into_inner();
    assert!(watch.message().await.unwrap().is_some());
    let cut = tokio::task::spawn_blocking(move || transport.drain(Duration::ZERO))
        .await
        .unwrap();
    assert_eq!(cut, 1);
    assert!(watch.message().await.is_err());
}

#[tokio::test]
async fn concurrent_responses_arrive_intact() {
    let (transport, endpoint) = started();
    let client = connect(&endpoint).await;
    let asked = (0..500).map(|_| {
        let mut client = client.clone();
        tokio::spawn(async move {
            client
                .check(check_request())
                .await
                .unwrap()
                .into_inner()
                .status
        })
    });
    for answer in futures_util::future::join_all(asked).await {
        assert_eq!(answer.unwrap(), 1);
    }
    assert_eq!(drain(transport).await, 0);
}

/// Calls the health service frame by frame. Returns the type and the payload of the response frame.
async fn raw_call(endpoint: &str, authority: &str) -> (u8, Vec<u8>) {
    let frame = |kind, flags, stream, payload: &[u8]| {
        let length = u8::try_from(payload.len()).unwrap();
        [&[0, 0, length, kind, flags, 0, 0, 0, stream], payload].concat()
    };
    // The header block starts with `:method: POST` and `:scheme: http`. The other fields have
    // literal values and take their names from HPACK's static table.
    let mut block = b"\x83\x86\x04\x1c/grpc.health.v1.Health/Check\x01".to_vec();
    block.push(u8::try_from(authority.len()).unwrap());
    block.extend(authority.as_bytes());
    block.extend(b"\x0f\x10\x10application/grpc\x00\x02te\x08trailers");
    let (settings, headers) = (frame(4, 0, 0, &[]), frame(1, 4, 1, &block));
    let message = frame(0, 1, 1, &[0; 5]);
    let sent = [
        &b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..],
        &settings,
        &headers,
        &message,
    ]
    .concat();
    let address = endpoint.strip_prefix("http://").unwrap();
    let mut socket = TcpStream::connect(address).await.unwrap();
    socket.write_all(&sent).await.unwrap();
    loop {
        let mut head = [0; 9];
        socket.read_exact(&mut head).await.unwrap();
        let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
        socket.read_exact(&mut payload).await.unwrap();
        if head[8] == 1 || head[3] == 7 {
            return (head[3], payload);
        }
    }
}

/// The probe is held back, but h2 must receive it without any further bytes from the client.
#[tokio::test]
async fn a_bandwidth_probe_is_answered() {
    let (transport, endpoint) = started();
    let address = endpoint.strip_prefix("http://").unwrap();
    let mut socket = TcpStream::connect(address).await.unwrap();
    let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    let sent = [filter::PREFACE, &settings, &probe::PROBE].concat();
    socket.write_all(&sent).await.unwrap();
    let (mut answer, mut received) = (probe::PROBE, Vec::new());
    // The flag ACK.
    answer[4] = 1;
    while !received.ends_with(&answer) {
        assert_ne!(socket.read_buf(&mut received).await.unwrap(), 0);
    }
    drop(socket);
    assert_eq!(drain(transport).await, 0);
}

/// Official clients send an `:authority` that is not valid in a URI: a list of addresses, or the
/// path of a socket file. Without the repair in `authority.rs`, h2 would end their calls with
/// PROTOCOL_ERROR.
#[tokio::test]
async fn any_authority_is_served() {
    let (transport, endpoint) = started();
    for authority in [
        "localhost:2379",
        "#initially=[127.0.0.1:2379;127.0.0.1:2380]",
        "/run/etcd.sock",
        "127.0.0.1:1,127.0.0.1:2",
        "",
    ] {
        let (kind, payload) = raw_call(&endpoint, authority).await;
        // The response must be a HEADERS frame that begins with status 200.
        assert_eq!((kind, payload[0]), (1, 0x88), "{authority:?}");
    }
    assert_eq!(drain(transport).await, 0);
}

/// The server may respond before it has read the whole request. Closing the socket with unread
/// bytes resets the connection, and the client would get a broken pipe in place of the response.
#[tokio::test]
async fn an_early_answer_reaches_a_client_that_is_still_sending() {
    let (transport, endpoint) = started();
    let address = endpoint.strip_prefix("http://").unwrap();
    let mut socket = TcpStream::connect(address).await.unwrap();
    let body = vec![b' '; 32 << 20];
    let head = format!(
        "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    socket.write_all(head.as_bytes()).await.unwrap();
    socket.write_all(&body).await.unwrap();
    let mut answer = Vec::new();
    socket.read_to_end(&mut answer).await.unwrap();
    assert!(
        answer.starts_with(b"HTTP/1.1 404"),
        "{}",
        answer.escape_ascii()
    );
    assert_eq!(drain(transport).await, 0);
}

#[tokio::test]
async fn both_schemes_answer_at_one_address() {
    let dir = tempfile::tempdir().unwrap();
    let (transport, dialer, urls) = started_with_tls(&dir);
    for url in urls {
        let mut client = HealthClient::new(dialer.connection(std::slice::from_ref(&url)));
        client.check(check_request()).await.expect(&url);
    }
    assert_eq!(drain(transport).await, 0);
}

#[tokio::test]
async fn stalled_handshakes_do_not_delay_other_clients() {
    let dir = tempfile::tempdir().unwrap();
    let (transport, dialer, urls) = started_with_tls(&dir);
    let address = urls[0].strip_prefix("https://").unwrap();
    let mut silent = Vec::new();
    for first in [&b""[..], &[0x16], &[0x16, 3, 1, 2, 0, 1]].repeat(60) {
        let mut socket = std::net::TcpStream::connect(address).unwrap();
        std::io::Write::write_all(&mut socket, first).unwrap();
        silent.push(socket);
    }
    let begun = Instant::now();
    for _ in 0..4 {
        let mut client = HealthClient::new(dialer.connection(&urls[..1]));
        client.check(check_request()).await.unwrap();
    }
    // Handshakes time out after ten seconds. Finishing well before that shows that the server
    // didn't wait for the stalled handshakes to time out.
    assert!(begun.elapsed() < Duration::from_secs(5));
    let served: usize = transport.workers.iter().map(Worker::connections).sum();
    assert!(served >= silent.len(), "{served}");
    assert_eq!(drain(transport).await, 0);
}

#[tokio::test]
async fn rejected_certificate_is_not_mistaken_for_removal() {
    let dir = tempfile::tempdir().unwrap();
    let (own, foreign) = (Authority::new("own"), Authority::new("foreign"));
    let bundle = dir.path().join("own.crt");
    std::fs::write(&bundle, own.pem()).unwrap();
    let url = Url::parse("https://127.0.0.1:0").unwrap();
    let [certificate, key] = own.issue(dir.path(), "server", |_| {});
    let config = Config {
        listen_client_urls: vec![url.clone()],
        cert_file: certificate,
        key_file: key,
        trusted_ca_file: bundle.clone(),
        ..Config::default()
    };
    let tls = Tls::open(&config).unwrap();
    let mut transport = Transport::start(Limits::new(&config), MemoryPool::new(1 << 30)).unwrap();
    let listener = Listener::bind(&url, &config, tls.clients.as_ref()).unwrap();
    let reached = format!("https://{}", listener.address);
    let service = service(transport.stopping());
    transport
        .listen(listener, service, ListenerClass::Clients)
        .unwrap();

    let [certificate, key] = foreign.issue(dir.path(), "caller", |_| {});
    let caller = Config {
        peer_cert_file: certificate,
        peer_key_file: key,
        peer_trusted_ca_file: bundle,
        ..Config::default()
    };
    let tls = Tls::open(&caller).unwrap();
    let dialer = dialer(&caller, &tls);
    let mut client = HealthClient::new(dialer.connection(&[reached]));
    let refusal = PeerError::from(client.check(check_request()).await.unwrap_err());
    assert_ne!(refusal, PeerError::Removed);
    let text = refusal.to_string();
    assert!(text.contains("received fatal alert"), "{text}");
    assert_eq!(drain(transport).await, 0);
}
