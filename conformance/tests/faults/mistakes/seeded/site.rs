//! A cluster under load, the copies of its data, and a spare host.

use super::draw::{Draw, Membership, Usage};
use super::steps::{self, SHORT_LOG};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::cluster::member::{CLIENT_PORT, MEMBERS_MAX, PEER_PORT};
use sternpost_conformance::cluster::{Addresses, Cluster, Plan, START_LIMIT, steady::SteadyLoad};
use sternpost_conformance::disk::faults::{Fault, Faults};
use sternpost_conformance::environment::{Condition, Environment, security::Security};
use sternpost_conformance::{binaries, command, process::Process, target::Kind, wait};
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;

pub const VOTERS: usize = 3;
pub const STANDBY: usize = VOTERS;
/// A host that no member list has. Each voter's clone has one of the hosts before it.
const SPARE_HOST: usize = MEMBERS_MAX - 1;

const PREFIX: &str = "mistakes";
const PUT_EVERY: Duration = Duration::from_millis(100);
/// Each voter must acknowledge this many puts beside a mistake. They take two election timeouts, in
/// which the wrong process contacts the members.
const PUTS_BESIDE_A_MISTAKE: usize = 20;
/// As on a network volume.
const SLOW_SYNC: Duration = Duration::from_millis(10);
/// A process logs one of these once it talks to its peers.
const CONTACTS: [&str; 2] = ["serving peer traffic", "looking for the cluster"];

pub struct Site {
    load: SteadyLoad,
    pub cluster: Cluster,
    security: Security,
    /// The flags of `--sternpost-join`, if the cluster uses it.
    join_flags: Vec<String>,
    purges_log: bool,
    faults: Faults,
    hosts: Vec<String>,
    names: usize,
    dir: TempDir,
}

impl Site {
    pub async fn start(draw: &Draw) -> Self {
        let addresses = Addresses::loopback();
        let conditions = Environment::with(draw.is_secured.then_some(Condition::Secured));
        let security = Security::of(&conditions, (0..MEMBERS_MAX).map(|it| addresses.host(it)));
        let url = |nth| security.peer_url(&format!("{}:{PEER_PORT}", addresses.host(nth)));
        let join_flags = match draw.membership {
            Membership::Automatic => vec![
                "--initial-cluster=".to_owned(),
                format!("--sternpost-join={}", [0, 1, 2].map(url).join(",")),
            ],
            Membership::Listed | Membership::WithStandby => Vec::new(),
        };
        let faults = Faults::new();
        let plan = Plan::new(Kind::Sternpost, VOTERS)
            .on(&addresses)
            .secured(&security);
        let plan = plan
            .environment(faults.environment())
            .flag("--strict-reconfig-check=false");
        let flags = join_flags.iter().map(String::as_str).chain(SHORT_LOG);
        let mut cluster = flags.fold(plan, Plan::flag).start();
        if draw.membership == Membership::WithStandby {
            cluster.request_addition(STANDBY, true).await;
            cluster.join().await;
            cluster.spawn(STANDBY);
            cluster.wait_caught_up(STANDBY, 0, START_LIMIT).await;
        }
        if draw.has_slow_syncs {
            faults.arm(Fault::Slow(SLOW_SYNC), "/member/");
        }
        let mut site = Self {
            load: SteadyLoad::new(PREFIX, 0),
            cluster,
            security,
            join_flags,
            purges_log: draw.purges_log,
            faults,
            hosts: Vec::from_iter((0..MEMBERS_MAX).map(|nth| addresses.host(nth))),
            names: 0,
            dir: TempDir::new().expect("the temporary directory is writable"),
        };
        site.start_load("before");
        site.wait_all_serve().await;
        site
    }

    pub fn start_load(&mut self, name: &str) {
        self.load = SteadyLoad::new(&format!("{PREFIX}/{name}"), 100);
        for voter in 0..VOTERS {
            self.load.add(self.cluster.client(voter), PUT_EVERY);
        }
    }

    /// Returns the acknowledged keys.
    pub async fn stop_load(&mut self) -> Vec<String> {
        self.load.stop().await;
        self.load.acks().into_keys().collect()
    }

    pub async fn wait_all_serve(&self) {
        self.wait_for_puts(3, |_| true).await;
    }

    pub async fn assert_serving_without(&self, absent: Option<usize>) {
        self.wait_for_puts(PUTS_BESIDE_A_MISTAKE, |nth| Some(nth) != absent)
            .await;
    }

    pub async fn assert_serving_only(&self, voter: usize) {
        self.wait_for_puts(PUTS_BESIDE_A_MISTAKE, |nth| nth == voter)
            .await;
    }

    /// Makes the voters acknowledge writes that the copies so far lack.
    pub async fn outdate_copies(&self) {
        self.wait_all_serve().await;
        if self.purges_log {
            steps::purge_log(&self.cluster, 0).await;
        }
    }

    /// Copies the data of a running member, as a snapshot of its volume would.
    pub fn copy(&mut self, member: usize) -> PathBuf {
        self.cluster.pause(member);
        let copy = self.copy_files(member);
        self.cluster.resume(member);
        copy
    }

    fn copy_files(&mut self, member: usize) -> PathBuf {
        let copy = self.new_path("copy");
        let data = self.cluster.member(member).data_dir();
        let copied = command::run(Path::new("cp"), &["-a", &text(&data), &text(&copy)]);
        assert_eq!(copied.code, 0, "{}", copied.errors);
        copy
    }

    /// Kills a member, and moves its data directory away.
    pub fn take_data(&mut self, member: usize) -> PathBuf {
        self.cluster.kill(member);
        let taken = self.new_path("disk");
        fs::rename(self.cluster.member(member).data_dir(), &taken).expect("the directory is ours");
        taken
    }

    pub fn put_data(&self, member: usize, data: &Path) {
        fs::rename(data, self.cluster.member(member).data_dir()).expect("the directory is ours");
    }

    /// Restores one voter of a new cluster at the old addresses.
    pub fn restore_in_place(&self, member: usize, copy: &Path) {
        let voters = (0..VOTERS).map(|nth| self.cluster.member(nth));
        let listed = voters.map(|it| format!("{}={}", it.name(), it.peer_url()));
        let listed = format!("--initial-cluster={}", listed.collect::<Vec<_>>().join(","));
        let mut flags = self.cluster.member(member).restore_flags();
        flags.retain(|flag| !flag.starts_with("--initial-cluster="));
        restore(copy, &[flags, vec![listed]].concat());
    }

    /// Starts a member, and waits until it has exited or talks to its peers.
    pub fn spawn_and_wait(&mut self, nth: usize) {
        let earlier = self.cluster.member(nth).log_text().len();
        self.cluster.spawn(nth);
        let member = self.cluster.member(nth);
        wait::until("the member runs or exits", START_LIMIT, || {
            (member.has_ended() || has_contact(&member.log_text()[earlier..])).then_some(())
        });
    }

    pub fn spawn_forced(&mut self, nth: usize) {
        let mut variables = self.faults.environment();
        variables.push(("ETCD_FORCE_NEW_CLUSTER".into(), "true".into()));
        self.cluster.set_environment(nth, variables);
        self.cluster.spawn(nth);
    }

    /// Starts a copy on the spare host, with its member's settings apart from the addresses.
    pub fn start_elsewhere(&mut self, member: usize, copy: &Path, usage: Usage) -> Process {
        let name = self.cluster.member(member).name().to_owned();
        let peer = self.peer_url(SPARE_HOST);
        let data = match usage {
            Usage::Restored => self.new_path("restored"),
            Usage::Started | Usage::Forced => copy.to_owned(),
        };
        let mut flags = vec![
            format!("--name={name}"),
            format!("--data-dir={}", data.display()),
            format!("--initial-advertise-peer-urls={peer}"),
            format!("--initial-cluster={name}={peer}"),
            "--initial-cluster-token=conformance".to_owned(),
        ];
        if usage == Usage::Restored {
            restore(copy, &flags);
        }
        flags.push(format!("--force-new-cluster={}", usage == Usage::Forced));
        let process = self.start_at(SPARE_HOST, flags);
        // `--sternpost-join` may keep a copy waiting.
        let must_serve = usage != Usage::Started && self.join_flags.is_empty();
        assert!(
            !must_serve || process.wait_ready(START_LIMIT),
            "{}",
            process.tail()
        );
        process
    }

    /// Starts a copy of a stopped member that advertises the member's URL, and adds it to the load.
    /// Returns its data too.
    pub fn start_clone(&mut self, member: usize) -> (Process, PathBuf) {
        let (data, host) = (self.copy_files(member), SPARE_HOST - 1 - member);
        let flags = vec![
            format!("--name={}", self.cluster.member(member).name()),
            format!("--data-dir={}", data.display()),
            format!("--initial-advertise-peer-urls={}", self.peer_url(member)),
        ];
        let client = Client::lazy(&self.endpoint(host), self.cluster.credentials());
        self.load.add(client, PUT_EVERY);
        (self.start_at(host, flags), data)
    }

    fn start_at(&mut self, host: usize, mut flags: Vec<String>) -> Process {
        let client = self.cluster.credentials().url(&self.endpoint(host));
        flags.extend([
            format!("--listen-peer-urls={}", self.peer_url(host)),
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
        ]);
        flags.extend(self.security.flags.iter().chain(&self.join_flags).cloned());
        let log = self.new_path("log");
        let variables = self.faults.environment();
        let process = Process::start(&binaries::sternpost(), &flags, &variables, &log);
        wait::until("the copy runs or exits", START_LIMIT, || {
            let log = fs::read_to_string(&log).ok()?;
            (process.has_ended() || has_contact(&log)).then_some(())
        });
        process
    }

    pub async fn assert_nothing_lost(&mut self, intact: usize) {
        let acknowledged = self.stop_load().await;
        assert_has(self.cluster.client(intact), acknowledged).await;
    }

    /// Opens a member's disk on the spare host, and reads it.
    pub async fn assert_disk_has(&mut self, member: usize, disk: &Path, keys: Vec<String>) {
        self.join_flags.clear();
        let _process = self.start_elsewhere(member, disk, Usage::Forced);
        let client = Client::lazy(&self.endpoint(SPARE_HOST), self.cluster.credentials());
        assert_has(client, keys).await;
    }

    /// Waits until each selected voter has acknowledged `count` more puts.
    async fn wait_for_puts(&self, count: usize, selects: impl Fn(usize) -> bool) {
        let voters = (0..VOTERS).filter(|nth| selects(*nth));
        let goals = Vec::from_iter(voters.map(|nth| (nth, self.load.acked_through(nth) + count)));
        wait::until_async("each voter acknowledges puts", START_LIMIT, || async {
            for member in goals.iter().map(|(nth, _)| self.cluster.member(*nth)) {
                assert!(
                    !member.has_ended(),
                    "{} has exited:\n{}",
                    member.name(),
                    member.log_tail()
                );
            }
            let is_reached = |(nth, goal): &(usize, usize)| self.load.acked_through(*nth) >= *goal;
            goals.iter().all(is_reached).then_some(())
        })
        .await;
    }

    fn endpoint(&self, host: usize) -> String {
        format!("{}:{CLIENT_PORT}", self.hosts[host])
    }

    fn peer_url(&self, host: usize) -> String {
        let address = format!("{}:{PEER_PORT}", self.hosts[host]);
        self.security.peer_url(&address)
    }

    fn new_path(&mut self, kind: &str) -> PathBuf {
        self.names += 1;
        self.dir.path().join(format!("{kind}-{}", self.names))
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for member in (0..self.cluster.size()).map(|nth| self.cluster.member(nth)) {
                eprintln!("{}:\n{}", member.name(), member.log_tail());
            }
        }
    }
}

fn has_contact(log: &str) -> bool {
    CONTACTS.iter().any(|line| log.contains(line))
}

fn restore(copy: &Path, flags: &[String]) {
    let copy = text(copy);
    let mut words = vec!["snapshot", "restore", &copy];
    words.extend(flags.iter().map(String::as_str));
    let restored = command::tool(Kind::Sternpost, &words);
    assert_eq!(restored.code, 0, "{}", restored.errors);
}

async fn assert_has(client: Client, mut acknowledged: Vec<String>) {
    let found = wait::until_async("a read", START_LIMIT, || async {
        let request = pb::RangeRequest {
            key: format!("{PREFIX}/").into(),
            range_end: format!("{PREFIX}0").into(),
            keys_only: true,
            ..Default::default()
        };
        client.kv.clone().range(request).await.ok()
    });
    let found = found.await.into_inner().kvs;
    let found: BTreeSet<&[u8]> = found.iter().map(|kv| kv.key.as_ref()).collect();
    assert!(!acknowledged.is_empty());
    acknowledged.retain(|key| !found.contains(key.as_bytes()));
    assert!(
        acknowledged.is_empty(),
        "these writes are lost: {acknowledged:?}"
    );
}

fn text(path: &Path) -> String {
    path.display().to_string()
}
