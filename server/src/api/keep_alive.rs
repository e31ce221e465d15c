//! The LeaseKeepAlive stream. Renewals are answered in order, as in etcd.
//!
//! Many clients open a stream for a single renewal, so opening a stream must be cheap. A stream
//! allocates a `queue` only while a renewal has to wait.

mod queue;

use crate::{
    actor::Actor,
    error::ApiError,
    lease::Leases,
    rpc::{Reply, ReplyStream, Requests},
    services::Services,
};
use futures_util::{Stream, StreamExt as _};
use queue::RenewalQueue;
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use sternpost_proto::etcdserverpb as pb;
use tonic::Status;

type Answer = Reply<pb::LeaseKeepAliveResponse>;

/// Creates the response stream for the renewals in `requests`.
pub fn answers(
    services: Arc<Services>,
    actor: Actor,
    requests: Requests<pb::LeaseKeepAliveRequest>,
) -> ReplyStream<pb::LeaseKeepAliveResponse> {
    Box::pin(KeepAlive {
        leases: services.leases.clone(),
        actor,
        requests: Some(requests),
        waiting: None,
    })
}

/// Renews one lease. The response header is created before the renewal, so that it never reports a
/// revision that was written after the renewal.
async fn keep_alive(leases: Arc<Leases>, actor: Actor, id: i64) -> Result<Answer, Status> {
    let header = Some(leases.member.current_header());
    let ttl = leases.renew(&actor, id).await?;
    Ok(pb::LeaseKeepAliveResponse { header, id, ttl }.into())
}

struct KeepAlive {
    leases: Arc<Leases>,
    actor: Actor,
    /// `None` once they have ended.
    requests: Option<Requests<pb::LeaseKeepAliveRequest>>,
    /// The renewals from the first one on that has to wait, for example for the leader.
    waiting: Option<Box<RenewalQueue<Answer>>>,
}

impl KeepAlive {
    /// `None` if the renewal has to wait.
    fn renew_now(&self, id: i64) -> Result<Option<pb::LeaseKeepAliveResponse>, ApiError> {
        let member = &self.leases.member;
        let view = member.node.reads().view();
        let header = Some(member.header(view.revision()));
        let ttl = self.leases.renew_now(&self.actor, &view, id)?;
        Ok(ttl.map(|ttl| pb::LeaseKeepAliveResponse { header, id, ttl }))
    }

    fn poll_request(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<i64, Status>>> {
        let Some(requests) = &mut self.requests else {
            return Poll::Ready(None);
        };
        let request = ready!(requests.poll_next_unpin(cx));
        if !matches!(request, Some(Ok(_))) {
            self.requests = None;
        }
        let request = request.map(|it| it.inspect_err(|_| self.count_failure()));
        Poll::Ready(request.map(|it| Ok(it?.id)))
    }

    /// A queue that begins with the renewal of `first`.
    fn queue(&self, first: i64) -> RenewalQueue<Answer> {
        let (leases, actor) = (self.leases.clone(), self.actor.clone());
        let renew = move |id| keep_alive(leases.clone(), actor.clone(), id);
        RenewalQueue::new(first, self.leases.renewals_ahead.clone(), renew)
    }

    fn count_failure(&self) {
        let failures = &self.leases.member.metrics.network.stream_failures;
        failures
            .with_label_values(&["receive", "lease-keepalive"])
            .inc();
    }
}

impl Stream for KeepAlive {
    type Item = Result<Answer, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        loop {
            if let Some(mut waiting) = this.waiting.take() {
                // Without memory, the next renewal begins only after the queue has emptied.
                if !this.actor.account().refuses_reading_ahead() {
                    waiting.fill(|| this.poll_request(cx));
                }
                let answer = waiting.poll_answer(cx);
                if !matches!(answer, Poll::Ready(None)) {
                    this.waiting = Some(waiting);
                    return answer;
                }
            }
            let Some(id) = ready!(this.poll_request(cx)?) else {
                return Poll::Ready(None);
            };
            if let Some(answer) = this.renew_now(id)? {
                return Poll::Ready(Some(Ok(answer.into())));
            }
            this.waiting = Some(Box::new(this.queue(id)));
        }
    }
}
