//! Tests of TLS connections between two members with different flags and files.

use super::{process::Tls, testing::Authority};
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
const PATIENCE: Duration = Duration::from_secs(20);

/// The flags of a member with this certificate, which trusts this CA.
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
async fn call(caller: &Tls, called: &Tls) -> Result<String, String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let incoming = called.members.clone().unwrap();
    let serving = async {
        let (socket, from) = listener.accept().await.unwrap();
        let socket = socket.into_std().unwrap();
        let accepted = incoming.accept(move || TcpStream::from_std(socket), Some(from));
        let mut accepted = accepted.await.ok_or("refused")?;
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
    let (served, received) = tokio::time::timeout(PATIENCE, both).await.unwrap();
    received.map_err(|error| error.to_string())?;
    served
}

async fn outcome(caller: &Config, called: &Config) -> Result<String, String> {
    call(&Tls::open(caller)?, &Tls::open(called)?).await
}

struct World {
    dir: tempfile::TempDir,
    authority: Authority,
    bundle: PathBuf,
}

impl World {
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
        outcome == Ok("odd".to_owned())
    }
}

#[tokio::test]
async fn members_accept_only_certificates_of_their_ca() {
    let world = World::new();
    let (one, two) = (world.member("one"), world.member("two"));
    assert_eq!(outcome(&one, &two).await, Ok("one".to_owned()));

    let elsewhere = World::new();
    let mut foreign = elsewhere.member("foreign");
    let refused = outcome(&one, &foreign).await.unwrap_err();
    assert!(refused.contains("invalid peer certificate"), "{refused}");
    // The foreign member trusts the CA of the other members, but they don't trust its CA.
    foreign.peer_trusted_ca_file = world.bundle.clone();
    let refused = outcome(&foreign, &one).await.unwrap_err();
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
    let world = World::new();
    assert!(world.caller(|_| {}).await);
    assert!(
        !world
            .caller(|params| params.not_after = date_time_ymd(2020, 1, 1))
            .await
    );
    assert!(
        !world
            .caller(|params| params.not_before = date_time_ymd(4000, 1, 1))
            .await
    );
    let serves = |usage| {
        move |params: &mut rcgen::CertificateParams| params.extended_key_usages = vec![usage]
    };
    assert!(
        !world
            .caller(serves(ExtendedKeyUsagePurpose::ServerAuth))
            .await
    );
    assert!(
        world
            .caller(serves(ExtendedKeyUsagePurpose::ClientAuth))
            .await
    );
    assert!(world.caller(serves(ExtendedKeyUsagePurpose::Any)).await);
}

#[tokio::test]
async fn names_must_fit_the_address_on_both_sides() {
    let world = World::new();
    let elsewhere = |params: &mut rcgen::CertificateParams| {
        let hosts = vec!["10.255.255.1".to_owned()];
        let names = rcgen::CertificateParams::new(hosts).unwrap();
        params.subject_alt_names = names.subject_alt_names;
    };
    assert!(!world.caller(elsewhere).await);
    let files = world.authority.issue(world.path(), "odd", elsewhere);
    let odd = member(&files, &world.bundle);
    let mut good = world.member("good");
    let refused = outcome(&good, &odd).await.unwrap_err();
    assert!(refused.contains("127.0.0.1"), "{refused}");
    good.peer_skip_client_san_verification = true;
    assert_eq!(outcome(&odd, &good).await, Ok("odd".to_owned()));
    // A certificate without names is valid for callers, but not for servers.
    assert!(
        world
            .caller(|params| params.subject_alt_names.clear())
            .await
    );
}

#[tokio::test]
async fn only_allowed_names_are_accepted() {
    let world = World::new();
    let (one, two) = (world.member("one"), world.member("two"));
    let list = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    let mut strict = two.clone();
    strict.peer_cert_allowed_cn = list(&["one", "three"]);
    assert_eq!(outcome(&one, &strict).await, Ok("one".to_owned()));
    // The rule applies to outgoing connections, too.
    assert!(outcome(&strict, &two).await.is_err());
    strict.peer_cert_allowed_hostname = list(&["localhost"]);
    assert!(
        Tls::open(&strict)
            .err()
            .unwrap()
            .contains("mutually exclusive")
    );
    strict.peer_cert_allowed_cn.clear();
    assert!(outcome(&one, &strict).await.is_ok());
    strict.peer_cert_allowed_hostname = list(&["a.example"]);
    assert!(outcome(&one, &strict).await.is_err());
}

#[tokio::test]
async fn only_unexpired_ca_certificates_may_sign() {
    let world = World::new();
    let between = world.authority.below("between", 2);
    let files = between.issue(world.path(), "deep", |_| {});
    let chain = fs::read_to_string(&files[0]).unwrap() + &between.pem();
    let deep = member(&files, &world.bundle);
    let good = world.member("good");
    assert!(outcome(&deep, &good).await.is_err());
    fs::write(&files[0], chain).unwrap();
    assert_eq!(outcome(&deep, &good).await, Ok("deep".to_owned()));

    let expired = Authority::with("old", |params| params.not_after = date_time_ymd(2020, 1, 1));
    let files = expired.issue(world.path(), "late", |_| {});
    let both = world.path().join("both.crt");
    fs::write(&both, world.authority.pem() + &expired.pem()).unwrap();
    let good = member(&[good.peer_cert_file, good.peer_key_file], &both);
    assert!(outcome(&member(&files, &both), &good).await.is_err());

    // A certificate in the bundle that isn't a CA can't sign others.
    let pinned = Authority::with("pinned", |params| params.is_ca = IsCa::ExplicitNoCa);
    let files = pinned.issue(world.path(), "made", |_| {});
    fs::write(&both, world.authority.pem() + &pinned.pem()).unwrap();
    assert!(outcome(&member(&files, &both), &good).await.is_err());
}

#[tokio::test]
async fn certificates_that_only_go_accepts_are_accepted() {
    let world = World::new();
    let is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    assert!(world.caller(|params| params.is_ca = is_ca).await);
    let fixture = |name: &str| Path::new("src/fixtures").join(name);
    // A certificate of version 1 has no names, so it is valid for callers only.
    let files = [fixture("version1.crt"), fixture("version1.key")];
    let both = world.path().join("both.crt");
    let old = fs::read_to_string(fixture("version1-ca.crt")).unwrap();
    fs::write(&both, world.authority.pem() + &old).unwrap();
    let mut good = world.member("good");
    good.peer_trusted_ca_file = both.clone();
    for greatest in ["", "TLS1.2"] {
        good.tls_max_version = greatest.to_owned();
        let outcome = outcome(&member(&files, &both), &good).await;
        assert_eq!(outcome, Ok("old".to_owned()), "{greatest:?}");
    }
    // A certificate in the bundle is trusted, regardless of its issuer.
    let files = [fixture("pkcs1.crt"), fixture("pkcs1.key")];
    fs::write(
        &both,
        world.authority.pem() + &fs::read_to_string(&files[0]).unwrap(),
    )
    .unwrap();
    assert_eq!(
        outcome(&member(&files, &both), &good).await,
        Ok("pkcs1".to_owned())
    );
}

#[tokio::test]
async fn handshake_needs_a_common_tls_version() {
    let world = World::new();
    let (mut one, mut two) = (world.member("one"), world.member("two"));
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
    assert_eq!(outcome(&one, &two).await, Ok("nobody".to_owned()));
    assert!(dirs[0].path().join("data/fixtures/peer/key.pem").exists());
}

#[tokio::test]
async fn new_files_count_for_the_next_handshake() {
    let world = World::new();
    let revoked = world.path().join("revoked");
    fs::write(&revoked, world.authority.revoke(&[])).unwrap();
    let serial = |serial: u64| {
        move |params: &mut rcgen::CertificateParams| params.serial_number = Some(serial.into())
    };
    let one = member(
        &world.authority.issue(world.path(), "one", serial(300)),
        &world.bundle,
    );
    let mut two = world.member("two");
    two.peer_crl_file = revoked.clone();
    let (caller, called) = (Tls::open(&one).unwrap(), Tls::open(&two).unwrap());
    assert!(call(&caller, &called).await.is_ok());

    fs::write(&revoked, world.authority.revoke(&[7, 300])).unwrap();
    assert!(call(&caller, &called).await.is_err());
    // An invalid revocation list or bundle leaves the last valid one in force.
    fs::write(&revoked, "nonsense").unwrap();
    assert!(call(&caller, &called).await.is_err());
    fs::write(&revoked, world.authority.revoke(&[7])).unwrap();
    fs::write(&world.bundle, "nonsense").unwrap();
    assert!(call(&caller, &called).await.is_ok());

    // Rotation to a new CA: first trust it, then use a certificate that it issued.
    let next = Authority::new("next");
    fs::write(&world.bundle, world.authority.pem() + &next.pem()).unwrap();
    assert!(call(&caller, &called).await.is_ok());
    next.issue(world.path(), "one", |_| {});
    next.issue(world.path(), "two", |params| {
        params.not_after = date_time_ymd(2031, 1, 1);
    });
    assert!(call(&caller, &called).await.is_ok());
    // The expiry metric follows the new certificate.
    assert_eq!(called.expiries[0].get(), 1_924_992_000);
    fs::write(&world.bundle, next.pem()).unwrap();
    assert!(call(&caller, &called).await.is_ok());
    fs::write(&world.bundle, world.authority.pem()).unwrap();
    assert!(call(&caller, &called).await.is_err());
}

/// A certificate from a revoked CA is rejected, whether the caller sends the CA certificate or the
/// server has it in its bundle.
#[tokio::test]
async fn a_revoked_authority_vouches_for_nobody() {
    let world = World::new();
    let [between, sibling] = [2, 3].map(|serial| world.authority.below("between", serial));
    let list = world.path().join("revoked");
    let trusting = |authorities: &[&Authority]| {
        let bundle = world.path().join("trusted.crt");
        let all: String = authorities.iter().map(|one| one.pem()).collect();
        fs::write(&bundle, all).unwrap();
        let mut member = world.member("good");
        member.peer_trusted_ca_file = bundle;
        member.peer_crl_file = list.clone();
        member
    };
    let caller = |authority: &Authority, name: &str, shows_all: bool| {
        let files = authority.issue(world.path(), name, |_| {});
        let leaf = fs::read_to_string(&files[0]).unwrap();
        let above = if shows_all {
            authority.pem()
        } else {
            String::new()
        };
        fs::write(&files[0], leaf + &above).unwrap();
        member(&files, &world.bundle)
    };
    let callers = [
        (caller(&between, "one", true), "one"),
        (caller(&between, "two", false), "two"),
    ];
    let others = [
        (caller(&sibling, "three", true), "three"),
        (world.member("four"), "four"),
    ];
    let called = trusting(&[&world.authority, &between]);
    for (serials, is_revoked) in [(&[7][..], false), (&[2, 7], true)] {
        fs::write(&list, world.authority.revoke(serials)).unwrap();
        for (caller, name) in &callers {
            let outcome = outcome(caller, &called).await;
            assert_eq!(outcome.is_err(), is_revoked, "{name}: {outcome:?}");
        }
        for (caller, name) in &others {
            assert_eq!(outcome(caller, &called).await, Ok((*name).to_owned()));
        }
    }
    // Serial numbers in the list of another CA don't count.
    fs::write(&list, Authority::new("elsewhere").revoke(&[2])).unwrap();
    assert!(outcome(&callers[1].0, &called).await.is_ok());
}

#[tokio::test]
async fn idle_and_malformed_handshakes_are_closed() {
    let world = World::new();
    let tls = Tls::open(&world.member("one")).unwrap();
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
            tokio::time::timeout(PATIENCE, accepted)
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
    let other = Tls::open(&world.member("two")).unwrap();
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
        tokio::time::timeout(PATIENCE, silent)
            .await
            .unwrap()
            .unwrap()
    );
}
