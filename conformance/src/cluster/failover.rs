//! Measures how long writes fail after the leader was killed.

use super::Cluster;
use std::fmt;
use std::time::{Duration, Instant};
use sternpost_proto::etcdserverpb as pb;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

/// Interval between two probes (put requests) to each remaining member. A probe doesn't wait for
/// earlier probes, because a request that was forwarded to the dead leader can hang until it times
/// out.
const PROBE_EVERY: Duration = Duration::from_millis(10);
/// Time limit for the first successful write.
const LIMIT: Duration = Duration::from_secs(60);

/// The times from the death of a leader to the next acknowledged write.
#[derive(Debug, Default)]
pub struct FailoverTimes {
    took: Vec<Duration>,
}

impl FailoverTimes {
    /// Kills the leader, waits for an acknowledged write, and restarts the killed member.
    ///
    /// # Panics
    /// When no write succeeds in time, or the member does not recover.
    pub async fn kill_the_leader(&mut self, cluster: &mut Cluster) {
        let leader = cluster.wait_leader().await;
        // The cluster must accept writes before the leader is killed.
        probe(cluster, leader, Instant::now()).await;
        let begun = Instant::now();
        cluster.kill(leader);
        self.took.push(probe(cluster, leader, begun).await);
        cluster.start(leader);
        cluster.wait_equal().await;
    }

    /// The median failover time.
    #[must_use]
    pub fn median(&self) -> Duration {
        let mut sorted = self.took.clone();
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied().unwrap_or_default()
    }

    /// The longest failover time.
    #[must_use]
    pub fn longest(&self) -> Duration {
        self.took.iter().max().copied().unwrap_or_default()
    }
}

impl fmt::Display for FailoverTimes {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shortest = self.took.iter().min().copied().unwrap_or_default();
        write!(
            out,
            "{} leaders killed; ms until the next write: min {}, median {}, max {}",
            self.took.len(),
            shortest.as_millis(),
            self.median().as_millis(),
            self.longest().as_millis()
        )
    }
}

/// Sends puts to all members except `without` until one succeeds. Returns the time since `begun`.
async fn probe(cluster: &Cluster, without: usize, begun: Instant) -> Duration {
    let others = (0..cluster.size()).filter(|nth| *nth != without);
    let clients: Vec<_> = others.map(|nth| cluster.client(nth).kv).collect();
    let mut answers = JoinSet::new();
    let mut next = tokio::time::interval(PROBE_EVERY);
    next.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        tokio::select! {
            _ = next.tick() => {
                assert!(begun.elapsed() < LIMIT, "no member accepts writes");
                for client in &clients {
                    let mut client = client.clone();
                    answers.spawn(async move {
                        let request = pb::PutRequest {
                            key: "probe".into(),
                            ..Default::default()
                        };
                        client.put(request).await.is_ok().then(Instant::now)
                    });
                }
            }
            Some(Ok(Some(at))) = answers.join_next() => return at - begun,
        }
    }
}
