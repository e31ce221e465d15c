//! Sends random requests to random members of a cluster of two etcd members and one Sternpost member,
//! and compares the whole state of all three.

mod state;
mod upkeep;

use super::generate::Generator;
use super::op::{Op, Reply};
use super::session::{plain, refusal};
use super::users::{ANONYMOUS, CallerClients, CallerIdentity};
use crate::client::Client;
use crate::cluster::{Cluster, Plan};
use crate::environment::security::Security;
use crate::target::Kind;
use crate::{seeds, size};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::BTreeMap;
use std::path::Path;
use sternpost_proto::etcdserverpb::{self as pb, range_request::SortTarget, request_op::Request};
use sternpost_proto::every_operation;
use tonic::Status;

const MEMBERS: usize = 3;
/// The member that runs Sternpost.
const OURS: usize = 0;
/// The number of requests between two comparisons. The leader changes after each comparison.
const COMPARE_EVERY: u64 = 100;

/// Makes all runs with this etcd.
///
/// # Panics
/// When the members differ, or one of them exits.
pub async fn run(etcd: &Path) {
    for seed in seeds("1-2", "1-50") {
        let mut run = Run::start(etcd, seed).await;
        for round in 0..size(400, 5000) / COMPARE_EVERY {
            let leader = [OURS, run.rng.random_range(1..MEMBERS)][(seed + round) as usize % 2];
            run.cluster.make_leader(leader).await;
            for _ in 0..COMPARE_EVERY {
                run.upkeep().await;
                run.step().await;
            }
            state::assert_equal(&run.cluster, &format!("seed {seed}, round {round}")).await;
        }
        let revision = run.generator.now().revision;
        assert!(revision > 1, "seed {seed}: nothing was written");
        println!("seed {seed}: equal up to revision {revision}");
    }
}

struct Run {
    cluster: Cluster,
    /// The callers at each member. Tokens are valid on all members.
    callers: Vec<CallerClients>,
    generator: Generator,
    rng: StdRng,
    /// The types of the alarms that `upkeep` has raised.
    alarms: Vec<pb::AlarmType>,
    /// Whether etcd is older than 3.7.
    drops_ranges: bool,
}

impl Run {
    async fn start(etcd: &Path, seed: u64) -> Self {
        let plan = Plan::new(Kind::Etcd, MEMBERS).program(etcd.to_owned());
        let plan = plan.flag("--strict-reconfig-check=false");
        let mut cluster = plan.flag("--bcrypt-cost=4").without_fsync().start();
        let version = cluster.status(OURS).await.expect("etcd runs").version;
        cluster.switch_in_place(OURS);
        let security = Security::by_passwords();
        security.enable_auth(cluster.endpoint(OURS));
        let token = security.credentials.token().and_then(|it| it.to_str().ok());
        cluster
            .credentials()
            .log_in(token.expect("root has logged in"));
        let others =
            BTreeMap::from([(ANONYMOUS.to_owned(), cluster.credentials().without_token())]);
        let mut callers = Vec::new();
        for nth in 0..MEMBERS {
            let endpoint = cluster.endpoint(nth);
            callers.push(CallerClients::connect(cluster.client(nth), endpoint, &others).await);
        }
        Self {
            cluster,
            callers,
            generator: Generator::for_mixed_cluster(seed),
            rng: StdRng::seed_from_u64(!seed),
            alarms: Vec::new(),
            drops_ranges: version.as_str() < "3.7",
        }
    }

    /// Sends the next operation that may change the state.
    async fn step(&mut self) {
        loop {
            let op = self.generator.draw();
            let caller = self.generator.caller(&op);
            let nth = if self.drops_ranges && (may_split_etcd(&op, &caller) || crashes_etcd(&op)) {
                OURS
            } else {
                self.rng.random_range(0..MEMBERS)
            };
            let Some(reply) = send(self.callers[nth].client(&caller), &op).await else {
                continue;
            };
            let reply = reply.unwrap_or_else(|status| refusal(&status));
            if let (Op::Authenticate(login), Reply::Authenticate(reply)) = (&op, &reply) {
                let store = |it: &mut CallerClients| it.store_token(&login.name, &reply.token);
                self.callers.iter_mut().for_each(store);
            }
            return self.generator.observe(&op, &reply);
        }
    }
}

/// Before etcd 3.7, a transaction whose range fails on the etcd member that proposes it takes effect
/// on all other members. There would be no state left to agree on.
fn may_split_etcd(op: &Op, caller: &CallerIdentity) -> bool {
    let Op::Txn(txn) = op else { return false };
    let is_root = *caller == CallerIdentity::InitialConnection;
    txn.success.iter().chain(&txn.failure).any(|it| {
        matches!(&it.request, Some(Request::RequestRange(range)) if range.revision != 0 || !is_root)
    })
}

/// etcd 3.5 accepts a range with an unknown sort target, and all its members crash when they apply it.
/// A Sternpost member must refuse it.
fn crashes_etcd(op: &Op) -> bool {
    let Op::Txn(txn) = op else { return false };
    every_operation(txn).any(|it| {
        matches!(it, Request::RequestRange(range) if SortTarget::try_from(range.sort_target).is_err())
    })
}

/// Sends an operation, unless it only reads.
async fn send(mut client: Client, op: &Op) -> Option<Result<Reply, Status>> {
    Some(match op.clone() {
        Op::Put(request) => plain(client.kv.put(request), Reply::Put).await,
        Op::Delete(request) => plain(client.kv.delete_range(request), Reply::Delete).await,
        Op::Txn(request) => plain(client.kv.txn(request), Reply::Txn).await,
        Op::Compact(request) => plain(client.kv.compact(request), Reply::Compact).await,
        Op::Grant(request) => plain(client.lease.lease_grant(request), Reply::Grant).await,
        Op::Revoke(request) => plain(client.lease.lease_revoke(request), Reply::Revoke).await,
        Op::Alarm(request) => plain(client.maintenance.alarm(request), Reply::Alarm).await,
        Op::Authenticate(login) => {
            plain(client.auth.authenticate(login), Reply::Authenticate).await
        }
        Op::Users(request) => request.send(&client).await.map(Reply::Users),
        _ => return None,
    })
}
