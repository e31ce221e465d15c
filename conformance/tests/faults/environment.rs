//! Other suites run their servers under randomly chosen operating conditions, such as TLS or a
//! separate log volume. This suite tests each condition: it must take effect, and Sternpost must
//! serve and restart under it. At full size, etcd must do so too.

use std::fs;
use sternpost_conformance::cluster::{Cluster, Plan, START_LIMIT};
use sternpost_conformance::environment::{Condition, Environment};
use sternpost_conformance::target::Kind;
use sternpost_conformance::{http, size, wait};
use sternpost_proto::etcdserverpb as pb;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_volume() {
    serve_in(Condition::LogVolume, |cluster| {
        let member = cluster.member(0);
        let volume = member.log_volume().expect("it has one");
        let mounts = fs::read_to_string("/proc/mounts").expect("Linux has it");
        let path = volume.space().path();
        assert!(mounts.contains(&path.display().to_string()), "{mounts}");
        assert!(path.join("lost+found").is_dir(), "it is kept");
        let entries = fs::read_dir(path).expect("it is mounted").count();
        assert!(entries > 1, "the log is there");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn few_descriptors() {
    serve_in(Condition::FewDescriptors, |cluster| {
        let limits = process_file(cluster, "limits");
        let line = limits
            .lines()
            .find(|line| line.starts_with("Max open files"));
        let words: Vec<&str> = line.expect("it is listed").split_whitespace().collect();
        assert_eq!(words[3..5], ["256", "256"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pid_one() {
    serve_in(Condition::PidOne, |cluster| {
        let status = process_file(cluster, "status");
        let line = status.lines().find(|line| line.starts_with("NSpid"));
        let own = line.and_then(|line| line.split_whitespace().last());
        assert_eq!(own, Some("1"));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_ipv6() {
    serve_in(Condition::OnlyIpv6, |cluster| {
        assert!(cluster.endpoint(0).starts_with("[::1]:"));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn never_reads() {
    serve_in(Condition::NeverReads, |_| {}).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_all() {
    serve_in(Condition::ListsAll, |_| {}).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections() {
    serve_in(Condition::IdleConnections, |cluster| {
        let pid = cluster.member(0).pid();
        wait::until("connections", START_LIMIT, || {
            let open = fs::read_dir(format!("/proc/{pid}/fd"));
            let open = open.expect("it runs").count();
            (open > 1000).then_some(())
        });
    })
    .await;
}

/// With `EarlyChanges`, starting the cluster already includes membership changes, so no further
/// check is needed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn early_changes() {
    serve_in(Condition::EarlyChanges, |_| {}).await;
}

/// The server rejects clients without a certificate, and requests without a token.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secured() {
    serve_in(Condition::Secured, |cluster| {
        let endpoint = cluster.endpoint(0);
        assert!(http::get(endpoint, "/health").map_or(0, |page| page.status) != 200);
        let token = cluster.credentials().token();
        let token = token.and_then(|token| token.to_str().ok());
        let parts = token.map(|token| token.split('.').count());
        assert_eq!(parts, Some(3), "a token that is signed");
    })
    .await;
}

async fn serve_in(condition: Condition, is_there: impl Fn(&Cluster)) {
    let Some(environment) = Environment::alone(condition) else {
        return;
    };
    for &kind in size(&[Kind::Sternpost][..], &[Kind::Etcd, Kind::Sternpost]) {
        let mut cluster = Plan::new(kind, 3).inside(&environment).start();
        let leader = cluster.wait_leader().await;
        is_there(&cluster);
        put(&cluster, leader).await;
        cluster.stop(leader);
        cluster.start(leader);
        put(&cluster, leader).await;
        assert_eq!(cluster.wait_equal().await.revision, 3, "{kind:?}");
    }
}

/// Writes a key. The put must succeed, because all members are running.
async fn put(cluster: &Cluster, nth: usize) {
    let leader = cluster.wait_leader().await;
    let request = pb::PutRequest {
        key: "k".into(),
        ..Default::default()
    };
    let answer = cluster.client(nth).kv.put(request).await;
    answer.unwrap_or_else(|status| panic!("{nth} refuses, {leader} leads: {status}"));
}

fn process_file(cluster: &Cluster, name: &str) -> String {
    let pid = cluster.member(0).pid();
    fs::read_to_string(format!("/proc/{pid}/{name}")).expect("it runs")
}
