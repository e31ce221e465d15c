//! The LeaseKeepAlive stream. Renewals are answered one at a time, in order.
//!
//! Many clients open a stream for a single renewal, so opening a stream must be cheap. A stream
//! allocates buffers only for responses, and allocates a future only if a renewal has to wait.

use crate::error::ApiError;
use crate::{
    actor::Actor,
    lease::Leases,
    rpc::{Messages, Requests, put_frame},
};
use axum::BoxError;
use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue};
use http_body::{Body, Frame};
use prost::Message as _;
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use sternpost_proto::etcdserverpb as pb;
use tonic::Status;

/// Responses are batched up to this size.
const BATCH_BYTES: usize = 16 << 10;

type RenewResult = Result<pb::LeaseKeepAliveResponse, ApiError>;

/// Creates the response stream for the renewals in `requests`.
pub fn answers(leases: Arc<Leases>, actor: Actor, requests: Requests) -> axum::body::Body {
    axum::body::Body::new(KeepAlive {
        leases,
        actor,
        requests: requests.messages(),
        waiting: None,
        answers: BytesMut::new(),
        end: None,
        finished: false,
    })
}

/// Renews one lease. The response header is created before the renewal, so that it never reports a
/// revision that was written after the renewal.
async fn keep_alive(leases: &Leases, actor: &Actor, id: i64) -> RenewResult {
    let header = Some(leases.member.current_header());
    let ttl = leases.renew(actor, id).await?;
    Ok(pb::LeaseKeepAliveResponse { header, id, ttl })
}

struct KeepAlive {
    leases: Arc<Leases>,
    actor: Actor,
    requests: Messages,
    /// A renewal that has to wait, for example for the leader.
    waiting: Option<BoxFuture<'static, RenewResult>>,
    answers: BytesMut,
    /// The final status, sent after the responses.
    end: Option<Status>,
    finished: bool,
}

impl KeepAlive {
    /// Processes the requests received so far. Returns `Ready` only when the stream must end.
    fn poll_renew(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        loop {
            if let Some(waiting) = &mut self.waiting {
                let answer = ready!(waiting.as_mut().poll(cx));
                self.waiting = None;
                if let Err(status) = self.put(answer) {
                    return Poll::Ready(status);
                }
            }
            if self.answers.len() >= BATCH_BYTES {
                return Poll::Pending;
            }
            match self.requests.next() {
                Ok(Some(message)) => {
                    if let Err(status) = self.renew(message) {
                        return Poll::Ready(status);
                    }
                }
                Ok(None) => return Poll::Pending,
                Err(status) => return Poll::Ready(self.failed(status)),
            }
        }
    }

    fn renew(&mut self, message: Bytes) -> Result<(), Status> {
        let request = pb::LeaseKeepAliveRequest::decode(message)
            .map_err(|error| self.failed(Status::internal(error.to_string())))?;
        let (id, member) = (request.id, &self.leases.member);
        let view = member.node.reads().view();
        let header = Some(member.header(view.revision()));
        match self.leases.renew_now(&self.actor, &view, id) {
            Ok(Some(ttl)) => self.put(Ok(pb::LeaseKeepAliveResponse { header, id, ttl })),
            Err(error) => self.put(Err(error)),
            Ok(None) => {
                let (leases, actor) = (self.leases.clone(), self.actor.clone());
                self.waiting = Some(Box::pin(
                    async move { keep_alive(&leases, &actor, id).await },
                ));
                Ok(())
            }
        }
    }

    fn put(&mut self, answer: RenewResult) -> Result<(), Status> {
        put_frame(&answer?, &mut self.answers)
    }

    /// Waits for more requests. An error is the stream's final status.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(match ready!(self.requests.poll_more(cx)) {
            Some(Ok(())) => Ok(()),
            Some(Err(status)) => Err(self.failed(status)),
            None => Err(Status::ok("")),
        })
    }

    /// Records in the metrics that receiving a request failed. Returns `status` unchanged.
    fn failed(&self, status: Status) -> Status {
        let failures = &self.leases.member.metrics.network.stream_failures;
        failures
            .with_label_values(&["receive", "lease-keepalive"])
            .inc();
        status
    }

    fn trailers(status: &Status) -> HeaderMap {
        let mut trailers = HeaderMap::with_capacity(2);
        if status.code() == tonic::Code::Ok {
            trailers.insert("grpc-status", HeaderValue::from_static("0"));
        } else {
            // This fails only if the status message can't be encoded as a header.
            let _ = status.add_header(&mut trailers);
        }
        trailers
    }
}

impl Body for KeepAlive {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        while !this.finished && this.end.is_none() {
            if let Poll::Ready(status) = this.poll_renew(cx) {
                this.end = Some(status);
            } else if !this.answers.is_empty() {
                break;
            } else if this.waiting.is_some() {
                return Poll::Pending;
            } else if let Err(status) = ready!(this.poll_read(cx)) {
                this.end = Some(status);
            }
        }
        if !this.answers.is_empty() {
            let answers = this.answers.split().freeze();
            return Poll::Ready(Some(Ok(Frame::data(answers))));
        }
        this.finished = true;
        let end = this.end.take();
        Poll::Ready(end.map(|status| Ok(Frame::trailers(Self::trailers(&status)))))
    }

    fn is_end_stream(&self) -> bool {
        self.finished
    }
}
