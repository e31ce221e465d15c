//! Combines each TLS configuration of the client port with each TLS configuration of a client.
//! Sternpost must accept and reject the same combinations as etcd.

use crate::tls_matrix::files::{Files, run_words};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::size;
use sternpost_conformance::target::{Kind, Plan, Target};

/// Servers that are tested concurrently.
const WORKERS: usize = 3;

/// Names and flags of the servers. `$name` stands for the path of a file.
const SERVERS: [(&str, &str); 16] = [
    (
        "a certificate",
        "--cert-file=$server.crt --key-file=$server.key",
    ),
    (
        "clients show theirs",
        "--cert-file=$server.crt --key-file=$server.key --trusted-ca-file=$ca.crt --client-cert-auth=true",
    ),
    (
        "an authority for clients alone",
        "--cert-file=$server.crt --key-file=$server.key --trusted-ca-file=$ca.crt",
    ),
    (
        "revoked ones",
        "--cert-file=$server.crt --key-file=$server.key --trusted-ca-file=$ca.crt --client-cert-auth=true --client-crl-file=$revoked.crl",
    ),
    (
        "from one host",
        "--cert-file=$server.crt --key-file=$server.key --trusted-ca-file=$ca.crt --client-cert-auth=true --client-cert-allowed-hostname=localhost",
    ),
    (
        "a floor",
        "--cert-file=$server.crt --key-file=$server.key --tls-min-version=TLS1.3",
    ),
    (
        "a ceiling",
        "--cert-file=$server.crt --key-file=$server.key --tls-max-version=TLS1.2",
    ),
    (
        "one cipher",
        "--cert-file=$server.crt --key-file=$server.key --cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    ),
    ("RSA", "--cert-file=$rsa.crt --key-file=$rsa.key"),
    (
        "RSA in PKCS#1",
        "--cert-file=$rsa.crt --key-file=$rsa-old.key",
    ),
    (
        "P-384 in SEC1",
        "--cert-file=$p384.crt --key-file=$p384-old.key",
    ),
    ("P-521", "--cert-file=$p521.crt --key-file=$p521.key"),
    (
        "Ed25519",
        "--cert-file=$ed25519.crt --key-file=$ed25519.key",
    ),
    (
        "an expired certificate",
        "--cert-file=$expired-server.crt --key-file=$expired-server.key",
    ),
    (
        "a certificate for elsewhere",
        "--cert-file=$server-elsewhere.crt --key-file=$server-elsewhere.key",
    ),
    ("its own certificate", "--auto-tls=true"),
];

/// The servers of the quick size: those that ask most of a client's certificate.
const QUICK_SERVERS: [&str; 2] = ["revoked ones", "from one host"];

/// Clients: program and arguments. `@` stands for the server's `host:port`.
const CLIENTS: [(&str, &str); 32] = [
    ("curl", "--cacert $ca.crt https://@/health"),
    ("curl", "--insecure https://@/health"),
    ("curl", "--cacert $strange-ca.crt https://@/health"),
    ("curl", "http://@/health"),
    (
        "curl",
        "--cacert $ca.crt --cert $good.crt --key $good.key https://@/health",
    ),
    (
        "curl",
        "--insecure --cert $good.crt --key $good.key https://@/health",
    ),
    (
        "curl",
        "--http2 --cacert $ca.crt --cert $good.crt --key $good.key https://@/health",
    ),
    (
        "curl",
        "--tls-max 1.2 --cacert $ca.crt --cert $good.crt --key $good.key https://@/health",
    ),
    (
        "curl",
        "--tlsv1.3 --cacert $ca.crt --cert $good.crt --key $good.key https://@/health",
    ),
    (
        "curl",
        "--cacert $ca.crt --cert $expired.crt --key $expired.key https://@/health",
    ),
    (
        "curl",
        "--cacert $ca.crt --cert $strange.crt --key $strange.key https://@/health",
    ),
    (
        "curl",
        "--cacert $ca.crt --cert $revoked.crt --key $revoked.key https://@/health",
    ),
    (
        "curl",
        "--cacert $ca.crt --cert $for-servers.crt --key $for-servers.key https://@/health",
    ),
    (
        "curl",
        "--cacert $ca.crt --cert $here.crt --key $here.key https://@/health",
    ),
    (
        "curl",
        "--cacert $ca.crt --cert $elsewhere.crt --key $elsewhere.key https://@/health",
    ),
    ("openssl", "-tls1_1 -cipher DEFAULT@SECLEVEL=0"),
    ("openssl", "-tls1_2"),
    ("openssl", "-tls1_3"),
    (
        "openssl",
        "-tls1_2 -cipher ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-RSA-AES128-GCM-SHA256",
    ),
    (
        "openssl",
        "-tls1_2 -cipher ECDHE-ECDSA-AES256-GCM-SHA384:ECDHE-RSA-AES256-GCM-SHA384",
    ),
    (
        "openssl",
        "-tls1_2 -cipher ECDHE-ECDSA-CHACHA20-POLY1305:ECDHE-RSA-CHACHA20-POLY1305",
    ),
    ("openssl", "-tls1_3 -groups P-256"),
    ("openssl", "-tls1_3 -groups P-521"),
    ("openssl", "-tls1_2 -groups P-521"),
    // Names that are not valid host names.
    ("openssl", "-tls1_3 -servername host:2379"),
    ("openssl", "-tls1_2 -servername [::1]"),
    ("openssl", "-tls1_3 -servername a..b"),
    ("openssl", "-tls1_2 -servername x-"),
    // The server asks for another key exchange group, so the client repeats its ClientHello and
    // thus sends the server name twice.
    ("openssl", "-tls1_3 -groups X448:X25519 -servername a..b"),
    ("openssl", "-tls1_3 -groups X448:P-521 -servername x-"),
    (
        "etcdctl",
        "--cacert=$ca.crt --cert=$good.crt --key=$good.key",
    ),
    (
        "etcdctl",
        "--cacert=$ca.crt --cert=$revoked.crt --key=$revoked.key",
    ),
];

/// The accepted combinations of server and client.
type AcceptedClients = BTreeSet<(&'static str, String)>;

#[test]
fn clients_are_accepted_as_in_etcd() {
    let files = Files::new();
    let mut servers = SERVERS.to_vec();
    servers.retain(|(name, _)| size(QUICK_SERVERS.contains(name), true));
    // On a busy machine, etcdctl's timeout can't tell a slow server from one that rejects it.
    let mut clients = CLIENTS.to_vec();
    clients.retain(|(program, _)| size(*program != "etcdctl", true));
    let next = AtomicUsize::new(0);
    let found = Mutex::new([AcceptedClients::new(), AcceptedClients::new()]);
    std::thread::scope(|scope| {
        for _ in 0..WORKERS {
            scope.spawn(|| {
                while let Some((name, flags)) = servers.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let both = [Kind::Etcd, Kind::Sternpost]
                        .map(|kind| accepted_clients(&files, kind, flags, &clients));
                    let mut found = found.lock().expect("no holder panics");
                    for (found, accepted) in found.iter_mut().zip(both) {
                        found.extend(accepted.into_iter().map(|client| (*name, client)));
                    }
                }
            });
        }
    });
    let [etcd, ours] = found.into_inner().expect("no holder panics");
    if std::env::var_os("STERNPOST_TRACE").is_some() {
        println!("{etcd:#?}");
    }
    let cells = servers.len() * clients.len();
    assert!(
        etcd.len() > cells / 4 && etcd.len() < cells * 3 / 4,
        "{} of {cells}",
        etcd.len()
    );
    let only_etcd: Vec<_> = etcd.difference(&ours).collect();
    let only_ours: Vec<_> = ours.difference(&etcd).collect();
    assert!(
        only_etcd.is_empty() && only_ours.is_empty(),
        "only etcd accepts {only_etcd:#?}\nonly Sternpost accepts {only_ours:#?}"
    );
}

/// The clients that a server with these flags accepts.
fn accepted_clients(
    files: &Files,
    kind: Kind,
    flags: &str,
    clients: &[(&str, &str)],
) -> Vec<String> {
    let security = Security::by(
        &files.pki,
        files.words(flags),
        files.accepted_client.clone(),
    );
    let target = Plan::new(kind).without_fsync().secured(&security).start();
    let next = AtomicUsize::new(0);
    let accepted = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        // Try several clients concurrently, because a rejected client may wait for a while before
        // it fails.
        for _ in 0..size(2, 8) {
            scope.spawn(|| {
                while let Some((program, words)) = clients.get(next.fetch_add(1, Ordering::Relaxed))
                {
                    if is_accepted(files, &target, program, words) {
                        let client = format!("{program} {words}");
                        accepted.lock().expect("no holder panics").push(client);
                    }
                }
            });
        }
    });
    accepted.into_inner().expect("no holder panics")
}

fn is_accepted(files: &Files, target: &Target, program: &str, words: &str) -> bool {
    let endpoint = target.endpoint();
    let all = match program {
        "curl" => format!("--silent --fail --max-time 20 --output $none {words}"),
        // With TLS 1.3, openssl may exit before the server rejects its certificate. To keep the
        // result stable, openssl presents a certificate that every server accepts.
        "openssl" => format!(
            "s_client -verify_return_error -connect {endpoint} -CAfile $ca.crt -cert $here.crt -key $here.key {words}"
        ),
        _ => format!(
            "--endpoints=https://{endpoint} --dial-timeout=2s --command-timeout=2s {words} get k"
        ),
    };
    // Replace the placeholder `@` where it is the host of a URL. Leave the `@` in cipher lists
    // alone.
    let all = all.replace("//@", &format!("//{endpoint}"));
    run_words(program, &files.words(&all))
}
