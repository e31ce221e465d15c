//! Lets etcd and Sternpost serve the same data directories in turn. Clients write while etcd
//! serves. Sternpost then takes over the directories and must have all acknowledged writes. Clients
//! write nothing while Sternpost serves, so the data of the two servers never diverges. At each
//! takeover after the first, the directories contain both Sternpost's older data and etcd's newer
//! data.

use super::Cluster;
use super::acked::{Acked, Item};
use crate::client::Client;
use crate::environment::Condition;
use crate::target::Kind;
use crate::wait;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::sync::Arc;
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;

/// Number of concurrent clients. Each client has a key or lease that no other client writes.
const WRITERS: usize = 4;
/// The most writes of one client in a turn; a write of a lease takes two entries. Stopping a member
/// can take seconds, and the first one must not fall more than 5,000 entries behind meanwhile. It
/// would need a snapshot, and then leave the next takeover to the operator.
const WRITES_MAX: u64 = 500;
/// How many turns each server gets before a suite whose test environment has
/// [`Condition::SwitchedServers`].
const TIMES: usize = 2;
/// How long to wait for the writes of one turn to be acknowledged; long enough for a very busy
/// machine.
const LIMIT: Duration = Duration::from_secs(60);

impl Cluster {
    /// Starts etcd and Sternpost on the members' directories in turn, `times` times each. The
    /// members must be stopped. When this returns, they are stopped again, and the cluster is set
    /// to run the same server program as before the call.
    ///
    /// # Panics
    /// When a member does not start, or an acknowledged write is missing.
    pub fn alternate_servers(&mut self, times: usize, seed: u64) {
        self.take_turns(times, seed, Item::Key);
    }

    /// Runs the two servers in turn before the suite begins, if the test environment has the
    /// condition `SwitchedServers`. Clients write only leases, so that the suite still begins with
    /// no keys, at revision 1.
    ///
    /// # Panics
    /// As [`Self::alternate_servers`].
    pub(super) fn alternate_servers_first(&mut self) {
        if self.test_env().has(Condition::SwitchedServers) {
            self.take_turns(TIMES, 0, Item::Lease);
        }
    }

    /// Revokes the leases that [`Self::alternate_servers_first`] left behind. The cluster must be
    /// running.
    ///
    /// # Panics
    /// When a request fails.
    pub(super) fn revoke_leftover_leases(&self) {
        if !self.test_env().has(Condition::SwitchedServers) {
            return;
        }
        wait::block_on(|| async {
            let leases = wait::until_async("a list of the leases", LIMIT, || async {
                let mut client = self.client(0).lease;
                client.lease_leases(pb::LeaseLeasesRequest {}).await.ok()
            });
            for lease in leases.await.into_inner().leases {
                self.revoke_lease(0, lease.id).await;
            }
        });
    }

    fn take_turns(&mut self, times: usize, seed: u64, item: Item) {
        let (kind, program) = (self.kind, self.program.clone());
        let mut random = StdRng::seed_from_u64(seed);
        let all: Vec<Arc<Acked>> = (0..WRITERS)
            .map(|writer| Arc::new(Acked::new(item, writer)))
            .collect();
        for _ in 0..times {
            for kind in [Kind::Etcd, Kind::Sternpost] {
                self.switch_to(kind);
                (0..self.size()).for_each(|nth| self.spawn(nth));
                self.wait_healthy_all();
                self.check_written(&all);
                let end = random.random_range(0..3);
                match kind {
                    Kind::Etcd => self.write_until_the_end(&all, random.random_range(50..500), end),
                    Kind::Sternpost => self.end(end),
                }
            }
        }
        (self.kind, self.program) = (kind, program);
    }

    /// Stops all members. `way` selects the method: kill -9 for all at once, kill -9 for one after
    /// another, or SIGTERM.
    fn end(&mut self, way: u32) {
        match way {
            0 => self.kill_all(),
            1 => (0..self.size()).for_each(|nth| self.kill(nth)),
            _ => (0..self.size()).for_each(|nth| {
                self.stop(nth);
            }),
        }
    }

    fn check_written(&self, all: &[Arc<Acked>]) {
        let endpoints = self.endpoints();
        let (credentials, by, all) = (self.credentials().clone(), self.name(), all.to_vec());
        spawn_thread(async move {
            for endpoint in endpoints.split(',') {
                let mut client = Client::lazy(endpoint, &credentials);
                for acked in &all {
                    acked.check(&mut client, by).await;
                }
            }
        })
        .join()
        .expect("nothing is missing");
    }

    /// Writes through all members until `answers` more writes are acknowledged, then stops the
    /// members while the clients are still writing.
    fn write_until_the_end(&mut self, all: &[Arc<Acked>], answers: u64, way: u32) {
        let acked = || -> u64 { all.iter().map(|one| one.last()).sum() };
        let enough = acked() + answers;
        let size = self.size();
        let writers = all.iter().enumerate().map(|(writer, acked)| {
            let endpoint = self.endpoint(writer % size).to_owned();
            let (acked, credentials) = (Arc::clone(acked), self.credentials().clone());
            async move {
                let client = Client::lazy(&endpoint, &credentials);
                acked.write(client, WRITES_MAX).await;
            }
        });
        let writers: Vec<_> = writers.collect();
        let writing = spawn_thread(async move {
            let tasks: Vec<_> = writers.into_iter().map(tokio::spawn).collect();
            for task in tasks {
                task.await.expect("a writer never panics");
            }
        });
        wait::until("enough writes are acknowledged", LIMIT, || {
            (acked() >= enough).then_some(())
        });
        self.end(way);
        writing.join().expect("writers end with the members");
    }
}

/// Runs a future on a separate thread while the caller goes on.
fn spawn_thread(work: impl Future<Output = ()> + Send + 'static) -> std::thread::JoinHandle<()> {
    std::thread::spawn(|| wait::block_on(|| work))
}
