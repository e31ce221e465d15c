//! Members discover each other through the SRV records of a domain, or by registering with another
//! cluster (the registry). Sternpost behaves like etcd. Sternpost can be the registry for etcd
//! members, and etcd for Sternpost members.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use sternpost_conformance::binaries;
use sternpost_conformance::environment::security::{PASSWORD, Security};
use sternpost_conformance::network::dns::{DnsServer, Record};
use sternpost_conformance::network::{self, Network};
use sternpost_conformance::process::Process;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::tls::authority::Subject;
use sternpost_conformance::tls::pki::Pki;
use sternpost_conformance::wait;

/// Time limit from the start of the first process until the cluster serves requests. It allows for
/// a very busy machine.
const LIMIT: Duration = Duration::from_secs(60);
const DOMAIN: &str = "cluster.test";
const HOSTS: [&str; 3] = ["m1.cluster.test", "m2.cluster.test", "m3.cluster.test"];

/// Runs a scenario in its own network namespace, where all ports are free.
fn on_a_host(scenario: impl FnOnce() -> Result<(), String> + Send) {
    let end = std::thread::scope(|scope| {
        let run = scope.spawn(|| network::isolate_thread().and_then(|()| scenario()));
        run.join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    });
    if let Err(why) = end {
        Network::missing(&why);
    }
}

/// Three members, each with its own address. The flags apply to all of them.
struct Members {
    kind: Kind,
    scheme: &'static str,
    dir: tempfile::TempDir,
    flags: Vec<String>,
    environment: Vec<(String, PathBuf)>,
}

impl Members {
    fn new(kind: Kind, scheme: &'static str, flags: Vec<String>) -> Self {
        Self {
            kind,
            scheme,
            dir: tempfile::tempdir().expect("the temporary directory is writable"),
            flags,
            environment: Vec::new(),
        }
    }

    /// Starts member `number` (counted from 1), which advertises `host` in its peer URL.
    fn start(&self, number: usize, host: &str) -> Process {
        let name = format!("m{number}");
        let (address, scheme) = (format!("127.0.0.{number}"), self.scheme);
        let mut flags = vec![
            format!("--name={name}"),
            format!("--data-dir={}", self.dir.path().join(&name).display()),
            format!("--listen-peer-urls={scheme}://{address}:2380"),
            format!("--initial-advertise-peer-urls={scheme}://{host}:2380"),
            format!("--listen-client-urls=http://{address}:2379"),
            format!("--advertise-client-urls=http://{address}:2379"),
        ];
        flags.extend(self.flags.iter().cloned());
        let log = self.dir.path().join(format!("{name}.log"));
        Process::start(&self.kind.program(), &flags, &self.environment, &log)
    }

    /// Starts all members and waits until they form a cluster. Then restarts one member.
    fn form_cluster(&self, hosts: [&str; 3]) {
        let start = |number: usize| self.start(number, hosts[number - 1]);
        let mut processes = [1, 2, 3].map(start);
        let name = self.kind.name();
        for process in &processes {
            assert!(process.wait_ready(LIMIT), "{name}:\n{}", process.tail());
        }
        assert_eq!(self.names(), ["m1", "m2", "m3"], "{name}");
        // An existing member doesn't need discovery any more.
        processes[0].kill();
        processes[0] = start(1);
        let again = processes[0].wait_ready(LIMIT);
        assert!(again, "{name} again:\n{}", processes[0].tail());
    }

    /// The sorted names of the members.
    fn names(&self) -> Vec<String> {
        let list = Command::new(binaries::etcdctl())
            .args(["--endpoints=http://127.0.0.1:2379", "member", "list"])
            .output()
            .expect("etcdctl is built");
        let list = String::from_utf8_lossy(&list.stdout).into_owned();
        let mut names: Vec<String> = list
            .lines()
            .filter_map(|line| line.split(", ").nth(2).map(str::to_owned))
            .collect();
        names.sort();
        names
    }
}

fn records(service: &'static str) -> Vec<(&'static str, Record)> {
    let mut records: Vec<_> = HOSTS
        .map(|host| (service, Record::Service(2380, host)))
        .into();
    for (host, last) in HOSTS.into_iter().zip(1..) {
        records.push((host, Record::Address(Ipv4Addr::new(127, 0, 0, last))));
    }
    records
}

#[test]
fn members_find_each_other_by_srv_records() {
    for kind in [Kind::Etcd, Kind::Sternpost] {
        on_a_host(|| {
            let _names = DnsServer::serve(records("_etcd-server-blue._tcp.cluster.test"))?;
            let flags = ["--discovery-srv=cluster.test", "--discovery-srv-name=blue"];
            let members = Members::new(kind, "http", flags.map(str::to_owned).into());
            members.form_cluster(HOSTS);
            Ok(())
        });
    }
}

/// Without a CA file, peer certificates must be valid for the discovery domain. An attacker who can
/// forge the domain's SRV records doesn't have such a certificate.
#[test]
fn srv_discovery_requires_certificates_for_the_domain() {
    for kind in [Kind::Etcd, Kind::Sternpost] {
        on_a_host(|| {
            let _names = DnsServer::serve(records("_etcd-server-ssl._tcp.cluster.test"))?;
            let files = Pki::new();
            let certified = |name: &str, hosts: &[&str]| {
                let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
                files.issue(name, &Subject::member("member", &hosts));
                let mut members = Members::new(
                    kind,
                    "https",
                    vec![
                        format!("--discovery-srv={DOMAIN}"),
                        files.flag("peer-cert-file", &format!("{name}.crt")),
                        files.flag("peer-key-file", &format!("{name}.key")),
                    ],
                );
                members.environment = vec![("SSL_CERT_FILE".to_owned(), files.path("ca.crt"))];
                members
            };
            let [one, two, three] = HOSTS;
            certified("good", &[DOMAIN, one, two, three]).form_cluster(HOSTS);
            let strange = certified("strange", &[one, two, three]);
            let processes = [1, 2].map(|number| strange.start(number, HOSTS[number - 1]));
            // These two members would form a quorum if they trusted each other's certificates.
            wait::until("a certificate is refused", LIMIT, || {
                let log = std::fs::read_to_string(strange.dir.path().join("m1.log"));
                log.ok().filter(|log| log.contains("valid for"))
            });
            let is_ready = processes[0].wait_ready(Duration::ZERO);
            assert!(!is_ready, "{} accepts any host name", kind.name());
            Ok(())
        });
    }
}

/// Writes the cluster size to the registry.
fn put_size(registry: &Target, token: &str, size: &str) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().expect("a runtime starts");
    runtime.block_on(async {
        let request = sternpost_proto::etcdserverpb::PutRequest {
            key: format!("/_etcd/registry/{token}/_config/size").into(),
            value: size.to_owned().into(),
            ..Default::default()
        };
        let put = registry.client().await.kv.put(request).await;
        put.expect("the registry takes it");
    });
}

fn registered(kind: Kind, token: &str, endpoint: &str, flags: &[String]) -> Members {
    let mut all = vec![
        format!("--discovery-token={token}"),
        // The first endpoint refuses connections.
        format!("--discovery-endpoints=127.0.0.9:1,{endpoint}"),
    ];
    all.extend_from_slice(flags);
    Members::new(kind, "http", all)
}

const ADDRESSES: [&str; 3] = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];

#[test]
fn members_register_with_an_etcd_that_has_users() {
    on_a_host(|| {
        let registry = Plan::new(Kind::Etcd).secured(&Security::by_passwords());
        let registry = registry.start();
        put_size(&registry, "t", "3");
        let password = format!("--discovery-password={PASSWORD}");
        let flags = ["--discovery-user=root".to_owned(), password];
        let members = registered(Kind::Sternpost, "t", registry.endpoint(), &flags);
        members.form_cluster(ADDRESSES);
        // A fourth member is rejected, and so is a member with an unknown token.
        for (token, why) in [("t", "cluster is full"), ("u", "size key not found")] {
            for kind in [Kind::Etcd, Kind::Sternpost] {
                let members = registered(kind, token, registry.endpoint(), &flags);
                let mut late = members.start(4, "127.0.0.4");
                let status = late.wait_end(LIMIT);
                assert_eq!(status.code(), Some(1), "{}:\n{}", kind.name(), late.tail());
                assert!(
                    late.tail().contains(why),
                    "{}:\n{}",
                    kind.name(),
                    late.tail()
                );
            }
        }
        Ok(())
    });
}

#[test]
fn both_servers_register_with_a_sternpost_registry_over_tls() {
    on_a_host(|| {
        let files = Arc::new(Pki::new());
        let security = Security::by(&files, files.mutual([]), files.client("conformance"));
        let registry = Plan::new(Kind::Sternpost).secured(&security).start();
        files.issue("client", &Subject::client("member"));
        let flags = [
            files.flag("discovery-cacert", "ca.crt"),
            files.flag("discovery-cert", "client.crt"),
            files.flag("discovery-key", "client.key"),
            "--discovery-insecure-transport=false".to_owned(),
        ];
        for kind in [Kind::Etcd, Kind::Sternpost] {
            put_size(&registry, kind.name(), "3");
            let endpoint = format!("https://{}", registry.endpoint());
            registered(kind, kind.name(), &endpoint, &flags).form_cluster(ADDRESSES);
        }
        Ok(())
    });
}
