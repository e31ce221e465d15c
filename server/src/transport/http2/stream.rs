//! The response on an HTTP/2 stream.
//!
//! A response is read only as fast as the client's flow control window allows, so its memory stays
//! charged to the connection until then. If the client resets the stream, the response is dropped,
//! which cancels the call.

use crate::rpc::{ResponseBody, ResponseFuture};
use axum::BoxError;
use bytes::Bytes;
use h2::{Reason, SendStream, server::SendResponse};
use http::{Response, header::CONTENT_LENGTH};
use http_body::Body;
use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
};

/// Waits for a response and sends it.
pub async fn respond(
    mut response: ResponseFuture,
    mut reply: SendResponse<Bytes>,
) -> Result<(), BoxError> {
    let head = poll_fn(|cx| match response.as_mut().poll(cx) {
        Poll::Ready(response) => Poll::Ready(send_head(response, &mut reply)),
        Poll::Pending => reply.poll_reset(cx).map(as_error),
    });
    let Some(mut outgoing) = head.await? else {
        return Ok(());
    };
    drop(response);
    let sent = poll_fn(|cx| outgoing.poll_send(cx)).await;
    sent.inspect_err(|_| reply.send_reset(Reason::INTERNAL_ERROR))
}

/// Sends the status and the headers. Returns the body, if there is one.
fn send_head(
    response: Response<ResponseBody>,
    reply: &mut SendResponse<Bytes>,
) -> Result<Option<OutgoingBody>, BoxError> {
    let (mut head, body) = response.into_parts();
    let is_empty = body.is_end_stream();
    if !is_empty && let Some(length) = body.size_hint().exact() {
        head.headers.entry(CONTENT_LENGTH).or_insert(length.into());
    }
    let stream = reply.send_response(Response::from_parts(head, ()), is_empty)?;
    Ok((!is_empty).then_some(OutgoingBody {
        body,
        stream,
        data: None,
    }))
}

/// A response body that is being sent.
struct OutgoingBody {
    body: ResponseBody,
    stream: SendStream<Bytes>,
    /// Data of `body` that waits for the client's window.
    data: Option<Bytes>,
}

impl OutgoingBody {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        match self.poll_frames(cx) {
            Poll::Pending => self.stream.poll_reset(cx).map(as_error),
            ended => ended,
        }
    }

    fn poll_frames(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        loop {
            if self.data.as_ref().is_some_and(|data| !data.is_empty()) {
                ready!(self.poll_window(cx))?;
            }
            if let Some(data) = self.data.take() {
                let is_last = self.body.is_end_stream();
                // Clients that use h2 tolerate only a few empty frames on a connection.
                if is_last || !data.is_empty() {
                    self.stream.send_data(data, is_last)?;
                }
                if is_last {
                    return Poll::Ready(Ok(()));
                }
            }
            let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)?) else {
                return Poll::Ready(Ok(self.stream.send_data(Bytes::new(), true)?));
            };
            match frame.into_trailers() {
                Ok(trailers) => return Poll::Ready(Ok(self.stream.send_trailers(trailers)?)),
                Err(frame) => self.data = frame.into_data().ok(),
            }
        }
    }

    /// Ready when the client's window has space beyond the data that h2 already holds. An idle stream
    /// must not call this, because it would take space that other streams need.
    fn poll_window(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        self.stream.reserve_capacity(1);
        while self.stream.capacity() == 0 {
            ready!(self.stream.poll_capacity(cx)?).ok_or(Reason::STREAM_CLOSED)?;
        }
        Poll::Ready(Ok(()))
    }
}

/// Converts the reset of a stream to an error.
fn as_error<T>(reset: Result<Reason, h2::Error>) -> Result<T, BoxError> {
    Err(h2::Error::from(reset?).into())
}
