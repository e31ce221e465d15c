//! Tests of the order of polls, of fairness, and of the end of streams.

use super::*;
use parking_lot::Mutex;
use std::{
    future::pending,
    pin::pin,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    task::Wake,
};
use tokio::sync::{mpsc, oneshot};

/// Counts how often the connection's task is woken.
#[derive(Default)]
struct Task(AtomicUsize);

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Relaxed);
    }
}

/// Takes one turn, and returns whether the task asked for another.
fn turn(running: Pin<&mut impl Future<Output = ()>>) -> bool {
    let task = Arc::<Task>::default();
    let polled = running.poll(&mut Context::from_waker(&task.clone().into()));
    assert!(polled.is_pending());
    task.0.load(Relaxed) > 0
}

/// A future that counts its polls and always wakes itself.
fn restless(polls: &Arc<AtomicUsize>) -> impl Future<Output = ()> + use<> {
    let polls = polls.clone();
    poll_fn(move |cx| {
        polls.fetch_add(1, Relaxed);
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

#[test]
fn requests_are_read_handled_and_answered_in_one_turn() {
    let (executor, steps) = (Executor::default(), Arc::new(Mutex::new(Vec::new())));
    let (spawner, mut requests) = (executor.spawner(), vec!["first", "second"]);
    let connection = pin!(poll_fn(|cx| {
        steps.lock().push("connection");
        for request in requests.drain(..) {
            let (steps, connection) = (steps.clone(), cx.waker().clone());
            spawner.spawn(async move {
                steps.lock().push(request);
                connection.wake();
            });
        }
        Poll::Pending
    }));
    assert!(!turn(pin!(executor.run(connection))));
    let expected = ["connection", "first", "second", "connection"];
    assert_eq!(*steps.lock(), expected);
}

#[test]
fn a_future_that_wakes_itself_yields_to_other_tasks() {
    let [of_connection, of_stream]: [Arc<AtomicUsize>; 2] = Default::default();
    let executor = Executor::default();
    executor.spawner().spawn(restless(&of_stream));
    let connection = pin!(restless(&of_connection));
    let mut running = pin!(executor.run(connection));
    for turns in 1..4 {
        assert!(turn(running.as_mut()));
        assert_eq!(of_connection.load(Relaxed), 2 * turns);
        assert_eq!(of_stream.load(Relaxed), 2 * turns);
    }
}

#[test]
fn a_flood_of_requests_takes_many_turns_and_is_not_read_ahead() {
    let (executor, waiting) = (Executor::default(), Arc::<AtomicUsize>::default());
    let (spawner, accepted) = (executor.spawner(), AtomicUsize::new(0));
    let connection = pin!(poll_fn(|cx| {
        assert_eq!(waiting.swap(1000, Relaxed), 0);
        for _ in 0..1000 {
            let waiting = waiting.clone();
            spawner.spawn(async move {
                waiting.fetch_sub(1, Relaxed);
            });
        }
        accepted.fetch_add(1000, Relaxed);
        cx.waker().wake_by_ref();
        Poll::Pending
    }));
    let mut running = pin!(executor.run(connection));
    for turns in 1..100 {
        assert!(turn(running.as_mut()));
        let handled = accepted.load(Relaxed) - waiting.load(Relaxed);
        assert_eq!(handled + accepted.load(Relaxed) / 1000, turns * 64);
    }
}

#[test]
fn a_waker_that_outlives_its_stream_does_no_harm() {
    let (executor, polls) = (Executor::default(), Arc::<AtomicUsize>::default());
    let (spawner, kept) = (executor.spawner(), Arc::new(Mutex::new(Vec::new())));
    let wakers = kept.clone();
    spawner.spawn(poll_fn(move |cx| {
        wakers.lock().push(cx.waker().clone());
        Poll::Ready(())
    }));
    let connection = pin!(pending());
    let mut running = pin!(executor.run(connection));
    assert!(!turn(running.as_mut()));
    kept.lock()[0].wake_by_ref();
    assert!(!turn(running.as_mut()));
    // This stream reuses the slot while the old waker is queued again.
    spawner.spawn(restless(&polls));
    kept.lock()[0].wake_by_ref();
    for turns in 1..4 {
        assert!(turn(running.as_mut()));
        assert_eq!(polls.load(Relaxed), 2 * turns);
    }
}

#[tokio::test]
async fn a_panic_ends_only_its_stream() {
    let (executor, (done, is_done)) = (Executor::default(), oneshot::channel());
    executor.spawner().spawn(async { panic!("on purpose") });
    executor.spawner().spawn(async { done.send(7).unwrap() });
    assert_eq!(executor.run(pin!(is_done)).await, Ok(7));
}

#[tokio::test]
async fn all_streams_are_dropped_with_the_connection() {
    let (executor, resource) = (Executor::default(), Arc::new(()));
    let spawner = executor.spawner();
    let start = || {
        let held = (resource.clone(), spawner.clone());
        spawner.spawn(async move {
            pending::<()>().await;
            drop(held);
        });
    };
    // One stream runs, one never gets its first poll, and one comes too late.
    start();
    executor.run(pin!(async { start() })).await;
    start();
    assert_eq!(Arc::strong_count(&resource), 1);
}

#[tokio::test]
async fn a_stream_that_uses_up_the_budget_does_not_starve_the_others() {
    let (executor, (done, is_done)) = (Executor::default(), oneshot::channel());
    executor.spawner().spawn(async {
        loop {
            tokio::task::coop::consume_budget().await;
        }
    });
    executor.spawner().spawn(async {
        tokio::task::coop::consume_budget().await;
        done.send(()).unwrap();
    });
    executor.run(pin!(is_done)).await.unwrap();
}

#[tokio::test]
async fn no_wake_up_from_another_thread_is_lost() {
    const STREAMS: usize = 8;
    let (executor, (done, mut is_done)) = (Executor::default(), mpsc::unbounded_channel());
    for _ in 0..STREAMS {
        let ((sender, mut numbers), done) = (mpsc::channel(1), done.clone());
        std::thread::spawn(move || (1..=1000).try_for_each(|it| sender.blocking_send(it)));
        executor.spawner().spawn(async move {
            let mut sum = 0;
            while let Some(number) = numbers.recv().await {
                sum += number;
            }
            done.send(sum).unwrap();
        });
    }
    let connection = pin!(async {
        for _ in 0..STREAMS {
            assert_eq!(is_done.recv().await, Some(500_500));
        }
    });
    executor.run(connection).await;
}
