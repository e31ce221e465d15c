//! Reads all data that a server offers to clients, and compares it with the expected data.

use crate::client::Client;
use std::collections::BTreeMap;
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;
use sternpost_proto::mvccpb::Event;
use tonic::{Code, Status};

use pb::watch_request::RequestUnion;

/// The error that clients get for damaged data.
const DAMAGED: &str = "etcdserver: stored data can't be read, see this member's log";
/// Time limit for receiving a few thousand watch events. The limit is generous even for a busy
/// machine.
const WATCH_LIMIT: Duration = Duration::from_secs(60);

/// Maps a description of each request to its response. Responses are formatted so that equal data
/// gives equal text.
pub type Answers = BTreeMap<String, Result<String, Status>>;

/// Reads the keys, both at the newest revision and at each of `revisions`. Also reads the event
/// history, the hashes and the leases.
pub async fn read_all(client: &mut Client, revisions: &[i64], last: i64) -> Answers {
    let mut answers = Answers::new();
    for revision in revisions.iter().copied().chain([0]) {
        let request = pb::RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            revision,
            ..Default::default()
        };
        let reply = client.kv.range(request).await;
        let result = reply.map(|reply| {
            let reply = reply.into_inner();
            format!("{} {:?}", reply.count, reply.kvs)
        });
        answers.insert(format!("range at {revision}"), result);
    }
    for revision in revisions.iter().copied().chain([last]) {
        let request = pb::HashKvRequest { revision };
        let reply = client.maintenance.hash_kv(request).await;
        let result = reply.map(|reply| {
            let reply = reply.into_inner();
            format!("{} above {}", reply.hash, reply.compact_revision)
        });
        answers.insert(format!("hash at {revision}"), result);
    }
    let start = revisions.first().copied().unwrap_or(last);
    let result = match tokio::time::timeout(WATCH_LIMIT, history(client, start, last)).await {
        Ok(result) => result.map(|events| format!("{events:?}")),
        Err(_) => Err(Status::deadline_exceeded("the watch received no events")),
    };
    answers.insert("history".to_owned(), result);
    answers.insert("leases".to_owned(), leases(client).await);
    answers
}

/// All events from revision `start` to `last`.
async fn history(client: &mut Client, start: i64, last: i64) -> Result<Vec<Event>, Status> {
    let create = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            start_revision: start,
            prev_kv: true,
            ..Default::default()
        })),
    };
    let requests = futures_util::StreamExt::chain(
        tokio_stream::iter([create]),
        futures_util::stream::pending(),
    );
    let mut replies = client.watch.watch(requests).await?.into_inner();
    let mut events: Vec<Event> = Vec::new();
    let revision = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
    while events.last().is_none_or(|event| revision(event) < last) {
        let reply = replies.message().await?;
        let reply = reply.ok_or_else(|| Status::unavailable("the stream ended"))?;
        if reply.canceled {
            return Err(Status::internal(reply.cancel_reason));
        }
        events.extend(reply.events);
    }
    events.retain(|event| revision(event) <= last);
    Ok(events)
}

async fn leases(client: &mut Client) -> Result<String, Status> {
    let list = client.lease.lease_leases(pb::LeaseLeasesRequest {}).await?;
    let mut details = Vec::new();
    for lease in list.into_inner().leases {
        let request = pb::LeaseTimeToLiveRequest {
            id: lease.id,
            keys: true,
        };
        let reply = client.lease.lease_time_to_live(request).await?.into_inner();
        details.push((lease.id, reply.granted_ttl, reply.keys));
    }
    Ok(format!("{details:?}"))
}

/// Compares responses with the expected ones. Each response must either match or be the error for
/// damaged data. If the process has `ended`, a lost connection is accepted, too. Returns the number
/// of errors.
///
/// # Errors
/// With the first response that is wrong.
pub fn compare(found: &Answers, right: &Answers, ended: bool) -> Result<usize, String> {
    let mut errors = 0;
    for (query, answer) in found {
        match (answer, &right[query]) {
            (Ok(actual), Ok(right)) if actual == right => {}
            (Ok(actual), right) => {
                return Err(format!("{query}: got {}", difference(actual, right)));
            }
            (Err(status), _) => {
                let gone = ended && matches!(status.code(), Code::Unavailable | Code::Unknown);
                if status.message() != DAMAGED && !gone {
                    return Err(format!("{query}: {status}"));
                }
                errors += 1;
            }
        }
    }
    Ok(errors)
}

/// Shows the first position where two texts differ.
fn difference(actual: &str, expected: &Result<String, Status>) -> String {
    let expected = expected.as_deref().unwrap_or("an error");
    let pairs = actual.char_indices().zip(expected.chars());
    let same = |pair: &((usize, char), char)| pair.0.1 == pair.1;
    let at = pairs.take_while(same).last().map_or(0, |(left, _)| left.0);
    let piece = |text: &str| {
        text.chars()
            .skip(at.saturating_sub(80))
            .take(200)
            .collect::<String>()
    };
    format!(
        "...{}..., expected ...{}...",
        piece(actual),
        piece(expected)
    )
}
