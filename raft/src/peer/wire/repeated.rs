//! Calls that are repeated on one stream, such as heartbeats. A new call for each would cost twice
//! as much, for its headers and its task.

use crate::peer::{
    transport::{Incoming, PeerError},
    wire::caller::Caller,
};
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// The caller's side. The requests must be harmless if they arrive twice.
pub(in crate::peer) struct Repeated<Q, A>(Mutex<Option<Kept<Q, A>>>);

/// Both directions of a stream whose last request was answered.
type Kept<Q, A> = (mpsc::Sender<Q>, Incoming<'static, A>);

impl<Q, A> Default for Repeated<Q, A> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<Q: Clone, A> Repeated<Q, A> {
    /// Sends a request on the kept stream, or else on the call that `open` makes.
    pub(in crate::peer) async fn call<F>(
        &self,
        request: Q,
        open: impl FnOnce(ReceiverStream<Q>) -> F,
    ) -> Result<A, PeerError>
    where
        F: Future<Output = Result<Incoming<'static, A>, PeerError>>,
    {
        let kept = self.0.lock().take();
        // The stream may have broken while it was idle, so its failure says nothing about the member.
        if let Some((requests, mut answers)) = kept
            && requests.try_send(request.clone()).is_ok()
            && let Some(Ok(answer)) = answers.next().await
        {
            *self.0.lock() = Some((requests, answers));
            return Ok(answer);
        }
        let (requests, sent) = mpsc::channel(1);
        let _ = requests.try_send(request);
        let mut answers = open(ReceiverStream::new(sent)).await?;
        let missing = || PeerError::Broken("the call ended without an answer".into());
        let answer = answers.next().await.ok_or_else(missing)??;
        *self.0.lock() = Some((requests, answers));
        Ok(answer)
    }
}

/// The called side: answers each request in turn. A refusal of the first one fails the call at once.
pub(in crate::peer) async fn serve<Q, A, F>(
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
    Ok(Response::new(
        stream::iter(first.map(Ok)).chain(answers).boxed(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::cell::Cell;

    /// The request at which a stream breaks, unless it is its first.
    const BREAKING: u32 = 100;

    #[test]
    fn a_stream_is_kept_until_it_breaks() {
        let (repeated, calls) = (Repeated::<u32, u32>::default(), Cell::new(0));
        let open = async |requests: ReceiverStream<u32>| {
            calls.set(calls.get() + 1);
            let answers = requests.enumerate().map(|request| match request {
                (1.., BREAKING) => Err(PeerError::TimedOut),
                (_, number) => Ok(number),
            });
            Ok(answers.boxed())
        };
        for (number, opened) in [(1, 1), (2, 1), (BREAKING, 2), (3, 2)] {
            assert_eq!(repeated.call(number, open).now_or_never(), Some(Ok(number)));
            assert_eq!(calls.get(), opened);
        }
    }
}
