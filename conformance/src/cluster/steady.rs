//! Sends a light, constant write load through every member, and records when each write was
//! acknowledged.

use super::Cluster;
use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use sternpost_proto::etcdserverpb as pb;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::MissedTickBehavior;

/// Interval between two puts at each member. Puts don't wait for earlier ones, because waiting for
/// an unanswered request would hide the moment at which the member accepts writes again.
const PUT_EVERY: Duration = Duration::from_millis(20);
/// The prefix of all keys.
const PREFIX: &str = "steady/";

/// An acknowledged put.
struct Ack {
    through: usize,
    key: String,
    at: Instant,
}

/// A running load. Dropping it ends the load.
pub struct SteadyLoad {
    acks: Arc<Mutex<Vec<Ack>>>,
    members: JoinSet<()>,
    clients: Vec<AbortHandle>,
}

impl SteadyLoad {
    /// Starts to put new keys through every member. `name` distinguishes the keys of several loads.
    #[must_use]
    pub fn start(cluster: &Cluster, name: &str, value_bytes: usize) -> Self {
        let acks: Arc<Mutex<Vec<Ack>>> = Arc::default();
        let (mut members, mut clients) = (JoinSet::new(), Vec::new());
        for through in 0..cluster.size() {
            let (client, acks) = (cluster.client(through).kv, Arc::clone(&acks));
            let prefix = format!("{PREFIX}{name}/{through}/");
            let puts = async move {
                let mut puts = JoinSet::new();
                let mut next = tokio::time::interval(PUT_EVERY);
                next.set_missed_tick_behavior(MissedTickBehavior::Skip);
                for number in 0.. {
                    next.tick().await;
                    while puts.try_join_next().is_some() {}
                    let (mut client, acks) = (client.clone(), Arc::clone(&acks));
                    let key = format!("{prefix}{number}");
                    puts.spawn(async move {
                        let request = pb::PutRequest {
                            key: key.clone().into(),
                            value: vec![b'v'; value_bytes].into(),
                            ..Default::default()
                        };
                        if client.put(request).await.is_ok() {
                            let at = Instant::now();
                            locked(&acks).push(Ack { through, key, at });
                        }
                    });
                }
            };
            clients.push(members.spawn(puts));
        }
        Self {
            acks,
            members,
            clients,
        }
    }

    /// Stops sending puts to member `nth`.
    pub fn leave(&self, nth: usize) {
        self.clients[nth].abort();
    }

    /// The number of puts that member `nth` has acknowledged.
    #[must_use]
    pub fn acked_through(&self, nth: usize) -> usize {
        let acks = locked(&self.acks);
        acks.iter().filter(|ack| ack.through == nth).count()
    }

    /// The longest interval after the time `from` in which no put was acknowledged. Ignores puts
    /// that were sent to the member with the index `without`.
    #[must_use]
    pub fn longest_gap(&self, from: Instant, without: usize) -> Duration {
        let acks = locked(&self.acks);
        let counted = acks.iter().filter(|ack| ack.through != without);
        let mut times: Vec<Instant> = counted.map(|ack| ack.at).filter(|at| *at > from).collect();
        times.extend([from, Instant::now()]);
        times.sort_unstable();
        let gaps = times.windows(2).map(|pair| pair[1] - pair[0]);
        gaps.max().unwrap_or_default()
    }

    /// Ends the load. Returns the keys that were acknowledged but are missing on member `nth`.
    ///
    /// # Panics
    /// When the member does not answer.
    pub async fn lost(mut self, cluster: &Cluster, nth: usize) -> Vec<String> {
        self.members.shutdown().await;
        let request = pb::RangeRequest {
            key: PREFIX.into(),
            range_end: "steady0".into(),
            keys_only: true,
            ..Default::default()
        };
        let found = cluster.client(nth).kv.range(request).await;
        let found = found.expect("the member reads").into_inner().kvs;
        let found: HashSet<&[u8]> = found.iter().map(|kv| kv.key.as_ref()).collect();
        let acks = locked(&self.acks);
        let lost = acks
            .iter()
            .filter(|ack| !found.contains(ack.key.as_bytes()));
        lost.map(|ack| ack.key.clone()).collect()
    }
}

fn locked(acks: &Mutex<Vec<Ack>>) -> MutexGuard<'_, Vec<Ack>> {
    acks.lock().expect("no holder panics")
}
