//! The doctor on three voters and a learner: healthy, with problems, and without a quorum.

use super::{LIMIT, bundle, etcdctl, finds_only, sternpost};
use std::sync::Arc;
use sternpost_conformance::cluster::{Addresses, Cluster, Plan};
use sternpost_conformance::environment::security::{PASSWORD, Security};
use sternpost_conformance::tls::{authority::Subject, pki::Pki};
use sternpost_conformance::{target::Kind, wait};
use sternpost_proto::etcdserverpb as pb;

#[derive(Clone, Copy, PartialEq)]
enum Access {
    Open,
    Tls,
    Password,
    TlsAndPassword,
    Certificate,
}

#[test]
fn a_peer_certificate_that_the_others_would_refuse_is_reported() {
    let (files, addresses) = (Arc::new(Pki::new()), Addresses::loopback());
    let hosts: Vec<String> = (0..3).map(|nth| addresses.host(nth)).collect();
    let mut flags = files.mutual(hosts.clone());
    flags.retain(|it| it.starts_with("--peer-"));
    let security = Security::by(&files, flags, Default::default());
    let plan = Plan::new(Kind::Sternpost, 3).on(&addresses);
    let cluster = plan.secured(&security).start();
    let at = format!("--endpoints {}", cluster.endpoint(0));
    finds_only(&[], &at);
    let hosts = [hosts, vec!["127.0.0.1".to_owned()]].concat();
    let (other, member) = (Pki::new(), Subject::member("member", &hosts));
    // The caller's certificate is refused after its handshake, and the server's within it.
    for wrong in [
        files.authority().issue(&member.clone().server_only()),
        other.issue("m", &member),
    ] {
        files.write_pair("member", &wrong);
        finds_only(&["certificate-refused"], &at);
        files.issue("member", &member);
        finds_only(&[], &at);
    }
}

/// Returns the cluster, and the flags for its clients.
async fn start(kind: Kind, access: Access) -> (Cluster, String) {
    let (files, addresses) = (Arc::new(Pki::new()), Addresses::loopback());
    let name = if access == Access::Certificate {
        "root"
    } else {
        "stranger"
    };
    files.issue("own", &Subject::client(name));
    let tls = [
        ("cacert", "ca.crt"),
        ("cert", "own.crt"),
        ("key", "own.key"),
    ];
    let tls = tls.map(|(flag, file)| files.flag(flag, file)).join(" ");
    let mutual = files.mutual((0..4).map(|nth| addresses.host(nth)));
    let mutual = Security::by(&files, mutual, files.client(name));
    let user = format!("--user=root:{PASSWORD}");
    let (security, flags) = match access {
        Access::Open => (Security::default(), "--insecure-transport".to_owned()),
        Access::Tls => (mutual, tls),
        Access::Password => (Security::by_passwords(), user),
        Access::TlsAndPassword => (mutual.with_users(), format!("{tls} {user}")),
        Access::Certificate => (mutual.with_users(), tls),
    };
    let plan = Plan::new(kind, 3).on(&addresses).secured(&security);
    let mut cluster = plan.flag("--strict-reconfig-check=false").start();
    etcdctl(
        cluster.endpoint(0),
        &format!(
            "member add late --learner --peer-urls={} {flags}",
            cluster.urls(3).0
        ),
    );
    let at = format!("--cluster --endpoints {} {flags}", cluster.endpoint(0));
    finds_only(&["member-not-started"], &at);
    let learner = cluster.join().await;
    cluster.spawn(learner);
    (cluster, flags)
}

async fn loses_its_quorum(kind: Kind, access: Access) {
    let (mut cluster, flags) = start(kind, access).await;
    let at = format!("--cluster --endpoints {} {flags}", cluster.endpoint(0));
    let healthy = finds_only(&[], &at);
    assert_eq!(healthy["checked"].as_array().map(Vec::len), Some(4));
    etcdctl(
        cluster.endpoint(0),
        &format!("lease grant 86400000 {flags}"),
    );
    let alarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate.into(),
        alarm: pb::AlarmType::Nospace.into(),
        member_id: 1,
    };
    cluster
        .client(0)
        .maintenance
        .alarm(alarm)
        .await
        .expect("the alarm is raised");
    finds_only(&["alarm-nospace", "endless-leases"], &at);

    cluster.kill(1);
    cluster.kill(2);
    let has_password = flags.contains("--user");
    let mut expected = vec!["no-leader", "member-unreachable", "alarm-nospace"];
    expected.push(if has_password {
        "member-not-checked"
    } else {
        "endpoint-unreachable"
    });
    expected.extend((!has_password && kind == Kind::Sternpost).then_some("endless-leases"));
    let missing = finds_only(&expected, &at)["notChecked"].take();
    assert_eq!(
        missing.as_array().map(Vec::len),
        Some(if has_password { 4 } else { 2 })
    );
    let content = bundle(&at);
    assert!(content.contains("etcd_server_has_leader 0"));
    // The log needs a login, also during an outage.
    assert_eq!(
        content.contains("lost leader"),
        !has_password && kind == Kind::Sternpost
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sternpost_without_security() {
    loses_its_quorum(Kind::Sternpost, Access::Open).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sternpost_with_tls_and_passwords() {
    loses_its_quorum(Kind::Sternpost, Access::TlsAndPassword).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sternpost_with_certificates() {
    loses_its_quorum(Kind::Sternpost, Access::Certificate).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_with_tls() {
    loses_its_quorum(Kind::Etcd, Access::Tls).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_with_passwords() {
    loses_its_quorum(Kind::Etcd, Access::Password).await;
}

#[test]
fn a_member_that_starts_without_a_quorum_is_checked_at_its_metrics_url() {
    let addresses = Addresses::loopback();
    let metrics = format!("http://{}:12381", addresses.host(0));
    let mut cluster = Plan::new(Kind::Sternpost, 3).on(&addresses).start();
    cluster.kill_all();
    cluster.set_environment(
        0,
        vec![("ETCD_LISTEN_METRICS_URLS".into(), (&metrics).into())],
    );
    cluster.spawn(0);
    finds_only(
        &["no-leader", "member-unreachable", "member-not-checked"],
        &format!("--endpoints {metrics}"),
    );
    let usage = sternpost(&format!("usage --endpoints {metrics}"));
    assert!(usage.errors.contains("HTTP but not gRPC"), "{usage:?}");
    let at = format!(
        "--endpoints {} --dial-timeout=1s --command-timeout=1s",
        cluster.endpoint(0)
    );
    wait::until("the error names the metrics URL", LIMIT, || {
        sternpost(&format!("doctor {at}"))
            .errors
            .find("--listen-metrics-urls")
    });
}
