//! The asynchronous side of a watch stream: receives requests, returns responses, and sends
//! periodic progress notifications.
//!
//! A stream doesn't have its own task. The connection polls the stream when it can send a response,
//! and each poll also handles requests. So a client that doesn't read its responses can't make the
//! server work or allocate memory for it.

use super::{
    delivery::{CreateRequest, SessionKey},
    hub::Hub,
    permission::Permission,
    registry::{Form, Selector},
    response::{Head, Response},
    session::End,
    timing::Burst,
};
use crate::{
    actor::Actor,
    audit::describe_watch,
    error::ApiError,
    memory::{MemoryReservation, Use},
};
use futures_util::Stream;
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use sternpost_metrics::AdmissionEvent;
use sternpost_proto::etcdserverpb as pb;
use sternpost_storage::{ReadView, failpoint};
use tokio::time::{Instant, Sleep, sleep_until};
use tonic::Code;

use pb::{watch_create_request::FilterType, watch_request::RequestUnion};

/// A batch of responses ends at this size. The stream checks for a new request after each batch, so
/// that requests don't starve.
const BATCH_BYTES_MAX: usize = 32 << 10;

/// The maximum number of requests handled in one poll. The limit keeps a stream from delaying other
/// connections.
const REQUESTS_PER_POLL: u32 = 64;

/// Responses that are sent together.
pub struct Batch {
    /// The header fields that don't depend on the watch.
    pub head: Head,
    /// At least one response.
    pub responses: Vec<Response>,
}

/// Why a stream ended.
#[derive(Debug)]
pub enum Ended<E> {
    /// The server ended it.
    Server(End),
    /// Reading a request failed.
    Requests(E),
}

/// A watch stream and the client's requests for it.
pub struct WatchStream<R> {
    hub: Arc<Hub>,
    actor: Actor,
    key: SessionKey,
    /// `None` after the client has closed its side.
    requests: Option<R>,
    /// Whether a batch was taken since the last check for a request.
    is_requests_turn: bool,
    burst: Burst,
    ticker: Ticker,
    finished: bool,
    /// The memory of the stream's watches, charged to the connection.
    charge: MemoryReservation,
    /// Shows the watchdog the last batch, until the connection asks for the next.
    unsent: MemoryReservation,
}

impl<R> WatchStream<R> {
    /// Opens a stream. Watches with `progress_notify` are notified about once per
    /// `progress_interval`.
    pub fn open(
        hub: Arc<Hub>,
        actor: Actor,
        requests: R,
        require_leader: bool,
        progress_interval: Duration,
    ) -> Self {
        let key = hub.with(|delivery| delivery.open(require_leader, actor.account()));
        let ticker = Ticker::new(progress_interval);
        Self {
            charge: actor.account().charge(Use::Standing, 0),
            unsent: actor.account().charge(Use::Pinned, 0),
            hub,
            actor,
            key,
            requests: Some(requests),
            is_requests_turn: false,
            burst: Burst::default(),
            ticker,
            finished: false,
        }
    }

    fn handle(&mut self, request: pb::WatchRequest) {
        let view = self.hub.node().reads().view();
        let (revision, key) = (view.revision(), self.key);
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                let permission = if self.charge.account.refuses_more(Use::Standing) {
                    AdmissionEvent::MemoryRefused.count();
                    Err(ApiError::RequestTooManyRequests)
                } else {
                    Permission::authorize(&self.actor, &view, &create.key, &create.range_end)
                };
                let refusal = permission.as_ref().err().copied();
                let request = parse(&create, &view);
                let created = self
                    .hub
                    .with(|delivery| delivery.create(key, permission, request, revision));
                if created && create.progress_notify {
                    self.ticker.start();
                }
                let code = if created {
                    Code::Ok
                } else {
                    refusal.map_or(Code::InvalidArgument, ApiError::code)
                };
                self.actor.audit(|| describe_watch(&create), code);
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                self.hub
                    .with(|delivery| delivery.cancel(key, cancel.watch_id, revision));
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.hub.with(|delivery| delivery.progress(key, revision))
            }
            // A request of an unknown kind.
            None => return,
        }
        let (watches, bytes) = self.hub.with(|it| (it.watches(key), it.request_bytes(key)));
        self.record_watches(watches, bytes);
    }

    /// Reports the number of watches, and charges their memory.
    fn record_watches(&mut self, watches: usize, bytes: usize) {
        self.charge.set(bytes);
        if let Actor::Client(client) = &self.actor
            && let Some(meter) = &client.meter
        {
            meter.set_watches(watches);
        }
    }

    /// Takes a batch of responses from the stream's queue. The hub's lock and the shared metrics cost
    /// as much as encoding a response, so they are touched once per batch.
    fn take_responses(&mut self, cx: &Context<'_>) -> Result<Vec<Response>, End> {
        self.unsent.set(0);
        let (key, burst) = (self.key, &mut self.burst);
        let (responses, bytes, (watches, watch_bytes)) = self.hub.with(|delivery| {
            let (mut responses, mut bytes) = (Vec::new(), 0);
            let bytes_max = BATCH_BYTES_MAX.min(delivery.response_bytes_max(key));
            while (bytes < bytes_max || delivery.is_between_fragments(key))
                && let Some((response, events)) = delivery.poll(key, cx.waker()).transpose()?
            {
                bytes += response.encoded_bytes();
                burst.add(&response, events);
                responses.push(response);
            }
            let watches = (delivery.watches(key), delivery.request_bytes(key));
            Ok((responses, bytes, watches))
        })?;
        // The server may have cancelled watches, and sent responses take no more memory.
        if watch_bytes != self.charge.bytes() {
            self.record_watches(watches, watch_bytes);
        }
        self.unsent.set(bytes);
        Ok(responses)
    }

    /// Returns the next batch, unless the queue is empty.
    fn poll_batch<E>(&mut self, cx: &Context<'_>) -> Option<Result<Batch, Ended<E>>> {
        let responses = match self.take_responses(cx) {
            Ok(responses) => responses,
            Err(end) => {
                self.finished = true;
                return Some(Err(Ended::Server(end)));
            }
        };
        self.is_requests_turn = !responses.is_empty();
        if responses.is_empty() {
            self.burst.finish(&self.hub.metrics().watch);
            return None;
        }
        failpoint!("beforeSendWatchResponse");
        let node = self.hub.node();
        let head = Head {
            cluster_id: node.identity().cluster_id,
            member_id: node.identity().member_id,
            raft_term: node.term(),
        };
        Some(Ok(Batch { head, responses }))
    }
}

impl<R, E> WatchStream<R>
where
    R: Stream<Item = Result<pb::WatchRequest, E>> + Unpin,
{
    /// Handles the next request. Returns false if there is none, or if the queue is too full to
    /// respond.
    fn poll_request(&mut self, cx: &mut Context<'_>) -> Result<bool, Ended<E>> {
        self.is_requests_turn = false;
        let Some(requests) = &mut self.requests else {
            return Ok(false);
        };
        if !self.hub.with(|delivery| delivery.has_capacity(self.key)) {
            return Ok(false);
        }
        match Pin::new(requests).poll_next(cx) {
            Poll::Pending => Ok(false),
            Poll::Ready(Some(Ok(request))) => {
                self.handle(request);
                Ok(true)
            }
            // The client has closed its side. Its watches continue.
            Poll::Ready(None) => {
                self.requests = None;
                Ok(false)
            }
            Poll::Ready(Some(Err(error))) => {
                self.finished = true;
                Err(Ended::Requests(error))
            }
        }
    }
}

impl<R, E> Stream for WatchStream<R>
where
    R: Stream<Item = Result<pb::WatchRequest, E>> + Unpin,
{
    type Item = Result<Batch, Ended<E>>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.finished {
            return Poll::Ready(None);
        }
        if this.ticker.poll(cx) {
            let key = this.key;
            this.hub.with(|delivery| delivery.tick(key));
        }
        for _ in 0..REQUESTS_PER_POLL {
            if !this.is_requests_turn
                && let Some(batch) = this.poll_batch(cx)
            {
                return Poll::Ready(Some(batch));
            }
            match this.poll_request(cx) {
                Ok(true) => {}
                Ok(false) => {
                    return this
                        .poll_batch(cx)
                        .map_or(Poll::Pending, |batch| Poll::Ready(Some(batch)));
                }
                Err(ended) => return Poll::Ready(Some(Err(ended))),
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<R> Drop for WatchStream<R> {
    fn drop(&mut self) {
        self.hub.with(|delivery| delivery.close(self.key));
    }
}

fn parse(create: &pb::WatchCreateRequest, view: &ReadView) -> CreateRequest {
    let drops = |filter: FilterType| create.filters.contains(&filter.into());
    CreateRequest {
        selector: Selector::parse(&create.key, &create.range_end),
        start_revision: create.start_revision,
        watch_id: create.watch_id,
        form: Form {
            prev_kv: create.prev_kv,
            skip_puts: drops(FilterType::Noput),
            skip_deletes: drops(FilterType::Nodelete),
            fragment: create.fragment,
        },
        progress_notify: create.progress_notify,
        lost_until: view.after_lost_history(create.start_revision),
    }
}

/// Ticks once per interval, counted from the opening of the stream. The timer is only created when
/// a watch requests progress notifications.
struct Ticker {
    next: Instant,
    interval: Duration,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Ticker {
    fn new(interval: Duration) -> Self {
        Self {
            next: Instant::now() + interval,
            interval,
            timer: None,
        }
    }

    fn start(&mut self) {
        if self.timer.is_none() {
            self.skip_missed();
            self.timer = Some(Box::pin(sleep_until(self.next)));
        }
    }

    /// Whether there was a tick since the last call.
    fn poll(&mut self, cx: &mut Context<'_>) -> bool {
        let mut ticked = false;
        while let Some(timer) = &mut self.timer
            && timer.as_mut().poll(cx).is_ready()
        {
            ticked = true;
            self.next += self.interval;
            self.skip_missed();
            if let Some(timer) = &mut self.timer {
                timer.as_mut().reset(self.next);
            }
        }
        ticked
    }

    /// Skips the missed ticks, so that the next tick lies in the future.
    fn skip_missed(&mut self) {
        let late = Instant::now().saturating_duration_since(self.next);
        if !late.is_zero() {
            let missed = late.as_nanos().div_ceil(self.interval.as_nanos().max(1));
            self.next += self.interval * u32::try_from(missed).unwrap_or(u32::MAX);
        }
    }
}
