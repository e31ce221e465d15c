//! Upgrades a cluster of the previous release one member at a time, while the Kubernetes API server
//! uses all of its members. No request to the API server may fail, and the test repeats none.

use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::mpsc::{self, Receiver, SyncSender, TrySendError};
use std::thread;
use sternpost_conformance::binaries::{self, Kind};
use sternpost_conformance::cluster::{Cluster, Plan};
use sternpost_conformance::kubernetes::api_server::ApiServer;
use sternpost_conformance::wait;

const MEMBERS: usize = 3;
const USERS: usize = 8;
/// The rounds that each user completes between two steps of the upgrade, at least.
const ROUNDS_PER_STEP: usize = 3;
const OBJECTS: &str = "/api/v1/namespaces/upgrade/configmaps";

#[test]
fn a_rolling_upgrade_fails_no_request_to_the_api_server() {
    let plan = Plan::new(Kind::Sternpost, MEMBERS).program(binaries::previous_release());
    // Only planned changes of the leader are wanted, even on a busy machine.
    let plan = plan.flag("--heartbeat-interval=500");
    let mut cluster = plan.flag("--election-timeout=5000").start();
    let urls: Vec<String> = (0..MEMBERS).map(|nth| cluster.urls(nth).1).collect();
    let server = &ApiServer::start(&[format!("--etcd-servers={}", urls.join(","))]);
    server.create("/api/v1/namespaces", r#"{"metadata":{"name":"upgrade"}}"#);

    let kept: BTreeSet<String> = thread::scope(|scope| {
        let start = |user| {
            let (done, rounds) = mpsc::sync_channel(0);
            (scope.spawn(move || work(server, user, &done)), rounds)
        };
        let (users, rounds): (Vec<_>, Vec<_>) = (0..USERS).map(start).unzip();
        upgrade(&mut cluster, &rounds);
        drop(rounds);
        users
            .into_iter()
            .flat_map(|it| it.join().unwrap())
            .collect()
    });

    // The watch cache answers this list, so a lost event shows, too.
    let list: Value = serde_json::from_str(&server.list(OBJECTS)).unwrap();
    let name = |item: &Value| item["metadata"]["name"].as_str().unwrap().to_owned();
    let listed = list["items"].as_array().unwrap().iter().map(name);
    assert_eq!(listed.collect::<BTreeSet<_>>(), kept);
    let digest = wait::block_on(|| cluster.wait_equal());
    println!(
        "{} objects remain, and all members agree on {digest:?}",
        kept.len()
    );
}

/// In each mix of versions, both versions get to lead, and the member that stops is the leader.
fn upgrade(cluster: &mut Cluster, rounds: &[Receiver<()>]) {
    let lead = |cluster: &Cluster, nth| {
        wait::block_on(|| cluster.make_leader(nth));
        for user in rounds {
            let done = user.iter().take(ROUNDS_PER_STEP).count();
            assert_eq!(done, ROUNDS_PER_STEP, "a request has failed");
        }
    };
    cluster.set_program(binaries::sternpost());
    for nth in 0..MEMBERS {
        lead(cluster, nth);
        cluster.stop(nth);
        cluster.start(nth);
        lead(cluster, nth);
    }
}

/// Creates and reads an object in each round, and deletes every other one, until `done` has no
/// receiver. Returns the names of the remaining objects.
fn work(server: &ApiServer, user: usize, done: &SyncSender<()>) -> Vec<String> {
    let mut kept = Vec::new();
    for round in (0_u64..).take_while(|_| done.try_send(()) != Err(TrySendError::Disconnected(())))
    {
        let name = format!("c{user}-{round}");
        let path = format!("{OBJECTS}/{name}");
        server.create(OBJECTS, &json!({"metadata": {"name": name}}).to_string());
        assert!(server.get(&path).is_some(), "cannot read {name}");
        if round % 2 == 0 {
            server.delete(&path);
        } else {
            kept.push(name);
        }
    }
    kept
}
