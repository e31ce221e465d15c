//! The other voters' last answers on whether they can serve. The quota and the shedding read them,
//! and `cluster::probe` refreshes them.
//!
//! A reader asks for a new *round*, and uses only answers to probes that were sent in it or later.
//! All readers share these probes: each voter has at most one unanswered.

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::{sync::watch, time::timeout};

/// Whether a member can serve clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fitness {
    /// Its volume is full, its data is unreadable, or it has fallen behind.
    Unfit,
    /// It serves, and its volume has this much room for puts.
    Fit { room_bytes: u64 },
}

impl Fitness {
    /// Decodes `ProbeResponse.room_bytes`.
    pub fn from_field(room_bytes: u64) -> Self {
        match room_bytes {
            0 => Self::Unfit,
            _ => Self::Fit { room_bytes },
        }
    }

    /// Encodes `ProbeResponse.room_bytes`.
    pub fn to_field(self) -> u64 {
        match self {
            Self::Unfit => 0,
            Self::Fit { room_bytes } => room_bytes,
        }
    }

    /// Whether the member serves, and has room for this many bytes.
    pub fn has_room(self, bytes: u64) -> bool {
        matches!(self, Self::Fit { room_bytes } if room_bytes >= bytes)
    }
}

/// A member's answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerState {
    pub fitness: Fitness,
    /// 0 for an etcd member, which doesn't report it.
    pub applied_index: u64,
}

/// The round of each voter's last probe, and its answer if there was one.
type Answers = BTreeMap<u64, (u64, Option<PeerState>)>;

/// The other voters' last answers.
#[derive(Default)]
pub struct PeerTable {
    /// The newest round that a reader has asked for.
    wanted: watch::Sender<u64>,
    answers: watch::Sender<Answers>,
}

impl PeerTable {
    /// Returns those of `voters` whose new answers meet a condition. Waits until there are `enough`
    /// of them, all have been asked, or `limit` has passed.
    pub async fn select(
        &self,
        voters: &[u64],
        enough: usize,
        limit: Duration,
        condition: impl Fn(&PeerState) -> bool,
    ) -> Vec<(u64, PeerState)> {
        let mut round = 0;
        self.wanted.send_modify(|wanted| {
            *wanted += 1;
            round = *wanted;
        });
        let selected = |answers: &Answers| {
            let fresh = |id: &u64| Some((*id, answers.get(id).filter(|it| it.0 >= round)?.1));
            let fresh: Vec<_> = voters.iter().filter_map(fresh).collect();
            let meeting = fresh
                .iter()
                .filter_map(|(id, state)| Some((*id, (*state)?)));
            let meeting: Vec<_> = meeting.filter(|(_, it)| condition(it)).collect();
            let is_final = meeting.len() >= enough || fresh.len() == voters.len();
            (meeting, is_final)
        };
        let mut answers = self.answers.subscribe();
        let _ = timeout(limit, answers.wait_for(|it| selected(it).1)).await;
        selected(&answers.borrow()).0
    }

    /// Calls `ask` for each of `voters` whenever a reader needs new answers. Never returns.
    pub async fn refresh<F>(&self, voters: impl Fn() -> Vec<u64>, ask: impl Fn(u64) -> F)
    where
        F: Future<Output = Option<PeerState>>,
    {
        let mut wanted = self.wanted.subscribe();
        let (mut probes, mut unanswered) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            let (round, voters) = (*wanted.borrow_and_update(), voters());
            for id in voters.iter().copied() {
                let last = self.answers.borrow().get(&id).map_or(0, |it| it.0);
                if last < round && unanswered.insert(id) {
                    let answer = ask(id);
                    probes.push(async move { (id, (round, answer.await)) });
                }
            }
            tokio::select! {
                _ = wanted.changed() => {}
                Some((id, answer)) = probes.next() => {
                    unanswered.remove(&id);
                    self.answers.send_modify(|answers| {
                        answers.insert(id, answer);
                        answers.retain(|id, _| voters.contains(id));
                    });
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use std::cell::Cell;
    use tokio::time::{Instant, sleep};

    const ROUND_TRIP: Duration = Duration::from_millis(10);
    const LIMIT: Duration = Duration::from_secs(3);

    #[tokio::test(start_paused = true)]
    async fn readers_share_new_probes_and_need_not_wait_for_a_silent_voter() {
        let (table, probes, room) = (PeerTable::default(), &Cell::new(0), &Cell::new(100));
        let ask = |id| async move {
            probes.set(probes.get() + 1);
            let fitness = Fitness::from_field(room.get());
            sleep(if id == 3 { 10 * LIMIT } else { ROUND_TRIP }).await;
            Some(PeerState {
                fitness,
                applied_index: 0,
            })
        };
        let with_room = || table.select(&[1, 2, 3], 2, LIMIT, |it| it.fitness.has_room(100));
        let readers = async {
            let begun = Instant::now();
            let found = join_all((0..50).map(|_| with_room())).await;
            assert!(found.iter().all(|it| it.len() == 2));
            assert!(begun.elapsed() <= 2 * ROUND_TRIP && probes.get() <= 5);
            room.set(99);
            assert_eq!(with_room().await, [], "the earlier answers don't count");
        };
        tokio::select! {
            () = table.refresh(|| vec![1, 2, 3], ask) => unreachable!(),
            () = readers => {}
        }
    }
}
