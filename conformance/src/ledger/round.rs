//! Crash rounds on a single server. Each round puts load on the server, crashes it at a random
//! moment, restarts it and checks it.

use super::Ledger;
use super::check::{self, CheckStats};
use super::load::{self, CLIENTS, ConcurrentOperation, Worker};
use super::model::Model;
use crate::client::Client;
use crate::environment::{Condition, Environment};
use crate::history::changes::History;
use crate::target::Target;
use crate::wait;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;
use std::time::{Duration, Instant};
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;

/// Time limit for a round to collect enough acknowledgements, allowing for a busy machine.
const LOAD_LIMIT: Duration = Duration::from_secs(60);
/// Minimum duration of a long round. Long rounds give leases time to expire under load.
const LONG_ROUND: Duration = Duration::from_secs(4);
/// One in this many rounds is a long one.
const LONG_ROUNDS: u32 = 8;
/// Time limit for leases with a TTL of two seconds to expire, allowing for a busy machine.
const EXPIRY_LIMIT: Duration = Duration::from_secs(60);
/// Maximum delay between starting a defragmentation or compaction and crashing the server.
const CRASH_DELAY_MAX: Duration = Duration::from_millis(30);
/// Approximate startup time. `kill_starts` kills the server at a random moment within this time.
const STARTUP_TIME: Duration = Duration::from_millis(300);

/// A sequence of rounds on one server or cluster.
pub struct Rounds {
    ledger: Arc<Ledger>,
    history: History,
    model: Model,
    /// Leases that existed at the last check. The workers of the next round take them over.
    leases: Vec<i64>,
    rng: StdRng,
    seed: u64,
    round: u64,
    brief: bool,
    _dir: TempDir,
}

impl Rounds {
    /// Creates the sequence with an empty ledger (the record of operations and their outcomes).
    ///
    /// # Panics
    /// When the temporary directory can't be written.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let dir = tempfile::Builder::new().prefix("ledger-").tempdir();
        let dir = dir.expect("the temporary directory is writable");
        Self {
            ledger: Arc::new(Ledger::create(&dir.path().join("ledger"))),
            history: History::default(),
            model: Model::new(),
            leases: Vec::new(),
            rng: StdRng::seed_from_u64(seed),
            seed,
            round: 0,
            brief: false,
            _dir: dir,
        }
    }

    /// Shortens the load before each crash. Meant for tests that crash the server many times, each
    /// time at a chosen step.
    #[must_use]
    pub fn brief(mut self) -> Self {
        self.brief = true;
        self
    }

    /// Puts load on the server. Calls `crash` after a random number of acknowledgements, possibly
    /// during a defragmentation or compaction. Returns when all clients have noticed the crash.
    ///
    /// # Panics
    /// When too few operations are acknowledged.
    pub async fn load_and_crash(
        &mut self,
        target: &mut Target,
        crash: impl AsyncFnOnce(&mut Target),
    ) {
        let client = target.client().await;
        self.configure_values(target.test_env());
        let answers = if self.brief { 20..200 } else { 50..1500 };
        let enough = self.ledger.acked() + self.rng.random_range(answers);
        let until = Instant::now()
            + if !self.brief && self.one_in(LONG_ROUNDS) {
                LONG_ROUND
            } else {
                Duration::ZERO
            };
        let follow = tokio::spawn(self.follow(&client));
        let mut workers: Vec<_> = (0..CLIENTS)
            .map(|number| tokio::spawn(self.worker(&client, number).run()))
            .collect();
        self.leases.clear();
        wait::until_async("enough writes are acknowledged", LOAD_LIMIT, || async {
            let over = workers.iter().all(tokio::task::JoinHandle::is_finished);
            let done = self.ledger.acked() >= enough && Instant::now() >= until;
            (over || done).then_some(())
        })
        .await;
        let operations = [
            ConcurrentOperation::LoadOnly,
            ConcurrentOperation::Defragment,
            ConcurrentOperation::Compaction,
        ];
        let operation = operations[self.rng.random_range(0..operations.len())];
        if operation != ConcurrentOperation::LoadOnly {
            workers.push(tokio::spawn(
                self.worker(&client, CLIENTS).upkeep(operation),
            ));
            tokio::time::sleep(self.random_delay(CRASH_DELAY_MAX)).await;
        }
        self.round += 1;
        crash(target).await;
        for worker in workers {
            worker.await.expect("a worker never panics");
        }
        let _ = follow.await;
    }

    /// Makes the load write values of any length if `test_env`, the operating conditions of this
    /// run, includes `Condition::AnyLength`.
    pub(super) fn configure_values(&self, test_env: &Environment) {
        let any_length = test_env.has(Condition::AnyLength);
        self.ledger.values.set_any_length(any_length);
    }

    /// Records all events from a server, starting after the last recorded revision.
    pub(super) fn follow(&self, client: &Client) -> impl Future<Output = ()> + use<> {
        let (history, mut client) = (self.history.clone(), client.clone());
        async move {
            let start = history.last() + 1;
            let _ = history.follow(&mut client, start, None).await;
        }
    }

    pub(super) fn worker(&self, client: &Client, number: u64) -> Worker {
        // Each lease has one owner, and only the owner revokes it.
        let mine = |id: i64| load::is_long(id) && id / 2 % 8 == i64::try_from(number).unwrap_or(-1);
        Worker::new(
            client.clone(),
            Arc::clone(&self.ledger),
            self.history.clone(),
            self.seed,
            self.round,
            number,
        )
        .inherit(self.leases.iter().copied().filter(|id| mine(*id)))
    }

    /// Waits until all leases with a short TTL have expired, and checks the server.
    ///
    /// # Errors
    /// With all violations found.
    ///
    /// # Panics
    /// When a lease does not expire.
    pub async fn check_expiries(&mut self, target: &Target) -> Result<CheckStats, Vec<String>> {
        let client = target.client().await;
        wait::until_async("the end of the short leases", EXPIRY_LIMIT, || {
            let mut lease = client.lease.clone();
            async move {
                let list = lease.lease_leases(pb::LeaseLeasesRequest {}).await.ok()?;
                let all_long = list
                    .into_inner()
                    .leases
                    .iter()
                    .all(|lease| load::is_long(lease.id));
                all_long.then_some(())
            }
        })
        .await;
        self.check(target).await
    }

    /// The ledger, so that a test can record operations that it sends outside of the load.
    #[must_use]
    pub fn ledger(&self) -> Arc<Ledger> {
        Arc::clone(&self.ledger)
    }

    /// Starts the server up to two times and kills it each time before it is ready.
    pub fn kill_starts(&mut self, target: &mut Target) {
        for _ in 0..self.rng.random_range(0..3) {
            let after = self.random_delay(STARTUP_TIME);
            target.kill_while_starting(after);
        }
    }

    /// Checks a restarted server.
    ///
    /// # Errors
    /// With all violations found.
    pub async fn check(&mut self, target: &Target) -> Result<CheckStats, Vec<String>> {
        self.check_with(&mut target.client().await).await
    }

    pub(super) async fn check_with(
        &mut self,
        client: &mut Client,
    ) -> Result<CheckStats, Vec<String>> {
        let stats = check::check(client, &self.ledger, &self.history, &mut self.model).await?;
        self.leases = self.model.leases.keys().copied().collect();
        Ok(stats)
    }

    /// The number of the current round.
    pub(super) fn number(&self) -> u64 {
        self.round
    }

    /// Begins the next round.
    pub(super) fn next(&mut self) {
        self.round += 1;
        self.leases.clear();
    }

    /// Returns a random number.
    pub fn draw(&mut self, from: std::ops::Range<usize>) -> usize {
        self.rng.random_range(from)
    }

    /// Returns true with a probability of one in `n`.
    pub fn one_in(&mut self, n: u32) -> bool {
        self.rng.random_ratio(1, n)
    }

    /// A random fraction of `span`. Crashes are timed at random, not triggered by an event, so that
    /// they can hit any step.
    fn random_delay(&mut self, span: Duration) -> Duration {
        span.mul_f64(self.rng.random_range(0.0..1.0))
    }
}
