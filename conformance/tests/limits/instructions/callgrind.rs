//! Counts the instructions that a server executes for an operation, with callgrind.
//!
//! On a shared machine, times vary too much for a test. The number of instructions for 500
//! sequential puts varies by less than one percent, however busy the machine is. The count covers
//! the whole process: HTTP/2, gRPC, consensus, log, RocksDB and watches. It also includes the work
//! done on timer ticks, and on a slow machine more ticks occur per operation. The server therefore
//! runs with a long heartbeat interval, and the instructions of an idle server are subtracted.

use std::fs;
use std::future::Future;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use sternpost_conformance::target::{Kind, Plan, Target};
use tempfile::TempDir;

/// The longest heartbeat interval and election timeout that the server accepts.
const SLOW_HEARTBEAT_FLAGS: [&str; 2] = ["--heartbeat-interval=9000", "--election-timeout=50000"];
/// How long an idle server is counted. It is a multiple of the periods of most timers.
const IDLE_WINDOW: Duration = Duration::from_secs(5);

/// A Sternpost server under callgrind.
pub struct Counter {
    target: Target,
    dir: TempDir,
    dumps: u32,
    idle_per_second: f64,
}

/// Whether valgrind is installed.
#[must_use]
pub fn available() -> bool {
    let mut command = Command::new("valgrind");
    command.arg("--version").stdout(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

impl Counter {
    /// Starts a new server. Nothing is counted before [`Self::instrument`].
    ///
    /// # Panics
    /// When the server does not start.
    #[must_use]
    pub fn start() -> Self {
        let dir = tempfile::Builder::new()
            .prefix("callgrind-")
            .tempdir()
            .expect("the temporary directory is writable");
        let words = [
            "valgrind".to_owned(),
            "--quiet".to_owned(),
            "--tool=callgrind".to_owned(),
            "--instr-atstart=no".to_owned(),
            format!("--vgdb-prefix={}", pipe(dir.path())),
            format!("--callgrind-out-file={}", dir.path().join("out").display()),
        ];
        let plan = Plan::new(Kind::Sternpost).under(&words);
        let target = SLOW_HEARTBEAT_FLAGS
            .into_iter()
            .fold(plan, Plan::flag)
            .start();
        Self {
            target,
            dir,
            dumps: 0,
            idle_per_second: 0.0,
        }
    }

    /// Turns counting on, which makes the server several times slower.
    pub async fn instrument(&mut self) {
        self.control(&["--instr=on"]);
        let (count, seconds) = self.measure(tokio::time::sleep(IDLE_WINDOW)).await;
        self.idle_per_second = count / seconds;
        println!("idle: {:.0} instructions a second", self.idle_per_second);
    }

    /// The server under callgrind.
    #[must_use]
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// The number of instructions that `work` causes.
    pub async fn count(&mut self, work: impl Future<Output = ()>) -> f64 {
        let (count, seconds) = self.measure(work).await;
        count - seconds * self.idle_per_second
    }

    /// The number of instructions executed while `work` runs, and the seconds that it takes.
    async fn measure(&mut self, work: impl Future<Output = ()>) -> (f64, f64) {
        self.control(&["--zero"]);
        let started = Instant::now();
        work.await;
        self.control(&["--dump=counted"]);
        let seconds = started.elapsed().as_secs_f64();
        self.dumps += 1;
        let dump = self.dir.path().join(format!("out.{}", self.dumps));
        (total_of(&dump), seconds)
    }

    fn control(&self, words: &[&str]) {
        let output = Command::new("callgrind_control")
            .arg(format!("--vgdb-prefix={}", pipe(self.dir.path())))
            .args(words)
            .arg(self.target.pid().to_string())
            .output()
            .expect("callgrind_control comes with valgrind");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success() && text.contains("OK"),
            "callgrind_control {words:?}: {text}{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
}

/// The prefix of the pipes between valgrind and `callgrind_control`.
fn pipe(dir: &Path) -> String {
    dir.join("vgdb").display().to_string()
}

fn total_of(file: &Path) -> f64 {
    let text = fs::read_to_string(file)
        .unwrap_or_else(|error| panic!("a dump is written to {}: {error}", file.display()));
    let line = text.lines().find_map(|line| line.strip_prefix("totals:"));
    let total = line.and_then(|line| line.trim().parse().ok());
    total.expect("a dump ends with its total")
}
