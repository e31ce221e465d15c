//! Sternpost accepts and rejects the same certificate chains as etcd. The chains are presented by
//! clients, by members that connect to the peer port, and by members that the server connects to.

use crate::tls_matrix::openssl::{CertificateFactory, CreatedCertificate};
use rustls::crypto::aws_lc_rs;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ServerConfig, ServerConnection};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::port::ReservedPort;
use sternpost_conformance::process::Process;
use sternpost_conformance::size;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::tls::credentials::{Credentials, certified};
use sternpost_conformance::tls::pki::Pki;
use sternpost_conformance::wait;

/// The chains to test.
const CHAINS: &str = include_str!("chains.txt");
/// The chains of the quick size: five that are valid, and eight that are not.
const QUICK_CHAINS: [&str; 13] = [
    "plain",
    "policies demanded and there",
    "a permitted network",
    "a path long enough",
    "a trusted authority below another",
    "another policy",
    "an excluded network",
    "no authority",
    "a path too long",
    "an expired leaf",
    "an expired authority",
    "a leaf signed with SHA-1",
    "an unknown critical extension",
];

const FLAGS: &str = "--cert-file=$server.crt --key-file=$server.key --trusted-ca-file=$trusted.crt --client-cert-auth=true";
const PEER_FLAGS: &str = "--peer-cert-file=$server.crt --peer-key-file=$server.key --peer-trusted-ca-file=$trusted.crt --peer-client-cert-auth=true --peer-skip-client-san-verification=true";
/// Number of members that one server connects to.
const PEERS_PER_SERVER: usize = 15;
const LIMIT: Duration = Duration::from_secs(60);

/// All chains, as files and as credentials.
struct Chains {
    files: Arc<Pki>,
    good: CertifiedKey,
    presented: Vec<(&'static str, CertifiedKey)>,
}

impl Chains {
    fn new() -> Self {
        let files = Arc::new(Pki::new());
        let factory = CertificateFactory::new(files.path(""));
        let server = factory.chain("server", &["", ""]);
        files.write("server.crt", &server[1].certificate);
        files.write("server.key", &server[1].key);
        let mut trusted = server[0].certificate.clone();
        let lines = CHAINS.lines().filter(|line| !line.starts_with('#'));
        let rows = lines.filter_map(|line| line.split_once(": "));
        let rows = rows.filter(|(name, _)| size(QUICK_CHAINS.contains(name), true));
        let presented = rows.map(|(name, certificates)| {
            let certificates: Vec<&str> = certificates.split(" / ").collect();
            let marked = |one: &&str| one.starts_with("trusted");
            let place = certificates.iter().position(marked).unwrap_or(0);
            let chain = factory.chain(name, &certificates);
            trusted.push_str(&chain[place].certificate);
            (name, sent(&chain, place))
        });
        let presented = presented.collect();
        files.write("trusted.crt", trusted);
        // OpenSSL 3.5 refuses a negative lifetime. One of zero days ends with its second.
        let created = Instant::now();
        wait::until("the expiry", LIMIT, || {
            (created.elapsed().as_secs() > 0).then_some(())
        });
        Self {
            good: sent(&server, 0),
            files,
            presented,
        }
    }

    fn flags(&self, flags: &str) -> Vec<String> {
        let flag = |flag: &str| match flag.split_once('$') {
            Some((flag, name)) => format!("{flag}{}", self.files.path(name).display()),
            None => flag.to_owned(),
        };
        flags.split_whitespace().map(flag).collect()
    }
}

/// The certificates to send in a handshake, leaf first. The certificate at index `trusted`, which
/// the receiver already has, is left out unless it is the leaf.
fn sent(chain: &[CreatedCertificate], trusted: usize) -> CertifiedKey {
    let leaf = chain.len() - 1;
    let presented = (0..chain.len())
        .rev()
        .filter(|at| *at == leaf || *at != trusted);
    let presented: String = presented.map(|at| chain[at].certificate.as_str()).collect();
    certified(&presented, &chain[leaf].key)
}

#[test]
fn chains_are_accepted_as_in_etcd() {
    let chains = Chains::new();
    let good = Credentials::with_any_chain(chains.good.clone());
    let flags = chains.flags(&format!("{FLAGS} {PEER_FLAGS}"));
    let security = Security::by(&chains.files, flags, good);
    let start = |kind| Plan::new(kind).without_fsync().secured(&security).start();
    let targets = [start(Kind::Etcd), start(Kind::Sternpost)];
    let callers = accepted_incoming(&chains, &targets);
    drop(targets);
    let called = chains
        .presented
        .chunks(PEERS_PER_SERVER)
        .flat_map(|presented| {
            let [etcd, ours] = [Kind::Etcd, Kind::Sternpost]
                .map(|kind| accepted_outgoing(&chains, kind, presented));
            let both = etcd.into_iter().zip(ours).map(<[bool; 2]>::from);
            presented.iter().map(|(name, _)| *name).zip(both)
        });
    let called: Vec<_> = called.collect();
    let differences = compare("incoming", &callers) + &compare("outgoing", &called);
    assert!(differences.is_empty(), "{differences}");
}

/// For each chain and target: whether the client port and the peer port accept it. The chains are
/// tried in parallel, because etcd rejects some by never responding.
fn accepted_incoming(
    chains: &Chains,
    targets: &[Target; 2],
) -> Vec<(&'static str, [[bool; 2]; 2])> {
    let ports = targets
        .each_ref()
        .map(|it| [it.endpoint().to_owned(), it.peer_endpoint()]);
    let call = |presented: &CertifiedKey| {
        let credentials = Credentials::with_any_chain(presented.clone());
        let is_accepted = |port: &String| credentials.get(port, "/version").is_ok();
        ports
            .each_ref()
            .map(|both| both.each_ref().map(is_accepted))
    };
    std::thread::scope(|scope| {
        let callers = chains.presented.iter();
        let callers = callers.map(|(name, presented)| (*name, scope.spawn(|| call(presented))));
        let callers: Vec<_> = callers.collect();
        let joined = callers.into_iter();
        joined
            .map(|(name, one)| (name, one.join().expect("a caller never panics")))
            .collect()
    })
}

/// Starts a member whose peers each present one of the chains. Returns which chains the member
/// accepts when it connects to them.
fn accepted_outgoing(chains: &Chains, kind: Kind, presented: &[(&str, CertifiedKey)]) -> Vec<bool> {
    let listen = || TcpListener::bind("127.0.0.1:0").expect("the loopback has ports");
    let listeners: Vec<TcpListener> = presented.iter().map(|_| listen()).collect();
    let url = |listener: &TcpListener| {
        let address = listener.local_addr().expect("it is bound");
        format!("https://{address}")
    };
    let port = ReservedPort::on("127.0.0.1");
    let own = format!("https://{}", port.endpoint());
    let others = listeners.iter().enumerate();
    let others = others.map(|(nth, listener)| format!(",m{nth}={}", url(listener)));
    let cluster = others.collect::<String>();
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    let mut flags = chains.flags(PEER_FLAGS);
    flags.extend([
        format!("--data-dir={}", dir.path().join("data").display()),
        "--listen-client-urls=http://127.0.0.1:0".to_owned(),
        "--advertise-client-urls=http://127.0.0.1:0".to_owned(),
        format!("--listen-peer-urls={own}"),
        format!("--initial-advertise-peer-urls={own}"),
        format!("--initial-cluster=default={own}{cluster}"),
    ]);
    let _member = Process::start(&kind.program(), &flags, &[], &dir.path().join("log"));
    std::thread::scope(|scope| {
        let called = listeners.iter().zip(presented);
        let called = called
            .map(|(listener, (_, presented))| scope.spawn(|| is_accepted(listener, presented)));
        let called: Vec<_> = called.collect();
        let joined = called
            .into_iter()
            .map(|one| one.join().expect("the member calls"));
        joined.collect()
    })
}

/// Whether the first peer that connects to `listener` completes the TLS handshake.
fn is_accepted(listener: &TcpListener, presented: &CertifiedKey) -> bool {
    listener.set_nonblocking(true).expect("it is a socket");
    let mut stream = wait::until("a call", LIMIT, || listener.accept().ok()).0;
    stream.set_nonblocking(false).expect("it is a socket");
    stream
        .set_read_timeout(Some(LIMIT))
        .expect("it is a socket");
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let config = config
        .with_safe_default_protocol_versions()
        .expect("there are ciphers for both");
    let config = config.with_no_client_auth();
    let config = config.with_cert_resolver(Arc::new(SingleCertAndKey::from(presented.clone())));
    let mut connection = ServerConnection::new(Arc::new(config)).expect("the settings are good");
    while connection.is_handshaking() {
        if connection.complete_io(&mut stream).is_err() {
            return false;
        }
    }
    true
}

/// Returns the differences between the servers. The test is only useful if the outcomes vary, so it
/// fails if nearly all chains have the same outcome.
fn compare<T: Copy + Debug + Ord>(what: &str, found: &[(&str, [T; 2])]) -> String {
    let mut counts = BTreeMap::new();
    for (_, [etcd, _]) in found {
        *counts.entry(*etcd).or_insert(0) += 1;
    }
    println!("{what}: {counts:?}");
    let usual = counts.values().filter(|count| **count > found.len() / 5);
    assert!(usual.count() > 1, "{what}: {counts:?}");
    let differs = found.iter().filter(|(_, [etcd, ours])| etcd != ours);
    let lines = differs
        .map(|(name, [etcd, ours])| format!("{what}, {name}: etcd {etcd:?}, ours {ours:?}\n"));
    lines.collect()
}
