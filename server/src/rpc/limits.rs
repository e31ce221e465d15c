//! What ends a call from outside, and what makes a stream wait.

use crate::error::ApiError;
use futures_util::{FutureExt as _, task::AtomicWaker};
use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    task::{Context, Poll},
};
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

type Cancelled = Pin<Box<WaitForCancellationFutureOwned>>;

/// Events that end a call.
pub struct CallLimits {
    deadline: Option<Pin<Box<Sleep>>>,
    stopping: Option<Cancelled>,
    shedding: Option<Cancelled>,
    leader_loss: Option<Cancelled>,
}

impl CallLimits {
    /// `stopping` and `shedding` are for calls that could otherwise run forever, and `leader_loss` for
    /// streams whose client requires a leader.
    pub fn new(
        deadline: Option<Instant>,
        stopping: Option<CancellationToken>,
        shedding: Option<CancellationToken>,
        leader_loss: Option<CancellationToken>,
    ) -> Self {
        let cancelled = |token: CancellationToken| Box::pin(token.cancelled_owned());
        Self {
            deadline: deadline.map(|at| Box::pin(sleep_until(at))),
            stopping: stopping.map(cancelled),
            shedding: shedding.map(cancelled),
            leader_loss: leader_loss.map(cancelled),
        }
    }

    /// Returns the final status once the deadline passes, the server stops or the leader is lost.
    pub fn poll_abort(&mut self, cx: &mut Context<'_>) -> Poll<ApiError> {
        fn has_happened(event: &mut Option<impl Future + Unpin>, cx: &mut Context<'_>) -> bool {
            event
                .as_mut()
                .is_some_and(|it| it.poll_unpin(cx).is_ready())
        }
        if has_happened(&mut self.deadline, cx) {
            Poll::Ready(ApiError::ContextDeadlineExceeded)
        } else if has_happened(&mut self.stopping, cx) || has_happened(&mut self.shedding, cx) {
            Poll::Ready(ApiError::Stopped)
        } else if has_happened(&mut self.leader_loss, cx) {
            Poll::Ready(ApiError::NoLeader)
        } else {
            Poll::Pending
        }
    }
}

/// Counts the buffers of a stream that the HTTP library hasn't sent yet.
#[derive(Default)]
pub struct UnsentBuffers {
    count: AtomicUsize,
    stream: AtomicWaker,
}

/// One buffer in [`UnsentBuffers`].
pub struct UnsentBuffer(Arc<UnsentBuffers>);

impl UnsentBuffers {
    /// Counts a buffer until the result is dropped.
    pub fn add(self: &Arc<Self>) -> UnsentBuffer {
        self.count.fetch_add(1, SeqCst);
        UnsentBuffer(self.clone())
    }

    /// Ready when all buffers are sent.
    pub fn poll_sent(&self, cx: &Context<'_>) -> Poll<()> {
        self.stream.register(cx.waker());
        match self.count.load(SeqCst) {
            0 => Poll::Ready(()),
            _ => Poll::Pending,
        }
    }
}

impl Drop for UnsentBuffer {
    fn drop(&mut self) {
        if self.0.count.fetch_sub(1, SeqCst) == 1 {
            self.0.stream.wake();
        }
    }
}
