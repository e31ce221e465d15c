//! The long-lived watch streams to one server.
//!
//! One watcher receives all events. Its history determines which events each of the other watchers
//! must receive. The test can therefore find missing, repeated, reordered and split events without
//! waiting for a fixed time.

use super::inbox::WatchStream;
use super::op::Delivery;
use crate::client::Client;
use crate::history::event::revision as revision_of;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use sternpost_proto::etcdserverpb as pb;
use sternpost_proto::mvccpb::{Event, KeyValue, event::EventType};

use pb::watch_create_request::FilterType;
use pb::watch_request::RequestUnion;

/// Number of long-lived streams, not counting the stream that watches all keys.
///
/// Only the last stream has watchers that start at future revisions, because etcd doesn't respond
/// to progress requests on a stream with such a watcher. The test therefore can't use progress
/// requests to wait for that stream's watchers to catch up. It doesn't need to: none of them starts
/// at a past revision, so none can lag.
pub const STREAMS: usize = 3;
/// Index of the stream for watchers that start at future revisions.
pub const FUTURE_STREAM: usize = STREAMS - 1;

/// An active watcher on a long-lived stream.
#[derive(Debug)]
struct Watcher {
    key: Bytes,
    range_end: Bytes,
    filters: Vec<i32>,
    /// The watcher has received all events below this revision.
    next: i64,
    /// The watcher's start revision, if that is the revision of the last compaction and the watcher
    /// has not received events yet.
    from_compacted: Option<i64>,
    /// The revisions whose events may lack `prev_kv`: see [`complete_prev_kv`].
    racing: Option<RangeInclusive<i64>>,
}

/// All long-lived streams to one server.
pub struct WatchStreams {
    all: WatchStream,
    streams: Vec<WatchStream>,
    watchers: BTreeMap<(usize, i64), Watcher>,
    /// All events, as received by the watcher of all keys.
    history: Vec<Event>,
    compacted: Option<i64>,
    is_etcd: bool,
}

impl WatchStreams {
    /// Opens the streams, and starts the watcher of all keys at revision 1.
    ///
    /// # Errors
    /// When the server rejects the watch.
    pub async fn open(client: &Client, is_etcd: bool) -> Result<Self, tonic::Status> {
        let all = WatchStream::open(client);
        all.create(pb::WatchCreateRequest {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            start_revision: 1,
            prev_kv: true,
            ..Default::default()
        });
        all.inbox.control().await?;
        let streams = (0..STREAMS).map(|_| WatchStream::open(client)).collect();
        Ok(Self {
            all,
            streams,
            watchers: BTreeMap::new(),
            history: Vec::new(),
            compacted: None,
            is_etcd,
        })
    }

    /// Records a compaction at `revision`.
    pub fn compacted(&mut self, revision: i64) {
        self.compacted = Some(revision);
    }

    /// Creates a watch and returns the response.
    ///
    /// # Errors
    /// When no response arrives.
    pub async fn create(
        &mut self,
        stream: usize,
        request: &pb::WatchCreateRequest,
    ) -> Result<pb::WatchResponse, tonic::Status> {
        self.streams[stream].create(request.clone());
        let reply = self.streams[stream].inbox.control().await?;
        if reply.created && !reply.canceled {
            let now = reply.header.as_ref().map_or(0, |header| header.revision);
            let key = if request.key.is_empty() {
                Bytes::from_static(b"\0")
            } else {
                request.key.clone()
            };
            let watcher = Watcher {
                key,
                range_end: request.range_end.clone(),
                filters: request.filters.clone(),
                next: match request.start_revision {
                    0 => now + 1,
                    start => start,
                },
                racing: (self.is_etcd && request.prev_kv)
                    .then(|| self.compacted.unwrap_or(0) + 1..=now),
                from_compacted: self
                    .compacted
                    .filter(|revision| *revision == request.start_revision),
            };
            self.watchers.insert((stream, reply.watch_id), watcher);
        }
        Ok(reply)
    }

    /// Cancels a watch. The server responds if the watch is active, and ignores an unknown id.
    ///
    /// # Errors
    /// When no response arrives.
    pub async fn cancel(
        &mut self,
        stream: usize,
        watch_id: i64,
    ) -> Result<Vec<pb::WatchResponse>, tonic::Status> {
        self.streams[stream].send(RequestUnion::CancelRequest(pb::WatchCancelRequest {
            watch_id,
        }));
        if self.watchers.remove(&(stream, watch_id)).is_none() {
            return Ok(Vec::new());
        }
        Ok(vec![self.streams[stream].inbox.control().await?])
    }

    /// Requests progress until there is a response at `revision`.
    ///
    /// # Errors
    /// When no such response arrives.
    pub async fn progress(
        &mut self,
        stream: usize,
        revision: i64,
    ) -> Result<Vec<pb::WatchResponse>, tonic::Status> {
        if !self.watchers.keys().any(|(of, _)| *of == stream) {
            return Ok(Vec::new());
        }
        let stream = &self.streams[stream];
        let ask = || stream.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
        Ok(vec![stream.inbox.progress(revision, ask).await?])
    }

    /// Creates watches on a new stream.
    ///
    /// # Errors
    /// When a response is missing.
    pub async fn once(
        client: &Client,
        requests: &[(pb::WatchCreateRequest, usize)],
    ) -> Result<Vec<pb::WatchResponse>, tonic::Status> {
        let stream = WatchStream::open(client);
        let mut replies = Vec::new();
        for (request, answers) in requests {
            stream.create(request.clone());
            for _ in 0..*answers {
                let reply = stream.inbox.control().await?;
                // A rejected watch gets no further responses.
                let refused = reply.created && reply.canceled;
                replies.push(reply);
                if refused {
                    break;
                }
            }
        }
        Ok(replies)
    }

    /// Waits until each watcher has received its events up to `revision`. Returns these events and
    /// a list of violated guarantees.
    pub async fn settle(&mut self, revision: i64) -> (Vec<Delivery>, Vec<String>) {
        let mut violations = Vec::new();
        self.follow_everything(revision, &mut violations).await;
        let mut deliveries = vec![];
        for (&(stream, watch_id), watcher) in &mut self.watchers {
            let expected = wanted(watcher, &self.history, revision);
            watcher.next = watcher.next.max(revision + 1);
            let least = watcher.from_compacted.take();
            let least = least.map(|revision| compacted_at(revision, &expected));
            let count = least.as_ref().unwrap_or(&expected).len();
            let inbox = &self.streams[stream].inbox;
            let mut events = inbox.events(watch_id, count).await;
            if let Some(revisions) = watcher.racing.take() {
                complete_prev_kv(&mut events, &revisions, &expected);
            }
            let mut may_be = least.iter().chain([&expected]);
            if !may_be.any(|all| same_changes(&events, all)) {
                violations.push(format!(
                    "stream {stream} watch {watch_id} of {watcher:?}: expected {:?}, received {:?}",
                    brief(&expected),
                    brief(&events)
                ));
            }
            deliveries.push(Delivery {
                stream,
                watch_id,
                events,
            });
        }
        for stream in self.streams.iter().chain([&self.all]) {
            violations.extend(stream.inbox.violations());
        }
        (deliveries, violations)
    }

    async fn follow_everything(&mut self, revision: i64, violations: &mut Vec<String>) {
        let seen = |events: &[Event]| events.last().map_or(1, revision_of);
        if seen(&self.history) >= revision {
            return;
        }
        let events = self.all.inbox.events_up_to(0, revision).await;
        if seen(&events) != revision {
            violations.push(format!(
                "the watcher of all keys ends at revision {} instead of {revision}",
                seen(&events)
            ));
        }
        self.history.extend(events);
    }
}

/// Makes up for a race in etcd, which starts a watcher before it notes that the watcher wants
/// `prev_kv` (`recvLoop` in `v3rpc/watch.go`). Past events that it sends in between lack the field.
/// It is taken from etcd's own `history` then, so Sternpost's value is still compared.
fn complete_prev_kv(events: &mut [Event], revisions: &RangeInclusive<i64>, history: &[Event]) {
    for event in events {
        if event.prev_kv.is_none() && revisions.contains(&revision_of(event)) {
            let same = history.iter().find(|other| other.kv == event.kv);
            event.prev_kv = same.and_then(|same| same.prev_kv.clone());
        }
    }
}

fn wanted(watcher: &Watcher, history: &[Event], revision: i64) -> Vec<Event> {
    let from = history.partition_point(|event| revision_of(event) < watcher.next);
    let past = history[from..].iter();
    let past = past.take_while(|event| revision_of(event) <= revision);
    past.filter(|event| matches(watcher, event))
        .cloned()
        .collect()
}

/// Returns those of `events` that a server must still deliver after a compaction at `revision`. If
/// a key changed several times in that revision, the server may keep only the last change.
fn compacted_at(revision: i64, events: &[Event]) -> Vec<Event> {
    let key = |event: &Event| event.kv.as_ref().map(|kv| kv.key.clone());
    let is_replaced = |at: usize| {
        let mut later = events[at + 1..].iter();
        revision_of(&events[at]) == revision
            && later.any(|event| revision_of(event) == revision && key(event) == key(&events[at]))
    };
    let kept = (0..events.len()).filter(|at| !is_replaced(*at));
    kept.map(|at| events[at].clone()).collect()
}

fn matches(watcher: &Watcher, event: &Event) -> bool {
    let is_delete = event.r#type == EventType::Delete as i32;
    let filter = if is_delete {
        FilterType::Nodelete
    } else {
        FilterType::Noput
    };
    let key = event.kv.as_ref().map_or(&[][..], |kv| &kv.key);
    !watcher.filters.contains(&(filter as i32))
        && match &*watcher.range_end {
            b"" => key == watcher.key,
            b"\0" => key >= &watcher.key[..],
            end => key >= &watcher.key[..] && key < end,
        }
}

/// Type, key and revision of each event, for error messages.
fn brief(events: &[Event]) -> Vec<(&'static str, Bytes, i64)> {
    let one = |event: &Event| {
        let kind = event.r#type().as_str_name();
        let kv = event.kv.as_ref();
        (
            kind,
            kv.map(|kv| kv.key.clone()).unwrap_or_default(),
            revision_of(event),
        )
    };
    events.iter().map(one).collect()
}

/// Compares events without `prev_kv`, which the watcher may not have requested.
fn same_changes(one: &[Event], other: &[Event]) -> bool {
    fn change(event: &Event) -> (i32, Option<&KeyValue>) {
        (event.r#type, event.kv.as_ref())
    }
    one.iter().map(change).eq(other.iter().map(change))
}

impl WatchStream {
    fn create(&self, request: pb::WatchCreateRequest) {
        self.send(RequestUnion::CreateRequest(request));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_events_of_the_racing_revisions_get_their_prev_kv() {
        let kv = |mod_revision| KeyValue {
            mod_revision,
            ..Default::default()
        };
        let event = |revision: i64, has_prev: bool| Event {
            r#type: EventType::Put as i32,
            kv: Some(kv(revision)),
            prev_kv: has_prev.then(|| kv(revision - 1)),
        };
        let history = [3, 4, 5].map(|revision| event(revision, true));
        let mut events = [3, 4, 5].map(|revision| event(revision, false));
        complete_prev_kv(&mut events, &(4..=4), &history);
        assert_eq!(events, [event(3, false), event(4, true), event(5, false)]);
    }
}
