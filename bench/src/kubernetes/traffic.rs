//! The writes of a Kubernetes cluster, as the conditional transactions of its API servers.
//!
//! Each node renews its lease every ten seconds. All other writes are the *churn*, whose rates are
//! estimates. With 5,000 nodes, each second has 20 rounds of [`ROUND`]: 20 pods are replaced, which
//! causes 100 updates of pods and 100 events, and 20 nodes report their status.

use crate::large_cluster::objects::{EVENTS, LEASES, NODES, PODS, Resource};
use crate::large_cluster::overload::retry;
use crate::load;
use crate::open_loop::{Calls, OpenLoopLoad};
use crate::requests::{KnownRevisions, update};
use futures_util::FutureExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::Cluster;
use sternpost_proto::etcdserverpb as pb;
use tonic::{Code, Status};

/// The resources that an API server caches, and therefore lists and watches. Events are not cached.
pub const WATCHED: [&Resource; 3] = [&PODS, &NODES, &LEASES];

const PODS_PER_NODE: u64 = 30;
const HEARTBEAT_SECS: u64 = 10;
/// Each node causes one round of the churn in this time.
const ROUND_SECS: u64 = 250;
/// The rounds between two writes to one pod.
const STAGE_ROUNDS: u64 = 20;
/// With fewer pods, a pod would be deleted before its last update.
const PODS_MIN: u64 = 6 * STAGE_ROUNDS;
/// The API server attaches at most 1,000 events to a lease, and a round has five.
const LEASE_ROUNDS_MAX: u64 = 200;
/// The events' time to live of an hour, plus the minute in which the API server reuses a lease.
const LEASE_TTL_SECS: i64 = 3660;
/// The writes in flight while the store is prepared.
const IN_FLIGHT: usize = 256;
/// A prime that scatters the order of the creations, so that the churn removes rows all over the
/// history.
const SCATTER: u64 = 2_654_435_761;

/// A write of the churn. Pods are numbered in the order in which they are deleted.
#[derive(Clone, Copy)]
enum Change {
    /// Writes the pod that was created this many stages ago: its creation, its binding to a node,
    /// and three reports of its status.
    NewPod(u64),
    /// Sets the deletion timestamp of the pod that is deleted one stage later.
    OldPod,
    DeletePod,
    Event,
    NodeStatus,
}

const ROUND: [Change; 13] = [
    Change::NewPod(0),
    Change::Event,
    Change::NewPod(1),
    Change::Event,
    Change::NewPod(2),
    Change::Event,
    Change::NewPod(3),
    Change::Event,
    Change::NewPod(4),
    Change::NodeStatus,
    Change::OldPod,
    Change::Event,
    Change::DeletePod,
];

/// The size of the Kubernetes cluster, and the length of its compaction interval.
#[derive(Clone, Copy)]
pub struct Size {
    /// The number of pods.
    pub pods: u64,
    /// The number of nodes.
    pub nodes: u64,
    interval_secs: u64,
}

impl Size {
    /// A cluster with the nodes that these pods need.
    pub fn new(pods: u64, interval_secs: u64) -> Self {
        let pods = pods.max(PODS_MIN);
        Self {
            pods,
            nodes: pods / PODS_PER_NODE,
            interval_secs: interval_secs.max(1),
        }
    }

    /// The time between two compactions.
    pub fn interval(self) -> Duration {
        Duration::from_secs(self.interval_secs)
    }

    /// Heartbeats a second.
    pub fn heartbeat_rate(self) -> u64 {
        self.nodes.div_ceil(HEARTBEAT_SECS)
    }

    /// Other writes a second.
    pub fn churn_rate(self) -> u64 {
        (self.nodes * ROUND.len() as u64).div_ceil(ROUND_SECS)
    }
}

/// The writers of one run.
pub struct Traffic {
    /// The size of the run.
    pub size: Size,
    /// Each value begins with the nanoseconds from this time until its write was due.
    epoch: Instant,
    known: KnownRevisions,
    /// The number of the first change that no phase has taken.
    next_change: AtomicU64,
}

impl Traffic {
    /// The writers for an empty store.
    pub fn new(size: Size) -> Self {
        Self {
            size,
            epoch: Instant::now(),
            known: KnownRevisions::default(),
            next_change: AtomicU64::new(0),
        }
    }

    /// Returns a function that maps the number at the start of a value to the time when its write
    /// was due.
    pub fn clock(&self) -> impl Fn(u64) -> Instant + Send + use<> {
        let epoch = self.epoch;
        move |nanos| epoch + Duration::from_nanos(nanos)
    }

    /// Creates all nodes, node leases and pods. Large transactions would be quicker, but etcd keeps
    /// its last entries in memory whatever their size.
    pub async fn create_objects(&self, cluster: &Cluster) {
        let Size { pods, nodes, .. } = self.size;
        for (resource, count) in [(&NODES, nodes), (&LEASES, nodes), (&PODS, pods)] {
            let create = async |mut client: Client, nth: u64| {
                let write = self.put(resource, nth * SCATTER % count, Instant::now());
                self.known.update(&mut client, write).await
            };
            send_all(cluster, count, create).await;
        }
    }

    /// Sends the writes of one interval as fast as the server takes them.
    pub async fn write_interval(&self, cluster: &Cluster) {
        let changes = self.size.churn_rate() * self.size.interval_secs;
        let all = changes + self.size.heartbeat_rate() * self.size.interval_secs;
        let first = self.next_change.fetch_add(changes, Ordering::Relaxed);
        let write = async |client: Client, nth: u64| {
            // The changes are spread evenly among the heartbeats.
            let earlier = nth * changes / all;
            if (nth + 1) * changes / all > earlier {
                self.change(client, first + earlier, Instant::now()).await
            } else {
                self.heartbeat(client, nth - earlier, Instant::now()).await
            }
        };
        send_all(cluster, all, write).await;
    }

    /// Starts heartbeats of the nodes in turn.
    pub fn start_heartbeats(self: &Arc<Self>, cluster: &Cluster, rate: u64) -> OpenLoopLoad {
        let traffic = Arc::clone(self);
        let calls = Calls::Other(Arc::new(move |client, number, due| {
            let traffic = Arc::clone(&traffic);
            async move { traffic.heartbeat(client, number, due).await }.boxed()
        }));
        start(cluster, rate, calls)
    }

    /// Continues the churn after the last change of the earlier phases, which must have ended.
    pub fn start_churn(self: &Arc<Self>, cluster: &Cluster) -> OpenLoopLoad {
        let (traffic, first) = (Arc::clone(self), self.next_change.load(Ordering::Relaxed));
        let calls = Calls::Other(Arc::new(move |client, number, due| {
            let (traffic, number) = (Arc::clone(&traffic), first + number);
            traffic.next_change.fetch_max(number + 1, Ordering::Relaxed);
            async move { traffic.change(client, number, due).await }.boxed()
        }));
        start(cluster, self.size.churn_rate(), calls)
    }

    async fn heartbeat(&self, mut client: Client, number: u64, due: Instant) -> Result<(), Status> {
        let write = self.put(&LEASES, number % self.size.nodes, due);
        self.known.update(&mut client, write).await
    }

    async fn change(&self, mut client: Client, number: u64, due: Instant) -> Result<(), Status> {
        let round = number / ROUND.len() as u64;
        let (resource, object) = match ROUND[number as usize % ROUND.len()] {
            Change::NewPod(stage) => (&PODS, self.size.pods + round - stage * STAGE_ROUNDS),
            Change::OldPod => (&PODS, round + STAGE_ROUNDS),
            Change::NodeStatus => (&NODES, round % self.size.nodes),
            Change::DeletePod => return self.known.delete(&mut client, PODS.key(round)).await,
            Change::Event => {
                let event = self.put(&EVENTS, number, due);
                return self.create_event(&mut client, event, round).await;
            }
        };
        let write = self.put(resource, object, due);
        self.known.update(&mut client, write).await
    }

    /// Creates an event with the lease of its round, and grants that lease if it is missing.
    ///
    /// Events live for one interval instead of an hour. The history is written faster than leases
    /// expire, so each grant revokes the lease whose time is up, as the leader would.
    async fn create_event(
        &self,
        client: &mut Client,
        mut event: pb::PutRequest,
        round: u64,
    ) -> Result<(), Status> {
        let interval_rounds = (self.size.nodes * self.size.interval_secs).div_ceil(ROUND_SECS);
        let lease_rounds = interval_rounds.min(LEASE_ROUNDS_MAX);
        let id = (round / lease_rounds).cast_signed() + 1;
        event.lease = id;
        match update(client, event.clone(), &mut 0).await {
            Err(status) if status.code() == Code::NotFound => {}
            created => return created.map(drop),
        }
        let ttl = LEASE_TTL_SECS;
        let granted = client.lease.lease_grant(pb::LeaseGrantRequest { ttl, id });
        // A concurrent event may have granted the lease.
        let is_first = tolerate(Code::FailedPrecondition, granted.await)?;
        update(client, event, &mut 0).await?;
        let id = id - interval_rounds.div_ceil(lease_rounds).cast_signed() - 1;
        if is_first && id > 0 {
            let revoked = client.lease.lease_revoke(pb::LeaseRevokeRequest { id });
            tolerate(Code::NotFound, revoked.await)?;
        }
        Ok(())
    }

    fn put(&self, resource: &Resource, object: u64, due: Instant) -> pb::PutRequest {
        resource.put(object, (due - self.epoch).as_nanos() as u64)
    }
}

/// Sends the writes `0..count` to the leader.
async fn send_all(
    cluster: &Cluster,
    count: u64,
    write: impl AsyncFn(Client, u64) -> Result<(), Status>,
) {
    const PROGRESS_WRITES: usize = 50_000;
    let client = cluster.client(cluster.wait_leader().await);
    let send = async |nth: usize| {
        let written = retry(cluster.kind(), || write(client.clone(), nth as u64));
        written.await.expect("the write is answered");
        if nth > 0 && nth.is_multiple_of(PROGRESS_WRITES) {
            println!("{nth} of {count} writes");
        }
    };
    load::each(count as usize, IN_FLIGHT, send).await;
}

/// Sends the calls through the API server of each member in turn.
fn start(cluster: &Cluster, rate: u64, calls: Calls) -> OpenLoopLoad {
    let connections = (0..cluster.size()).map(|member| cluster.client(member));
    OpenLoopLoad::over(cluster.kind(), connections.collect(), rate, calls)
}

/// Whether a call has succeeded. An error with this code is no failure.
fn tolerate<T>(code: Code, result: Result<T, Status>) -> Result<bool, Status> {
    match result {
        Err(status) if status.code() == code => Ok(false),
        result => result.map(|_| true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_scale_with_the_pods_and_are_never_zero() {
        let rates = |size: Size| (size.nodes, size.heartbeat_rate(), size.churn_rate());
        assert_eq!(rates(Size::new(150_000, 45)), (5000, 500, 260));
        assert_eq!(rates(Size::new(15_000, 45)), (500, 50, 26));
        assert_eq!(rates(Size::new(0, 0)), (4, 1, 1));
    }
}
