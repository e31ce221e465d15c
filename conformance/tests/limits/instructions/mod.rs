//! Detects performance regressions in a way that doesn't depend on the machine's speed. The test
//! counts the instructions that the server executes for each operation, and compares the counts
//! with `instructions.tsv`. The operations are a put, a get, a range of 500 keys, an event for 50
//! watchers, a transaction and a keep-alive. The counts are those of the development build.
//!
//! The test fails if an operation needs too many instructions. If it needs far fewer, the test asks
//! you to update the file with `make instructions`. Use the same command to accept an intended
//! increase.
//!
//! Without valgrind the test is skipped.

mod callgrind;

use callgrind::Counter;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use sternpost_conformance::binaries;
use sternpost_conformance::client::Client;
use sternpost_proto::etcdserverpb as pb;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// Tolerated relative difference between a count and its value in `instructions.tsv`. Repeated
/// counts differ by 1 to 2 %. Different builds of the same source differ by a few percent more,
/// because of function order and inlining.
const TOLERANCE: f64 = 0.10;
/// The most batches of one operation. The lowest count is used, because disturbances only add
/// instructions.
const REPEATS: usize = 4;
const KEYS: usize = 1000;
const VALUE: usize = 256;
const PAGE: i64 = 500;
const WATCHERS: i64 = 50;

#[tokio::test]
async fn operations_cost_no_more_instructions_than_before() {
    if !callgrind::available() {
        sternpost_conformance::skip("valgrind is not installed");
        return;
    }
    if std::env::var_os("UPDATE").is_some() {
        write(count_all(|_, _| false).await);
        return;
    }
    let wrong = regressions(count_all(is_low_enough).await);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn is_low_enough(name: &str, count: f64) -> bool {
    judge(count, baseline()[name]) != Verdict::More
}

fn regressions(counted: BTreeMap<String, f64>) -> Vec<String> {
    let mut wrong = Vec::new();
    let baseline = baseline();
    for (name, now) in counted {
        let baseline = baseline[&name];
        println!("{name}: {now:.0} instructions, expected {baseline:.0}");
        match judge(now, baseline) {
            Verdict::Same => {}
            Verdict::Fewer => println!("{name} needs fewer instructions: update instructions.tsv"),
            Verdict::More => {
                wrong.push(format!("{name}: {now:.0} instructions, not {baseline:.0}"))
            }
        }
    }
    wrong
}

#[test]
fn a_change_of_one_eighth_is_detected() {
    assert_eq!(judge(1.125, 1.0), Verdict::More);
    assert_eq!(judge(0.875, 1.0), Verdict::Fewer);
    assert_eq!(judge(1.05, 1.0), Verdict::Same);
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Same,
    Fewer,
    More,
}

fn judge(now: f64, baseline: f64) -> Verdict {
    match now / baseline - 1.0 {
        over if over > TOLERANCE => Verdict::More,
        over if over < -TOLERANCE => Verdict::Fewer,
        _ => Verdict::Same,
    }
}

/// Counts all operations. An operation is not repeated once `is_enough` accepts its name and count.
async fn count_all(is_enough: fn(&str, f64) -> bool) -> BTreeMap<String, f64> {
    let mut counter = Counter::start();
    let mut client = counter.target().client().await;
    // Create the keys for the ranges, and warm up the server's caches, pools and buffers.
    puts(client.clone(), KEYS).await;
    gets(client.clone(), 100).await;
    counter.instrument().await;
    let mut counts = Counts {
        counter,
        is_enough,
        least: BTreeMap::new(),
    };
    counts.add("put", 300, |n| puts(client.clone(), n)).await;
    counts.add("get", 300, |n| gets(client.clone(), n)).await;
    counts
        .add("range-500", 20, |n| ranges(client.clone(), n))
        .await;
    let (_requests, events) = watch(&mut client).await;
    let events = tokio::sync::Mutex::new(events);
    let watched = |n| fan_out(client.clone(), &events, n);
    counts.add("put-to-50-watchers", 40, watched).await;
    counts.add("txn", 200, |n| updates(client.clone(), n)).await;
    counts
        .add("keep-alive", 300, |n| keep_alives(client.clone(), n))
        .await;
    counts.least
}

/// The lowest count of each operation so far.
struct Counts {
    counter: Counter,
    is_enough: fn(&str, f64) -> bool,
    least: BTreeMap<String, f64>,
}

impl Counts {
    /// Runs batches of `n` operations, and keeps the instructions per operation of the cheapest.
    async fn add<F: Future<Output = ()>>(&mut self, name: &str, n: u32, work: impl Fn(usize) -> F) {
        let mut least = f64::INFINITY;
        for _ in 0..REPEATS {
            let total = self.counter.count(work(n as usize)).await;
            least = least.min(total / f64::from(n));
            if (self.is_enough)(name, least) {
                break;
            }
        }
        self.least.insert(name.to_owned(), least);
    }
}

fn key(number: usize) -> Vec<u8> {
    format!("key-{:06}", number % KEYS).into_bytes()
}

async fn put(client: &mut Client, key: Vec<u8>) {
    let request = pb::PutRequest {
        key: key.into(),
        value: vec![b'v'; VALUE].into(),
        ..Default::default()
    };
    client.kv.put(request).await.expect("a put is answered");
}

async fn puts(mut client: Client, n: usize) {
    for number in 0..n {
        put(&mut client, key(number)).await;
    }
}

async fn gets(mut client: Client, n: usize) {
    for number in 0..n {
        let request = pb::RangeRequest {
            key: key(number).into(),
            ..Default::default()
        };
        let answer = client.kv.range(request).await.expect("a get is answered");
        assert_eq!(answer.into_inner().kvs.len(), 1);
    }
}

async fn ranges(mut client: Client, n: usize) {
    for number in 0..n {
        let request = pb::RangeRequest {
            key: key(number).into(),
            range_end: vec![b'z'].into(),
            limit: PAGE,
            ..Default::default()
        };
        let answer = client.kv.range(request).await.expect("a range is answered");
        assert_eq!(answer.into_inner().kvs.len() as i64, PAGE);
    }
}

/// Updates one key as Kubernetes does: a transaction puts the key if its revision is unchanged, and
/// otherwise reads it.
async fn updates(mut client: Client, n: usize) {
    use pb::{compare, request_op::Request};
    let key = || key(0).into();
    let get = pb::RangeRequest {
        key: key(),
        ..Default::default()
    };
    let found = client.kv.range(get.clone()).await.expect("a get");
    let mut revision = found.into_inner().kvs[0].mod_revision;
    let branch = |request| vec![pb::RequestOp { request }];
    for _ in 0..n {
        let unchanged = pb::Compare {
            target: compare::CompareTarget::Mod.into(),
            key: key(),
            target_union: Some(compare::TargetUnion::ModRevision(revision)),
            ..Default::default()
        };
        let put = pb::PutRequest {
            key: key(),
            value: vec![b'v'; VALUE].into(),
            ..Default::default()
        };
        let txn = pb::TxnRequest {
            compare: vec![unchanged],
            success: branch(Some(Request::RequestPut(put))),
            failure: branch(Some(Request::RequestRange(get.clone()))),
        };
        let answer = client.kv.txn(txn).await.expect("an answer").into_inner();
        assert!(answer.succeeded);
        revision = answer.header.expect("it has a header").revision;
    }
}

/// Renews one lease repeatedly on one stream. Each renewal waits for the response to the previous
/// one.
async fn keep_alives(mut client: Client, n: usize) {
    let grant = pb::LeaseGrantRequest { ttl: 3600, id: 0 };
    let granted = client.lease.lease_grant(grant).await.expect("a lease");
    let id = granted.into_inner().id;
    let renewal = pb::LeaseKeepAliveRequest { id };
    let (requests, queue) = mpsc::channel(1);
    requests.send(renewal).await.expect("the queue is empty");
    let answers = client.lease.lease_keep_alive(ReceiverStream::new(queue));
    let mut answers = answers.await.expect("a stream is opened").into_inner();
    for left in (0..n).rev() {
        let answer = answers.message().await.expect("the stream stays open");
        assert_eq!(answer.expect("an answer to each").ttl, 3600);
        if left > 0 {
            requests.send(renewal).await.expect("the stream stays open");
        }
    }
}

/// Creates several watches of one key on one stream.
async fn watch(
    client: &mut Client,
) -> (mpsc::Sender<pb::WatchRequest>, Streaming<pb::WatchResponse>) {
    let (requests, queue) = mpsc::channel(WATCHERS as usize);
    for watch_id in 1..=WATCHERS {
        let create = pb::WatchCreateRequest {
            key: b"watched".to_vec().into(),
            watch_id,
            ..Default::default()
        };
        let request = pb::watch_request::RequestUnion::CreateRequest(create);
        let request = pb::WatchRequest {
            request_union: Some(request),
        };
        requests
            .send(request)
            .await
            .expect("the channel has capacity");
    }
    let answer = client.watch.watch(ReceiverStream::new(queue)).await;
    let mut events = answer.expect("a stream is opened").into_inner();
    for _ in 0..WATCHERS {
        let answer = events.message().await.expect("the stream stays open");
        assert!(answer.expect("an answer to each").created);
    }
    (requests, events)
}

/// Sends the next put only after all watchers have received the event, so that events are not
/// batched.
async fn fan_out(
    mut client: Client,
    events: &tokio::sync::Mutex<Streaming<pb::WatchResponse>>,
    n: usize,
) {
    let mut events = events.lock().await;
    for _ in 0..n {
        put(&mut client, b"watched".to_vec()).await;
        for _ in 0..WATCHERS {
            let answer = events.message().await.expect("the stream stays open");
            assert_eq!(answer.expect("an event to each").events.len(), 1);
        }
    }
}

fn path() -> PathBuf {
    binaries::root().join("bench/instructions.tsv")
}

/// The expected counts by operation.
fn baseline() -> BTreeMap<String, f64> {
    let text = fs::read_to_string(path()).expect("instructions.tsv is in the repository");
    let rows = text.lines().skip(1).map(|line| {
        let (name, count) = line.split_once('\t').expect("a row has two columns");
        (name.to_owned(), count.parse().expect("a number"))
    });
    rows.collect()
}

fn write(counted: BTreeMap<String, f64>) {
    let mut text = "operation\tinstructions\n".to_owned();
    for (name, count) in counted {
        text += &format!("{name}\t{count:.0}\n");
    }
    fs::write(path(), &text).expect("the repository is writable");
    println!("{text}");
}
