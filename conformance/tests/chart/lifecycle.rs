//! First starts, scaling, updates and changed addresses.

use super::{rounds, up_to, with_release};
use rand::RngExt as _;
use serde_json::json;
use sternpost_conformance::chart::{Fault, Ledger, Manifests, NAME, StatefulSet};

#[test]
fn a_cluster_is_bootstrapped_only_once() {
    for (_, mut random) in rounds(100) {
        StatefulSet::run(|set| {
            set.install("");
            let ledger = Ledger::start(set);
            (0..3).for_each(|pod| set.delay(pod, up_to(1000, &mut random)));
            for _ in 0..random.random_range(0..6) {
                set.run_for(up_to(1500, &mut random));
                let pod = random.random_range(0..3);
                set.kill(pod);
                set.delay(pod, up_to(500, &mut random));
            }
            ledger.check(set);
        });
    }
}

#[test]
fn replicas_scale_up_and_down() {
    with_release("", |set, ledger| {
        let sizes = rounds(30).flat_map(|_| [5, 3]);
        for replicas in sizes.chain([1, 3]) {
            set.install(&format!("replicaCount={replicas}"));
            ledger.check(set);
        }
        let members = ledger.check(set);
        set.scale(0);
        set.roll_out();
        set.scale(3);
        assert_eq!(ledger.check(set), members);
    });
}

#[test]
fn a_scale_down_removes_a_dead_pod() {
    with_release("", |set, ledger| {
        set.delete(2);
        set.scale(1);
        ledger.check(set);
    });
}

#[test]
fn a_scale_down_outlasts_a_failed_request_to_the_api_server() {
    with_release("replicaCount=2", |set, ledger| {
        set.set_faults(vec![Fault::ApiServerDown]);
        set.scale(1);
        set.until("a request fails", |set| {
            set.log(1).contains("size is unknown")
        });
        set.set_faults(Vec::new());
        ledger.check(set);
    });
}

#[test]
fn peer_tls_is_turned_on_by_restarting_all_pods() {
    with_release("", |set, ledger| {
        set.install(
            "auth.peer.secureTransport=true,auth.peer.useAutoTLS=true,auth.peerTLSRollout=false",
        );
        set.until("the updated pod says why it waits", |set| {
            set.log(2).contains("peer TLS was turned on")
        });
        (0..2).for_each(|pod| set.delete(pod));
        ledger.check(set);
    });
}

/// Runs the command line from the docker compose file. Members advertise IP addresses, and have no
/// Kubernetes API server to query.
#[test]
fn members_outside_of_kubernetes_scale_and_change_all_addresses() {
    // A member normally learns its address from the default route. Test hosts have no such route,
    // so pass the address explicitly.
    let compose = include_str!("../../../deploy/compose-scale.yml").replace("0.0.0.0", "$(IP)");
    let service = &Manifests::parse(&compose).0[0]["x-member"];
    let container = json!({
        "command": service["command"],
        "env": [{"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
        "volumeMounts": [{"name": "data", "mountPath": "/var/lib/etcd"}],
        "securityContext": {"runAsUser": 65532},
        "readinessProbe": {"httpGet": {"port": 9090, "path": "/readyz"}},
    });
    let template = json!({"spec": {"containers": [container]}});
    let spec = json!({"replicas": 5, "podManagementPolicy": "Parallel", "template": template});
    StatefulSet::run(|set| {
        set.apply(Manifests(vec![
            json!({"kind": "StatefulSet", "metadata": {"name": NAME}, "spec": spec}),
        ]));
        let ledger = Ledger::start(set);
        ledger.check(set);
        // Recreate all pods, so that each gets the previous address of another pod.
        (1..=5).for_each(|pod| set.delete(pod % 5));
        sternpost_conformance::wait::until(
            "the addresses are published",
            sternpost_conformance::chart::LIMIT,
            || {
                let members = ledger.check(set);
                let mut urls = members
                    .iter()
                    .map(|it| (&it.peer_ur_ls[0], &it.client_ur_ls[0]));
                urls.all(|(peer, client)| *peer == client.replace(":2379", ":2380"))
                    .then_some(())
            },
        );
        set.scale(3);
        ledger.check(set);
        set.wipe(1);
        ledger.check(set);
    });
}

#[test]
fn a_pod_stops_on_sigterm_between_joining_and_serving() {
    StatefulSet::run(|set| {
        set.install("replicaCount=1");
        set.reconcile();
        // Opening the store takes milliseconds, so there is no pause between the checks.
        let begun = std::time::Instant::now();
        while !set.log(0).contains("starting an etcd server") {
            assert!(begun.elapsed() < sternpost_conformance::chart::LIMIT);
        }
        set.scale(0);
        set.roll_out();
        assert_eq!(set.logged("received signal"), 1);
    });
}
