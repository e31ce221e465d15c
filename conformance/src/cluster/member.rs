//! One member of a cluster: its flags, its directories, and its process.

use crate::binaries::Kind;
use crate::environment::log_volume::LogVolume;
use crate::environment::security::Security;
use crate::preload;
use crate::process::{Process, ProcessIsolation};
use crate::volume::slow::SlowDisk;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

/// Port for clients. It differs from the default port, because another server may be listening on
/// that port on all addresses.
pub const CLIENT_PORT: u16 = 12379;
/// Port for peers. It differs from the default port, as [`CLIENT_PORT`] does.
pub const PEER_PORT: u16 = 12380;

/// Maximum number of members in a test.
pub const MEMBERS_MAX: usize = 9;

/// The value of `--initial-cluster-state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The member starts a new cluster together with the others.
    New,
    /// The member joins an existing cluster.
    Existing,
}

/// A member.
pub struct Member {
    name: String,
    peer: String,
    endpoint: String,
    dir: PathBuf,
    start: Start,
    initial_cluster: String,
    token: &'static str,
    flags: Vec<String>,
    environment: Vec<(String, PathBuf)>,
    process: Option<Process>,
    paused: bool,
    volume: Option<LogVolume>,
    disk: Option<SlowDisk>,
    security: Security,
}

/// The name of the `nth` member.
#[must_use]
pub fn name(nth: usize) -> String {
    format!("m{}", nth + 1)
}

impl Member {
    /// Creates a member that listens on the given peer address and client address.
    pub(super) fn new(
        name: String,
        (peer, endpoint): (String, String),
        dir: PathBuf,
        start: Start,
    ) -> Self {
        Self {
            dir,
            endpoint,
            name,
            peer,
            start,
            initial_cluster: String::new(),
            token: "",
            flags: Vec::new(),
            environment: Vec::new(),
            process: None,
            paused: false,
            volume: None,
            disk: None,
            security: Security::default(),
        }
    }

    pub(super) fn with(
        mut self,
        initial_cluster: String,
        token: &'static str,
        flags: Vec<String>,
        environment: Vec<(String, PathBuf)>,
    ) -> Self {
        self.initial_cluster = initial_cluster;
        self.token = token;
        self.flags = flags;
        self.environment = environment;
        self
    }

    /// Puts the raft log on this volume.
    pub(super) fn on(mut self, volume: Option<LogVolume>) -> Self {
        self.volume = volume;
        self
    }

    /// Puts all files of the member on this rate-limited disk.
    pub(super) fn on_disk(mut self, disk: Option<SlowDisk>) -> Self {
        self.disk = disk;
        self
    }

    /// Uses these security settings. The member's flags must already include the matching security
    /// flags.
    pub(super) fn secured(mut self, security: &Security) -> Self {
        self.security = security.clone();
        self
    }

    /// `--name`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// `host:port` of its client URL.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Its peer URL.
    #[must_use]
    pub fn peer_url(&self) -> String {
        self.security.peer_url(&self.peer)
    }

    /// Its client URL.
    #[must_use]
    pub fn client_url(&self) -> String {
        self.security.credentials.url(&self.endpoint)
    }

    /// The directory with the member's data and log files. The raft log may be on another volume.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The separate volume for the raft log, if there is one.
    #[must_use]
    pub fn log_volume(&self) -> Option<&LogVolume> {
        self.volume.as_ref()
    }

    /// The directory of the raft log.
    #[must_use]
    pub fn wal_dir(&self) -> PathBuf {
        match &self.volume {
            Some(volume) => volume.wal_dir().to_owned(),
            None => self.data_dir().join("member").join("wal"),
        }
    }

    /// The data directory.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The process id.
    ///
    /// # Panics
    /// When the member is not running.
    #[must_use]
    pub fn pid(&self) -> u32 {
        let process = self.process.as_ref();
        process.expect("the member is running").pid()
    }

    /// Whether it runs and is not paused.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.process.is_some() && !self.paused
    }

    /// Whether its process has exited without a signal from the test.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.process.as_ref().is_some_and(Process::has_ended)
    }

    /// Whether `/health` reports a healthy member. Alarms are ignored.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        let health = self.security.credentials.get(&self.endpoint, "/health");
        health.is_ok_and(|answer| answer.status == 200 || answer.body.contains("ALARM"))
    }

    /// The last lines of its log.
    #[must_use]
    pub fn log_tail(&self) -> String {
        self.process
            .as_ref()
            .map_or_else(String::new, Process::tail)
    }

    /// All log output since the cluster was created.
    #[must_use]
    pub fn log_text(&self) -> String {
        std::fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    pub(super) fn set_environment(&mut self, variables: Vec<(String, PathBuf)>) {
        self.environment = variables;
    }

    /// Starts the program. etcd gets no `--sternpost-` flags, because it rejects unknown ones.
    pub(super) fn spawn(&mut self, program: &Path, kind: Kind, isolation: ProcessIsolation) {
        self.process = None;
        self.paused = false;
        std::fs::create_dir_all(&self.dir).expect("the temporary directory is writable");
        let disk = self.disk.as_ref().map(SlowDisk::environment);
        let variables = preload::with(self.environment.clone(), disk.unwrap_or_default());
        let mut arguments = self.arguments();
        if kind == Kind::Etcd {
            arguments.retain(|argument| !argument.starts_with("--sternpost-"));
        }
        self.process = Some(Process::start_in(
            isolation,
            program,
            &arguments,
            &variables,
            &self.dir.join("log"),
        ));
    }

    pub(super) fn kill(&mut self) {
        self.paused = false;
        self.process = None;
    }

    /// Sends SIGKILL without waiting. [`Self::kill`] waits until the process has ended.
    pub(super) fn send_kill(&self) {
        if let Some(process) = &self.process {
            process.send_kill();
        }
    }

    pub(super) fn stop(&mut self) -> ExitStatus {
        let process = self.process.take();
        process.expect("the member is running").stop()
    }

    pub(super) fn pause(&mut self) {
        if let Some(process) = &self.process {
            process.pause();
            self.paused = true;
        }
    }

    pub(super) fn resume(&mut self) {
        if let Some(process) = &self.process {
            process.resume();
            self.paused = false;
        }
    }

    pub(super) fn wait_end(&mut self, limit: Duration) -> (ExitStatus, String) {
        let mut process = self.process.take().expect("the member is running");
        (process.wait_end(limit), process.last_line())
    }

    pub(super) fn empty(&mut self) {
        let removed = std::fs::remove_dir_all(self.data_dir());
        removed.expect("a member's directory can be removed");
        if let Some(volume) = &self.volume {
            volume.empty();
        }
    }

    pub(super) fn prepare_rejoin(&mut self, initial_cluster: String) {
        self.start = Start::Existing;
        self.initial_cluster = initial_cluster;
    }

    /// The flags that `etcdutl snapshot restore` needs to build the data directory of this member.
    #[must_use]
    pub fn restore_flags(&self) -> Vec<String> {
        let shared = [
            "--name=",
            "--data-dir=",
            "--wal-dir=",
            "--initial-advertise-peer-urls=",
            "--initial-cluster=",
            "--initial-cluster-token=",
        ];
        let is_shared = |flag: &String| shared.iter().any(|name| flag.starts_with(name));
        self.arguments().into_iter().filter(is_shared).collect()
    }

    fn arguments(&self) -> Vec<String> {
        let (client, peer) = (self.client_url(), self.peer_url());
        let state = match self.start {
            Start::New => "new",
            Start::Existing => "existing",
        };
        let mut arguments = vec![
            format!("--name={}", self.name),
            format!("--data-dir={}", self.data_dir().display()),
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
            format!("--initial-cluster={}", self.initial_cluster),
            format!("--initial-cluster-token={}", self.token),
            format!("--initial-cluster-state={state}"),
        ];
        arguments.extend(self.flags.iter().cloned());
        arguments
    }
}
