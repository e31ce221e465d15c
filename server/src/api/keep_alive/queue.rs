//! The renewals of a stream, from the first one that has to wait.
//!
//! The later ones begin meanwhile, or a client with many leases would lose some. Their answers leave in
//! order. Clients count a TTL from the arrival of its answer, so an answer that has waited is renewed.

use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesOrdered};
use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};
use tonic::Status;

/// A stream may have this many renewals without permits, whatever other streams do.
const ALLOWANCE: usize = 32;

/// An older answer isn't sent. Leases end up to twice as late anyway.
const ANSWER_AGE_MAX: Duration = Duration::from_millis(250);

/// An answer, and when it was known.
type Renewal<A> = BoxFuture<'static, (Result<A, Status>, Instant)>;

/// The ID of a lease, or the error that ends the requests.
type Request = Result<i64, Status>;

pub(super) struct RenewalQueue<A> {
    renew: Box<dyn Fn(Request) -> Renewal<A> + Send>,
    /// The permits of all streams.
    pool: Arc<Semaphore>,
    permits: Vec<OwnedSemaphorePermit>,
    /// One for each of `renewals`.
    requests: VecDeque<Request>,
    renewals: FuturesOrdered<Renewal<A>>,
}

impl<A> RenewalQueue<A> {
    pub(super) fn new<F>(
        first: i64,
        pool: Arc<Semaphore>,
        renew: impl Fn(i64) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = Result<A, Status>> + Send + 'static,
    {
        let renew = move |request: Request| -> Renewal<A> {
            let renewal = request.map(&renew);
            Box::pin(async move { (async { renewal?.await }.await, Instant::now()) })
        };
        let mut queue = Self {
            renew: Box::new(renew),
            pool,
            permits: Vec::new(),
            requests: VecDeque::new(),
            renewals: FuturesOrdered::new(),
        };
        queue.push(Ok(first));
        queue
    }

    /// Begins the renewals that have arrived, as far as there is room.
    pub(super) fn fill(&mut self, mut next: impl FnMut() -> Poll<Option<Request>>) {
        while self.make_room()
            && let Poll::Ready(Some(request)) = next()
        {
            self.push(request);
        }
        self.permits
            .truncate(self.requests.len().saturating_sub(ALLOWANCE));
    }

    /// The next answer; `None` if the queue is empty.
    pub(super) fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<A, Status>>> {
        let mut answer = ready!(self.renewals.poll_next_unpin(cx));
        if answer
            .as_ref()
            .is_some_and(|(_, known)| known.elapsed() > ANSWER_AGE_MAX)
        {
            // The answers behind it have waited too. A renewal is safe to cancel and to repeat.
            self.renewals = self.requests.iter().cloned().map(&self.renew).collect();
            answer = ready!(self.renewals.poll_next_unpin(cx));
        }
        self.requests.pop_front();
        Poll::Ready(answer.map(|(answer, _)| answer))
    }

    fn push(&mut self, request: Request) {
        self.renewals.push_back((self.renew)(request.clone()));
        self.requests.push_back(request);
    }

    /// A stream takes no more permits than it leaves to the others, since its client may stall.
    fn make_room(&mut self) -> bool {
        let is_full = |it: &Self| it.requests.len() >= ALLOWANCE + it.permits.len();
        if is_full(self) && self.permits.len() < self.pool.available_permits() {
            self.permits.extend(self.pool.clone().try_acquire_owned());
        }
        !is_full(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;

    /// Lease 0 needs a second. Each answer is the lease and the time of its renewal.
    fn queue(pool: &Arc<Semaphore>, requests: i64) -> RenewalQueue<(i64, Instant)> {
        let renew = async |id| {
            if id == 0 {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            Ok((id, Instant::now()))
        };
        let (mut queue, mut ids) = (RenewalQueue::new(0, pool.clone(), renew), 1..requests);
        queue.fill(|| Poll::Ready(ids.next().map(Ok)));
        queue
    }

    #[tokio::test(start_paused = true)]
    async fn answers_keep_their_order_and_none_is_old() {
        let mut queue = queue(&Arc::new(Semaphore::new(0)), 5);
        for expected in 0..5 {
            let (id, renewed) = poll_fn(|cx| queue.poll_answer(cx)).await.unwrap().unwrap();
            assert_eq!((id, renewed), (expected, Instant::now()));
        }
        assert!(poll_fn(|cx| queue.poll_answer(cx)).await.is_none());
    }

    #[tokio::test]
    async fn stalled_streams_leave_room_for_others() {
        let pool = Arc::new(Semaphore::new(64));
        let stalled: Vec<_> = (0..9).map(|_| queue(&pool, 1000)).collect();
        let extra: Vec<usize> = stalled
            .iter()
            .map(|it| it.requests.len() - ALLOWANCE)
            .collect();
        assert_eq!(extra, [32, 16, 8, 4, 2, 1, 1, 0, 0]);
        drop(stalled);
        let _short = queue(&pool, ALLOWANCE as i64);
        assert_eq!(pool.available_permits(), 64);
    }
}
