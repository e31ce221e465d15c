//! A cluster of Sternpost or etcd members, all started with the same flags.
//!
//! ```text
//! let mut cluster = Plan::new(Kind::Sternpost, 3).flag("--snapshot-count=50").start();
//! cluster.kill(0);
//! cluster.client(1).kv.put(request).await;   // the other two are a quorum
//! cluster.start(0);                          // waits until the member is healthy
//! ```
//!
//! Each cluster reserves loopback addresses that no other cluster uses. A test can pass the same
//! [`Addresses`] to a later cluster, which then gets the same member IDs: the IDs are derived from
//! the peer URLs, and the ports in those URLs never change. On a [`Network`], each member runs on a
//! separate host.

mod acked;
mod addresses;
pub mod failover;
mod leases;
pub mod member;
mod membership;
mod mixed;
pub mod older;
mod operator;
mod standby;
pub mod state;
pub mod steady;
mod switchover;

use crate::client::Client;
use crate::environment::background::BackgroundClients;
use crate::environment::log_volume::LogVolume;
use crate::environment::own_backups::OwnBackups;
use crate::environment::security::Security;
use crate::environment::{Condition, Environment};
use crate::network::{Network, Protocol};
use crate::target::Kind;
use crate::tls::credentials::Credentials;
use crate::volume::slow::SlowDisk;
use crate::wait;
use member::{Member, Start};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

pub use addresses::Addresses;

/// How long to wait for a started member to respond; long enough for a very busy machine.
pub const START_LIMIT: Duration = Duration::from_secs(60);
/// The `--initial-cluster-token`, which is an input to the hash that yields the member IDs.
const TOKEN: &str = "conformance";
/// Index of the member with a slow disk. The others are a quorum without it.
const SLOW_MEMBER: usize = 2;
/// The write rate of a cheap network volume. At this rate, writing the largest value takes a third
/// of a second.
const SLOW_DISK_BYTES_PER_SEC: u64 = 4 << 20;

/// The settings to start a cluster with.
pub type Plan = crate::plan::Plan<Members>;

/// The settings that only a cluster has.
pub struct Members {
    size: usize,
    addresses: Option<Addresses>,
    parent: Option<PathBuf>,
}

impl Plan {
    /// A cluster of `size` members with default flags, on loopback.
    #[must_use]
    pub fn new(kind: Kind, size: usize) -> Self {
        let shape = Members {
            size,
            addresses: None,
            parent: None,
        };
        Self::of(kind, shape)
    }

    /// Uses these addresses.
    #[must_use]
    pub fn on(mut self, addresses: &Addresses) -> Self {
        self.shape.addresses = Some(addresses.clone());
        self
    }

    /// Creates the data directories and logs below this directory.
    #[must_use]
    pub fn below(mut self, parent: PathBuf) -> Self {
        self.shape.parent = Some(parent);
        self
    }

    /// Starts all members, waits until each is healthy, and runs the setup steps that the test
    /// environment requires.
    ///
    /// # Panics
    /// When a member does not become healthy.
    #[must_use]
    pub fn start(self) -> Cluster {
        let mut cluster = self.prepare();
        cluster.alternate_servers_first();
        for nth in 0..cluster.size() {
            cluster.spawn(nth);
        }
        cluster.wait_healthy_all();
        cluster.revoke_leftover_leases();
        cluster.restore_older_copy();
        cluster.security.enable_auth(cluster.endpoint(0));
        cluster.change_members_early();
        let endpoints = cluster
            .members
            .iter()
            .map(|member| member.endpoint().to_owned());
        let endpoints = endpoints.collect();
        cluster.background =
            BackgroundClients::start(&cluster.test_env, endpoints, cluster.credentials());
        cluster
    }

    /// Creates the members without starting them.
    ///
    /// # Panics
    /// When their directories can't be created.
    #[must_use]
    pub fn prepare(mut self) -> Cluster {
        let only_ipv6 = self.test_env.protocol() == Protocol::Ipv6;
        let addresses = match self.shape.addresses {
            None | Some(Addresses::Loopback(_)) if only_ipv6 => Addresses::loopback_ipv6(),
            None => Addresses::loopback(),
            Some(addresses) => addresses,
        };
        if self.shape.parent.is_some() {
            self.test_env = self.test_env.without(Condition::LogVolume);
        }
        let dir = tempfile::Builder::new()
            .prefix("cluster-")
            .tempdir_in(self.shape.parent.unwrap_or_else(std::env::temp_dir))
            .expect("the temporary directory is writable");
        let hosts = (0..member::MEMBERS_MAX).map(|nth| addresses.host(nth));
        let security = self.security;
        let security = security.unwrap_or_else(|| Security::of(&self.test_env, hosts));
        let backups = OwnBackups::prepare(&self.test_env);
        let variables = backups.iter().flat_map(OwnBackups::variables);
        self.environment.extend(variables);
        let mut cluster = Cluster {
            kind: self.kind,
            program: self.program.unwrap_or_else(|| self.kind.program()),
            exceptions: BTreeMap::new(),
            flags: self.flags,
            environment: self.environment,
            test_env: self.test_env,
            security,
            addresses,
            background: None,
            members: Vec::new(),
            _backups: backups,
            dir,
        };
        let initial = cluster.initial_cluster(self.shape.size);
        for _ in 0..self.shape.size {
            cluster.add(Start::New, initial.clone());
        }
        cluster
    }
}

/// A cluster. Dropping it kills every member.
pub struct Cluster {
    kind: Kind,
    program: PathBuf,
    /// The members that run another server than the rest.
    exceptions: BTreeMap<usize, (Kind, PathBuf)>,
    flags: Vec<String>,
    environment: Vec<(String, PathBuf)>,
    test_env: Environment,
    security: Security,
    addresses: Addresses,
    background: Option<BackgroundClients>,
    members: Vec<Member>,
    // Declared after `members`, because the members must exit before this field is dropped.
    _backups: Option<OwnBackups>,
    dir: TempDir,
}

impl Cluster {
    /// The name of the server in reports.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.kind.name()
    }

    /// The server that the members run.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The test network, or `None` on loopback.
    #[must_use]
    pub fn network(&self) -> Option<Arc<Network>> {
        match &self.addresses {
            Addresses::Loopback(_) | Addresses::LoopbackIpv6(_) => None,
            Addresses::Network(network) => Some(Arc::clone(network)),
        }
    }

    /// The test environment: the conditions that the members run under.
    #[must_use]
    pub fn test_env(&self) -> &Environment {
        &self.test_env
    }

    /// The credentials that the suite's clients use.
    #[must_use]
    pub fn credentials(&self) -> &Credentials {
        &self.security.credentials
    }

    /// The number of members, running or not.
    #[must_use]
    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// The `nth` member. Members are numbered from 0 in the order of their names.
    #[must_use]
    pub fn member(&self, nth: usize) -> &Member {
        &self.members[nth]
    }

    /// The number of the member with this name, even if that member does not exist yet. Returns 0
    /// if the name is not a valid member name.
    #[must_use]
    pub fn position(&self, name: &str) -> usize {
        let all = 0..member::MEMBERS_MAX;
        let mut named = all.filter(|nth| member::name(*nth) == name);
        named.next().unwrap_or(0)
    }

    /// Peer URL and client URL of the `nth` member, even if it does not exist yet.
    #[must_use]
    pub fn urls(&self, nth: usize) -> (String, String) {
        let (peer, client) = self.addresses.endpoints(nth);
        (
            self.security.peer_url(&peer),
            self.credentials().url(&client),
        )
    }

    /// The members that run and are not paused.
    #[must_use]
    pub fn running(&self) -> Vec<usize> {
        let all = 0..self.size();
        all.filter(|nth| self.members[*nth].is_running()).collect()
    }

    /// `host:port` of a member's client URL.
    #[must_use]
    pub fn endpoint(&self, nth: usize) -> &str {
        self.members[nth].endpoint()
    }

    /// The client addresses of all members, separated by commas as for etcdctl.
    #[must_use]
    pub fn endpoints(&self) -> String {
        let all: Vec<&str> = self.members.iter().map(Member::endpoint).collect();
        all.join(",")
    }

    /// A gRPC client for one member. It connects on its first request, and doesn't share its
    /// connection with other clients.
    #[must_use]
    pub fn client(&self, nth: usize) -> Client {
        Client::lazy(self.endpoint(nth), self.credentials())
    }

    /// Switches the members to etcd or to Sternpost. This takes effect when each member is next
    /// started. Flags and data stay the same.
    pub fn switch_to(&mut self, kind: Kind) {
        self.program = kind.program();
        self.kind = kind;
    }

    /// Makes members run this program when they are next started.
    pub fn set_program(&mut self, program: PathBuf) {
        self.program = program;
    }

    /// Replaces the environment variables that a member gets. This takes effect when the member is
    /// next started.
    pub fn set_environment(&mut self, nth: usize, variables: Vec<(String, PathBuf)>) {
        self.members[nth].set_environment(variables);
    }

    /// Starts a member on its existing data, and returns at once.
    pub fn spawn(&mut self, nth: usize) {
        let namespace = self.network().map(|network| {
            let number = u8::try_from(nth + 1).expect("members are few");
            network.namespace(number)
        });
        let isolation = self.test_env.isolation(namespace);
        let (kind, program) = match self.exceptions.get(&nth) {
            Some((kind, program)) => (*kind, program),
            None => (self.kind, &self.program),
        };
        self.members[nth].spawn(program, kind, isolation);
    }

    /// Starts a member and waits until it is healthy.
    ///
    /// # Panics
    /// When it does not become healthy.
    pub fn start(&mut self, nth: usize) {
        self.spawn(nth);
        self.wait_healthy(nth);
        self.change_members_early();
    }

    /// Waits until a member is ready and healthy.
    ///
    /// # Panics
    /// When it is not healthy within [`START_LIMIT`].
    pub fn wait_healthy(&self, nth: usize) {
        let member = &self.members[nth];
        wait::until(
            &format!("{} of {} is healthy", member.name(), self.name()),
            START_LIMIT,
            || {
                assert!(
                    !member.has_ended(),
                    "the member exited:\n{}",
                    member.log_tail()
                );
                member.is_healthy().then_some(())
            },
        );
    }

    /// Waits until all running members are healthy.
    ///
    /// # Panics
    /// When one is not healthy within [`START_LIMIT`].
    pub fn wait_healthy_all(&self) {
        for nth in self.running() {
            self.wait_healthy(nth);
        }
    }

    /// Kills a member with SIGKILL, if it is running.
    pub fn kill(&mut self, nth: usize) {
        self.members[nth].kill();
    }

    /// Kills all members at nearly the same time: sends every SIGKILL before waiting for any exit.
    pub fn kill_all(&mut self) {
        for member in &self.members {
            member.send_kill();
        }
        for member in &mut self.members {
            member.kill();
        }
    }

    /// Stops a member with SIGTERM and returns its exit status.
    ///
    /// # Panics
    /// When it is not running, or does not exit in time.
    pub fn stop(&mut self, nth: usize) -> ExitStatus {
        self.members[nth].stop()
    }

    /// Pauses a member with SIGSTOP.
    pub fn pause(&mut self, nth: usize) {
        self.members[nth].pause();
    }

    /// Resumes a paused member with SIGCONT.
    pub fn resume(&mut self, nth: usize) {
        self.members[nth].resume();
    }

    /// Waits until a member exits without a signal from the test. Returns its exit status and its
    /// last log line.
    ///
    /// # Panics
    /// When it does not exit in time.
    pub fn wait_end(&mut self, nth: usize) -> (ExitStatus, String) {
        self.members[nth].wait_end(START_LIMIT)
    }

    /// Waits until a member is healthy again after its disk was full. The storage engine may fail
    /// to resume, and the member then exits. In that case, this method restarts the member as a
    /// service manager would, and returns the last log line before the exit.
    ///
    /// # Panics
    /// When the member neither recovers nor exits in time.
    pub fn wait_disk_recovery(&mut self, nth: usize) -> Option<String> {
        let member = &self.members[nth];
        let ended = wait::until("the member is healthy again, or exits", START_LIMIT, || {
            let ended = member.has_ended();
            (ended || member.is_healthy()).then_some(ended)
        });
        ended.then(|| {
            let (_, line) = self.wait_end(nth);
            self.start(nth);
            line
        })
    }

    /// Creates a member that joins the cluster. The test must already have called MemberAdd with
    /// the peer URL from [`Self::urls`]. Returns the member's number without starting the member.
    ///
    /// # Panics
    /// When no member returns a member list.
    pub async fn join(&mut self) -> usize {
        let nth = self.size();
        let initial = self.known_cluster(nth, false).await;
        self.add(Start::Existing, initial);
        nth
    }

    /// Puts the data directory of a member that hasn't started yet on a volume.
    ///
    /// # Panics
    /// When the directory or the link to it can't be created.
    pub fn place_data(&self, nth: usize, volume: &std::path::Path) {
        let (member, data) = (&self.members[nth], volume.join("data"));
        std::fs::create_dir_all(member.dir()).expect("the temporary directory is writable");
        std::fs::create_dir(&data).expect("the volume is writable");
        std::os::unix::fs::symlink(data, member.data_dir()).expect("nothing is there yet");
    }

    /// Deletes the data of a member.
    ///
    /// # Panics
    /// When the directory can't be removed.
    pub fn empty(&mut self, nth: usize) {
        self.members[nth].empty();
    }

    /// Configures a member that has no data to join the existing cluster at its next start.
    ///
    /// # Panics
    /// When no member returns a member list.
    pub async fn prepare_rejoin(&mut self, nth: usize) {
        let initial = self.known_cluster(nth, true).await;
        self.join_by(nth, initial);
    }

    /// Like [`Self::prepare_rejoin`], with this value of `--initial-cluster`.
    pub fn join_by(&mut self, nth: usize, initial_cluster: String) {
        self.members[nth].prepare_rejoin(initial_cluster);
    }

    fn add(&mut self, start: Start, initial_cluster: String) {
        let nth = self.size();
        let name = member::name(nth);
        let dir = self.dir.path().join(&name);
        let mut flags = self.flags.clone();
        let volume = LogVolume::mount(&self.test_env, &dir, self.kind, &flags);
        let is_slow = self.test_env.has(Condition::SlowFollower) && nth == SLOW_MEMBER;
        flags.extend(volume.as_ref().map(LogVolume::flag));
        flags.extend(self.security.flags.iter().cloned());
        let member = Member::new(name, self.addresses.endpoints(nth), dir, start);
        let member = member.with(initial_cluster, TOKEN, flags, self.environment.clone());
        let disk = is_slow.then(|| SlowDisk::of(SLOW_DISK_BYTES_PER_SEC));
        let member = member.on(volume).on_disk(disk);
        self.members.push(member.secured(&self.security));
    }

    fn initial_cluster(&self, size: usize) -> String {
        let mut text = String::new();
        for nth in 0..size {
            let comma = if nth == 0 { "" } else { "," };
            let (peer, _) = self.addresses.endpoints(nth);
            let peer = self.security.peer_url(&peer);
            let _ = write!(text, "{comma}{}={peer}", member::name(nth));
        }
        text
    }
}
