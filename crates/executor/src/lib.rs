//! Runs an HTTP/2 connection and its streams in one task (ADR 0024).
//!
//! With a task for each stream, a busy thread reads from all its connections, then handles all
//! their requests, then writes all the responses. By each next step, the state of a request has left
//! the CPU's caches. Here a connection reads, handles and writes in one *turn*, which is one poll of
//! its task.
//!
//! The connection and its streams share a queue, and are polled in the order in which they were
//! woken. So the connection can't accept requests faster than their streams get to run.

mod queue;

use queue::{Place, Queue, Ready, Signal};
use std::{
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};
use tokio::task::coop::has_budget_remaining;

/// A turn ends after this many polls, so that a connection with many streams doesn't delay others.
const TURN_POLLS_MAX: usize = 64;
/// How often one future is polled in a turn. A connection needs one poll to read and one to write.
/// A future that keeps waking itself wants to yield.
const FUTURE_POLLS_MAX: u8 = 2;

type Stream = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Starts streams in the task of a connection. Cheap to clone.
#[derive(Clone)]
pub struct Spawner(Arc<Queue>);

impl Spawner {
    /// Queues a new stream. If the connection has ended, the stream is dropped.
    pub fn spawn(&self, stream: impl Future<Output = ()> + Send + 'static) {
        self.0.push(Ready::New(Box::pin(stream)));
    }
}

/// Runs one connection and its streams. Dropping it drops the streams.
pub struct Executor {
    queue: Arc<Queue>,
    connection: Schedule,
    /// Slots are reused, and so are their wakers.
    slots: Vec<Slot>,
    free_slots: Vec<usize>,
    /// The number of the current turn.
    turn: u64,
}

struct Slot {
    schedule: Schedule,
    stream: Option<Stream>,
}

/// The scheduling state of a future.
struct Schedule {
    signal: Arc<Signal>,
    /// Raises `signal`.
    waker: Waker,
    /// The last turn in which the future was polled, and how often.
    polls: (u64, u8),
}

impl Schedule {
    fn new(queue: &Arc<Queue>, place: Place) -> Self {
        let signal = Arc::new(Signal::new(queue, place));
        Self {
            waker: signal.clone().into(),
            signal,
            polls: (0, 0),
        }
    }

    /// Returns the context for a poll, or `None` if the future has had its share of this turn.
    fn begin_poll(&mut self, turn: u64) -> Option<Context<'_>> {
        let earlier = if self.polls.0 == turn {
            self.polls.1
        } else {
            0
        };
        if earlier == FUTURE_POLLS_MAX {
            return None;
        }
        self.polls = (turn, earlier + 1);
        self.signal.clear();
        Some(Context::from_waker(&self.waker))
    }
}

impl Default for Executor {
    fn default() -> Self {
        let queue = Arc::<Queue>::default();
        Self {
            connection: Schedule::new(&queue, Place::Connection),
            queue,
            slots: Vec::new(),
            free_slots: Vec::new(),
            turn: 0,
        }
    }
}

impl Executor {
    /// The handle with which the connection starts its streams.
    pub fn spawner(&self) -> Spawner {
        Spawner(self.queue.clone())
    }

    /// Runs `connection` and its streams until `connection` is ready. A panic in a stream ends only
    /// that stream.
    pub async fn run<F: Future>(mut self, mut connection: Pin<&mut F>) -> F::Output {
        self.connection.waker.wake_by_ref();
        poll_fn(|cx| self.take_turn(connection.as_mut(), cx.waker())).await
    }

    fn take_turn<F: Future>(
        &mut self,
        mut connection: Pin<&mut F>,
        task: &Waker,
    ) -> Poll<F::Output> {
        self.turn += 1;
        for _ in 0..TURN_POLLS_MAX {
            let place = match self.queue.pop_or_sleep(task) {
                None => return Poll::Pending,
                Some(Ready::New(stream)) => Place::Slot(self.insert(stream)),
                Some(Ready::Woken(place)) => place,
            };
            let polled = match place {
                Place::Connection => {
                    let cx = self.connection.begin_poll(self.turn);
                    cx.map(|mut cx| connection.as_mut().poll(&mut cx))
                }
                Place::Slot(slot) => self.poll_stream(slot).then_some(Poll::Pending),
            };
            match polled {
                Some(Poll::Ready(output)) => return Poll::Ready(output),
                // Without Tokio's budget, sockets and channels refuse to make progress.
                Some(Poll::Pending) if !has_budget_remaining() => break,
                Some(Poll::Pending) => {}
                None => {
                    self.queue.put_back(place);
                    break;
                }
            }
        }
        task.wake_by_ref();
        Poll::Pending
    }

    /// Puts a stream in a free slot, and returns the slot's index.
    fn insert(&mut self, stream: Stream) -> usize {
        let index = self.free_slots.pop().unwrap_or(self.slots.len());
        if index == self.slots.len() {
            self.slots.push(Slot {
                schedule: Schedule::new(&self.queue, Place::Slot(index)),
                stream: None,
            });
        }
        let slot = &mut self.slots[index];
        slot.stream = Some(stream);
        slot.schedule.polls = (0, 0);
        index
    }

    /// Polls the stream in a slot. Returns false if the stream must wait for the next turn.
    fn poll_stream(&mut self, index: usize) -> bool {
        let Slot { schedule, stream } = &mut self.slots[index];
        let Some(running) = stream else {
            // The waker has outlived its stream.
            schedule.signal.clear();
            return true;
        };
        let Some(mut cx) = schedule.begin_poll(self.turn) else {
            return false;
        };
        let polled = catch_unwind(AssertUnwindSafe(|| running.as_mut().poll(&mut cx)));
        if !matches!(polled, Ok(Poll::Pending)) {
            *stream = None;
            self.free_slots.push(index);
        }
        true
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        self.queue.close();
    }
}

#[cfg(test)]
mod tests;
