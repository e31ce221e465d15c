//! HTTP bodies of gRPC calls: they count messages and bytes, enforce size limits, and end streams
//! at their deadline, at shutdown, or when the leader is lost.

use super::{call::CallRecorder, framed::Framed, frames::Frames};
use crate::{
    error::{ApiError, message_too_large},
    memory::MemoryReservation,
};
use axum::BoxError;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body::{Body, Frame, SizeHint};
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use sternpost_metrics::Method;
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::{Code, Status};

/// The body of a request.
pub struct RequestBody<B> {
    body: B,
    frames: Frames,
    method: Arc<Method>,
    message_max: usize,
    failed: bool,
    /// Memory reserved for an incomplete message.
    reservation: MemoryReservation,
    /// Bytes received so far, if the call waits for the whole body.
    buffered: Option<usize>,
}

impl<B> RequestBody<B> {
    /// Counts the messages of `method` and rejects any message larger than `message_max` bytes.
    /// `reservation` accounts for the memory of incomplete messages.
    pub fn new(
        body: B,
        method: Arc<Method>,
        message_max: usize,
        reservation: MemoryReservation,
    ) -> Self {
        Self {
            body,
            frames: Frames::default(),
            method,
            message_max,
            failed: false,
            reservation,
            buffered: None,
        }
    }

    /// Declares that the call buffers its whole body. All received bytes then count as reserved
    /// memory.
    pub fn buffered(mut self) -> Self {
        self.buffered = Some(0);
        self
    }

    /// Reserves memory for the received bytes. A body that arrives in one piece needs no
    /// reservation. This is the usual case.
    fn reserve(&mut self, received: usize, is_last: bool) {
        let kept = match &mut self.buffered {
            Some(_) if is_last => return,
            Some(buffered) => {
                *buffered += received;
                *buffered
            }
            None => self.frames.unfinished(),
        };
        self.reservation.set(kept);
        self.reservation.moved(received);
    }
}

impl<B> Body for RequestBody<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<BoxError>,
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if self.failed {
            return Poll::Ready(None);
        }
        let frame = match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
            Some(Ok(frame)) => frame,
            other => return Poll::Ready(other.map(|frame| frame.map_err(Into::into))),
        };
        if let Some(data) = frame.data_ref() {
            let seen = self.frames.read(data);
            self.method.received.inc_by(seen.messages);
            self.method.received_bytes.inc_by(seen.bytes);
            if seen.largest > self.message_max {
                self.failed = true;
                let refusal = message_too_large(seen.largest, self.message_max);
                return Poll::Ready(Some(Err(refusal.into())));
            }
            let (received, is_last) = (data.len(), self.body.is_end_stream());
            self.reserve(received, is_last);
            if self.reservation.is_over_limit() {
                self.failed = true;
                let refusal = Status::from(ApiError::RequestTooManyRequests);
                return Poll::Ready(Some(Err(refusal.into())));
            }
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.failed || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The body of a response.
pub enum ResponseBody {
    /// A plain HTTP response.
    Page(axum::body::Body),
    /// The response of a streaming call.
    Call(CallBody),
    /// A single message, followed by the status OK.
    Framed(Framed),
    /// The response is complete.
    Nothing,
}

impl ResponseBody {
    fn next(&mut self) -> Option<Frame<Bytes>> {
        let Self::Framed(answer) = self else {
            return None;
        };
        Some(match answer.next() {
            Some(piece) => Frame::data(piece),
            None => {
                *self = Self::Nothing;
                let ok = HeaderValue::from_static("0");
                Frame::trailers(HeaderMap::from_iter([(GRPC_STATUS, ok)]))
            }
        })
    }
}

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// The body of a streaming response. Records the status of the call when the stream ends.
pub struct CallBody {
    body: axum::body::Body,
    frames: Frames,
    recorder: CallRecorder,
    deadline: Option<Pin<Box<Sleep>>>,
    stopping: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    leader_loss: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    ended: bool,
    _charge: MemoryReservation,
}

/// Events that end a stream from outside.
pub struct StreamLimits<'a> {
    /// The client's deadline.
    pub deadline: Option<Instant>,
    /// Cancelled at shutdown; ends the streams that would otherwise run forever.
    pub stopping: &'a CancellationToken,
    /// Cancelled when the leader is lost, if the client requires a leader.
    pub leader_loss: Option<CancellationToken>,
    /// The memory reserved until the call ends.
    pub charge: MemoryReservation,
}

impl CallBody {
    /// The body for a stream of encoded messages.
    pub fn new(body: axum::body::Body, recorder: CallRecorder, limits: StreamLimits<'_>) -> Self {
        let method = recorder.method();
        let deadline = limits
            .deadline
            .filter(|_| method.streams)
            .map(|at| Box::pin(sleep_until(at)));
        let stopping = method
            .is_endless
            .then(|| Box::pin(limits.stopping.clone().cancelled_owned()));
        let leader_loss = limits
            .leader_loss
            .map(|leader_loss| Box::pin(leader_loss.cancelled_owned()));
        Self {
            body,
            frames: Frames::default(),
            recorder,
            deadline,
            stopping,
            leader_loss,
            ended: false,
            _charge: limits.charge,
        }
    }

    fn end(&mut self, code: Code) {
        self.ended = true;
        self.recorder.finish(code);
    }

    /// Returns the final status once the deadline passes, the server stops or the leader is lost.
    fn poll_abort(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        if self
            .deadline
            .as_mut()
            .is_some_and(|deadline| deadline.as_mut().poll(cx).is_ready())
        {
            return Poll::Ready(ApiError::ContextDeadlineExceeded.into());
        }
        if self
            .stopping
            .as_mut()
            .is_some_and(|stopping| stopping.as_mut().poll(cx).is_ready())
        {
            return Poll::Ready(ApiError::Stopped.into());
        }
        if self
            .leader_loss
            .as_mut()
            .is_some_and(|leader_loss| leader_loss.as_mut().poll(cx).is_ready())
        {
            return Poll::Ready(ApiError::NoLeader.into());
        }
        Poll::Pending
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if polled.is_pending() {
            let status = ready!(self.poll_abort(cx));
            self.end(status.code());
            let mut trailers = HeaderMap::new();
            // Fails only if the text isn't valid in a header.
            let _ = status.add_header(&mut trailers);
            return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
        }
        let frame = ready!(polled);
        match &frame {
            Some(Ok(frame)) => {
                if let Some(data) = frame.data_ref() {
                    let seen = self.frames.read(data);
                    self.recorder.method().sent.inc_by(seen.messages);
                    self.recorder.record_sent(seen.bytes);
                } else if let Some(trailers) = frame.trailers_ref() {
                    self.end(status_in(trailers));
                }
            }
            Some(Err(_)) => self.end(Code::Unknown),
            None => self.end(Code::Ok),
        }
        Poll::Ready(frame)
    }
}

fn status_in(headers: &HeaderMap) -> Code {
    headers
        .get(GRPC_STATUS)
        .map_or(Code::Ok, |status| Code::from_bytes(status.as_bytes()))
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        match &mut *self {
            Self::Page(body) => Pin::new(body).poll_frame(cx),
            Self::Call(call) => call.poll(cx),
            Self::Framed(_) | Self::Nothing => Poll::Ready(self.next().map(Ok)),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Page(body) => body.is_end_stream(),
            Self::Call(call) => call.ended,
            Self::Framed(_) => false,
            Self::Nothing => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Page(body) => body.size_hint(),
            // With an exact size, the response would get `content-length`, which gRPC doesn't use.
            Self::Call(_) | Self::Framed(_) | Self::Nothing => SizeHint::default(),
        }
    }
}
