//! A limit on the work in flight, with a fair queue before it.
//!
//! Slots can't be taken back, and a client that doesn't read its responses may hold all of them for
//! seconds. So each client that has nothing in the queue may take one spare slot beyond the window.
//! So may a small request in an idle lane of a busy client, which would otherwise wait for a whole batch.

use super::{
    Flow, Window,
    turns::{Backlog as _, Turns},
};
use parking_lot::Mutex;
use scopeguard::{ScopeGuard, guard};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

/// Admits work while its window has room. The last slot may exceed the window.
pub struct FairQueue(Mutex<State>);

struct State {
    window: Window,
    used: u64,
    /// By client, lane and arrival. Empty unless the window is full.
    waiting: Turns<Turns<BTreeMap<u64, Waiter>>>,
    arrivals: u64,
    /// The flows with a spare slot, and the weight of these slots: about half a window at most.
    spare_holders: BTreeSet<Flow>,
    spare_used: u64,
    completed_at: Instant,
}

struct Waiter {
    weight: u64,
    cost: u64,
    grant: oneshot::Sender<Slot>,
}

/// A part of the window, which is released when dropped.
pub struct Slot {
    queue: Arc<FairQueue>,
    weight: u64,
    spare_of: Option<Flow>,
    began: Instant,
    is_completed: AtomicBool,
}

impl FairQueue {
    /// An empty queue.
    pub fn new(window: Window) -> Arc<Self> {
        Arc::new(Self(Mutex::new(State {
            window,
            used: 0,
            waiting: Turns::default(),
            arrivals: 0,
            spare_holders: BTreeSet::new(),
            spare_used: 0,
            completed_at: Instant::now(),
        })))
    }

    /// Changes the upper bound of the window.
    pub fn limit(&self, weight_max: u64) {
        self.0.lock().window.limit(weight_max);
    }

    /// Gives the window a fixed size. Waiting work gets the new room when the next slot ends.
    pub fn resize(&self, weight: u64) {
        self.0.lock().window = Window::fixed(weight);
    }

    /// The weight of all slots.
    pub fn used(&self) -> u64 {
        let state = self.0.lock();
        state.used + state.spare_used
    }

    /// Takes a slot if the window has room.
    pub fn try_enter(self: &Arc<Self>, weight: u64) -> Option<Slot> {
        let has_room = self.0.lock().take(weight);
        has_room.then(|| self.slot(weight, None))
    }

    /// Waits for a slot, and charges `cost` to the flow. A dropped future leaves the queue.
    pub async fn enter(self: &Arc<Self>, flow: Flow, weight: u64, cost: u64) -> Slot {
        let (grant, granted) = oneshot::channel();
        let arrival = {
            let mut state = self.0.lock();
            if state.take(weight) {
                return self.slot(weight, None);
            }
            if state.take_spare(flow, weight) {
                return self.slot(weight, Some(flow));
            }
            state.arrivals += 1;
            let arrival = state.arrivals;
            let waiter = Waiter {
                weight,
                cost,
                grant,
            };
            state.set_waiter(flow, arrival, Some(waiter));
            arrival
        };
        let place = guard((), |()| self.0.lock().set_waiter(flow, arrival, None));
        let slot = granted
            .await
            .expect("only this future or a grant removes the waiter");
        ScopeGuard::into_inner(place);
        slot
    }

    /// Returns once no work has completed for `patience`, counted from now at the earliest.
    pub async fn until_stuck(&self, patience: Duration) {
        let mut left = patience;
        while !left.is_zero() {
            sleep(left).await;
            left = patience.saturating_sub(self.0.lock().completed_at.elapsed());
        }
    }

    /// Charges work to a flow that turned out to be more than its estimate.
    pub fn charge(&self, flow: Flow, cost: u64) {
        self.0.lock().change(flow, |_| cost);
    }

    fn slot(self: &Arc<Self>, weight: u64, spare_of: Option<Flow>) -> Slot {
        Slot {
            queue: self.clone(),
            weight,
            spare_of,
            began: Instant::now(),
            is_completed: AtomicBool::new(false),
        }
    }
}

impl State {
    fn take(&mut self, weight: u64) -> bool {
        let has_room = self.used < self.window.size();
        self.used += u64::from(has_room) * weight;
        has_room
    }

    fn take_spare(&mut self, flow: Flow, weight: u64) -> bool {
        let lanes = self.waiting.backlog(flow.client);
        let [first, last] = [0, u64::MAX].map(|lane| Flow { lane, ..flow });
        let of_client = first..=last;
        let has_room = if lanes.is_none() && self.spare_holders.range(of_client).next().is_none() {
            2 * self.spare_used < self.window.size()
        } else {
            4 * (self.spare_used + weight) <= self.window.size()
        };
        let is_taken = has_room
            && flow != Flow::default()
            && lanes.is_none_or(|it| it.backlog(flow.lane).is_none())
            && self.spare_holders.insert(flow);
        self.spare_used += u64::from(is_taken) * weight;
        is_taken
    }

    fn change(&mut self, flow: Flow, change: impl FnOnce(&mut BTreeMap<u64, Waiter>) -> u64) {
        self.waiting
            .change(flow.client, |lanes| lanes.change(flow.lane, change));
    }

    fn set_waiter(&mut self, flow: Flow, arrival: u64, waiter: Option<Waiter>) {
        self.change(flow, |waiters| {
            match waiter {
                Some(waiter) => waiters.insert(arrival, waiter),
                None => waiters.remove(&arrival),
            };
            0
        });
    }

    /// Takes the next waiter, if the window has room.
    fn pop(&mut self) -> Option<Waiter> {
        if self.used >= self.window.size() {
            return None;
        }
        let (client, mut next) = (self.waiting.next_lane()?, None);
        self.waiting.change(client, |lanes| {
            let lane = lanes
                .next_lane()
                .expect("a client in line has a lane in line");
            lanes.change(lane, |waiters| {
                next = waiters.pop_first().map(|(_, waiter)| waiter);
                next.as_ref().map_or(0, |waiter| waiter.cost)
            })
        });
        next.inspect(|waiter| self.used += waiter.weight)
    }
}

impl Slot {
    /// Lets the window learn from the duration of this slot. Work that has failed early teaches nothing.
    pub fn complete(&self) {
        self.is_completed.store(true, Relaxed);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.queue.0.lock();
        match self.spare_of {
            Some(flow) => {
                state.spare_holders.remove(&flow);
                state.spare_used -= self.weight;
            }
            None => state.used -= self.weight,
        }
        if *self.is_completed.get_mut() {
            let is_full = !state.waiting.is_empty();
            state.completed_at = Instant::now();
            let took = state.completed_at - self.began;
            state.window.adapt(self.weight, took, is_full);
        }
        let admitted = Vec::from_iter(std::iter::from_fn(|| state.pop()));
        drop(state);
        for waiter in admitted {
            // If the call has just ended, its slot is dropped here.
            let _ = waiter.grant.send(self.queue.slot(waiter.weight, None));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::{FutureExt as _, future::BoxFuture};
    use proptest::prelude::*;

    type Waiting = Vec<(Flow, BoxFuture<'static, Slot>)>;

    fn join(queue: &Arc<FairQueue>, client: u64, lane: u64) -> (Flow, BoxFuture<'static, Slot>) {
        let (queue, flow) = (queue.clone(), Flow { client, lane });
        (
            flow,
            async move { queue.enter(flow, 1, super::super::turns::QUANTUM).await }.boxed(),
        )
    }

    /// Polls all futures, and takes those that have got their slot.
    fn admitted(waiting: &mut Waiting) -> Vec<(Flow, Slot)> {
        let mut slots = Vec::new();
        waiting.retain_mut(|(flow, future)| {
            future
                .now_or_never()
                .map(|slot| slots.push((*flow, slot)))
                .is_none()
        });
        slots
    }

    #[test]
    fn a_client_with_many_lanes_gets_no_more_than_one_with_a_single_lane() {
        let queue = FairQueue::new(Window::fixed(1));
        let mut running = queue.try_enter(1);
        let wide = (0..200).map(|lane| join(&queue, 1, lane));
        let mut waiting: Waiting = wide.chain((0..200).map(|_| join(&queue, 2, 0))).collect();
        let _spare = admitted(&mut waiting);
        let of_wide = (0..100).filter(|_| {
            running = None;
            let (flow, slot) = admitted(&mut waiting).pop().unwrap();
            running = Some(slot);
            flow.client == 1
        });
        assert_eq!(of_wide.count(), 50);
    }

    #[test]
    fn a_client_that_keeps_all_slots_does_not_block_another() {
        let queue = FairQueue::new(Window::fixed(8));
        let mut waiting: Waiting = (0..100).map(|lane| join(&queue, 1, lane)).collect();
        let kept = admitted(&mut waiting);
        assert_eq!(kept.len(), 10);
        for _ in 0..3 {
            assert!(join(&queue, 2, 0).1.now_or_never().is_some());
        }
    }

    #[test]
    fn an_idle_lane_of_a_busy_client_does_not_wait() {
        let queue = FairQueue::new(Window::fixed(8));
        let mut waiting: Waiting = (0..100).map(|_| join(&queue, 1, 0)).collect();
        let _kept = admitted(&mut waiting);
        assert!(join(&queue, 1, 1).1.now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_queue_is_stuck_only_after_its_last_completed_work() {
        let (queue, began) = (FairQueue::new(Window::fixed(1)), Instant::now());
        let work = async {
            for is_completed in [true, true, false] {
                let slot = queue.try_enter(1).unwrap();
                sleep(Duration::from_secs(5)).await;
                if is_completed {
                    slot.complete();
                }
            }
        };
        tokio::join!(work, queue.until_stuck(Duration::from_secs(7)));
        assert_eq!(began.elapsed().as_secs(), 17);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 64,
            rng_seed: prop::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn no_slot_is_lost_or_left_idle(steps in prop::collection::vec((0..5, 0..4u64, 0..9usize), 200)) {
            let queue = FairQueue::new(Window::fixed(4));
            let (mut waiting, mut running) = (Waiting::new(), Vec::new());
            for (action, client, nth) in steps {
                match action {
                    0 if nth < running.len() => drop(running.remove(nth)),
                    1 if nth < waiting.len() => {
                        // The cancelled call may have just got the slot.
                        running.pop();
                        drop(waiting.remove(nth));
                    }
                    _ => waiting.push(join(&queue, client, nth as u64)),
                }
                running.extend(admitted(&mut waiting));
                prop_assert_eq!(queue.used(), running.len() as u64);
                prop_assert!(running.len() <= 6 && (waiting.is_empty() || running.len() >= 4));
            }
            drop((waiting, running));
            prop_assert!(queue.used() == 0 && queue.0.lock().waiting.is_empty());
        }
    }
}
