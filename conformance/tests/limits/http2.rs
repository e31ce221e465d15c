//! Tests clients that violate HTTP/2 or exploit its limits. Such a client must not slow down other
//! clients, and may only occupy a limited amount of memory.

use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use std::io::Write as _;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::http2::{self, Http2Connection, frame};
use sternpost_conformance::process;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::{Sampler, rss_mib};
use sternpost_conformance::wait::until_async;
use sternpost_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};

/// Time limit for the requests of well-behaved clients; long enough for a very busy machine. A
/// flood of frames lasts until these requests are answered. So if the server's task for the
/// flooding connection never yielded, the requests would never be answered and would exceed any
/// limit.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// The number of connections of well-behaved clients. It is large enough that some of them share a
/// server thread with the attacker.
const OTHERS: usize = 8;
/// Duration of each flood in milliseconds.
const FLOOD_MS: u64 = 400;
/// Limit for how much more memory the server may use after a flood than before it.
const GROWTH_MAX_MIB: f64 = 64.0;
/// Frames in one write.
const FRAMES_PER_WRITE: usize = 200;

/// Sends frames that are more expensive to process than to send.
type Flood = fn(&mut Http2Connection) -> std::io::Result<()>;

const FLOODS: [(&str, Flood); 8] = [
    ("calls that are cancelled immediately", |client| {
        let mut frames = Vec::new();
        for _ in 0..FRAMES_PER_WRITE {
            let stream = client.stream();
            let call = http2::call("/etcdserverpb.KV/Range");
            frames.extend(frame(http2::HEADERS, http2::END_HEADERS, stream, &call));
            frames.extend(frame(http2::RESET, 0, stream, &8_u32.to_be_bytes()));
        }
        client.send(&frames)
    }),
    ("pings", |client| {
        client.send(&frame(http2::PING, 0, 0, &[7; 8]).repeat(FRAMES_PER_WRITE))
    }),
    ("settings", |client| {
        client.send(&frame(http2::SETTINGS, 0, 0, &[]).repeat(FRAMES_PER_WRITE))
    }),
    ("window updates of one byte", |client| {
        let more = frame(http2::WINDOW_UPDATE, 0, 0, &1_u32.to_be_bytes());
        client.send(&more.repeat(FRAMES_PER_WRITE))
    }),
    ("headers without an end", |client| {
        let stream = client.stream();
        let call = http2::call("/etcdserverpb.KV/Range");
        client.send(&frame(http2::HEADERS, 0, stream, &call))?;
        loop {
            client.send(&frame(http2::CONTINUATION, 0, stream, &[]).repeat(FRAMES_PER_WRITE))?;
        }
    }),
    ("data without any bytes", |client| {
        let stream = client.begin("/etcdserverpb.Watch/Watch")?;
        client.send(&frame(http2::DATA, 0, stream, &[]).repeat(100 * FRAMES_PER_WRITE))
    }),
    ("data for a call that is over", |client| {
        let stream = client.begin("/nobody/answers")?;
        client.send(&frame(http2::DATA, 0, stream, &[0]).repeat(100 * FRAMES_PER_WRITE))
    }),
    ("calls that are refused", |client| {
        let call = http2::call("/nobody/answers");
        let flags = http2::END_HEADERS | http2::END_STREAM;
        let mut frames = Vec::new();
        for _ in 0..FRAMES_PER_WRITE {
            frames.extend(frame(http2::HEADERS, flags, client.stream(), &call));
        }
        client.send(&frames)
    }),
];

/// A connection with a steady supply of frames is always ready to be read. If its task never
/// yielded, the other connections of the same RPC thread would wait for seconds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn floods_do_not_delay_other_clients() {
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    let time = Duration::from_millis(FLOOD_MS);
    let others = OtherClients::new(&target).await;
    let mut quiet = others.ask(time, &AtomicBool::new(false)).await;
    println!("{:>8.1?} p99 without a flood", p99(&mut quiet));
    for (what, flood) in FLOODS {
        let before = rss_mib(target.pid());
        let over = Arc::new(AtomicBool::new(false));
        let (endpoint, seen) = (target.endpoint().to_owned(), over.clone());
        let flooding = std::thread::spawn(move || {
            while !seen.load(Ordering::Relaxed) {
                let mut client = Http2Connection::connect(&endpoint, &[]).expect("it listens");
                client.discard_responses();
                // Reconnect when the server closes the connection.
                while !seen.load(Ordering::Relaxed) && flood(&mut client).is_ok() {}
            }
        });
        let mut latencies = others.ask(time, &AtomicBool::new(false)).await;
        over.store(true, Ordering::Relaxed);
        let longest = *latencies.iter().max().expect("some were answered");
        println!(
            "{:>8.1?} p99, {longest:.1?} at most during {what}",
            p99(&mut latencies)
        );
        assert!(longest < ANSWER_LIMIT, "{what}: a get took {longest:?}");
        let grown = rss_mib(target.pid()) - before;
        assert!(grown < GROWTH_MAX_MIB, "{what}: {grown:.0} MiB more");
        drop(flooding);
    }
}

/// Memory limit of the server process. The server may use about half of it for data that it buffers
/// on behalf of clients.
const MEMORY_MIB: u64 = 1024;
/// Limit for the server's peak memory: the half of `MEMORY_MIB` that is meant for clients,
/// plus the server's own baseline.
const PEAK_MAX_MIB: f64 = 800.0;
/// Size of all requested responses together.
const REQUESTED_MIB: usize = 1600;
const CONNECTION_MIB: usize = 32;
/// Size of the value that the requests read.
const VALUE_BYTES: usize = 1 << 20;

/// Makes the server buffer 1 MiB on behalf of the client.
type MemoryAttack = fn(&mut Http2Connection) -> std::io::Result<()>;

const MEMORY_ATTACKS: [(&str, MemoryAttack); 4] = [
    ("unread responses to puts", |client| {
        // An encoded `PutRequest` that sets the fields `key`, `prev_kv` and `ignore_value`.
        let put = [&b"\x0a\x05large"[..], b"\x20\x01\x28\x01"].concat();
        client.ask("/etcdserverpb.KV/Put", &put).map(drop)
    }),
    ("unread responses to gets", |client| {
        client
            .ask("/etcdserverpb.KV/Range", b"\x0a\x05large")
            .map(drop)
    }),
    ("unread range streams", |client| {
        client
            .ask("/etcdserverpb.KV/RangeStream", b"\x0a\x05large")
            .map(drop)
    }),
    ("incomplete requests", |client| {
        // The initial flow control window of a stream allows 64 KiB.
        let mut message = http2::message(&vec![0; VALUE_BYTES]);
        message.truncate(VALUE_BYTES / 16);
        (0..16).try_for_each(|_| {
            let stream = client.begin("/etcdserverpb.KV/Put")?;
            client.data(stream, &message[..65_535], 0)
        })
    }),
];

/// Clients can leave responses unread, requests unfinished and watches open, on any number of
/// streams. Without a limit for all of these together, one client could use up the server's memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_held_for_clients_is_bounded() {
    let mut cut_off = 0;
    for (what, attack) in MEMORY_ATTACKS {
        let limit = ["prlimit".to_owned(), format!("--data={}", MEMORY_MIB << 20)];
        let target = Plan::new(Kind::Sternpost)
            .without_fsync()
            .under(&limit)
            .start();
        put(&mut target.client().await, "large", VALUE_BYTES).await;
        let sampler = Sampler::start(target.pid());
        let endpoint = target.endpoint().to_owned();
        let over = Arc::new(AtomicBool::new(false));
        let done = over.clone();
        let greedy = tokio::task::spawn_blocking(move || {
            let mut connections = Vec::new();
            for _ in 0..REQUESTED_MIB / CONNECTION_MIB {
                let client = Http2Connection::connect(&endpoint, &[(http2::INITIAL_WINDOW, 0)]);
                let mut client = client.expect("it listens");
                // Errors are ignored, because the server may close the connection during the
                // attack.
                let _cut = (0..CONNECTION_MIB).try_for_each(|_| attack(&mut client));
                connections.push(client);
            }
            done.store(true, Ordering::Relaxed);
            connections
        });
        let others = OtherClients::new(&target).await;
        let latencies = others.ask(Duration::from_secs(60), &over).await;
        let connections = greedy.await.expect("no panic");
        // A client that reads its responses is served, however much memory the others hold.
        let honest = target.client().await;
        let limit = Duration::from_secs(90);
        until_async("large reads are served", limit, || {
            read_large_values(&honest)
        })
        .await;
        put(&mut target.client().await, "small", 10).await;
        cut_off += usize::from(
            target
                .log_text()
                .contains("connection memory limit exceeded"),
        );
        drop(connections);
        let (peak, longest) = (sampler.take_peak_mib(), latencies.iter().max());
        println!("{peak:.0} MiB at most, others waited {longest:.1?} at most: {what}");
        assert!(peak < PEAK_MAX_MIB, "{what}: {peak:.0} MiB");
    }
    assert!(cut_off > 0, "the server closed no connection");
}

/// While a client reads a response that alone uses up the memory for reads, other connections must not
/// be closed just because they are idle.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_watch_survives_a_long_list_of_another_client() {
    let limit = ["prlimit".to_owned(), format!("--data={}", MEMORY_MIB << 20)];
    let plan = Plan::new(Kind::Sternpost).without_fsync();
    let target = plan.under(&limit).start();
    let mut client = target.client().await;
    for number in 0..MEMORY_MIB / 4 + 8 {
        put(&mut client, &format!("large-{number}"), VALUE_BYTES).await;
    }
    let watch = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: "small".into(),
            ..Default::default()
        })),
    };
    let events = client.watch.watch(tokio_stream::iter([watch])).await;
    let mut events = events.expect("a stream is opened").into_inner();
    events.message().await.expect("the watch is created");

    let reader = Http2Connection::connect(target.endpoint(), &[]);
    let mut reader = reader.expect("it listens");
    // An encoded `RangeRequest` for the keys from `l` to `m`.
    let stream = reader.ask("/etcdserverpb.KV/Range", b"\x0a\x01l\x12\x01m");
    let stream = stream.expect("it is sent");
    reader.read_until(http2::HEADERS).expect("it is answered");
    reader.discard_responses();
    // Read at 20 MiB a second, for as long as the server needs to check all connections five times.
    let mut pace = tokio::time::interval(Duration::from_millis(50));
    for _ in 0..50 {
        pace.tick().await;
        let more = |id| frame(http2::WINDOW_UPDATE, 0, id, &(1_u32 << 20).to_be_bytes());
        reader
            .send(&[more(0), more(stream)].concat())
            .expect("a reading client stays connected");
    }

    put(&mut target.client().await, "small", 10).await;
    let response = events.message().await.expect("the connection is open");
    assert_eq!(response.expect("the stream is open").events.len(), 1);
}

/// Sends several large reads concurrently.
async fn read_large_values(client: &Client) -> Option<()> {
    let large = pb::RangeRequest {
        key: "large".into(),
        ..Default::default()
    };
    let gets = (0..8).map(|_| {
        let (mut kv, large) = (client.kv.clone(), large.clone());
        async move { kv.range(large).await.is_ok() }
    });
    let answered = join_all(gets).await;
    answered.iter().all(|ok| *ok).then_some(())
}

/// The value of `--max-concurrent-streams`.
const STREAMS: usize = 3;

#[tokio::test]
async fn streams_over_the_limit_are_refused_as_in_etcd() {
    for kind in [Kind::Sternpost, Kind::Etcd] {
        let plan = Plan::new(kind).without_fsync();
        let target = plan
            .flag(&format!("--max-concurrent-streams={STREAMS}"))
            .start();
        let mut client = Http2Connection::connect(target.endpoint(), &[]).expect("it listens");
        let streams: Vec<u32> = (0..=STREAMS)
            .map(|_| {
                client
                    .begin("/etcdserverpb.Watch/Watch")
                    .expect("it is read")
            })
            .collect();
        let refused = client.read_until(http2::RESET).expect("one is too many");
        let refused_stream = 7_u32.to_be_bytes();
        assert_eq!(refused.stream, streams[STREAMS], "{}", target.name());
        assert_eq!(refused.payload, refused_stream, "{}", target.name());
    }
}

#[tokio::test]
async fn oversized_headers_fail_only_their_own_call() {
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    let mut kv = target.client().await.kv;
    let mut get = async |bytes: usize| {
        let mut request = tonic::Request::new(get());
        let value = "x".repeat(bytes).parse().expect("letters are valid");
        request.metadata_mut().insert("x", value);
        kv.range(request).await.is_ok()
    };
    let answered = [get(30_000).await, get(100_000).await, get(10).await];
    assert_eq!(answered, [true, false, true]);
}

/// Number of idle connections. For every 50 of them, one more connection sends garbage.
const IDLE: u64 = 500;
/// Limit for the memory of an idle connection.
const IDLE_KIB_MAX: f64 = 40.0;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_and_garbage_connections_do_not_affect_other_clients() {
    process::raise_descriptors();
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    let others = OtherClients::new(&target).await;
    let time = Duration::from_secs(1);
    let (never, over) = (AtomicBool::new(false), Arc::new(AtomicBool::new(false)));
    let mut quiet = others.ask(time, &never).await;
    let before = rss_mib(target.pid());
    let connect = |_| TcpStream::connect(target.endpoint()).expect("the server listens");
    let connections: Vec<TcpStream> = (0..IDLE).map(connect).collect();
    let (endpoint, seen) = (target.endpoint().to_owned(), over.clone());
    let garbage = std::thread::spawn(move || {
        let mut rng = StdRng::seed_from_u64(1);
        let connect = || TcpStream::connect(&endpoint).expect("the server listens");
        let mut senders: Vec<TcpStream> = (0..IDLE / 50).map(|_| connect()).collect();
        while !seen.load(Ordering::Relaxed) {
            for sender in &mut senders {
                let mut garbage = vec![0; rng.random_range(1..2000)];
                rng.fill_bytes(&mut garbage);
                let preface = match rng.random_range(0..4) {
                    0 => http2::PREFACE,
                    _ => &[],
                };
                let bytes = [preface, &garbage].concat();
                if sender.write_all(&bytes).is_err() {
                    *sender = connect();
                }
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    });
    let mut busy = others.ask(time, &never).await;
    let grown = rss_mib(target.pid()) - before;
    over.store(true, Ordering::Relaxed);
    garbage.join().expect("no panic");
    let ([quiet, busy], each) = (
        [p99(&mut quiet), p99(&mut busy)],
        grown * 1024.0 / IDLE as f64,
    );
    println!(
        "{IDLE} idle: p99 {busy:.2?}, {quiet:.2?} without; {grown:.0} MiB, {each:.1} KiB each"
    );
    assert!(busy < ANSWER_LIMIT, "{busy:?}");
    assert!(
        each < IDLE_KIB_MAX,
        "{each:.0} KiB for each idle connection"
    );
    drop(connections);
}

/// Well-behaved clients.
struct OtherClients(Vec<Client>);

impl OtherClients {
    async fn new(target: &Target) -> Self {
        let mut clients = Vec::new();
        for _ in 0..OTHERS {
            clients.push(target.client().await);
        }
        Self(clients)
    }

    /// Sends gets one after the other for `time` or until `over` is set, and returns their
    /// latencies.
    async fn ask(&self, time: Duration, over: &AtomicBool) -> Vec<Duration> {
        let begun = Instant::now();
        let mut latencies = Vec::new();
        while begun.elapsed() < time && !over.load(Ordering::Relaxed) {
            for client in &self.0 {
                let started = Instant::now();
                client
                    .kv
                    .clone()
                    .range(get())
                    .await
                    .expect("a get is answered");
                latencies.push(started.elapsed());
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        latencies
    }
}

fn get() -> pb::RangeRequest {
    pb::RangeRequest {
        key: "k".into(),
        ..Default::default()
    }
}

async fn put(client: &mut Client, key: &str, bytes: usize) {
    let put = pb::PutRequest {
        key: key.to_owned().into(),
        value: vec![b'v'; bytes].into(),
        ..Default::default()
    };
    client.kv.put(put).await.expect("a put is answered");
}

fn p99(latencies: &mut [Duration]) -> Duration {
    latencies.sort_unstable();
    latencies[latencies.len() * 99 / 100]
}
