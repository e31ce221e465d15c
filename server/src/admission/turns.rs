//! Start-time fair queueing: the lane that has received the least work goes next.
//!
//! Time is virtual, and counts the work that a lane with a backlog has received. A lane that was idle
//! starts at the present, so it can't save up, and it goes before the lanes that wait there.
//!
//! Time passes in rounds, in each of which a lane gets a [`QUANTUM`] of work at once. Single requests
//! from many connections in turn would cost a system call for each response.

use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The work of a lane in one round: about 30 small calls.
pub const QUANTUM: u64 = 512 << 10;
/// How many idle lanes keep their debt, beyond one for each lane with a backlog.
const IDLE_LANES_MAX: usize = 64;

/// The waiting items of a lane. They may take turns themselves.
pub(super) trait Backlog: Default {
    fn is_empty(&self) -> bool;
}

impl<K, V> Backlog for BTreeMap<K, V> {
    fn is_empty(&self) -> bool {
        self.is_empty()
    }
}

/// Lanes by their key.
#[derive(Default)]
pub(super) struct Turns<T> {
    now: u64,
    lanes: HashMap<u64, Lane<T>>,
    /// The [`Lane::place`] of each lane with a backlog.
    line: BTreeSet<(u64, bool, u64)>,
}

#[derive(Default)]
struct Lane<T> {
    /// When its next item is due.
    start: u64,
    /// Whether its backlog has outlasted a round. Other lanes go first in a round.
    is_busy: bool,
    backlog: T,
}

impl<T> Lane<T> {
    fn place(&self, key: u64) -> (u64, bool, u64) {
        (self.start / QUANTUM, self.is_busy, key)
    }
}

impl<T: Backlog> Backlog for Turns<T> {
    fn is_empty(&self) -> bool {
        self.line.is_empty()
    }
}

impl<T: Backlog> Turns<T> {
    /// The lane whose turn it is. Time advances to its round.
    pub(super) fn next_lane(&mut self) -> Option<u64> {
        let (round, _, key) = *self.line.first()?;
        self.now = self.now.max(round * QUANTUM);
        Some(key)
    }

    /// The backlog of a lane, unless it is empty.
    pub(super) fn backlog(&self, key: u64) -> Option<&T> {
        let backlog = self.lanes.get(&key).map(|it| &it.backlog);
        backlog.filter(|it| !it.is_empty())
    }

    /// Changes the backlog of a lane. `change` returns the work to charge to it, which is passed on.
    pub(super) fn change(&mut self, key: u64, change: impl FnOnce(&mut T) -> u64) -> u64 {
        let lane = self.lanes.entry(key).or_default();
        if lane.backlog.is_empty() {
            (lane.start, lane.is_busy) = (lane.start.max(self.now), false);
        } else {
            self.line.remove(&lane.place(key));
        }
        let (round, cost) = (lane.start / QUANTUM, change(&mut lane.backlog));
        lane.start = lane.start.saturating_add(cost);
        lane.is_busy |= lane.start / QUANTUM > round;
        if !lane.backlog.is_empty() {
            self.line.insert(lane.place(key));
        }
        if self.line.is_empty() {
            *self = Self::default();
        } else if self.lanes.len() > IDLE_LANES_MAX + 2 * self.line.len() {
            self.forget_idle_lanes();
        }
        cost
    }

    /// Time advances too. Otherwise a stream of new lanes would always go first.
    fn forget_idle_lanes(&mut self) {
        let idle = self.lanes.extract_if(|_, lane| lane.backlog.is_empty());
        let due = idle.map(|(_, lane)| lane.start).filter(|it| *it > self.now);
        self.now = due.min().unwrap_or(self.now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Lanes = Turns<BTreeMap<u64, u64>>;

    fn push(lanes: &mut Lanes, key: u64, count: u64, cost: u64) {
        lanes.change(key, |items| {
            items.extend((0..count).map(|id| (id, cost * QUANTUM / 10)));
            0
        });
    }

    fn pop(lanes: &mut Lanes) -> u64 {
        let key = lanes.next_lane().unwrap();
        lanes.change(key, |items| items.pop_first().unwrap().1);
        key
    }

    #[test]
    fn lanes_get_equal_work_and_a_new_one_goes_next() {
        let mut lanes = Lanes::default();
        push(&mut lanes, 1, 1000, 10);
        push(&mut lanes, 2, 1000, 100);
        assert_eq!((0..110).filter(|_| pop(&mut lanes) == 2).count(), 10);
        push(&mut lanes, 3, 1, 10);
        assert_eq!(pop(&mut lanes), 3);
    }

    #[test]
    fn a_calm_lane_goes_first_each_time() {
        let mut lanes = Lanes::default();
        (0..8).for_each(|key| push(&mut lanes, key, 1000, 1));
        let first_round = Vec::from_iter((0..100).map(|_| pop(&mut lanes)));
        assert_eq!(first_round[..10], [0; 10]);
        for _ in 0..5 {
            push(&mut lanes, 9, 1, 1);
            assert_eq!(pop(&mut lanes), 9);
        }
    }

    #[test]
    fn endless_new_lanes_neither_starve_an_old_one_nor_pile_up() {
        let mut lanes = Lanes::default();
        push(&mut lanes, 0, 1000, 10);
        let served = (1..10_000).filter(|key| {
            push(&mut lanes, *key, 1, 10);
            assert!(lanes.lanes.len() <= IDLE_LANES_MAX + 2 * lanes.line.len());
            pop(&mut lanes) == 0
        });
        assert!(served.count() > 10);
    }
}
