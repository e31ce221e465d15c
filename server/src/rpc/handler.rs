//! Runs a handler inside a method of a generated trait. These functions are the only way to open a
//! [`Received`] request, and each of them needs the request context and authorizes the caller.

use super::{
    call::{Call, RequestContext},
    codec::{Received, Reply, decode},
    spans,
};
use crate::{actor::Actor, error::ApiError};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream::BoxStream};
use prost::Message;
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use sternpost_telemetry::traces;
use tonic::{Status, Streaming};

/// The request of a method that takes one message.
pub type Request<Q> = tonic::Request<Received<Q>>;
/// The request of a method that takes a stream.
pub type StreamRequest<Q> = tonic::Request<Streaming<Received<Q>>>;
/// The result of a method that returns one message.
pub type Response<A> = Result<tonic::Response<Reply<A>>, Status>;
/// The result of a method that returns a stream.
pub type StreamResponse<A> = Result<tonic::Response<Replies<A>>, Status>;
/// The messages that a streaming handler returns.
pub type ReplyStream<A> = BoxStream<'static, Result<Reply<A>, Status>>;

/// Serves a call with one request and one response.
pub fn unary<S, Q, A, R, F>(
    service: S,
    request: Request<Q>,
    handler: impl FnOnce(S, Actor, Q) -> F,
) -> impl Future<Output = Response<A>>
where
    Q: Message + Default,
    A: Message,
    R: Into<Reply<A>>,
    F: Future<Output = Result<R, Status>>,
{
    unary_with(decode, service, request, handler)
}

/// Like [`unary`], for a handler that gets its request from `parse` instead of the usual decoder.
pub fn unary_with<S, Q, P, A, R, F>(
    parse: impl FnOnce(Bytes) -> Result<P, Status>,
    service: S,
    request: Request<Q>,
    handler: impl FnOnce(S, Actor, P) -> F,
) -> impl Future<Output = Response<A>>
where
    A: Message,
    R: Into<Reply<A>>,
    F: Future<Output = Result<R, Status>>,
{
    let opened = open(request);
    async move {
        let (context, message) = opened?;
        context.authorize().await?;
        let reply: Reply<A> = handler(service, context.actor, parse(message)?)
            .await?
            .into();
        let bytes = reply.len();
        context.call.record_reply(bytes);
        Ok(tonic::Response::new(if context.call.is_large(bytes) {
            context.call.put_large(reply)
        } else {
            reply
        }))
    }
}

/// Serves a call with one request and a stream of responses.
pub async fn server_stream<S, Q, A, F>(
    service: S,
    request: Request<Q>,
    handler: impl FnOnce(S, Actor, Q) -> F,
) -> StreamResponse<A>
where
    Q: Message + Default,
    F: Future<Output = Result<ReplyStream<A>, Status>>,
{
    let (context, message) = open(request)?;
    context.authorize().await?;
    let replies = handler(service, context.actor, decode(message)?).await?;
    Ok(Replies::response(replies, context.call))
}

/// Serves a call with a stream in each direction.
pub async fn bidi_stream<S, Q, A>(
    service: S,
    mut request: StreamRequest<Q>,
    handler: impl FnOnce(S, Actor, Requests<Q>) -> ReplyStream<A>,
) -> StreamResponse<A> {
    let context = context(request.extensions_mut())?;
    context.authorize().await?;
    let requests = Requests {
        needs_leader: context.needs_leader,
        messages: request.into_inner(),
        call: context.call.clone(),
    };
    Ok(Replies::response(
        handler(service, context.actor, requests),
        context.call,
    ))
}

fn open<Q>(mut request: Request<Q>) -> Result<(RequestContext, Bytes), Status> {
    let context = context(request.extensions_mut())?;
    let message = request.into_inner().0;
    context.call.record_request(&message)?;
    Ok((context, message))
}

/// A request that has not passed admission has no context.
fn context(extensions: &mut http::Extensions) -> Result<RequestContext, ApiError> {
    extensions.remove().ok_or(ApiError::PermissionDenied)
}

/// The requests of a stream.
pub struct Requests<Q> {
    messages: Streaming<Received<Q>>,
    call: Arc<Call>,
    /// The client wants the stream to end when the leader is lost.
    pub needs_leader: bool,
}

impl<Q: Message + Default> Stream for Requests<Q> {
    type Item = Result<Q, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let received = ready!(self.messages.poll_next_unpin(cx)?);
        Poll::Ready(received.map(|received| {
            self.call.hold(received.0.len());
            if traces::is_enabled()
                && let Some(trace) = self.call.trace()
            {
                spans::mark(&trace, &self.call.method.path, &received.0);
            }
            decode(received.0)
        }))
    }
}

/// The responses of a stream, with a placeholder for each large one.
pub struct Replies<A> {
    replies: ReplyStream<A>,
    call: Arc<Call>,
    was_large: bool,
}

impl<A> Replies<A> {
    fn response(replies: ReplyStream<A>, call: Arc<Call>) -> tonic::Response<Self> {
        tonic::Response::new(Self {
            replies,
            call,
            was_large: false,
        })
    }
}

impl<A: Message> Stream for Replies<A> {
    type Item = Result<Reply<A>, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.was_large && this.call.has_large() {
            // Makes tonic hand over its buffer, with the placeholder at the end. No waker is needed,
            // because a body that has returned data is polled again.
            return Poll::Pending;
        }
        let Some(reply) = ready!(this.replies.as_mut().poll_next(cx)?) else {
            return Poll::Ready(None);
        };
        this.was_large = this.call.is_large(reply.len());
        Poll::Ready(Some(Ok(if this.was_large {
            this.call.put_large(reply)
        } else {
            reply
        })))
    }
}
