//! `usage` and `doctor` take etcdctl's flags and variables, and their errors name the cause.

use super::{bundle, etcdctl, json, server, sternpost};
use std::{net::Ipv4Addr, sync::Arc};
use sternpost_conformance::environment::security::{PASSWORD, Security};
use sternpost_conformance::network::{
    self, Network,
    dns::{DnsServer, Record},
};
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::tls::pki::Pki;
use sternpost_conformance::volume::faults::{Fault, Faults};
use sternpost_conformance::{binaries, port::ReservedPort, snapshots};

#[test]
fn errors_name_the_cause() {
    let (files, closed) = (Arc::new(Pki::new()), ReservedPort::on("127.0.0.1"));
    let mutual = Security::by(&files, files.mutual([]), files.client("a"));
    for kind in [Kind::Sternpost, Kind::Etcd] {
        let plain = Plan::new(kind).secured(&Security::by_passwords()).start();
        let tls = Plan::new(kind).secured(&mutual).start();
        for (arguments, cause) in [
            (plain.peer_endpoint(), "peer port"),
            (plain.endpoint().to_owned(), "pass --user"),
            (
                format!("{} --user=root:MARK", plain.endpoint()),
                "login was refused",
            ),
            (
                format!("{} --auth-jwt-token=MARK", plain.endpoint()),
                "token was refused",
            ),
            (
                format!("https://u:MARK@{}", plain.endpoint()),
                "with http://",
            ),
            (tls.endpoint().to_owned(), "uses TLS"),
            (
                format!("https://{}", tls.endpoint()),
                "its CA with --cacert",
            ),
            (
                format!("{} {}", tls.endpoint(), files.flag("cacert", "ca.crt")),
                "--cert and --key",
            ),
        ] {
            for (command, code) in [("doctor", 2), ("usage", 1)] {
                let output = sternpost(&format!("{command} --endpoints {arguments}"));
                let is_named = output.errors.contains(cause) && !output.errors.contains("MARK");
                assert!(
                    is_named && output.code == code,
                    "{kind:?} {arguments}: {output:?}"
                );
            }
        }
    }
    assert!(bundle(&format!("--endpoints {}", closed.endpoint())).contains("no server listens"));
}

#[test]
fn an_unwritable_bundle_does_not_hide_the_diagnosis() {
    let member = Plan::new(Kind::Sternpost).start();
    let at = member.endpoint();
    let output = sternpost(&format!("doctor --endpoints {at} --bundle /dev/null/b.tgz"));
    assert!(output.answer.contains("Checked"), "{output:?}");
    assert!(output.errors.contains("--bundle"), "{output:?}");
    assert_eq!(output.code, 2);
}

#[test]
fn all_global_flags_of_etcdctl_exist() {
    let options = snapshots::run(&binaries::etcdctl(), &["options"]);
    let options = options.answer + &options.errors;
    let flags = Vec::from_iter(options.split_whitespace().filter(|it| it.starts_with("--")));
    assert!(flags.len() > 15, "{options}");
    for help in ["usage --help", "doctor --help"].map(sternpost) {
        for flag in &flags {
            assert!(help.answer.contains(flag), "{flag}");
        }
    }
}

#[test]
fn variables_and_unix_sockets_work() {
    let dir = tempfile::tempdir().expect("the temporary directory is writable");
    let (socket, security) = (dir.path().join("socket"), Security::by_passwords());
    let target = server("").socket(&socket).secured(&security).start();
    etcdctl(
        target.endpoint(),
        &format!("put a/b 1 --user=root:{PASSWORD}"),
    );
    let token = target.credentials().token().and_then(|it| it.to_str().ok());
    let variables = [
        ("ETCDCTL_ENDPOINTS", format!("unix://{}", socket.display())),
        ("ETCDCTL_AUTH_JWT_TOKEN", token.expect("a token").to_owned()),
        ("ETCDCTL_WRITE_OUT", "json".to_owned()),
        ("ETCDCTL_HEX", "true".to_owned()),
    ];
    let output = snapshots::run_with(&binaries::sternpost(), &["usage", "a"], &variables);
    assert_eq!(
        json(&output.answer)["prefixes"][0]["prefix"],
        r"\x61\x2f",
        "{output:?}"
    );
}

#[test]
fn srv_records_name_the_endpoints() {
    let ran = network::isolate_thread().and_then(|()| {
        let target = server("").start();
        let address: std::net::SocketAddr = target.endpoint().parse().expect("an address");
        let _names = DnsServer::serve(vec![
            (
                "_etcd-client._tcp.cluster.test",
                Record::Service(address.port(), "a.cluster.test"),
            ),
            ("a.cluster.test", Record::Address(Ipv4Addr::LOCALHOST)),
        ])?;
        assert_eq!(sternpost("usage -d cluster.test").code, 0);
        assert!(
            sternpost("usage -d cluster.test --insecure-discovery=false")
                .errors
                .contains("_etcd-client-ssl")
        );
        Ok(())
    });
    ran.unwrap_or_else(|why| Network::missing(&why));
}

/// The login takes longer than the period in which requests are repeated.
#[test]
fn a_slow_login_succeeds() {
    let faults = Faults::new();
    let plan = server("--election-timeout=20000").environment(faults.environment());
    let target = plan.secured(&Security::by_passwords()).start();
    faults.arm(
        Fault::Slow(std::time::Duration::from_millis(2500)),
        "/member/wal/",
    );
    let output = sternpost(&format!(
        "usage --endpoints {} --user=root:{PASSWORD}",
        target.endpoint()
    ));
    assert_eq!(output.code, 0, "{}", output.errors);
}
