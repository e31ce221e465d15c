//! The leader's side of the hold: how long a quorum has promised to elect no other member.

use crate::{status::now_us, types::Timing};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering::SeqCst},
    time::Duration,
};
use tokio::sync::Notify;

/// The leader relies on this percentage of a promise, because the member's clock may be faster.
const TRUSTED_PERCENT: u64 = 80;

/// Heartbeats are sent one at a time, so the last answered one may be two round trips old.
const ROUND_TRIPS: u32 = 3;

/// The promises that this member has got as the leader. All times are those of `now_us`.
pub(crate) struct LeaderHold {
    member: u64,
    timing: Timing,
    promises: Mutex<Promises>,
    /// The term of the hold; 0 for none. With `until_us`, it spares lease calls the lock.
    term: AtomicU64,
    until_us: AtomicU64,
    /// When a lease call last asked for a heartbeat.
    wanted_us: AtomicU64,
    wanted: Notify,
    changed: Notify,
}

#[derive(Default)]
struct Promises {
    /// The term that this member leads; 0 for none.
    term: u64,
    is_given_up: bool,
    /// Both halves, during a membership change.
    voters: Vec<BTreeSet<u64>>,
    members: BTreeMap<u64, Promise>,
}

#[derive(Clone, Copy, Default)]
struct Promise {
    until_us: u64,
    /// The last two round trips of heartbeats.
    round_trips: [Duration; 2],
}

/// The hold that one heartbeat names.
#[derive(Clone, Copy)]
pub(crate) struct Offer {
    pub(crate) micros: u32,
    sent_us: u64,
}

impl LeaderHold {
    pub(crate) fn new(member: u64, timing: Timing) -> Self {
        Self {
            member,
            timing,
            promises: Mutex::default(),
            term: AtomicU64::new(0),
            until_us: AtomicU64::new(0),
            wanted_us: AtomicU64::new(0),
            wanted: Notify::new(),
            changed: Notify::new(),
        }
    }

    /// Whether no other member can lead now, if this one was elected in `term`. Asks for a heartbeat
    /// before the hold ends, so that frequent callers never wait.
    pub(crate) fn is_valid(&self, term: u64) -> bool {
        let until_us = match self.until_us(term) {
            None => return false,
            // The only voter needs no clock.
            Some(u64::MAX) => return true,
            Some(until_us) => until_us,
        };
        let now_us = now_us();
        if until_us < now_us + self.shortest_us() * 2 / 5 {
            self.want_heartbeat(now_us);
        }
        now_us < until_us
    }

    /// Waits until it is known that no other member led when this call began. Returns false once this
    /// member has lost or given up `term`.
    pub(crate) async fn confirm(&self, term: u64) -> bool {
        let begun_us = now_us();
        loop {
            let changed = self.changed.notified();
            match self.until_us(term) {
                None => return false,
                Some(until_us) if begun_us < until_us => return true,
                Some(_) => self.want_heartbeat(begun_us),
            }
            changed.await;
        }
    }

    /// Completes when a lease call needs a heartbeat.
    pub(crate) async fn heartbeat_wanted(&self) {
        self.wanted.notified().await;
    }

    /// Sets the term that this member leads, or 0, and the voters of its newest membership.
    pub(crate) fn lead(&self, term: u64, voters: &[BTreeSet<u64>]) {
        let mut promises = self.promises.lock();
        if promises.term != term {
            *promises = Promises {
                term,
                ..Promises::default()
            };
        } else if promises.voters == voters {
            return;
        }
        promises.voters = voters.to_vec();
        self.publish(&promises);
    }

    /// Ends the hold of `term` for good. Must be called before a leadership transfer, because the
    /// voters don't wait for their holds then.
    pub(crate) fn give_up(&self, term: u64) {
        let mut promises = self.promises.lock();
        promises.is_given_up |= promises.term == term;
        self.publish(&promises);
    }

    /// The hold for a heartbeat that is about to be sent. One late answer doesn't lengthen it.
    pub(crate) fn offer(&self, member: u64) -> Offer {
        let promise = self.promises.lock().members.get(&member).copied();
        let [last, before] = promise.unwrap_or_default().round_trips;
        let length = (ROUND_TRIPS * last.min(before))
            .clamp(self.timing.shortest_hold(), self.timing.longest_hold());
        Offer {
            micros: length.as_micros() as u32,
            sent_us: now_us(),
        }
    }

    /// Records that `member` has accepted a heartbeat of `term`.
    pub(crate) fn note_promise(&self, member: u64, term: u64, offer: Offer) {
        let mut promises = self.promises.lock();
        if promises.term != term {
            return;
        }
        let promise = promises.members.entry(member).or_default();
        let trusted_us = u64::from(offer.micros) * TRUSTED_PERCENT / 100;
        let round_trip = Duration::from_micros(now_us().saturating_sub(offer.sent_us));
        promise.until_us = promise.until_us.max(offer.sent_us + trusted_us);
        promise.round_trips = [round_trip, promise.round_trips[0]];
        self.publish(&promises);
    }

    fn publish(&self, promises: &Promises) {
        let term = if promises.is_given_up {
            0
        } else {
            promises.term
        };
        if self.term.load(SeqCst) != term {
            self.until_us.store(0, SeqCst);
            self.term.store(term, SeqCst);
        }
        self.until_us.store(promises.until_us(self.member), SeqCst);
        self.changed.notify_waiters();
    }

    /// The term is read last, so that the time of a later term never counts for `term`.
    fn until_us(&self, term: u64) -> Option<u64> {
        let until_us = self.until_us.load(SeqCst);
        (term != 0 && self.term.load(SeqCst) == term).then_some(until_us)
    }

    /// A heartbeat that was wanted a moment ago serves this caller too.
    fn want_heartbeat(&self, at_us: u64) {
        let is_due = |wanted_us| (at_us >= wanted_us + self.shortest_us() / 5).then_some(at_us);
        if self.wanted_us.try_update(SeqCst, SeqCst, is_due).is_ok() {
            self.wanted.notify_one();
        }
    }

    fn shortest_us(&self) -> u64 {
        self.timing.shortest_hold().as_micros() as u64
    }
}

impl Promises {
    /// The time until which a majority of each half of the membership has promised.
    fn until_us(&self, leader: u64) -> u64 {
        let of_member = |id: &u64| {
            if *id == leader {
                u64::MAX
            } else {
                self.members.get(id).map_or(0, |it| it.until_us)
            }
        };
        let of_majority = |voters: &BTreeSet<u64>| {
            let mut times: Vec<u64> = voters.iter().map(of_member).collect();
            times.sort_unstable();
            times.into_iter().nth_back(voters.len() / 2).unwrap_or(0)
        };
        self.voters.iter().map(of_majority).min().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    const TERM: u64 = 7;

    type Halves = &'static [&'static [u64]];

    fn leader_of(halves: Halves) -> LeaderHold {
        let hold = LeaderHold::new(1, Timing::new(Duration::from_secs(1)));
        let voters = halves.iter().map(|it| it.iter().copied().collect());
        hold.lead(TERM, &voters.collect::<Vec<_>>());
        hold
    }

    /// Outlasts any test.
    fn long_offer() -> Offer {
        Offer {
            micros: u32::MAX,
            sent_us: now_us(),
        }
    }

    #[test]
    fn a_hold_needs_a_majority_of_each_half() {
        let table: [(Halves, &[u64], bool); 8] = [
            (&[&[1]], &[], true),
            (&[&[1, 2]], &[], false),
            (&[&[1, 2, 3]], &[9], false),
            (&[&[1, 2, 3]], &[3], true),
            (&[&[1, 2, 3, 4]], &[3], false),
            (&[&[2, 3]], &[3], false),
            (&[&[1, 2, 3], &[1, 4, 5]], &[2, 3], false),
            (&[&[1, 2, 3], &[1, 4, 5]], &[2, 5], true),
        ];
        for (halves, members, is_valid) in table {
            let hold = leader_of(halves);
            for member in members {
                hold.note_promise(*member, TERM, long_offer());
            }
            assert_eq!(hold.is_valid(TERM), is_valid, "{halves:?} {members:?}");
        }
    }

    #[test]
    fn a_promise_counts_only_in_its_term_and_membership_and_before_a_transfer() {
        let hold = leader_of(&[&[1, 2, 3]]);
        hold.note_promise(2, TERM - 1, long_offer());
        assert!(!hold.is_valid(TERM));
        hold.note_promise(2, TERM, long_offer());
        assert!(hold.is_valid(TERM) && !hold.is_valid(TERM + 1));
        hold.lead(TERM, &[[1, 3, 4].into()]);
        assert!(!hold.is_valid(TERM));
        hold.give_up(TERM);
        hold.note_promise(3, TERM, long_offer());
        assert_eq!(hold.confirm(TERM).now_or_never(), Some(false));
        hold.lead(TERM + 1, &[[1, 3, 4].into()]);
        assert!(!hold.is_valid(TERM + 1));
    }

    #[tokio::test]
    async fn a_call_after_the_hold_asks_for_a_heartbeat_and_waits_for_its_answer() {
        let hold = LeaderHold::new(1, Timing::new(Duration::ZERO));
        hold.lead(TERM, &[[1, 2, 3].into()]);
        let mut confirmed = Box::pin(hold.confirm(TERM));
        assert_eq!(confirmed.as_mut().now_or_never(), None);
        assert!(hold.heartbeat_wanted().now_or_never().is_some());
        let (micros, sent_us) = (0, 0);
        hold.note_promise(2, TERM, Offer { micros, sent_us });
        assert_eq!(confirmed.as_mut().now_or_never(), None);
        hold.note_promise(2, TERM, long_offer());
        assert!(confirmed.await);
    }

    #[test]
    fn the_hold_grows_with_the_round_trips_of_a_member() {
        let hold = leader_of(&[&[1, 2, 3]]);
        for (millis, expected) in [
            ([1, 1], 50),
            ([1, 900], 50),
            ([100, 120], 300),
            ([900; 2], 1000),
        ] {
            let round_trips = millis.map(Duration::from_millis);
            hold.promises
                .lock()
                .members
                .entry(2)
                .or_default()
                .round_trips = round_trips;
            assert_eq!(hold.offer(2).micros, expected * 1000);
        }
    }
}
