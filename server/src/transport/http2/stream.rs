//! The response on an HTTP/2 stream.
//!
//! A response is read only as fast as the client's flow control window allows, so its memory stays
//! charged to the connection until then. If the client resets the stream, the response is dropped,
//! which cancels the call. h2 gets no data without a window for it, so this module sees when a client
//! stops reading, and can release the response.

use super::window_line::WindowLine;
use crate::{
    memory::ConnectionMemory,
    rpc::{ResponseBody, ResponseFuture},
};
use axum::BoxError;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use h2::{Reason, SendStream, server::SendResponse};
use http::{Response, header::CONTENT_LENGTH};
use http_body::Body;
use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

/// A stream asks for this much of the connection's window at a time, so that all streams progress.
const WINDOW_STEP_BYTES: usize = 128 << 10;

/// Waits for a response and sends it.
pub async fn respond(
    mut response: ResponseFuture,
    mut reply: SendResponse<Bytes>,
    account: ConnectionMemory,
    line: Arc<WindowLine>,
) -> Result<(), BoxError> {
    let head = poll_fn(|cx| match response.as_mut().poll(cx) {
        Poll::Ready(response) => Poll::Ready(send_head(response, &mut reply)),
        Poll::Pending => reply.poll_reset(cx).map(as_error),
    });
    let Some(mut outgoing) = head.await? else {
        return Ok(());
    };
    drop(response);
    let sent = poll_fn(|cx| outgoing.poll_send(&account, &line, cx)).await;
    // Go clients resume their watches after this code.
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
        stall: None,
    }))
}

/// A response body that is being sent.
struct OutgoingBody {
    body: ResponseBody,
    stream: SendStream<Bytes>,
    /// Data of `body` that waits for the client's window.
    data: Option<Bytes>,
    /// While `data` waits: its place in the line, and a future that completes when the watchdog ends
    /// the stream.
    stall: Option<(u64, BoxFuture<'static, ()>)>,
}

impl OutgoingBody {
    fn poll_send(
        &mut self,
        account: &ConnectionMemory,
        line: &Arc<WindowLine>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), BoxError>> {
        if let ended @ Poll::Ready(_) = self.poll_frames(line, cx) {
            return ended;
        }
        if self.data.is_some() {
            let (_, stall) = self.stall.get_or_insert_with(|| {
                let place = line.join();
                (place, Box::pin(stall(account.clone(), line.clone(), place)))
            });
            if stall.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err("the client doesn't read, and memory is short".into()));
            }
        }
        self.stream.poll_reset(cx).map(as_error)
    }

    fn poll_frames(
        &mut self,
        line: &WindowLine,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), BoxError>> {
        loop {
            while let Some(data) = &mut self.data {
                let part = data.split_to(ready!(poll_window(&mut self.stream, data.len(), cx))?);
                if let Some((place, _)) = self.stall.take() {
                    line.serve(place);
                }
                let is_last =
                    self.data.take_if(|it| it.is_empty()).is_some() && self.body.is_end_stream();
                // Clients that use h2 tolerate only a few empty frames on a connection.
                if is_last || !part.is_empty() {
                    self.stream.send_data(part, is_last)?;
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
}

/// Returns how many of `wanted` bytes fit into the client's window, once any do.
fn poll_window(
    stream: &mut SendStream<Bytes>,
    wanted: usize,
    cx: &mut Context<'_>,
) -> Poll<Result<usize, h2::Error>> {
    stream.reserve_capacity(wanted.min(WINDOW_STEP_BYTES));
    loop {
        match stream.capacity() {
            0 if wanted > 0 => ready!(stream.poll_capacity(cx)?).ok_or(Reason::STREAM_CLOSED)?,
            capacity => return Poll::Ready(Ok(capacity.min(wanted))),
        };
    }
}

async fn stall(account: ConnectionMemory, line: Arc<WindowLine>, place: u64) {
    line.until_stalled(place).await;
    account.stall().await;
}

/// Converts the reset of a stream to an error.
fn as_error<T>(reset: Result<Reason, h2::Error>) -> Result<T, BoxError> {
    Err(h2::Error::from(reset?).into())
}
