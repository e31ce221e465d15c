//! Thousands of watches, each on a different key. They either share one stream or use one stream
//! per watch.

use crate::client::Client;
use crate::target::Target;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeSet;
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// Number of streams that are opened concurrently.
const OPENING: usize = 200;
/// Number of concurrent puts.
const PUTTING: usize = 50;
/// Time limit for creating all watches, and for receiving all their events.
const LIMIT: Duration = Duration::from_secs(120);

/// The distribution of watches over streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spread {
    /// All on one stream.
    OneStream,
    /// A stream for each watch, all on one connection.
    OneConnection,
}

/// A stream, with the sender that keeps it open.
struct Stream {
    requests: mpsc::Sender<pb::WatchRequest>,
    answers: Streaming<pb::WatchResponse>,
}

/// Active watches, each of a different key.
pub struct Watches {
    streams: Vec<Stream>,
    count: u64,
}

impl Watches {
    /// Creates the watches.
    ///
    /// # Panics
    /// When a watch is rejected, or not all are created before the limit.
    pub async fn open(target: &Target, spread: Spread, count: u64) -> Self {
        let client = target.client().await;
        let opened = tokio::time::timeout(LIMIT, open(client, spread, count)).await;
        let streams = opened.expect("all watches are created in time");
        Self { streams, count }
    }

    /// Puts every key, and waits until each watch has received its event.
    ///
    /// # Panics
    /// When an event is missing, or arrives twice.
    pub async fn put_and_receive_all(&mut self, target: &Target) {
        put_all(target, self.count).await;
        let seen = tokio::time::timeout(LIMIT, events(&mut self.streams, self.count)).await;
        let seen = seen.expect("all events come in time");
        assert_eq!(seen, self.count, "every watch receives its key");
    }
}

async fn open(client: Client, spread: Spread, watches: u64) -> Vec<Stream> {
    match spread {
        Spread::OneStream => vec![open_one(client, 0..watches).await],
        Spread::OneConnection => {
            let streams = stream::iter(0..watches)
                .map(|number| open_one(client.clone(), number..number + 1))
                .buffer_unordered(OPENING);
            streams.collect().await
        }
    }
}

/// Opens a stream and creates a watch for each number.
async fn open_one(mut client: Client, numbers: std::ops::Range<u64>) -> Stream {
    let (requests, queue) = mpsc::channel(1);
    let count = numbers.end - numbers.start;
    let sender = requests.clone();
    let ask = tokio::spawn(async move {
        for number in numbers {
            let create = pb::WatchCreateRequest {
                key: key(number).into(),
                ..Default::default()
            };
            let request = pb::WatchRequest {
                request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
            };
            sender.send(request).await.expect("the stream is open");
        }
    });
    let answer = client.watch.watch(ReceiverStream::new(queue)).await;
    let mut answers = answer.expect("a stream is opened").into_inner();
    for _ in 0..count {
        let answer = answers.message().await.expect("the stream lives");
        assert!(answer.expect("each create is answered").created);
    }
    ask.await.expect("all were sent");
    Stream { requests, answers }
}

/// Reads until each watch has received an event. Returns the number of different keys.
async fn events(streams: &mut [Stream], watches: u64) -> u64 {
    let on_each = watches / streams.len() as u64;
    let mut seen = BTreeSet::new();
    for stream in streams {
        let mut left = on_each;
        while left > 0 {
            let answer = stream.answers.message().await.expect("the stream lives");
            for event in answer.expect("the stream goes on").events {
                let kv = event.kv.expect("an event has a key");
                assert!(seen.insert(kv.key), "an event comes once");
                left -= 1;
            }
        }
        assert!(!stream.requests.is_closed(), "the stream is still open");
    }
    seen.len() as u64
}

/// Puts the key of each watch.
///
/// # Panics
/// When a put fails.
pub async fn put_all(target: &Target, keys: u64) {
    let client = target.client().await;
    let puts = stream::iter(0..keys).map(|number| {
        let mut client = client.clone();
        let request = pb::PutRequest {
            key: key(number).into(),
            value: b"value".to_vec().into(),
            ..Default::default()
        };
        async move { client.kv.put(request).await }
    });
    let done = puts
        .buffer_unordered(PUTTING)
        .try_for_each(|_| async { Ok(()) });
    done.await.expect("puts are answered");
}

/// The key of the watch with this number.
#[must_use]
pub fn key(number: u64) -> Vec<u8> {
    format!("watched-{number:08}").into_bytes()
}
