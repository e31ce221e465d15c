//! The watchers. Some follow new events, steadily or erratically. Others repeatedly start a watch
//! from a recent revision.

use super::record::Record;
use super::watch::{Watch, WatchOptions, range};
use crate::client::Client;
use rand::RngExt;
use rand::rngs::StdRng;
use std::sync::Arc;
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

use pb::watch_create_request::FilterType;
use pb::watch_request::RequestUnion;

/// Interval between requests for progress notifications.
const PROGRESS_EVERY: Duration = Duration::from_millis(150);
/// After this time without a response, a watcher closes the stream and creates the watch again.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause before a watch is created again. It prevents a busy loop if the member rejects every watch
/// immediately.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Pause between two watches that start at a past revision.
const PAST_WATCH_INTERVAL: Duration = Duration::from_millis(250);
/// A watch of past events starts at most this far back from the newest revision. Some of the
/// revisions in that range are compacted.
const LOOKBACK_MAX: i64 = 100;
/// Capacity of the request queue of a stream.
const REQUESTS: usize = 4;

/// What a client does after a response.
enum Reaction {
    Read,
    Pause(Duration),
    /// Sends a cancel request, and reads until the watch has ended.
    Cancel,
    Close,
}

/// Watches a member until the task is aborted. If the stream breaks, resumes after the last event.
pub async fn follow(client: Client, who: String, mut options: WatchOptions, record: Arc<Record>) {
    loop {
        let number = watch(client.clone(), &who, &options, &record, |_| false).await;
        options.start = record.watches()[number].next();
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Watches all keys until the task is aborted, but reads slowly, pauses, cancels the watch and closes
/// the stream at random. Resumes after either the last header or the last event.
pub async fn follow_erratically(client: Client, who: String, mut rng: StdRng, record: Arc<Record>) {
    let mut options = WatchOptions::everything(1);
    loop {
        let number = record.begin(&who, &options);
        let note = |answer| {
            record.take_in(number, answer);
            match rng.random_range(0..100) {
                0..2 => Reaction::Close,
                2..4 => Reaction::Cancel,
                4 => Reaction::Pause(Duration::from_millis(rng.random_range(200..2000))),
                _ => Reaction::Pause(Duration::from_millis(rng.random_range(0..10))),
            }
        };
        one_stream(client.clone(), &options, note).await;
        options.start = if rng.random() {
            record.watches()[number].next_by_header()
        } else {
            record.watches()[number].next()
        };
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Repeatedly watches all keys from a recent revision to the newest, until the task is aborted.
pub async fn watch_past(client: Client, who: String, mut rng: StdRng, record: Arc<Record>) {
    loop {
        let newest = record.newest();
        let options = WatchOptions::everything((newest - rng.random_range(0..LOOKBACK_MAX)).max(1));
        let enough = |watch: &Watch| watch.last() >= newest;
        watch(client.clone(), &who, &options, &record, enough).await;
        tokio::time::sleep(PAST_WATCH_INTERVAL).await;
    }
}

/// Executes one watch until its stream ends or `enough` returns true. Returns its index in the
/// record.
pub async fn watch(
    client: Client,
    who: &str,
    options: &WatchOptions,
    record: &Record,
    enough: impl Fn(&Watch) -> bool,
) -> usize {
    let number = record.begin(who, options);
    let note = |answer| {
        record.take_in(number, answer);
        if enough(&record.watches()[number]) {
            Reaction::Close
        } else {
            Reaction::Read
        }
    };
    one_stream(client, options, note).await;
    number
}

/// Executes one watch until its stream breaks or stalls, or `note` closes it.
async fn one_stream(
    mut client: Client,
    options: &WatchOptions,
    mut note: impl FnMut(pb::WatchResponse) -> Reaction,
) {
    let (requests, receiver) = mpsc::channel(REQUESTS);
    let create = RequestUnion::CreateRequest(create(options));
    if requests.send(request(create)).await.is_err() {
        return;
    }
    let answer = client.watch.watch(ReceiverStream::new(receiver));
    let Ok(Ok(answer)) = tokio::time::timeout(IDLE_TIMEOUT, answer).await else {
        return;
    };
    let mut answers = answer.into_inner();
    let mut progress = tokio::time::interval(PROGRESS_EVERY);
    let mut silent_at = Instant::now() + IDLE_TIMEOUT;
    loop {
        tokio::select! {
            _ = progress.tick() => {
                let ask = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
                let _ = requests.try_send(request(ask));
            }
            answer = answers.message() => {
                let Ok(Some(answer)) = answer else { return };
                let canceled = answer.canceled;
                match note(answer) {
                    _ if canceled => return,
                    Reaction::Read => {}
                    Reaction::Pause(pause) => tokio::time::sleep(pause).await,
                    Reaction::Cancel => {
                        let cancel = pb::WatchCancelRequest { watch_id: 0 };
                        let _ = requests.try_send(request(RequestUnion::CancelRequest(cancel)));
                    }
                    Reaction::Close => return,
                }
                silent_at = Instant::now() + IDLE_TIMEOUT;
            }
            () = tokio::time::sleep_until(silent_at) => return,
        }
    }
}

fn create(options: &WatchOptions) -> pb::WatchCreateRequest {
    let (key, range_end) = range(&options.prefix);
    pb::WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        start_revision: options.start,
        prev_kv: options.previous,
        filters: if options.no_puts {
            vec![FilterType::Noput as i32]
        } else {
            Vec::new()
        },
        progress_notify: true,
        ..Default::default()
    }
}

fn request(union: RequestUnion) -> pb::WatchRequest {
    pb::WatchRequest {
        request_union: Some(union),
    }
}
