//! The queue of futures that are ready to be polled, and the wakers that fill it.

use crate::Stream;
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Wake, Waker},
};

/// Where the executor keeps a future.
#[derive(Clone, Copy)]
pub(crate) enum Place {
    Connection,
    Slot(usize),
}

/// A future that waits for a poll.
pub(crate) enum Ready {
    New(Stream),
    Woken(Place),
}

/// Any thread may add to the queue.
#[derive(Default)]
pub(crate) struct Queue(Mutex<QueueState>);

#[derive(Default)]
struct QueueState {
    ready: VecDeque<Ready>,
    /// Set only while the task sleeps, so that a running task is never woken.
    sleeping_task: Option<Waker>,
    is_closed: bool,
}

impl Queue {
    pub(crate) fn push(&self, ready: Ready) {
        let mut state = self.0.lock();
        if state.is_closed {
            return;
        }
        state.ready.push_back(ready);
        let task = state.sleeping_task.take();
        drop(state);
        if let Some(task) = task {
            task.wake();
        }
    }

    /// Takes the oldest entry. If there is none, the next `push` wakes `task`.
    pub(crate) fn pop_or_sleep(&self, task: &Waker) -> Option<Ready> {
        let mut state = self.0.lock();
        let next = state.ready.pop_front();
        state.sleeping_task = next.is_none().then(|| task.clone());
        next
    }

    /// Returns the entry that was just taken to the front.
    pub(crate) fn put_back(&self, place: Place) {
        self.0.lock().ready.push_front(Ready::Woken(place));
    }

    /// Drops the streams that have not started, because they may own a handle of this queue.
    pub(crate) fn close(&self) {
        let closed = QueueState {
            is_closed: true,
            ..QueueState::default()
        };
        let state = std::mem::replace(&mut *self.0.lock(), closed);
        // The lock is released by now: a stream may wake others when it is dropped.
        drop(state);
    }
}

/// The waker of one place. It queues the place once, however often it is woken.
pub(crate) struct Signal {
    queue: Arc<Queue>,
    place: Place,
    is_raised: AtomicBool,
}

impl Signal {
    pub(crate) fn new(queue: &Arc<Queue>, place: Place) -> Self {
        Self {
            queue: queue.clone(),
            place,
            is_raised: AtomicBool::new(false),
        }
    }

    /// Call this before each poll. The swap makes the poll see what a waker that found the signal
    /// raised has written.
    pub(crate) fn clear(&self) {
        self.is_raised.swap(false, Ordering::AcqRel);
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_raised.swap(true, Ordering::AcqRel) {
            self.queue.push(Ready::Woken(self.place));
        }
    }
}
