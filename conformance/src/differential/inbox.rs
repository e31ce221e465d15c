//! A watch stream for differential tests.
//!
//! A background task reads the stream and separates control responses (a watch was created or
//! canceled), progress responses and the events of each watch. The task also checks the guarantees
//! that etcd documents for every stream.

use crate::client::Client;
use crate::history::event::revision as revision_of;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;
use sternpost_proto::mvccpb::Event;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::UnboundedReceiverStream;

use pb::watch_request::RequestUnion;

/// How long to wait for a response.
const LIMIT: Duration = Duration::from_secs(15);
/// Interval at which a progress request is repeated, because the server may ignore the request.
const RETRY_INTERVAL: Duration = Duration::from_millis(120);

/// An open watch stream. Dropping it closes the stream.
pub struct WatchStream {
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    /// Responses received so far.
    pub inbox: Arc<Inbox>,
    reader: JoinHandle<()>,
}

impl WatchStream {
    /// Opens a stream. The Watch RPC is started in the background task. Awaiting it here could
    /// block forever, because a server may send no response headers until it has a first response.
    #[must_use]
    pub fn open(client: &Client) -> Self {
        // Unbounded, because a test queues only a few requests.
        let (requests, receiver) = mpsc::unbounded_channel();
        let client = client.clone();
        let inbox = Arc::new(Inbox::default());
        let reader = tokio::spawn(read(client, receiver, Arc::clone(&inbox)));
        Self {
            requests,
            inbox,
            reader,
        }
    }

    /// Sends a request.
    pub fn send(&self, request: RequestUnion) {
        let request = pb::WatchRequest {
            request_union: Some(request),
        };
        // If the stream has ended, the caller notices that no response arrives.
        let _ = self.requests.send(request);
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

/// Responses of a stream that the test has not consumed yet.
#[derive(Default)]
pub struct Inbox {
    state: Mutex<InboxState>,
    arrived: Notify,
}

#[derive(Default)]
struct InboxState {
    controls: VecDeque<pb::WatchResponse>,
    progress: VecDeque<pb::WatchResponse>,
    events: BTreeMap<i64, Vec<Event>>,
    alive: BTreeSet<i64>,
    /// The last revision sent to each watch, and whether the next response may carry more events of
    /// that revision.
    last: BTreeMap<i64, (i64, bool)>,
    violations: Vec<String>,
    ended: Option<tonic::Status>,
}

impl Inbox {
    /// Returns the next response that is neither an event nor progress.
    ///
    /// # Errors
    /// When no response arrives before the limit, or the stream has ended.
    pub async fn control(&self) -> Result<pb::WatchResponse, tonic::Status> {
        self.wait("a watch response", |state| state.controls.pop_front())
            .await
    }

    /// Returns the first progress response at `revision` or later. Until that response arrives,
    /// calls `ask` repeatedly to send a progress request.
    ///
    /// # Errors
    /// When no response arrives before the limit, or the stream has ended.
    pub async fn progress(
        &self,
        revision: i64,
        ask: impl Fn(),
    ) -> Result<pb::WatchResponse, tonic::Status> {
        let deadline = Instant::now() + LIMIT;
        loop {
            ask();
            let again = Instant::now() + RETRY_INTERVAL;
            let found = self.wait_until(again, "progress", |state| {
                let reply = state.progress.pop_front()?;
                let at = reply.header.as_ref().map_or(0, |header| header.revision);
                (at >= revision).then_some(reply)
            });
            match found.await {
                Err(status) if Instant::now() > deadline => return Err(status),
                Err(_) => {}
                found => return found,
            }
        }
    }

    /// Returns the events of a watch as soon as there are `count` of them. On a timeout, returns
    /// the events received so far.
    pub async fn events(&self, watch_id: i64, count: usize) -> Vec<Event> {
        let enough = |state: &mut InboxState| {
            let there = state.events.get(&watch_id).map_or(0, Vec::len);
            (there >= count).then(|| state.events.remove(&watch_id).unwrap_or_default())
        };
        self.take(watch_id, enough).await
    }

    /// Returns the events of a watch as soon as they reach `revision`. On a timeout, returns the
    /// events received so far.
    pub async fn events_up_to(&self, watch_id: i64, revision: i64) -> Vec<Event> {
        let enough = |state: &mut InboxState| {
            let last = state.events.get(&watch_id)?.last()?;
            (revision_of(last) >= revision)
                .then(|| state.events.remove(&watch_id).unwrap_or_default())
        };
        self.take(watch_id, enough).await
    }

    /// Returns the violations of guarantees that were found since the last call.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        std::mem::take(&mut self.state().violations)
    }

    async fn take(
        &self,
        watch_id: i64,
        enough: impl FnMut(&mut InboxState) -> Option<Vec<Event>>,
    ) -> Vec<Event> {
        match self.wait("events", enough).await {
            Ok(events) => events,
            Err(status) => {
                let mut state = self.state();
                state.violations.push(status.to_string());
                state.events.remove(&watch_id).unwrap_or_default()
            }
        }
    }

    async fn wait<T>(
        &self,
        what: &str,
        check: impl FnMut(&mut InboxState) -> Option<T>,
    ) -> Result<T, tonic::Status> {
        self.wait_until(Instant::now() + LIMIT, what, check).await
    }

    async fn wait_until<T>(
        &self,
        deadline: Instant,
        what: &str,
        mut check: impl FnMut(&mut InboxState) -> Option<T>,
    ) -> Result<T, tonic::Status> {
        loop {
            let arrived = self.arrived.notified();
            tokio::pin!(arrived);
            arrived.as_mut().enable();
            {
                let mut state = self.state();
                if let Some(found) = check(&mut state) {
                    return Ok(found);
                }
                if let Some(status) = &state.ended {
                    return Err(status.clone());
                }
            }
            if timeout_at(deadline, arrived).await.is_err() {
                return Err(tonic::Status::deadline_exceeded(format!(
                    "timed out waiting for {what}"
                )));
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, InboxState> {
        self.state.lock().expect("no holder panics")
    }
}

async fn read(
    mut client: Client,
    requests: mpsc::UnboundedReceiver<pb::WatchRequest>,
    inbox: Arc<Inbox>,
) {
    let requests = UnboundedReceiverStream::new(requests);
    let mut replies = match client.watch.watch(requests).await {
        Ok(replies) => replies.into_inner(),
        Err(status) => {
            inbox.state().ended = Some(status);
            inbox.arrived.notify_waiters();
            return;
        }
    };
    loop {
        match replies.message().await {
            Ok(Some(reply)) => inbox.state().sort(reply),
            Ok(None) => inbox.state().ended = Some(tonic::Status::ok("the stream ended")),
            Err(status) => inbox.state().ended = Some(status),
        }
        inbox.arrived.notify_waiters();
        if inbox.state().ended.is_some() {
            return;
        }
    }
}

impl InboxState {
    fn sort(&mut self, reply: pb::WatchResponse) {
        let id = reply.watch_id;
        if reply.created || reply.canceled {
            if reply.created && !reply.canceled {
                self.alive.insert(id);
                self.last.remove(&id);
                // Answers to repeated progress requests say nothing about the new watch.
                self.progress.clear();
            } else {
                self.alive.remove(&id);
            }
            if !reply.events.is_empty() {
                self.violations.push(format!("events inside {reply:?}"));
            }
            self.controls.push_back(reply);
        } else if reply.events.is_empty() {
            // Ignore a progress response that has a watch id. Such a response is a periodic
            // notification, not the answer to a progress request, so its arrival depends on the
            // server's clock.
            if id == -1 {
                self.progress.push_back(reply);
            }
        } else {
            self.sort_events(reply);
        }
    }

    /// Checks the guarantees for events:
    ///
    /// * only active watches receive events;
    /// * revisions ascend from one response to the next;
    /// * a revision is not split, unless the client requested fragments;
    /// * the header's revision is not older than the events.
    fn sort_events(&mut self, reply: pb::WatchResponse) {
        let id = reply.watch_id;
        if !self.alive.contains(&id) {
            self.violations
                .push(format!("events for dead watch {id}: {reply:?}"));
        }
        let first = reply.events.first().map_or(0, revision_of);
        let last = reply.events.last().map_or(0, revision_of);
        let (before, continues) = self
            .last
            .insert(id, (last, reply.fragment))
            .unwrap_or((0, false));
        if first < before || (first == before && !continues) {
            self.violations
                .push(format!("watch {id}: revision {first} after {before}"));
        }
        if reply
            .events
            .windows(2)
            .any(|two| revision_of(&two[0]) > revision_of(&two[1]))
        {
            self.violations.push(format!("out of order: {reply:?}"));
        }
        let header = reply.header.as_ref().map_or(0, |header| header.revision);
        if header < last {
            self.violations.push(format!(
                "watch {id}: header {header} older than event {last}"
            ));
        }
        self.events.entry(id).or_default().extend(reply.events);
    }
}
