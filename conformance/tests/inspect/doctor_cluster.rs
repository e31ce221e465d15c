//! Injects problems into a cluster. `sternpost doctor` must report each problem, and must report
//! nothing while the cluster is healthy.

use super::access::{etcdctl, server, three_members, with_credentials};
use super::{LIMIT, finds, finds_only, put_all, sternpost};
use std::{fs, time::Duration};
use sternpost_conformance::cluster::{Addresses, Cluster};
use sternpost_conformance::network::{Network, Protocol, links::Rule};
use sternpost_conformance::volume::faults::{Fault, Faults};
use sternpost_conformance::{failpoints::Failpoints, preload, wait};

fn at(cluster: &Cluster) -> String {
    with_credentials(&format!("--cluster --endpoints {}", cluster.endpoint(0)))
}

fn restart_last(cluster: &mut Cluster, variables: Vec<(String, std::path::PathBuf)>) {
    cluster.stop(2);
    cluster.set_environment(2, variables);
    cluster.start(2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_healthy_cluster_falls_apart() {
    let mut cluster = three_members()
        .flag("--strict-reconfig-check=false")
        .start();
    let at = at(&cluster);
    // Retry, because other suites can slow the host down briefly and cause a finding.
    wait::until("there are no findings", LIMIT, || {
        etcdctl(cluster.endpoint(0), "put a 1");
        let output = sternpost(&format!("doctor {at}"));
        println!("{}", output.answer);
        (output.code == 0 && (0..3).all(|nth| output.answer.contains(cluster.endpoint(nth))))
            .then_some(())
    });
    let other = server("").start();
    finds(
        "different-clusters",
        &format!("{at} --endpoints {}", other.endpoint()),
    );

    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    fs::write(dir.path().join("shift"), "30").expect("the directory is new");
    restart_last(
        &mut cluster,
        vec![
            (
                "LD_PRELOAD".into(),
                preload::library("harness/clock.c", &[], dir.path()),
            ),
            ("STERNPOST_CLOCK".into(), dir.path().join("shift")),
            ("ETCD_QUOTA_BACKEND_BYTES".into(), "1000000000".into()),
        ],
    );
    finds("clock-skew", &at);
    finds("different-quotas", &at);
    for nth in 0..10 {
        cluster.make_leader(nth % 3).await;
    }
    finds("leader-changes", &at);
    etcdctl(
        cluster.endpoint(0),
        &format!("member add late --peer-urls={}", cluster.urls(3).0),
    );
    finds("member-not-started", &at);
    finds("even-members", &at);
    cluster.kill(2);
    for check in ["member-unreachable", "endpoint-unreachable", "no-leader"] {
        finds(check, &format!("{at} --endpoints {}", cluster.endpoint(2)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_hangs_and_its_member_lags() {
    let mut cluster = three_members().start();
    let faults = Faults::new();
    restart_last(&mut cluster, faults.environment());
    cluster.make_leader(0).await;
    // Cause a few slow syncs first. While syncs are fast, the raft thread writes the log inline,
    // and that thread also answers probes. After slow syncs, a separate thread writes the log, so
    // the member still answers probes when its disk hangs.
    faults.arm(Fault::Slow(Duration::from_millis(500)), "/member/wal/");
    for _ in 0..3 {
        put_all(&cluster.client(2), [("k", 1)]).await;
    }
    faults.arm(Fault::Slow(LIMIT), "/member/wal/");
    let mut puts = tokio::task::JoinSet::new();
    for client in vec![cluster.client(0); 1100] {
        puts.spawn(async move { put_all(&client, [("k", 1)]).await });
    }
    puts.join_all().await;
    finds("disk-stalled", &at(&cluster));
    finds("member-lags", &at(&cluster));
}

#[test]
fn members_behind_one_url_are_not_checked() {
    let addresses = Addresses::loopback();
    let url = three_members()
        .on(&addresses)
        .prepare()
        .member(0)
        .client_url();
    let cluster = three_members()
        .on(&addresses)
        .flag(&format!("--advertise-client-urls={url}"))
        .start();
    let output = finds_only(&["member-not-checked"], &at(&cluster));
    assert_eq!(output["notChecked"].as_array().map(Vec::len), Some(2));
    finds_only(
        &[],
        &format!("{} --endpoints {}", at(&cluster), cluster.endpoints()),
    );
}

#[test]
fn a_member_diverges() {
    let mut cluster = three_members().start();
    let points = Failpoints::on_host(cluster.endpoint(2));
    restart_last(
        &mut cluster,
        points.environment_with("applyPutRefused=1*return"),
    );
    etcdctl(cluster.endpoint(0), "put a 1");
    finds("alarm-corrupt", &at(&cluster));
}

#[test]
fn the_network_is_slow_and_then_cuts_a_member_off() {
    let ran = Network::run(Protocol::Ipv4, 3, 1, |network| {
        let cluster = three_members()
            .on(&Addresses::Network(network.clone()))
            .start();
        network.links().set_both(
            1,
            2,
            Rule {
                delay: Duration::from_millis(80),
                ..Rule::default()
            },
        );
        finds("slow-network", &at(&cluster));
        network.links().heal();
        for other in [1, 2] {
            network.links().set_both(other, 3, Rule::CUT);
        }
        wait::until("only the isolated member is blamed", LIMIT, || {
            let text = sternpost(&format!("doctor {}", at(&cluster))).answer;
            println!("{text}");
            let blamed = [0, 1, 2]
                .map(|nth| text.contains(&format!("unreachable ({})", cluster.member(nth).name())));
            (text.contains("no-leader") && blamed == [false, false, true]).then_some(())
        });
    });
    ran.unwrap_or_else(|why| Network::missing(&why));
}
