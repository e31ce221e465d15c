//! Deferred acknowledgements: some responses to the leader are held back and sent with the next
//! response.
//!
//! For a single put, each follower gets two requests: the entry, and soon after it the commit
//! index. The leader does not need a prompt response to the second request, and sending one costs a
//! packet and a wake-up. Piggybacking that response on the response to the next entry avoids both
//! costs.

use crate::peer::transport::{Incoming, PeerError};
use futures_util::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use std::{collections::VecDeque, pin::Pin, sync::Arc};
use sternpost_proto::internal as pb;
use tokio::sync::Notify;

/// Records, for each unanswered request of a stream, whether its response may be deferred. openraft
/// bounds the number of requests.
#[derive(Clone, Default)]
pub(super) struct DeferrableAcks(Arc<Mutex<VecDeque<bool>>>);

impl DeferrableAcks {
    /// Adds a request.
    pub(super) fn push(&self, may_wait: bool) {
        self.0.lock().push_back(may_wait);
    }

    /// Removes the oldest request, which is being answered. Returns whether its response may wait.
    fn pop(&self) -> bool {
        self.0.lock().pop_front().unwrap_or(false)
    }
}

/// Wraps a response stream, and holds each deferrable response until the next response is ready,
/// the stream ends, or a heartbeat arrives. There is no separate timer: setting a timer costs a
/// system call and a wake-up, which would cancel out the savings of a deferral.
pub(super) fn defer_acks(
    answers: impl Stream<Item = Result<pb::AppendResponse, PeerError>> + Send + 'static,
    may_wait: DeferrableAcks,
    heartbeat: Arc<Notify>,
) -> Incoming<'static, pb::AppendResponse> {
    let answers = Box::pin(answers).peekable();
    Box::pin(stream::unfold(
        (answers, may_wait, heartbeat),
        |(mut answers, may_wait, heartbeat)| async move {
            let answer = answers.next().await?;
            if may_wait.pop() {
                let next = Pin::new(&mut answers).peek();
                tokio::select! {
                    biased;
                    _next = next => {}
                    () = heartbeat.notified() => {}
                }
            }
            Some((answer, (answers, may_wait, heartbeat)))
        },
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use tokio::sync::mpsc;

    type Sender = mpsc::UnboundedSender<Result<pb::AppendResponse, PeerError>>;

    fn held(
        flags: &[bool],
        heartbeat: &Arc<Notify>,
    ) -> (Sender, Incoming<'static, pb::AppendResponse>) {
        let may_wait = DeferrableAcks::default();
        for flag in flags {
            may_wait.push(*flag);
        }
        let (sender, receiver) = mpsc::unbounded_channel();
        let answers = tokio_stream::wrappers::UnboundedReceiverStream::new(receiver);
        (sender, defer_acks(answers, may_wait, heartbeat.clone()))
    }

    fn matched(index: u64) -> pb::AppendResponse {
        let log_id = Some(pb::LogId { term: 1, index });
        pb::AppendResponse {
            outcome: Some(pb::append_response::Outcome::Matched(pb::Matched {
                log_id,
            })),
            ..pb::AppendResponse::default()
        }
    }

    #[tokio::test]
    async fn a_deferred_response_is_sent_with_the_next_response() {
        let (sender, mut answers) = held(&[true, false], &Arc::default());
        sender.send(Ok(matched(1))).expect("it is received");
        assert!(answers.next().now_or_never().is_none());
        sender.send(Ok(matched(2))).expect("it is received");
        let first = answers.next().now_or_never();
        assert_eq!(first, Some(Some(Ok(matched(1)))));
        let second = answers.next().now_or_never();
        assert_eq!(second, Some(Some(Ok(matched(2)))));
    }

    #[tokio::test]
    async fn a_heartbeat_releases_a_deferred_response() {
        let heartbeat = Arc::default();
        let (sender, mut answers) = held(&[true], &heartbeat);
        sender.send(Ok(matched(1))).expect("it is received");
        assert!(answers.next().now_or_never().is_none());
        let mut answer = std::pin::pin!(answers.next());
        assert!(answer.as_mut().now_or_never().is_none());
        heartbeat.notify_waiters();
        assert_eq!(answer.now_or_never(), Some(Some(Ok(matched(1)))));
    }

    #[tokio::test]
    async fn urgent_and_final_responses_are_sent_at_once() {
        let (sender, mut answers) = held(&[false, true], &Arc::default());
        sender.send(Ok(matched(1))).expect("it is received");
        assert!(answers.next().now_or_never().is_some());
        sender
            .send(Err(PeerError::TimedOut))
            .expect("it is received");
        drop(sender);
        let last = answers.next().now_or_never();
        assert_eq!(last, Some(Some(Err(PeerError::TimedOut))));
        assert_eq!(answers.next().now_or_never(), Some(None));
    }
}
