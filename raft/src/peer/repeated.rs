//! Calls that are repeated on one stream, such as heartbeats. A new call for each would cost twice
//! as much, for its headers and its task.
//!
//! An earlier release answers such a call only after the caller has ended its stream. So a stream is
//! kept only after a response has said that the member accepts further requests.

use super::{
    caller::Caller,
    transport::{Incoming, PeerError},
};
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming, metadata::MetadataValue};

/// The metadata key of a response whose call accepts further requests.
const REPEATS: &str = "sternpost-repeats";

/// After a longer pause, the member may have returned with an earlier release.
const ACCEPTED_FOR: Duration = Duration::from_millis(250);

/// The caller's side. The requests must be harmless if they arrive twice.
pub(super) struct Repeated<Q, A>(Mutex<State<Q, A>>);

enum State<Q, A> {
    /// The last call failed or was cancelled, or the member takes one request per call.
    Single,
    /// The member has accepted further requests at this time.
    Accepted(Instant),
    Open(mpsc::Sender<Q>, Incoming<'static, A>),
}

impl<Q, A> Default for Repeated<Q, A> {
    fn default() -> Self {
        Self(Mutex::new(State::Single))
    }
}

impl<Q: Clone, A> Repeated<Q, A> {
    /// Sends a request on the kept stream, or else on the call that `open` makes. `open` also
    /// returns whether that call accepts further requests.
    pub(super) async fn call<F>(
        &self,
        request: Q,
        open: impl FnOnce(ReceiverStream<Q>) -> F,
    ) -> Result<A, PeerError>
    where
        F: Future<Output = Result<(Incoming<'static, A>, bool), PeerError>>,
    {
        let state = std::mem::replace(&mut *self.0.lock(), State::Single);
        let is_kept = matches!(state, State::Accepted(at) if at.elapsed() < ACCEPTED_FOR);
        // The stream may have broken while it was idle, so its failure says nothing about the member.
        if let State::Open(requests, mut answers) = state
            && requests.try_send(request.clone()).is_ok()
            && let Some(Ok(answer)) = answers.next().await
        {
            *self.0.lock() = State::Open(requests, answers);
            return Ok(answer);
        }
        let (requests, sent) = mpsc::channel(1);
        let _ = requests.try_send(request);
        let requests = is_kept.then_some(requests);
        let (mut answers, repeats) = open(ReceiverStream::new(sent)).await?;
        let missing = || PeerError::Broken("the call ended without an answer".into());
        let answer = answers.next().await.ok_or_else(missing)??;
        let state = match requests {
            Some(requests) => State::Open(requests, answers),
            None => {
                // Dropping the call before its end would reset the stream.
                answers.next().await.transpose()?;
                if repeats {
                    State::Accepted(Instant::now())
                } else {
                    State::Single
                }
            }
        };
        *self.0.lock() = state;
        Ok(answer)
    }
}

/// Whether a call accepts further requests.
pub(super) fn repeats<T>(response: &Response<T>) -> bool {
    response.metadata().contains_key(REPEATS)
}

/// The called side: answers each request in turn. A refusal of the first one fails the call at once.
pub(super) async fn serve<Q, A, F>(
    call: Request<Streaming<Q>>,
    answer: impl Fn(Caller, Q) -> F + Send + Sync + 'static,
) -> Result<Response<BoxStream<'static, Result<A, Status>>>, Status>
where
    Q: Send + 'static,
    A: Send + 'static,
    F: Future<Output = Result<A, PeerError>> + Send + 'static,
{
    let caller = Caller::read(call.metadata())?;
    let mut answers = call
        .into_inner()
        .then(move |request| {
            let answer = request.map(|request| answer(caller, request));
            async move { Ok(answer?.await?) }
        })
        .boxed();
    let first: Option<A> = answers.next().await.transpose()?;
    let mut response = Response::new(stream::iter(first.map(Ok)).chain(answers).boxed());
    let metadata = response.metadata_mut();
    metadata.insert(REPEATS, MetadataValue::from_static("true"));
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::cell::Cell;

    /// A member that answers each number with itself.
    #[derive(Default)]
    struct Member {
        repeated: Repeated<u32, u32>,
        is_old: Cell<bool>,
        calls: Cell<u32>,
    }

    /// The request at which a stream breaks, unless it is its first.
    const BREAKING: u32 = 100;

    impl Member {
        /// `None` if the call would wait forever.
        fn call(&self, number: u32) -> Option<u32> {
            let open = async |requests: ReceiverStream<u32>| {
                self.calls.set(self.calls.get() + 1);
                if self.is_old.get() {
                    let all: Vec<_> = requests.map(Ok).collect().await;
                    return Ok((stream::iter(all).boxed(), false));
                }
                let answers = requests.enumerate().map(|request| match request {
                    (1.., BREAKING) => Err(PeerError::TimedOut),
                    (_, number) => Ok(number),
                });
                Ok((answers.boxed(), true))
            };
            let answer = self.repeated.call(number, open).now_or_never();
            answer.map(Result::unwrap)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_is_kept_only_for_a_member_that_accepts_it() {
        for (is_old, calls) in [(true, 10), (false, 2)] {
            let member = Member::default();
            member.is_old.set(is_old);
            (0..10).for_each(|number| assert_eq!(member.call(number), Some(number)));
            assert_eq!(member.calls.get(), calls);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_that_returns_with_an_earlier_release_is_reached() {
        let member = Member::default();
        (0..3).for_each(|number| assert_eq!(member.call(number), Some(number)));
        member.is_old.set(true);
        assert_eq!(member.call(BREAKING), Some(BREAKING));

        let member = Member::default();
        member.call(0);
        member.is_old.set(true);
        tokio::time::advance(ACCEPTED_FOR).await;
        assert_eq!(member.call(1), Some(1));
    }
}
