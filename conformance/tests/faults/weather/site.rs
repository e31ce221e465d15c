//! A cluster with its hosts, disks and DNS server. Unlike those of a `Cluster`, its members know
//! each other by name, and each has a spare host to move to.

use super::cpu::{Cpu, CpuLimits};
use super::proxy::{BACKEND, Proxy};
use std::fs::File;
use std::io::Read;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::START_LIMIT;
use sternpost_conformance::network::dns::{DnsServer, Record};
use sternpost_conformance::network::{CLIENTS, Network, Protocol, links::Rule};
use sternpost_conformance::process::{Process, ProcessIsolation};
use sternpost_conformance::target::Kind;
use sternpost_conformance::tls::{credentials::Credentials, pki::Pki};
use sternpost_conformance::volume::syncs::SlowSyncs;
use sternpost_conformance::{skip, wait};
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tonic::{Response, Status};

/// etcdctl's default.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

const NAMES: [&str; 5] = ["m0.test", "m1.test", "m2.test", "m3.test", "m4.test"];

/// The properties of a cluster that are fixed when it starts.
#[derive(Clone, Copy)]
pub struct Layout {
    pub members: usize,
    pub has_tls: bool,
    /// Whether each member's peer port is behind a proxy.
    pub has_proxies: bool,
    pub timeouts: Timeouts,
    pub cpu: Cpu,
}

#[derive(Clone, Copy)]
pub struct Timeouts {
    pub heartbeat: Duration,
    pub election: Duration,
}

impl Timeouts {
    pub const DEFAULT: Self = Self {
        heartbeat: Duration::from_millis(100),
        election: Duration::from_secs(1),
    };
    pub const STORAGEOS: Self = Self {
        heartbeat: Duration::from_millis(500),
        election: Duration::from_secs(5),
    };
}

pub struct Member {
    pub disk: SlowSyncs,
    pub peer_url: String,
    host: u8,
    proxy: Option<Proxy>,
    process: Option<Process>,
}

pub struct Site<'a> {
    /// Runs the clients.
    pub runtime: Runtime,
    // The members must exit before the fields below are dropped.
    pub members: Vec<Member>,
    pub cpu: CpuLimits,
    pub dns: DnsServer,
    kind: Kind,
    flags: Vec<String>,
    credentials: Credentials,
    network: &'a Network,
    logs: &'a Path,
    data: TempDir,
    _pki: Pki,
}

/// Whether this machine can run a site. Reports a skip if not.
pub fn is_supported() -> bool {
    let network = Network::run(Protocol::Ipv4, 1, 0, |_| ());
    let disk = SlowSyncs::default().attach(|| ());
    network.map_err(|why| Network::missing(&why)).is_ok()
        && disk.map_err(|why| skip(&format!("seccomp: {why}"))).is_ok()
}

/// Starts a cluster, and runs a scenario once all members serve. The seed picks the lost packets.
pub fn run<T: Send>(
    kind: Kind,
    layout: Layout,
    seed: u64,
    logs: &Path,
    scenario: impl FnOnce(&mut Site) -> T + Send,
) -> T {
    let ran = Network::run(Protocol::Ipv4, 2 * layout.members as u8, seed, |network| {
        let mut site = Site::new(kind, layout, network, logs);
        site.publish_addresses();
        (0..layout.members).for_each(|nth| site.start(nth));
        site.wait_serving();
        scenario(&mut site)
    });
    ran.expect("there is a test network")
}

impl<'a> Site<'a> {
    fn new(kind: Kind, layout: Layout, network: &'a Network, logs: &'a Path) -> Self {
        let pki = Pki::new();
        let (mut flags, credentials) = if layout.has_tls {
            let addresses = (0..layout.members)
                .flat_map(hosts)
                .map(|it| network.address(it));
            let names = NAMES.map(str::to_owned);
            (pki.mutual(addresses.chain(names)), pki.client("weather"))
        } else {
            Default::default()
        };
        let peer_url = |nth: usize| credentials.url(&format!("{}:2380", NAMES[nth]));
        let peers = (0..layout.members).map(|nth| format!("m{nth}={}", peer_url(nth)));
        let Timeouts {
            heartbeat,
            election,
        } = layout.timeouts;
        flags.extend([
            format!("--initial-cluster={}", peers.collect::<Vec<_>>().join(",")),
            format!("--heartbeat-interval={}", heartbeat.as_millis()),
            format!("--election-timeout={}", election.as_millis()),
        ]);
        let members = (0..layout.members).map(|nth| Member {
            disk: SlowSyncs::default(),
            peer_url: peer_url(nth),
            host: hosts(nth)[0],
            proxy: layout.has_proxies.then(|| proxy(network, hosts(nth)[0])),
            process: None,
        });
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build();
        let dns = DnsServer::serve_at(address(network, CLIENTS), Vec::new());
        Self {
            runtime: runtime.expect("a runtime starts"),
            members: members.collect(),
            cpu: CpuLimits::new(layout.cpu, layout.members),
            dns: dns.expect("the DNS server starts"),
            kind,
            flags,
            credentials,
            network,
            logs,
            data: tempfile::tempdir().expect("the temporary directory is writable"),
            _pki: pki,
        }
    }

    /// Starts a member, and returns at once.
    pub fn start(&mut self, nth: usize) {
        let member = &self.members[nth];
        let listener = match member.proxy {
            Some(_) => self.credentials.url(&BACKEND.to_string()),
            None => self.url(member.host, 2380),
        };
        let mut words = self.cpu.launcher(nth);
        words.extend([
            self.kind.program().display().to_string(),
            format!("--name=m{nth}"),
            format!("--data-dir={}/m{nth}", self.data.path().display()),
            format!("--listen-client-urls={}", self.url(member.host, 2379)),
            format!("--advertise-client-urls={}", self.url(member.host, 2379)),
            format!("--listen-peer-urls={listener}"),
            format!("--initial-advertise-peer-urls={}", member.peer_url),
        ]);
        words.extend_from_slice(&self.flags);
        let isolation = ProcessIsolation {
            network: Some(self.network.namespace(member.host)),
            ..Default::default()
        };
        let log = self.logs.join(format!("{}-m{nth}.log", self.kind.name()));
        let start = || Process::start_in(isolation, Path::new(&words[0]), &words[1..], &[], &log);
        let process = member.disk.attach(start).expect("there is seccomp");
        self.members[nth].process = Some(process);
    }

    pub fn process(&self, nth: usize) -> &Process {
        self.members[nth].process.as_ref().expect("the member runs")
    }

    pub fn proxy(&self, nth: usize) -> &Proxy {
        self.members[nth]
            .proxy
            .as_ref()
            .expect("the layout has proxies")
    }

    /// Deletes a stopped member's data. It then joins the running cluster when it starts.
    pub fn empty(&mut self, nth: usize) {
        std::fs::remove_dir_all(self.data.path().join(format!("m{nth}"))).expect("it has data");
        self.flags
            .push("--initial-cluster-state=existing".to_owned());
    }

    pub fn kill(&mut self, nth: usize) {
        self.members[nth].process = None;
    }

    /// Sends SIGTERM, and waits for the exit.
    pub fn stop(&mut self, nth: usize) {
        let process = self.members[nth].process.take();
        process.expect("the member runs").stop();
    }

    /// Puts a stopped member on its spare host. As with a deleted pod, the old address goes silent,
    /// and DNS still has it.
    pub fn relocate(&mut self, nth: usize) {
        let [old, new] = hosts(nth);
        for host in (0..self.members.len()).flat_map(hosts) {
            self.network.links().set_both(host, old, Rule::CUT);
        }
        let member = &mut self.members[nth];
        member.host = new;
        member.proxy = member.proxy.take().map(|_| proxy(self.network, new));
    }

    /// The URL at which a member listens for peers after [`Self::relocate`].
    pub fn spare_peer_url(&self, nth: usize) -> String {
        self.url(hosts(nth)[1], 2380)
    }

    /// Enters the members' current addresses in DNS.
    pub fn publish_addresses(&self) {
        let record = |member: &Member| Record::Address(address(self.network, member.host));
        let table = NAMES.into_iter().zip(self.members.iter().map(record));
        self.dns.set_table(table.collect());
    }

    /// Sets the quality of the link from each member to each other, on both of their hosts.
    pub fn set_links(&self, rule: impl Fn(usize, usize) -> Rule) {
        let all = (0..self.members.len()).flat_map(|nth| hosts(nth).map(|host| (nth, host)));
        for (sender, from) in all.clone() {
            for (receiver, to) in all.clone() {
                self.network.links().set(from, to, rule(sender, receiver));
            }
        }
    }

    /// The members that the test has not killed or stopped.
    pub fn running(&self) -> Vec<usize> {
        let all = 0..self.members.len();
        all.filter(|nth| self.members[*nth].process.is_some())
            .collect()
    }

    pub fn client(&self, nth: usize) -> Client {
        let _context = self.runtime.enter();
        let address = self.network.address(self.members[nth].host);
        Client::lazy(&format!("{address}:2379"), &self.credentials)
    }

    /// Repeats a call until a member answers it. `what` names the call if the member never does.
    pub fn call<T>(
        &self,
        nth: usize,
        what: &str,
        call: impl AsyncFn(Client) -> Result<Response<T>, Status>,
    ) -> T {
        let what = format!("m{nth} of {} answers {what}", self.kind.name());
        let client = self.client(nth);
        wait::until(&what, START_LIMIT, || {
            assert!(!self.process(nth).has_ended(), "exit before {what}");
            self.runtime.block_on(in_time(call(client.clone()))).ok()
        })
    }

    pub fn status(&self, nth: usize) -> pb::StatusResponse {
        self.call(nth, "a status request", async |mut client| {
            client.maintenance.status(pb::StatusRequest {}).await
        })
    }

    /// A member that considers itself the leader.
    pub fn leader(&self) -> Option<usize> {
        self.running().into_iter().find(|nth| {
            let status = self.status(*nth);
            status
                .header
                .is_some_and(|it| it.member_id == status.leader)
        })
    }

    pub fn wait_leader(&self) -> usize {
        wait::until("a leader", START_LIMIT, || self.leader())
    }

    /// Waits until a put has succeeded on each running member.
    pub fn wait_serving(&self) {
        for nth in self.running() {
            self.call(nth, "a put", async |mut client| {
                client.kv.put(put_request("serving", 1)).await
            });
        }
    }

    fn url(&self, host: u8, port: u16) -> String {
        let address = self.network.address(host);
        self.credentials.url(&format!("{address}:{port}"))
    }
}

/// A put of a value that can't be compressed.
pub fn put_request(key: &str, bytes: usize) -> pb::PutRequest {
    let mut value = vec![0; bytes];
    // The unoptimised `rand` would hold up the other requests.
    let filled = File::open("/dev/urandom").and_then(|mut it| it.read_exact(&mut value));
    filled.expect("the system has random bytes");
    pb::PutRequest {
        key: key.to_owned().into(),
        value: value.into(),
        ..Default::default()
    }
}

/// Gives up on a call after [`REQUEST_TIMEOUT`].
pub async fn in_time<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    let answer = tokio::time::timeout(REQUEST_TIMEOUT, call).await;
    let answer = answer.map_err(|_| Status::deadline_exceeded("no answer"))?;
    answer.map(Response::into_inner)
}

fn proxy(network: &Network, host: u8) -> Proxy {
    let address = (address(network, host), 2380).into();
    network.on_host(host, move || Proxy::start(address))
}

/// A member's first host, and its spare one.
fn hosts(nth: usize) -> [u8; 2] {
    [1, 2].map(|offset| 2 * nth as u8 + offset)
}

fn address(network: &Network, host: u8) -> Ipv4Addr {
    network.address(host).parse().expect("the network has IPv4")
}
