//! Tests TLS between members: which clients the peer port accepts, and whether members that use
//! certificates form a cluster.

use crate::tls_matrix::files::{Files, run_words};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use sternpost_conformance::cluster::{self, Cluster};
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::tls::authority::{Authority, Subject};
use sternpost_conformance::tls::credentials::Credentials;
use sternpost_conformance::tls::pki::Pki;
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;

/// Settings of the peer port.
const PORTS: [(&str, &str); 6] = [
    ("certificates", ""),
    ("one name", "--peer-cert-allowed-cn=ops"),
    ("another name", "--peer-cert-allowed-cn=somebody"),
    ("one host", "--peer-cert-allowed-hostname=localhost"),
    ("revoked ones", "--peer-crl-file=$revoked.crl"),
    ("from anywhere", "--peer-skip-client-san-verification=true"),
];
const COMMON_FLAGS: &str = "--peer-cert-file=$server.crt --peer-key-file=$server.key --peer-trusted-ca-file=$ca.crt --peer-client-cert-auth=true";
/// Client certificates to try on the peer port.
const CLIENT_CERTS: [&str; 8] = [
    "",
    "--cert $good.crt --key $good.key",
    "--cert $here.crt --key $here.key",
    "--cert $elsewhere.crt --key $elsewhere.key",
    "--cert $expired.crt --key $expired.key",
    "--cert $strange.crt --key $strange.key",
    "--cert $revoked.crt --key $revoked.key",
    "--cert $for-servers.crt --key $for-servers.key",
];
const LIMIT: Duration = Duration::from_secs(30);

#[test]
fn peers_are_accepted_as_in_etcd() {
    let files = Files::new();
    let mut differences = Vec::new();
    let (mut accepted, mut refused) = (0, 0);
    for (name, flags) in PORTS {
        let flags = files.words(&format!("{COMMON_FLAGS} {flags}"));
        let security = Security::by(&files.pki, flags, Credentials::default());
        let start = |kind| Plan::new(kind).without_fsync().secured(&security).start();
        let targets = [start(Kind::Etcd), start(Kind::Sternpost)];
        for certificate_args in CLIENT_CERTS {
            let [etcd, ours] = targets
                .each_ref()
                .map(|target| is_accepted(&files, target, certificate_args));
            *(if etcd { &mut accepted } else { &mut refused }) += 1;
            if etcd != ours {
                differences.push(format!(
                    "{name}, {certificate_args}: etcd {etcd}, ours {ours}"
                ));
            }
        }
    }
    assert!(
        accepted > 5 && refused > 5,
        "{accepted} let in, {refused} refused"
    );
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Whether the peer port completes the TLS handshake. The check ignores the response, and doesn't
/// depend on the protocol that members speak.
fn is_accepted(files: &Files, target: &Target, certificate_args: &str) -> bool {
    let address = target.peer_endpoint();
    ["--http1.1", "--http2"].iter().any(|protocol| {
        let words = format!(
            "{protocol} --silent --max-time 20 --output $none --cacert $ca.crt {certificate_args} https://{address}/version"
        );
        run_words("curl", &files.words(&words))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_with_auto_tls_form_a_cluster() {
    let flags = vec!["--peer-auto-tls=true".to_owned()];
    let security = Security::by(&Arc::new(Pki::new()), flags, Credentials::default());
    let plan = cluster::Plan::new(Kind::Sternpost, 3).without_fsync();
    let cluster = plan.secured(&security).start();
    put(&cluster, cluster.follower().await).await;
    cluster.wait_equal().await;
}

/// The other members don't serve a member with an untrusted certificate, but they don't treat it as
/// removed either. It joins once it has a trusted certificate.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_a_foreign_certificate_stays_outside_until_it_has_a_good_one() {
    let files = Arc::new(Pki::new());
    let security = Security::by(&files, Vec::new(), Credentials::default());
    let plan = cluster::Plan::new(Kind::Sternpost, 3).without_fsync();
    let mut cluster = plan.secured(&security.with_secured_members()).prepare();
    let hosts: Vec<String> = (0..3).map(|nth| host(cluster.endpoint(nth))).collect();
    let hosts = [&hosts[..], &["127.0.0.1".to_owned()]].concat();
    let member = Subject::member("member", &hosts);
    files.issue("good", &member);
    let other = Authority::new("somebody else");
    files.write("foreign-ca.crt", other.certificate());
    files.write_pair("foreign", &other.issue(&member));
    for nth in 0..3 {
        let (name, authority) = match nth {
            2 => ("foreign", "foreign-ca.crt"),
            _ => ("good", "ca.crt"),
        };
        cluster.set_environment(nth, variables(&files, name, authority));
        cluster.spawn(nth);
    }
    cluster.wait_healthy(0);
    cluster.wait_healthy(1);
    put(&cluster, 0).await;
    wait::until("a certificate error in the log", LIMIT, || {
        let log = cluster.member(2).log_text().to_lowercase();
        log.contains("certificate").then_some(())
    });
    put(&cluster, 1).await;
    assert!(
        !cluster.member(2).has_ended(),
        "{}",
        cluster.member(2).log_tail()
    );
    let log = cluster.member(2).log_text();
    assert!(!log.contains("ready to serve client requests"), "{log}");
    cluster.kill(2);
    cluster.set_environment(2, variables(&files, "good", "ca.crt"));
    cluster.start(2);
    put(&cluster, 2).await;
    assert_eq!(cluster.wait_equal().await.revision, 4);
}

fn variables(files: &Pki, name: &str, authority: &str) -> Vec<(String, PathBuf)> {
    let file = |variable: &str, name: &str| (format!("ETCD_PEER_{variable}"), files.path(name));
    vec![
        file("CERT_FILE", &format!("{name}.crt")),
        file("KEY_FILE", &format!("{name}.key")),
        file("TRUSTED_CA_FILE", authority),
        ("ETCD_PEER_CLIENT_CERT_AUTH".to_owned(), "true".into()),
    ]
}

fn host(endpoint: &str) -> String {
    let host = endpoint.rsplit_once(':').map(|(host, _)| host);
    host.unwrap_or(endpoint).to_owned()
}

async fn put(cluster: &Cluster, nth: usize) {
    let request = pb::PutRequest {
        key: "k".into(),
        ..Default::default()
    };
    let answer = cluster.client(nth).kv.put(request).await;
    answer.expect("there is a quorum");
}
