//! `doctor` and `usage` against the real etcd.

use super::{bundle, etcdctl, finds_only, json, put_all, sternpost};
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::{binaries, cluster, snapshots};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_counts_as_sternpost_does() {
    let mut counts = Vec::new();
    for kind in [Kind::Etcd, Kind::Sternpost] {
        let target = Plan::new(kind).without_fsync().start();
        let usage = |flags: &str| {
            sternpost(&format!("usage {flags} --endpoints {}", target.endpoint())).answer
        };
        assert_eq!(json(&usage("-w json"))["prefixes"][0]["keys"], 0);
        let keys = (0..5000).map(|nth| (format!("/a/b/c/d/{nth}/x"), 1));
        put_all(
            &target.client().await,
            keys.chain([("/a/b/c/e/heavy".to_owned(), 900_000)]),
        )
        .await;
        let table = usage("--depth 1");
        assert!(
            table.contains(" /a/b/c/d/\n") && table.contains("/a/b/c/e/heavy (key)"),
            "{table}"
        );
        let all = json(&usage("/a --depth 1 -w json"));
        let rows = all["prefixes"].as_array().expect("a list").iter();
        counts.push(Vec::from_iter(
            rows.map(|it| ["prefix", "keys", "bytes"].map(|name| it[name].clone())),
        ));
        assert_eq!(
            all["prefixes"][0]["heldBytes"].is_null(),
            kind == Kind::Etcd
        );
    }
    assert_eq!(counts[0], counts[1]);
}

#[test]
fn flags_and_metrics_come_from_their_own_url() {
    let addresses = cluster::Addresses::loopback();
    let pages = format!("http://{}:12381", addresses.host(0));
    let mut cluster = cluster::Plan::new(Kind::Etcd, 1)
        .on(&addresses)
        .flag("--unsafe-no-fsync")
        .flag("--initial-cluster-token=MARK")
        .flag(&format!("--listen-client-http-urls={pages}"))
        .prepare();
    cluster.spawn(0);
    let at = format!("--endpoints {}", cluster.endpoint(0));
    finds_only(&["member-not-checked"], &at);
    finds_only(&["no-fsync"], &format!("{at},{pages}"));
    let content = bundle(&format!("{at},{pages}"));
    assert!(content.contains("--initial-cluster-token") && !content.contains("MARK"));
}

#[test]
fn a_switch_needs_all_members_with_equal_data() {
    let at = |cluster: &cluster::Cluster| {
        format!("--ready-to-switch --endpoints {}", cluster.endpoint(0))
    };
    let mut cluster = cluster::Plan::new(Kind::Etcd, 3).start();
    etcdctl(cluster.endpoint(0), "put a 1");
    etcdctl(cluster.endpoint(0), "compaction 2");
    assert_eq!(finds_only(&[], &at(&cluster))["readyToSwitch"], true);
    cluster.kill(2);
    let checks = ["member-unreachable", "endpoint-unreachable"];
    assert_eq!(finds_only(&checks, &at(&cluster))["readyToSwitch"], false);

    let mut diverged = cluster::Plan::new(Kind::Etcd, 3).prepare();
    for (members, put) in [(0..2, "put a 1"), (2..3, "put a 2")] {
        let source = Plan::new(Kind::Etcd).start();
        let file = source.data_dir().join("saved.db");
        etcdctl(source.endpoint(), put);
        snapshots::save(source.endpoint(), &file);
        snapshots::restore(&diverged, members, &file, &[]);
    }
    (0..3).for_each(|nth| diverged.spawn(nth));
    assert_eq!(
        finds_only(&["switch-hashes"], &at(&diverged))["readyToSwitch"],
        false
    );
}

#[test]
#[ignore = "long: make conformance"]
fn an_unpatched_etcd_gets_warnings_once_authentication_is_on() {
    let etcd = Plan::new(Kind::Etcd).program(binaries::etcd_of("3.4"));
    let etcd = etcd.flag("--bcrypt-cost=4").start();
    let at = format!("--ready-to-switch --endpoints {}", etcd.endpoint());
    let notes = finds_only(&[], &at)["notes"].to_string();
    assert!(notes.contains("all members switch at once"), "{notes}");
    etcdctl(etcd.endpoint(), "user add root:secret");
    etcdctl(etcd.endpoint(), "auth enable");
    let checks = ["switch-tokens", "switch-permissions"];
    let found = finds_only(&checks, &format!("{at} --user root:secret"));
    assert!(found["findings"].to_string().contains("Patroni"));
}
