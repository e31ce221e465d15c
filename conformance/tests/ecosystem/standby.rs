//! The Kubernetes API server on three voters and a distant standby, which is promoted after all voters
//! are lost. The API server keeps running, so its caches have objects that the standby never got.
//! The same holds for a restored snapshot.

use crate::breaks::{Break, Site, balancer};
use std::sync::Arc;
use std::time::{Duration, Instant};
use sternpost_conformance::cluster::{Addresses, Plan};
use sternpost_conformance::kubernetes::api_server::ApiServer;
use sternpost_conformance::network::{Network, Protocol, links::Rule};
use sternpost_conformance::{target::Kind, wait};
use tokio::sync::watch;

const ONE_WAY: Duration = Duration::from_millis(75);
const MINUTE: Duration = Duration::from_secs(60);
const CLASSES: &str = "/apis/scheduling.k8s.io/v1/priorityclasses";
const NAMESPACE: &str = "/api/v1/namespaces/default";

#[test]
fn a_standby_slows_no_write_and_informers_converge_after_its_promotion() {
    let ran = Network::run(Protocol::Ipv4, 4, 1, |network| {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(lose_the_voters(network));
    });
    if let Err(why) = ran {
        Network::missing(&why);
    }
}

async fn lose_the_voters(network: &Arc<Network>) {
    let link_standby = |rule| (1..=3).for_each(|voter| network.links().set_both(voter, 4, rule));
    link_standby(Rule {
        delay: ONE_WAY,
        ..Rule::default()
    });
    let addresses = Addresses::Network(network.clone());
    let mut cluster = Plan::new(Kind::Sternpost, 3).on(&addresses).start();
    let (backend, backends) = watch::channel(cluster.endpoint(0).to_owned());
    let server = start_api_server(&balancer(backends).await);

    let without = median_write(&server);
    let standby = cluster.add_standby().await;
    let with = median_write(&server);
    println!("median write: {without:.1?} without the standby, {with:.1?} with it");
    assert!(with < without + ONE_WAY / 3);
    cluster.wait_standby_lag(|secs| secs < 1.0);

    link_standby(Rule::CUT);
    create_class(&server, "lost");
    wait_for_informer(&server, [true, true, false]);
    (0..3).for_each(|voter| cluster.kill(voter));
    let lost_at = Instant::now();
    cluster.promote_standby(standby);
    println!("the standby serves after {:.1?}", lost_at.elapsed());
    backend.send_replace(cluster.endpoint(standby).to_owned());
    create_class(&server, "new");
    println!("the API server writes after {:.1?}", lost_at.elapsed());
    assert!(lost_at.elapsed() < MINUTE);
    wait_for_informer(&server, [true, false, true]);
    println!("the informer has converged after {:.1?}", lost_at.elapsed());

    network.links().heal();
    (0..3).for_each(|voter| cluster.spawn(voter));
    (0..3).for_each(|voter| assert!(cluster.wait_end(voter).0.success()));
    let cached = server.list(&format!("{CLASSES}?resourceVersion=0"));
    assert!(cached.contains("\"new\"") && !cached.contains("\"lost\""));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn informers_converge_after_a_restore_without_flags() {
    let mut site = Site::start().await;
    let server = start_api_server(&site.url);
    let lost = |_: &Site| {
        create_class(&server, "lost");
        wait_for_informer(&server, [true, true, false]);
    };
    site.lose(Break::Restore, lost).await;
    create_class(&server, "new");
    wait_for_informer(&server, [true, false, true]);
    let cached = server.list(&format!("{CLASSES}?resourceVersion=0"));
    assert!(cached.contains("\"new\"") && !cached.contains("\"lost\""));
}

/// Starts an API server with the class `kept`.
fn start_api_server(store: &str) -> ApiServer {
    let server = ApiServer::start(&[format!("--etcd-servers={store}")]);
    let account = r#"{"metadata":{"name":"default"}}"#;
    server.create(&format!("{NAMESPACE}/serviceaccounts"), account);
    create_class(&server, "kept");
    server
}

fn median_write(server: &ApiServer) -> Duration {
    let mut times = [(); 301].map(|()| {
        let (begun, object) = (Instant::now(), r#"{"metadata":{"generateName":"c"}}"#);
        server.create(&format!("{NAMESPACE}/configmaps"), object);
        begun.elapsed()
    });
    times.sort_unstable();
    times[times.len() / 2]
}

fn create_class(server: &ApiServer, name: &str) {
    let class = serde_json::json!({"metadata": {"name": name}, "value": 1}).to_string();
    wait::until("a write", MINUTE, || {
        server.try_create(CLASSES, &class).ok()
    });
}

/// The admission of pods looks up priority classes only in a client-go informer.
fn wait_for_informer(server: &ApiServer, expected: [bool; 3]) {
    let knows = |class| {
        let spec = serde_json::json!({"priorityClassName": class, "containers": [{"name": "c", "image": "i"}]});
        let pod = serde_json::json!({"metadata": {"name": "p"}, "spec": spec});
        let admitted = server.try_create(&format!("{NAMESPACE}/pods?dryRun=All"), &pod.to_string());
        admitted.is_ok()
    };
    wait::until("the informer converges", 2 * MINUTE, || {
        (["kept", "lost", "new"].map(knows) == expected).then_some(())
    });
}
