//! Tests of TLS connections between two members with different flags and files.

use super::{
    reloader::TlsReloader, settings::Settings, setup::Tls, suites::Suites, testing::Authority,
};
use anyhow::Context as _;
use rcgen::{BasicConstraints, ExtendedKeyUsagePurpose, IsCa, date_time_ymd};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use sternpost_config::{Config, Url};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

/// Timeout for a handshake.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the flags of a member that uses the given certificate and trusts the given CA.
fn member([certificate, key]: &[PathBuf; 2], authority: &Path) -> Config {
    Config {
        listen_peer_urls: vec![Url::parse("https://127.0.0.1:1").unwrap()],
        peer_cert_file: certificate.clone(),
        peer_key_file: key.clone(),
        peer_trusted_ca_file: authority.to_owned(),
        peer_client_cert_auth: true,
        ..Config::default()
    }
}

/// Connects two members. Returns the common name of the caller, or the reason for the failure.
async fn call(caller: &Tls, called: &Tls) -> anyhow::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let incoming = called.members.clone().unwrap();
    let serving = async {
        let (socket, from) = listener.accept().await.unwrap();
        let socket = socket.into_std().unwrap();
        let accepted = incoming.accept(move || TcpStream::from_std(socket), Some(from));
        let mut accepted = accepted.await.context("refused")?;
        accepted.stream.write_all(b"!").await.unwrap();
        accepted.stream.flush().await.unwrap();
        let name = accepted.certificate.as_deref().unwrap_or("nobody");
        Ok(name.to_owned())
    };
    let calling = async {
        let address = format!("127.0.0.1:{port}");
        let mut stream = caller.outgoing.call(&address).await?;
        // The server rejects a client certificate only after the client has finished the handshake.
        stream.read_u8().await
    };
    let both = async { tokio::join!(serving, calling) };
    let (served, received) = tokio::time::timeout(TIMEOUT, both).await.unwrap();
    received?;
    served
}

async fn outcome(caller: &Config, called: &Config) -> anyhow::Result<String> {
    call(&Tls::open(caller)?, &Tls::open(called)?).await
}

struct TestPki {
    dir: tempfile::TempDir,
    authority: Authority,
    bundle: PathBuf,
}

impl TestPki {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new("ca");
        let bundle = dir.path().join("ca.crt");
        fs::write(&bundle, authority.pem()).unwrap();
        Self {
            dir,
            authority,
            bundle,
        }
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    /// A member with a valid certificate for this common name.
    fn member(&self, name: &str) -> Config {
        member(
            &self.authority.issue(self.path(), name, |_| {}),
            &self.bundle,
        )
    }

    /// Whether a caller is accepted if `change` is applied to its certificate's parameters.
    async fn caller(&self, change: impl FnOnce(&mut rcgen::CertificateParams)) -> bool {
        let files = self.authority.issue(self.path(), "odd", change);
        let outcome = outcome(&member(&files, &self.bundle), &self.member("good")).await;
        outcome.is_ok_and(|name| name == "odd")
    }
}

#[tokio::test]
async fn members_accept_only_certificates_of_their_ca() {
    let pki = TestPki::new();
    let (one, two) = (pki.member("one"), pki.member("two"));
    assert_eq!(outcome(&one, &two).await.unwrap(), "one");

    let elsewhere = TestPki::new();
    let mut foreign = elsewhere.member("foreign");
    let refused = outcome(&one, &foreign).await.unwrap_err().to_string();
    assert!(refused.contains("invalid peer certificate"), "{refused}");
    // The foreign member trusts the CA of the other members, but they don't trust its CA.
    foreign.peer_trusted_ca_file = pki.bundle.clone();
    let refused = outcome(&foreign, &one).await.unwrap_err().to_string();
    assert!(refused.contains("received fatal alert"), "{refused}");
    let silent = Config {
        listen_peer_urls: Vec::new(),
        peer_cert_file: PathBuf::new(),
        peer_key_file: PathBuf::new(),
        ..one.clone()
    };
    assert!(outcome(&silent, &one).await.is_err());
}

#[tokio::test]
async fn validity_period_and_key_usage_are_checked() {
    let pki = TestPki::new();
    assert!(pki.caller(|_| {}).await);
    assert!(
        !pki.caller(|params| params.not_after = date_time_ymd(2020, 1, 1))
            .await
    );
    assert!(
        !pki.caller(|params| params.not_before = date_time_ymd(4000, 1, 1))
            .await
    );
    let serves = |usage| {
        move |params: &mut rcgen::CertificateParams| params.extended_key_usages = vec![usage]
    };
    assert!(
        !pki.caller(serves(ExtendedKeyUsagePurpose::ServerAuth))
            .await
    );
    assert!(
        pki.caller(serves(ExtendedKeyUsagePurpose::ClientAuth))
            .await
    );
    assert!(pki.caller(serves(ExtendedKeyUsagePurpose::Any)).await);
}

#[tokio::test]
async fn names_must_fit_the_address_on_both_sides() {
    let pki = TestPki::new();
    let elsewhere = |params: &mut rcgen::CertificateParams| {
        let hosts = vec!["10.255.255.1".to_owned()];
        let names = rcgen::CertificateParams::new(hosts).unwrap();
        params.subject_alt_names = names.subject_alt_names;
    };
    assert!(!pki.caller(elsewhere).await);
    let files = pki.authority.issue(pki.path(), "odd", elsewhere);
    let odd = member(&files, &pki.bundle);
    let mut good = pki.member("good");
    let refused = outcome(&good, &odd).await.unwrap_err().to_string();
    assert!(refused.contains("127.0.0.1"), "{refused}");
    good.peer_skip_client_san_verification = true;
    assert_eq!(outcome(&odd, &good).await.unwrap(), "odd");
    // A certificate without subject alternative names is accepted from a caller, but not from a
    // server.
    assert!(pki.caller(|params| params.subject_alt_names.clear()).await);
}

#[tokio::test]
async fn only_allowed_names_are_accepted() {
    let pki = TestPki::new();
    let (one, two) = (pki.member("one"), pki.member("two"));
    let list = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    let mut strict = two.clone();
    strict.peer_cert_allowed_cn = list(&["one", "three"]);
    assert_eq!(outcome(&one, &strict).await.unwrap(), "one");
    // The list of allowed names applies to outgoing connections, too.
    assert!(outcome(&strict, &two).await.is_err());
    strict.peer_cert_allowed_hostname = list(&["localhost"]);
    assert!(
        Tls::open(&strict)
            .err()
            .unwrap()
            .to_string()
            .contains("mutually exclusive")
    );
    strict.peer_cert_allowed_cn.clear();
    assert!(outcome(&one, &strict).await.is_ok());
    strict.peer_cert_allowed_hostname = list(&["a.example"]);
    assert!(outcome(&one, &strict).await.is_err());
}

#[tokio::test]
async fn only_unexpired_ca_certificates_may_sign() {
    let pki = TestPki::new();
    let intermediate = pki.authority.below("between", 2);
    let files = intermediate.issue(pki.path(), "deep", |_| {});
    let chain = fs::read_to_string(&files[0]).unwrap() + &intermediate.pem();
    let deep = member(&files, &pki.bundle);
    let good = pki.member("good");
    assert!(outcome(&deep, &good).await.is_err());
    fs::write(&files[0], chain).unwrap();
    assert_eq!(outcome(&deep, &good).await.unwrap(), "deep");

    let expired = Authority::with("old", |params| params.not_after = date_time_ymd(2020, 1, 1));
    let files = expired.issue(pki.path(), "late", |_| {});
    let both = pki.path().join("both.crt");
    fs::write(&both, pki.authority.pem() + &expired.pem()).unwrap();
    let good = member(&[good.peer_cert_file, good.peer_key_file], &both);
    assert!(outcome(&member(&files, &both), &good).await.is_err());

    // A certificate in the bundle that isn't a CA can't sign others.
    let pinned = Authority::with("pinned", |params| params.is_ca = IsCa::ExplicitNoCa);
    let files = pinned.issue(pki.path(), "made", |_| {});
    fs::write(&both, pki.authority.pem() + &pinned.pem()).unwrap();
    assert!(outcome(&member(&files, &both), &good).await.is_err());
}

#[tokio::test]
async fn certificates_that_only_go_accepts_are_accepted() {
    let pki = TestPki::new();
    let is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    assert!(pki.caller(|params| params.is_ca = is_ca).await);
    let fixture = |name: &str| Path::new("src/fixtures").join(name);
    // An X.509 version 1 certificate has no subject alternative names, so it is accepted from a
    // caller but not from a server.
    let files = [fixture("version1.crt"), fixture("version1.key")];
    let both = pki.path().join("both.crt");
    let old = fs::read_to_string(fixture("version1-ca.crt")).unwrap();
    fs::write(&both, pki.authority.pem() + &old).unwrap();
    let mut good = pki.member("good");
    good.peer_trusted_ca_file = both.clone();
    for max in ["", "TLS1.2"] {
        good.tls_max_version = max.to_owned();
        let outcome = outcome(&member(&files, &both), &good).await;
        assert_eq!(outcome.unwrap(), "old", "{max:?}");
    }
    // A certificate in the bundle is trusted, regardless of its issuer.
    let files = [fixture("pkcs1.crt"), fixture("pkcs1.key")];
    fs::write(
        &both,
        pki.authority.pem() + &fs::read_to_string(&files[0]).unwrap(),
    )
    .unwrap();
    assert_eq!(
        outcome(&member(&files, &both), &good).await.unwrap(),
        "pkcs1"
    );
}

#[tokio::test]
async fn handshake_needs_a_common_tls_version() {
    let pki = TestPki::new();
    let (mut one, mut two) = (pki.member("one"), pki.member("two"));
    one.tls_max_version = "TLS1.2".to_owned();
    assert!(outcome(&one, &two).await.is_ok());
    two.tls_min_version = "TLS1.3".to_owned();
    assert!(outcome(&one, &two).await.is_err());
}

#[tokio::test]
async fn members_make_their_own_certificates() {
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let [one, two] = dirs.each_ref().map(|dir| Config {
        data_dir: dir.path().join("data"),
        listen_peer_urls: vec![Url::parse("https://127.0.0.1:1").unwrap()],
        peer_auto_tls: true,
        ..Config::default()
    });
    assert_eq!(outcome(&one, &two).await.unwrap(), "nobody");
    assert!(dirs[0].path().join("data/fixtures/peer/key.pem").exists());
}

#[tokio::test]
async fn reloaded_files_apply_to_the_next_handshake() {
    let pki = TestPki::new();
    let revoked = pki.path().join("revoked");
    fs::write(&revoked, pki.authority.revoke(&[])).unwrap();
    let serial = |serial: u64| {
        move |params: &mut rcgen::CertificateParams| params.serial_number = Some(serial.into())
    };
    let one = member(
        &pki.authority.issue(pki.path(), "one", serial(300)),
        &pki.bundle,
    );
    let mut two = pki.member("two");
    two.peer_crl_file = revoked.clone();
    let (caller, called) = (Tls::open(&one).unwrap(), Tls::open(&two).unwrap());
    assert!(call(&caller, &called).await.is_ok());

    fs::write(&revoked, pki.authority.revoke(&[7, 300])).unwrap();
    assert!(call(&caller, &called).await.is_err());
    assert!(call(&called, &caller).await.is_err());
    // An unreadable list admits nobody.
    fs::write(&revoked, pki.authority.revoke(&[7])).unwrap();
    assert!(call(&caller, &called).await.is_ok());
    fs::write(&revoked, "nonsense").unwrap();
    assert!(call(&caller, &called).await.is_err());
    fs::remove_file(&revoked).unwrap();
    assert!(call(&caller, &called).await.is_err());
    fs::write(&revoked, pki.authority.revoke(&[7])).unwrap();
    // An invalid bundle leaves the last valid one in force.
    fs::write(&pki.bundle, "nonsense").unwrap();
    assert!(call(&caller, &called).await.is_ok());

    // Rotation to a new CA: first trust it, then use a certificate that it issued.
    let next = Authority::new("next");
    fs::write(&pki.bundle, pki.authority.pem() + &next.pem()).unwrap();
    assert!(call(&caller, &called).await.is_ok());
    next.issue(pki.path(), "one", |_| {});
    next.issue(pki.path(), "two", |params| {
        params.not_after = date_time_ymd(2031, 1, 1);
    });
    assert!(call(&caller, &called).await.is_ok());
    // The expiry metric follows the new certificate.
    assert_eq!(called.expiries[0].times()[0], Some(1_924_992_000));
    fs::write(&pki.bundle, next.pem()).unwrap();
    assert!(call(&caller, &called).await.is_ok());
    fs::write(&pki.bundle, pki.authority.pem()).unwrap();
    assert!(call(&caller, &called).await.is_err());
}

/// Such a member dials with the operating system's CA certificates.
#[tokio::test]
async fn a_list_is_reloaded_if_it_is_the_only_file() {
    let pki = TestPki::new();
    let config = Config {
        peer_crl_file: pki.path().join("revoked"),
        ..Config::default()
    };
    fs::write(&config.peer_crl_file, pki.authority.revoke(&[])).unwrap();
    let settings = Settings::of_members(&config).unwrap();
    let reloader = TlsReloader::open(settings, Suites::new(&config).unwrap()).unwrap();
    let first = reloader.current().await;
    fs::write(&config.peer_crl_file, pki.authority.revoke(&[7])).unwrap();
    let reloaded = async {
        while Arc::ptr_eq(&first, &reloader.current().await) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, reloaded).await.unwrap();
}

/// A certificate from a revoked CA is rejected, whether the caller sends the CA certificate or the
/// server has it in its bundle.
#[tokio::test]
async fn certificates_of_a_revoked_ca_are_refused() {
    let pki = TestPki::new();
    let [intermediate, sibling] = [2, 3].map(|serial| pki.authority.below("between", serial));
    let list = pki.path().join("revoked");
    let trusting = |authorities: &[&Authority]| {
        let bundle = pki.path().join("trusted.crt");
        let all: String = authorities.iter().map(|one| one.pem()).collect();
        fs::write(&bundle, all).unwrap();
        let mut member = pki.member("good");
        member.peer_trusted_ca_file = bundle;
        member.peer_crl_file = list.clone();
        member
    };
    let caller = |authority: &Authority, name: &str, shows_all: bool| {
        let files = authority.issue(pki.path(), name, |_| {});
        let leaf = fs::read_to_string(&files[0]).unwrap();
        let above = if shows_all {
            authority.pem()
        } else {
            String::new()
        };
        fs::write(&files[0], leaf + &above).unwrap();
        member(&files, &pki.bundle)
    };
    let callers = [
        (caller(&intermediate, "one", true), "one"),
        (caller(&intermediate, "two", false), "two"),
    ];
    let others = [
        (caller(&sibling, "three", true), "three"),
        (pki.member("four"), "four"),
    ];
    let called = trusting(&[&pki.authority, &intermediate]);
    for (serials, is_revoked) in [(&[7][..], false), (&[2, 7], true)] {
        fs::write(&list, pki.authority.revoke(serials)).unwrap();
        for (caller, name) in &callers {
            let outcome = outcome(caller, &called).await;
            assert_eq!(outcome.is_err(), is_revoked, "{name}: {outcome:?}");
        }
        for (caller, name) in &others {
            assert_eq!(outcome(caller, &called).await.unwrap(), *name);
        }
    }
    // A revocation list from another CA has no effect, even if it contains this CA's serial number.
    fs::write(&list, Authority::new("elsewhere").revoke(&[2])).unwrap();
    assert!(outcome(&callers[1].0, &called).await.is_ok());
}

#[tokio::test]
async fn idle_and_malformed_handshakes_are_closed() {
    let pki = TestPki::new();
    let tls = Tls::open(&pki.member("one")).unwrap();
    let incoming = tls.members.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    for sent in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &[0x16, 3, 1, 0xff, 0xff],
        &[0; 70_000],
    ] {
        let mut near = TcpStream::connect(address).await.unwrap();
        let (far, from) = listener.accept().await.unwrap();
        near.write_all(sent).await.unwrap();
        near.shutdown().await.unwrap();
        let far = far.into_std().unwrap();
        let accepted = incoming.accept(move || TcpStream::from_std(far), Some(from));
        assert!(
            tokio::time::timeout(TIMEOUT, accepted)
                .await
                .unwrap()
                .is_none()
        );
    }
    // An idle connection is closed after a timeout and doesn't delay other handshakes.
    let _near = TcpStream::connect(address).await.unwrap();
    let (far, from) = listener.accept().await.unwrap();
    let far = far.into_std().unwrap();
    let waiting = incoming.clone();
    let silent = tokio::spawn(async move {
        let accepted = waiting.accept(move || TcpStream::from_std(far), Some(from));
        accepted.await.is_none()
    });
    let other = Tls::open(&pki.member("two")).unwrap();
    let same = Tls {
        clients: None,
        metrics: None,
        members: Some(Arc::clone(&incoming)),
        outgoing: other.outgoing.clone(),
        expiries: Vec::new(),
    };
    assert!(call(&other, &same).await.is_ok());
    assert!(!silent.is_finished());
    assert!(
        tokio::time::timeout(TIMEOUT, silent)
            .await
            .unwrap()
            .unwrap()
    );
}
