//! Crash rounds on a cluster. Each round puts load on all members, applies a fault to some of them,
//! and then checks the cluster.

use super::check::CheckStats;
use super::load::{self, CLIENTS};
use super::round::Rounds;
use crate::client::Client;
use crate::cluster::Cluster;
use crate::wait;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Time limit for a round to collect enough acknowledgements, allowing for a busy machine.
const LOAD_LIMIT: Duration = Duration::from_secs(90);
/// Number of writes that must be acknowledged while some members are down.
const ACKS_DURING_FAULT: usize = 150;
/// Time limit for a restarted member to accept a write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// A fault that interrupts the load.
pub struct MemberFault<'a, F> {
    /// The members that it affects.
    pub members: &'a [usize],
    /// Applies the fault.
    pub crash: F,
    /// Whether the remaining members have a quorum, so that the load must continue.
    pub has_quorum: bool,
}

impl Rounds {
    /// Puts load on all members and applies the fault. If a quorum remains, waits until the
    /// remaining members have acknowledged more writes. Then stops the load.
    ///
    /// # Panics
    /// When too few writes are acknowledged.
    pub async fn load_and_kill<F>(&mut self, cluster: &mut Cluster, fault: MemberFault<'_, F>)
    where
        F: FnOnce(&mut Cluster),
    {
        let clients: Vec<Client> = (0..cluster.size()).map(|nth| cluster.client(nth)).collect();
        let ledger = self.ledger();
        self.configure_values(cluster.test_env());
        let stop = Arc::new(AtomicBool::new(false));
        // Records the watch events from a member that the fault does not affect, if there is one.
        let unaffected = (0..cluster.size()).find(|nth| !fault.members.contains(nth));
        let follow = tokio::spawn(self.follow(&clients[unaffected.unwrap_or(0)]));
        let workers: Vec<_> = (0..CLIENTS)
            .map(|number| {
                let own = usize::try_from(number).expect("workers are few");
                let worker = self.worker(&clients[own % clients.len()], number);
                tokio::spawn(worker.run_on(clients.clone(), Arc::clone(&stop)))
            })
            .collect();
        let enough = ledger.acked() + self.draw(200..800);
        wait_acked(&ledger, enough).await;
        (fault.crash)(cluster);
        if fault.has_quorum {
            wait_acked(&ledger, ledger.acked() + ACKS_DURING_FAULT).await;
        }
        stop.store(true, Ordering::Relaxed);
        for worker in workers {
            worker.await.expect("a worker never panics");
        }
        follow.abort();
        let _ = follow.await;
        self.next();
    }

    /// Checks a recovered cluster. Verifies all data through one member, and checks that the other
    /// members have the same revision and hash.
    ///
    /// # Errors
    /// With all violations found.
    ///
    /// # Panics
    /// When a member accepts no writes, or the members do not converge.
    pub async fn check_cluster(&mut self, cluster: &Cluster) -> Result<CheckStats, Vec<String>> {
        let ledger = self.ledger();
        // Writes once through each member. After that write, any request that the member received
        // earlier has either been applied or never will be.
        for nth in cluster.running() {
            let value = format!("{}-part-{nth}", self.number());
            let mut tries = 0;
            wait::until_async("the member accepts a write", WRITE_TIMEOUT, || {
                tries += 1;
                let (value, ledger) = (format!("{value}-{tries}"), Arc::clone(&ledger));
                let mut client = cluster.client(nth);
                async move { load::put(&mut client, &ledger, &value).await.ok() }
            })
            .await;
        }
        cluster.wait_equal().await;
        let nth = self.draw(0..cluster.size());
        let stats = self.check_with(&mut cluster.client(nth)).await?;
        cluster.wait_equal().await;
        Ok(stats)
    }
}

async fn wait_acked(ledger: &super::Ledger, enough: usize) {
    wait::until_async("enough writes are acknowledged", LOAD_LIMIT, || async {
        (ledger.acked() >= enough).then_some(())
    })
    .await;
}
