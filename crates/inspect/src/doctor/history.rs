//! The counters of the last hour. Checks use them instead of the totals since the start, so that a
//! finding ends soon after its cause.

use parking_lot::Mutex;
use std::{collections::VecDeque, time::Duration};
use sternpost_proto::sternpostpb::{ClientUsage, Timed};

/// An hour of samples.
const SAMPLES_MAX: usize = 360;
/// A client's recent requests are those of the last one to two such periods.
const CLIENT_PERIOD_MILLIS: u64 = 60_000;

/// A member's counters at one time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    /// The time since the member started.
    pub uptime_millis: u64,
    /// Changes of the leader since the start.
    pub elections: u64,
    /// Syncs of the log since the start.
    pub log_syncs: Timed,
    /// The size of the store.
    pub db_bytes: u64,
}

/// Earlier counters of a member and of its clients.
#[derive(Default)]
pub struct History {
    counters: Mutex<VecDeque<Counters>>,
    /// The number of the current period, and the clients at the start of the last two periods.
    clients: Mutex<(u64, [Vec<ClientUsage>; 2])>,
}

impl History {
    /// The interval of calls to [`Self::record`].
    pub const INTERVAL: Duration = Duration::from_secs(10);

    /// Adds a sample, and drops the oldest.
    pub fn record(&self, now: Counters, clients: Vec<ClientUsage>) {
        let mut counters = self.counters.lock();
        if counters.len() == SAMPLES_MAX {
            counters.pop_front();
        }
        counters.push_back(now);
        let mut kept = self.clients.lock();
        let (period, [older, newer]) = &mut *kept;
        if *period != now.uptime_millis / CLIENT_PERIOD_MILLIS {
            *period = now.uptime_millis / CLIENT_PERIOD_MILLIS;
            *older = std::mem::replace(newer, clients);
        }
    }

    /// All samples, the oldest first.
    pub fn counters(&self) -> Vec<Counters> {
        self.counters.lock().iter().copied().collect()
    }

    /// Reduces the clients' totals to their recent requests and errors.
    pub fn recent(&self, mut clients: Vec<ClientUsage>) -> Vec<ClientUsage> {
        let earlier = self.clients.lock().1[0].clone();
        for now in &mut clients {
            if let Some(then) = earlier.iter().find(|it| it.client == now.client) {
                now.requests = now.requests.saturating_sub(then.requests);
                now.errors = now.errors.saturating_sub(then.errors);
            }
        }
        clients
    }
}
