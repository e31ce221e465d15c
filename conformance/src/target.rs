//! A single server under test: Sternpost, the reference etcd, or an endpoint that is already
//! running.
//!
//! [`Plan`] describes how to start a server, and [`Target`] is the running server:
//!
//! ```text
//! let mut target = Plan::new(Kind::Sternpost).flag("--quota-backend-bytes=1000000").start();
//! target.kill();
//! target.restart();
//! ```

use crate::client::Client;
use crate::environment::background::BackgroundClients;
use crate::environment::log_volume::LogVolume;
use crate::environment::own_backups::OwnBackups;
use crate::environment::security::Security;
use crate::environment::{Condition, Environment};
use crate::port::ReservedPort;
use crate::process::Process;
use crate::tls::credentials::Credentials;
use crate::{http, wait};

pub use crate::binaries::Kind;

use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Time limit from exec to the first response, allowing for a busy machine.
const START_LIMIT: Duration = Duration::from_secs(30);

/// The settings to start a server with.
pub type Plan = crate::plan::Plan<Single>;

/// The settings that only a single server has.
pub struct Single {
    wrapper: Vec<String>,
    data_dir: Option<PathBuf>,
    socket: Option<PathBuf>,
    start_limit: Duration,
}

impl Plan {
    /// A single member with default flags, free loopback ports and a new data directory.
    #[must_use]
    pub fn new(kind: Kind) -> Self {
        let shape = Single {
            wrapper: Vec::new(),
            data_dir: None,
            socket: None,
            start_limit: START_LIMIT,
        };
        Self::of(kind, shape)
    }

    /// Changes the time limit for each start, for a very large store.
    #[must_use]
    pub fn start_limit(mut self, limit: Duration) -> Self {
        self.shape.start_limit = limit;
        self
    }

    /// Runs the server inside another program, such as valgrind: `words` come before the server's
    /// path.
    #[must_use]
    pub fn under(mut self, words: &[String]) -> Self {
        self.shape.wrapper = words.to_vec();
        self
    }

    /// Uses this data directory. The log file stays in the target's own temporary directory.
    #[must_use]
    pub fn data_dir(mut self, dir: &Path) -> Self {
        self.shape.data_dir = Some(dir.to_owned());
        self
    }

    /// Makes the server listen for clients on a Unix domain socket, too.
    #[must_use]
    pub fn socket(mut self, path: &Path) -> Self {
        self.shape.socket = Some(path.to_owned());
        self
    }

    /// Starts the server and waits until it is healthy.
    ///
    /// # Panics
    /// When the server does not become ready.
    #[must_use]
    pub fn start(self) -> Target {
        let name = self.kind.name();
        match self.try_start() {
            Ok(target) => target,
            Err(log) => panic!("{name} did not start:\n{log}"),
        }
    }

    /// Like [`Plan::start`], but returns the log if the server refuses to start.
    ///
    /// # Errors
    /// When the server does not become ready.
    ///
    /// # Panics
    /// When the temporary directory can't be written.
    pub fn try_start(self) -> Result<Target, String> {
        let dir = tempfile::Builder::new()
            .prefix("conformance-")
            .tempdir()
            .expect("the temporary directory is writable");
        let test_env = match self.shape.data_dir {
            // A caller that chooses the data directory expects the raft log in that directory, so
            // the log is not moved to a separate volume.
            Some(_) => self.test_env.without(Condition::LogVolume),
            None => self.test_env,
        };
        let data_dir = self
            .shape
            .data_dir
            .unwrap_or_else(|| dir.path().join("data"));
        let volume = LogVolume::mount(&test_env, dir.path(), self.kind, &self.flags);
        let security = self.security;
        let security = security.unwrap_or_else(|| Security::of(&test_env, []));
        let mut flags = self.flags;
        flags.extend(volume.as_ref().map(LogVolume::flag));
        flags.extend(security.flags.iter().cloned());
        let [client_port, peer_port] = [test_env.loopback(); 2].map(ReservedPort::on);
        let backups = OwnBackups::prepare(&test_env);
        let mut environment = self.environment;
        environment.extend(backups.iter().flat_map(OwnBackups::variables));
        let mut server = Server {
            process: None,
            _volume: volume,
            _backups: backups,
            kind: self.kind,
            program: self.program.unwrap_or_else(|| self.kind.program()),
            wrapper: self.shape.wrapper,
            flags,
            environment,
            test_env,
            security,
            dir,
            data_dir,
            socket: self.shape.socket,
            start_limit: self.shape.start_limit,
            client_port,
            peer_port,
        };
        if !server.launch() {
            return Err(server.log_text());
        }
        let endpoint = server.endpoint();
        server.security.enable_auth(&endpoint);
        let credentials = server.security.credentials.clone();
        let endpoints = vec![endpoint.clone()];
        Ok(Target {
            _background: BackgroundClients::start(&server.test_env, endpoints, &credentials),
            server: Some(server),
            endpoint,
            credentials,
        })
    }
}

struct Server {
    // This field is declared first, because fields are dropped in order and the process must end
    // before its volume is unmounted.
    process: Option<Process>,
    _volume: Option<LogVolume>,
    _backups: Option<OwnBackups>,
    kind: Kind,
    program: PathBuf,
    wrapper: Vec<String>,
    flags: Vec<String>,
    environment: Vec<(String, PathBuf)>,
    test_env: Environment,
    security: Security,
    dir: TempDir,
    data_dir: PathBuf,
    socket: Option<PathBuf>,
    start_limit: Duration,
    client_port: ReservedPort,
    peer_port: ReservedPort,
}

impl Server {
    /// Starts the process and waits until it is healthy. Returns false when it does not become
    /// ready.
    fn launch(&mut self) -> bool {
        self.process = None;
        let process = self.spawn();
        let ready = process.wait_ready(self.start_limit);
        if ready {
            let address = self.endpoint();
            wait::until("healthy after the ready line", START_LIMIT, || {
                let health = self.security.credentials.get(&address, "/health");
                let is_expected = |body: &str| body.contains("ALARM") || body.contains("NOSPACE");
                health
                    .ok()
                    .filter(|answer| answer.status == 200 || is_expected(&answer.body))
            });
        }
        self.process = Some(process);
        ready
    }

    fn spawn(&self) -> Process {
        let mut words = self.wrapper.clone();
        words.push(self.program.display().to_string());
        words.extend(self.arguments());
        let program = words.remove(0);
        let isolation = self.test_env.isolation(None);
        Process::start_in(
            isolation,
            Path::new(&program),
            &words,
            &self.environment,
            &self.log_path(),
        )
    }

    /// `host:port` for clients.
    fn endpoint(&self) -> String {
        self.client_port.endpoint()
    }

    /// `host:port` for other members.
    fn peer_endpoint(&self) -> String {
        self.peer_port.endpoint()
    }

    fn arguments(&self) -> Vec<String> {
        let client = self.security.credentials.url(&self.endpoint());
        let peer = self.security.peer_url(&self.peer_endpoint());
        let socket = self.socket.as_ref();
        let socket = socket.map_or_else(String::new, |path| format!(",unix://{}", path.display()));
        let mut arguments = vec![
            "--name=default".to_owned(),
            format!("--data-dir={}", self.data_dir.display()),
            format!("--listen-client-urls={client}{socket}"),
            format!("--advertise-client-urls={client}"),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
            format!("--initial-cluster=default={peer}"),
        ];
        arguments.extend(self.flags.iter().cloned());
        arguments
    }

    fn log_path(&self) -> PathBuf {
        self.dir.path().join("log")
    }

    fn log_text(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }
}

/// A running server.
pub struct Target {
    _background: Option<BackgroundClients>,
    server: Option<Server>,
    endpoint: String,
    credentials: Credentials,
}

impl Target {
    /// Uses a server that is already running, such as `127.0.0.1:2379`. It can't be stopped or
    /// killed.
    #[must_use]
    pub fn given(endpoint: &str) -> Self {
        Self {
            _background: None,
            server: None,
            endpoint: endpoint.to_owned(),
            credentials: Credentials::default(),
        }
    }

    /// Starts a server with default flags.
    ///
    /// # Panics
    /// When the server does not become ready.
    #[must_use]
    pub fn fresh(kind: Kind) -> Self {
        Plan::new(kind).start()
    }

    /// `host:port` of the client URL.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// `host:port` of the peer URL.
    ///
    /// # Panics
    /// When this target is a given endpoint.
    #[must_use]
    pub fn peer_endpoint(&self) -> String {
        self.own().peer_endpoint()
    }

    /// The name used in reports.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.server
            .as_ref()
            .map_or("endpoint", |server| server.kind.name())
    }

    /// The implementation of the server.
    ///
    /// # Panics
    /// When this target is a given endpoint.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.own().kind
    }

    /// The process id of the server.
    ///
    /// # Panics
    /// When the server is not running, or this target is a given endpoint.
    #[must_use]
    pub fn pid(&self) -> u32 {
        let process = self.own().process.as_ref();
        process.expect("the server is running").pid()
    }

    /// The test environment that the server runs in.
    ///
    /// # Panics
    /// When this target is a given endpoint.
    #[must_use]
    pub fn test_env(&self) -> &Environment {
        &self.own().test_env
    }

    /// The data directory.
    ///
    /// # Panics
    /// When this target is a given endpoint.
    #[must_use]
    pub fn data_dir(&self) -> &Path {
        &self.own().data_dir
    }

    /// Replaces the server's environment variables. The change takes effect at the next start.
    ///
    /// # Panics
    /// When this target is a given endpoint.
    pub fn set_environment(&mut self, variables: Vec<(String, PathBuf)>) {
        self.own_mut().environment = variables;
    }

    /// The last lines of the log.
    ///
    /// # Panics
    /// When the server was stopped, or this target is a given endpoint.
    #[must_use]
    pub fn log_tail(&self) -> String {
        let process = self.own().process.as_ref();
        process.expect("the server was not stopped").tail()
    }

    /// The whole log.
    ///
    /// # Panics
    /// When this target is a given endpoint.
    #[must_use]
    pub fn log_text(&self) -> String {
        self.own().log_text()
    }

    /// The credentials that the suite's clients use.
    #[must_use]
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Opens a new connection for gRPC.
    pub async fn client(&self) -> Client {
        Client::connect_with(&self.endpoint, &self.credentials).await
    }

    /// Sends a GET request to the client URL.
    ///
    /// # Panics
    /// When there is no HTTP response.
    #[must_use]
    pub fn get(&self, path: &str) -> http::HttpResponse {
        self.credentials
            .get(&self.endpoint, path)
            .unwrap_or_else(|error| panic!("GET {path} on {}: {error}", self.name()))
    }

    /// Waits until this server and `other` report the same `/version`. A new etcd can raise its
    /// storage version some seconds after its start.
    ///
    /// # Panics
    /// When the versions still differ after the limit.
    pub fn wait_versions_of(&self, other: &Self) {
        wait::until("the same versions", START_LIMIT, || {
            (self.get("/version").body == other.get("/version").body).then_some(())
        });
    }

    /// Sends SIGKILL and waits for the process to end.
    ///
    /// # Panics
    /// When this target is a given endpoint.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.own_mut().process.take() {
            process.kill();
        }
    }

    /// Sends SIGTERM and returns the exit status.
    ///
    /// # Panics
    /// When the server is not running or does not exit, or this target is a given endpoint.
    pub fn stop(&mut self) -> ExitStatus {
        let process = self.own_mut().process.take();
        process.expect("the server is running").stop()
    }

    /// Waits until the server exits without a signal from the test. Returns the exit status and the
    /// last log line. The server can be restarted afterwards.
    ///
    /// # Panics
    /// When the server keeps running, or this target is a given endpoint.
    pub fn wait_end(&mut self) -> (ExitStatus, String) {
        let process = self.own_mut().process.as_mut();
        let process = process.expect("the server is running");
        (process.wait_end(START_LIMIT), process.last_line())
    }

    /// Whether the server has exited without having been stopped.
    ///
    /// # Panics
    /// When the server was stopped, or this target is a given endpoint.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        let process = self.own().process.as_ref();
        process.expect("the server was not stopped").has_ended()
    }

    /// Starts the server again with the same data and ports, after a stop or a kill.
    ///
    /// # Panics
    /// When the server does not become ready.
    pub fn restart(&mut self) {
        if let Err(log) = self.try_restart() {
            panic!("{} does not restart:\n{log}", self.name());
        }
    }

    /// Like [`Target::restart`], but returns the last log lines if the server refuses to start. On
    /// success, returns the time from exec to the first healthy response of `/health`.
    ///
    /// # Errors
    /// When the server does not become ready.
    ///
    /// # Panics
    /// When this target is a given endpoint.
    pub fn try_restart(&mut self) -> Result<Duration, String> {
        let begun = Instant::now();
        if self.own_mut().launch() {
            return Ok(begun.elapsed());
        }
        Err(self.log_tail())
    }

    /// Starts the server again and kills it when `after` has elapsed since its first log line.
    ///
    /// # Panics
    /// When this target is a given endpoint.
    pub fn kill_while_starting(&mut self, after: Duration) {
        let server = self.own_mut();
        server.process = None;
        let mut process = server.spawn();
        process.wait_first_line(START_LIMIT);
        // The test kills the server at a random moment, so there is no event to wait for.
        std::thread::sleep(after);
        process.kill();
    }

    fn own(&self) -> &Server {
        self.server.as_ref().expect("a server started by us")
    }

    fn own_mut(&mut self) -> &mut Server {
        self.server.as_mut().expect("a server started by us")
    }
}
