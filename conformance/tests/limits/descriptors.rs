//! Tests a server that runs out of file descriptors. Either there are more idle connections than
//! descriptors, or the limit is lowered while the server runs.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use std::io::Write as _;
use std::net::TcpStream;
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::port::ReservedPort;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::{http, wait};
use sternpost_proto::etcdserverpb as pb;

/// How many more idle connections the test opens than the descriptor limit allows.
const EXCESS: u64 = 500;
/// The store is flushed after this many puts. Each flush opens files.
const FLUSH_EVERY: usize = 20;
const PUTS: usize = 300;
/// How long to wait for requests and other steps that normally take about a second.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A server with a descriptor limit and a separate metrics URL.
struct LimitedServer {
    target: Target,
    metrics: ReservedPort,
}

impl LimitedServer {
    fn start(soft: u64, hard: u64) -> Self {
        // The test process holds the client ends of the connections, so raise its limit to the
        // maximum.
        set_limit(0, u64::MAX);
        let metrics = ReservedPort::on("127.0.0.1");
        let metrics_url = format!("http://{}", metrics.endpoint());
        let words = ["prlimit".to_owned(), format!("--nofile={soft}:{hard}")];
        let target = Plan::new(Kind::Sternpost)
            .under(&words)
            .flag(&format!("--snapshot-count={FLUSH_EVERY}"))
            .flag(&format!("--listen-metrics-urls={metrics_url}"))
            .start();
        Self { target, metrics }
    }

    fn metric(&self, name: &str) -> u64 {
        let page = http::get(&self.metrics.endpoint(), "/metrics").expect("probes are answered");
        let line = page.body.lines().find_map(|line| line.strip_prefix(name));
        let value = line.and_then(|value| value.trim().parse::<f64>().ok());
        // The metric is a small whole number, so the cast is exact.
        value.expect("the metric exists") as u64
    }

    fn idle(&self, count: u64) -> Vec<TcpStream> {
        let connect =
            |_| TcpStream::connect(self.target.endpoint()).expect("the kernel accepts it");
        (0..count).map(connect).collect()
    }
}

/// The server must not use all its descriptors for connections. If the store couldn't open a file
/// for its next flush, RocksDB would treat that as a failed disk, and the process would end.
#[tokio::test]
async fn idle_connections_above_the_limit_do_not_block_writes() {
    // Test with a low limit, and with the default limit of most systems.
    for limit in [256, 1024] {
        let server = LimitedServer::start(limit, limit);
        let mut client = server.target.client().await;
        let idle = server.idle(limit + EXCESS);
        put(&mut client, PUTS).await;
        assert_eq!(server.metric("process_max_fds "), limit);
        assert!(server.metric("process_open_fds ") < limit);
        let health = http::get(&server.metrics.endpoint(), "/health").expect("probes are answered");
        assert_eq!(health.status, 200);
        // As with etcd, new clients have to wait until other clients have disconnected.
        drop(idle);
        put(&mut server.target.client().await, 1).await;
        assert!(!server.target.has_ended());
    }
}

#[test]
fn each_closed_connection_admits_one_waiting_client() {
    const CLOSED: usize = 40;
    let server = LimitedServer::start(256, 256);
    let mut clients = server.idle(240);
    for client in &mut clients {
        let request = b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n";
        client.write_all(request).expect("the kernel buffers it");
        client.set_nonblocking(true).expect("it is open");
    }
    wait::until("clients wait", TIMEOUT, || {
        let log = server.target.log_text();
        log.contains("new connections wait").then_some(())
    });
    // Not from `/metrics`: after a scrape, that listener's `accept` may take a freed descriptor.
    let open = || {
        let descriptors = std::fs::read_dir(format!("/proc/{}/fd", server.target.pid()));
        descriptors.expect("the server runs").count()
    };
    let before = open();
    for _ in 0..CLOSED {
        let waiting = clients.iter().position(|it| it.peek(&mut [0]).is_err());
        let next = waiting.expect("some clients wait").saturating_sub(1);
        clients.remove(0);
        wait::until("the next client is served", TIMEOUT, || {
            clients[next].peek(&mut [0]).ok()
        });
    }
    let after = open();
    assert!(after < before + 8, "{before} descriptors became {after}");
}

#[tokio::test]
async fn the_soft_limit_is_raised_to_the_hard_limit() {
    let server = LimitedServer::start(300, 2000);
    assert_eq!(server.metric("process_max_fds "), 2000);
}

/// When the store has no descriptor left for a file, the server closes connections of clients. It
/// must keep serving health checks and peers, or the member would appear to be down.
#[tokio::test]
async fn client_connections_are_closed_to_free_descriptors_for_files() {
    let mut server = LimitedServer::start(1024, 1024);
    let mut client = server.target.client().await;
    let idle = server.idle(400);
    wait::until("all are accepted", TIMEOUT, || {
        (server.metric("process_open_fds ") > 400).then_some(())
    });
    // After this call, every unused descriptor number is above the limit.
    set_limit(server.target.pid(), 200);
    wait::until("closed connections to free descriptors", TIMEOUT, || {
        let log = server.target.log_text();
        log.contains("closed the newest client connections")
            .then_some(())
    });
    put(&mut client, PUTS).await;
    assert!(!server.target.has_ended());
    // Health checks are still answered, even when scrapers occupy each descriptor that was freed.
    let mut scrapers = Vec::new();
    for _ in 0..4 {
        scrapers
            .push(TcpStream::connect(server.metrics.endpoint()).expect("the kernel accepts it"));
        let health = http::get(&server.metrics.endpoint(), "/health").expect("probes are answered");
        assert_eq!(health.status, 200);
    }
    drop(idle);
    server.target.stop();
    server.target.restart();
}

async fn put(client: &mut Client, count: usize) {
    for number in 0..count {
        let put = pb::PutRequest {
            key: format!("k{number}").into(),
            value: vec![b'x'; 1000].into(),
            ..Default::default()
        };
        client.kv.put(put).await.expect("writes go on");
    }
}

/// Sets a process's soft limit for open files, capped at its hard limit. PID 0 means the test
/// process.
fn set_limit(process: u32, soft: u64) {
    let process = libc::pid_t::try_from(process).expect("process ids are small");
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: each pointer passed to the two calls is null or points to the local variable `limit`.
    unsafe {
        let nothing = std::ptr::null_mut();
        libc::prlimit(
            process,
            libc::RLIMIT_NOFILE,
            std::ptr::null(),
            &raw mut limit,
        );
        limit.rlim_cur = soft.min(limit.rlim_max);
        libc::prlimit(process, libc::RLIMIT_NOFILE, &raw const limit, nothing);
    }
}
