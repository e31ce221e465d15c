//! Tests a server with many watchers, and a server with a watcher that stops reading. Every event
//! must arrive once and in order, and unread events must not stay in memory. Speed is measured by
//! the benchmark, not here.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::ordered_watch::{self, OrderedWatch};
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage::Sampler;
use sternpost_conformance::wait;
use sternpost_conformance::wire::Wire;
use sternpost_conformance::work::watches::{Spread, Watches};
use sternpost_proto::etcdserverpb::{self as pb, watch_client::WatchClient};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const WATCHES: u64 = 3000;
/// Watch requests sent while the server is paused.
const REQUESTS: u64 = 60_000;
/// The client's h2 also closes a connection with many small unread frames: if 256 bytes for each of
/// them exceed half of this window. All responses may be unread when the machine is busy.
const CLIENT_WINDOW_BYTES: u32 = 64 << 20;
/// Time limit, on a busy machine, for the socket buffers to fill up with requests.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Total size of the events that the stalled watcher leaves unread: far more than the server may
/// buffer for one client.
const MISSED_MIB: u64 = 128;
const VALUE_BYTES: u64 = 64 << 10;
/// Limit for the growth of memory. Buffers of connections, RocksDB and the allocator vary by some
/// tens of MiB.
const GROWTH_MAX_MIB: f64 = 64.0;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_watches_on_one_stream() {
    all_see_their_event(Spread::OneStream).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_streams_on_one_connection() {
    all_see_their_event(Spread::OneConnection).await;
}

async fn all_see_their_event(spread: Spread) {
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    let mut watches = Watches::open(&target, spread, WATCHES).await;
    watches.put_and_receive_all(&target).await;
    watches.put_and_receive_all(&target).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_events_are_not_kept_in_memory() {
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    let client = target.client().await;
    let watch = ordered_watch::small_window_client(target.endpoint()).await;
    let mut slow = OrderedWatch::open(watch, b"event-", b"event.").await;
    let puts = MISSED_MIB * (1 << 20) / VALUE_BYTES;
    let sampler = Sampler::start(target.pid());
    // In the first pass, read all events, to measure how much memory the puts alone need.
    let all = put(client.clone(), puts);
    let (_, ()) = tokio::join!(read_to(&mut slow, puts), all);
    let read = sampler.take_peak_mib();
    put(client.clone(), puts).await;
    let unread = sampler.take_peak_mib();
    println!("RSS peak: {read:.0} MiB when read, {unread:.0} MiB when not");
    assert!(
        unread - read < GROWTH_MAX_MIB,
        "{read:.0} MiB grew to {unread:.0} MiB while {MISSED_MIB} MiB of events were not read"
    );
    read_to(&mut slow, 2 * puts).await;
    assert_eq!(slow.events, 2 * puts);
}

/// When a paused server resumes, it receives many small messages at once. By default, h2 closes a
/// connection that has that many unread frames. Sternpost must keep the connection open, because
/// HTTP/2 flow control already limits the total size of the frames.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_burst_of_small_requests_does_not_close_the_connection() {
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    let address = Wire::address(target.endpoint(), target.credentials())
        .initial_connection_window_size(CLIENT_WINDOW_BYTES);
    let mut watch = WatchClient::new(Wire::lazy(&address, target.credentials()));
    let (requests, queue) = mpsc::channel(1);
    requests
        .send(create(0))
        .await
        .expect("the channel is empty");
    let answer = watch.watch(ReceiverStream::new(queue)).await;
    let mut answers = answer.expect("a stream is opened").into_inner();
    let asked = Arc::new(AtomicU64::new(1));
    let counter = Arc::clone(&asked);
    signal(&target, libc::SIGSTOP);
    let sender = tokio::spawn(async move {
        for number in 1..REQUESTS {
            let sent = requests.send(create(number)).await;
            sent.expect("the stream is open");
            counter.fetch_add(1, Ordering::Relaxed);
        }
        requests
    });
    // Wait until everything is sent or the sockets accept no more.
    let mut last = 0;
    let has_stalled = || {
        let now = asked.load(Ordering::Relaxed);
        let still = now == REQUESTS || now == std::mem::replace(&mut last, now);
        async move {
            tokio::time::sleep(Duration::from_millis(200)).await;
            still.then_some(())
        }
    };
    wait::until_async("the sender to finish or stall", STALL_TIMEOUT, has_stalled).await;
    println!(
        "sent {} requests to the paused server",
        asked.load(Ordering::Relaxed)
    );
    signal(&target, libc::SIGCONT);
    for _ in 0..REQUESTS {
        let answer = answers.message().await.expect("the stream stays open");
        assert!(answer.expect("each create is answered").created);
    }
    let _open = sender.await.expect("all were sent");
}

/// A minimal create request.
fn create(number: u64) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest {
        key: vec![b'a' + (number % 26) as u8].into(),
        ..Default::default()
    };
    pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
    }
}

fn signal(target: &Target, signal: libc::c_int) {
    let pid = libc::pid_t::try_from(target.pid()).expect("a process id");
    // SAFETY: the process is our child and still runs.
    let sent = unsafe { libc::kill(pid, signal) };
    assert_eq!(sent, 0, "the server is ours to signal");
}

async fn read_to(reader: &mut OrderedWatch, events: u64) {
    while reader.events < events {
        reader.next().await;
    }
}

async fn put(mut client: Client, puts: u64) {
    let value = bytes::Bytes::from(vec![b'v'; VALUE_BYTES as usize]);
    for number in 0..puts {
        let request = pb::PutRequest {
            key: format!("event-{:02}", number % 100).into_bytes().into(),
            value: value.clone(),
            ..Default::default()
        };
        client.kv.put(request).await.expect("a put is answered");
    }
}
