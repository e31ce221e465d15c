//! Hosts that run Sternpost with `--sternpost-join`, their volumes, and their backup location.

use std::path::{Path, PathBuf};
use std::{collections::BTreeMap, fs, ops::Range, time::Duration};
use sternpost_conformance::backup_tool::BackupTool;
use sternpost_conformance::{binaries, cluster::Addresses, command, http, metrics};
use sternpost_conformance::{process::Process, wait};
use tempfile::TempDir;

/// How long to wait for a step. The steps take seconds on an idle machine.
pub const LIMIT: Duration = Duration::from_secs(120);
/// The hosts of the cluster. A clone runs on the next one.
pub const MEMBERS: Range<usize> = 0..3;

const ARCHIVED: &str = "sternpost_backup_archived_revision";

pub struct Hosts {
    /// The build of Sternpost that [`Self::launch`] starts.
    pub program: PathBuf,
    processes: BTreeMap<usize, Process>,
    addresses: Addresses,
    dir: TempDir,
}

impl Hosts {
    pub fn new() -> Self {
        Self {
            program: binaries::sternpost(),
            processes: BTreeMap::new(),
            addresses: Addresses::loopback(),
            dir: TempDir::new().expect("the temporary directory is writable"),
        }
    }

    pub fn host(&self, nth: usize) -> String {
        self.addresses.host(nth)
    }

    pub fn endpoint(&self, nth: usize) -> String {
        format!("{}:2379", self.host(nth))
    }

    pub fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    pub fn volume(&self, nth: usize) -> String {
        self.path(&format!("volume{nth}"))
    }

    /// The log of all processes that have run on a host.
    pub fn log(&self, nth: usize) -> String {
        fs::read_to_string(self.path(&format!("log{nth}"))).unwrap_or_default()
    }

    pub fn peer_urls(&self, hosts: Range<usize>) -> String {
        let urls = hosts.map(|nth| format!("http://{}:2380", self.host(nth)));
        urls.collect::<Vec<_>>().join(",")
    }

    /// The flags of a cluster on these hosts.
    pub fn join(&self, hosts: Range<usize>) -> Vec<String> {
        vec![
            format!("--sternpost-cluster-size={}", hosts.len()),
            format!("--sternpost-join={}", self.peer_urls(hosts)),
        ]
    }

    /// Starts a member of the cluster, with further flags.
    pub fn start(&mut self, nth: usize, flags: &[String]) {
        self.launch(nth, &[&self.join(MEMBERS), flags].concat());
    }

    /// Starts a process. `flags` override the usual ones.
    pub fn launch(&mut self, nth: usize, flags: &[String]) {
        let usual = [
            format!("--sternpost-backup-url={}", self.path("backups")),
            "--sternpost-backup-archive-interval=200ms".to_owned(),
            "--sternpost-backup-schedule=@yearly".to_owned(),
            "--sternpost-if-backups-exist=restore".to_owned(),
            "--sternpost-replace-lost-members".to_owned(),
            "--unsafe-no-fsync".to_owned(),
            "--bcrypt-cost=4".to_owned(),
            // Slow timers save CPU time, and keep a leader in office on a busy machine.
            "--heartbeat-interval=400".to_owned(),
            "--election-timeout=2000".to_owned(),
        ];
        self.launch_program(nth, &self.program.clone(), &[&usual, flags].concat());
    }

    /// Starts Sternpost or etcd with the name, the volume and the addresses of a host.
    pub fn launch_program(&mut self, nth: usize, program: &Path, flags: &[String]) {
        let host = self.host(nth);
        let own = [
            format!("--name=m{nth}"),
            format!("--data-dir={}", self.volume(nth)),
            format!("--listen-client-urls=http://{host}:2379"),
            format!("--listen-peer-urls=http://{host}:2380"),
            format!("--listen-metrics-urls=http://{host}:2381"),
        ];
        let (flags, log) = ([&own, flags].concat(), self.path(&format!("log{nth}")));
        let process = Process::start(program, &flags, &[], Path::new(&log));
        self.processes.insert(nth, process);
    }

    pub fn kill(&mut self, nth: usize) {
        self.processes.remove(&nth);
    }

    /// Stops a host's process with SIGTERM. Returns whether there was one.
    pub fn stop(&mut self, nth: usize) -> bool {
        self.processes
            .remove(&nth)
            .map(|mut it| it.stop())
            .is_some()
    }

    /// Kills a host's process, and empties its volume.
    pub fn wipe(&mut self, nth: usize) {
        self.kill(nth);
        if Path::new(&self.volume(nth)).exists() {
            fs::remove_dir_all(self.volume(nth)).expect("the volume is ours");
        }
    }

    /// Copies the volume of a running process at one instant, as a storage system would.
    pub fn copy_volume(&self, nth: usize, to: &str) {
        let process = &self.processes[&nth];
        process.pause();
        wait::until("all threads are suspended", LIMIT, || {
            let threads = fs::read_dir(format!("/proc/{}/task", process.pid())).ok()?;
            let mut states = threads
                .flatten()
                .map(|it| fs::read_to_string(it.path().join("stat")));
            states
                .all(|it| it.is_ok_and(|it| it.contains(") T ")))
                .then_some(())
        });
        copy_dir(&self.volume(nth), to);
        process.resume();
    }

    /// Replaces a host's volume by a copy.
    pub fn put_volume(&mut self, nth: usize, from: &str) {
        self.wipe(nth);
        copy_dir(from, &self.volume(nth));
    }

    pub fn is_ready(&self, nth: usize) -> bool {
        self.get(nth, "/readyz").is_some_and(|it| it.status == 200)
    }

    /// Waits until one of the hosts reports that a revision can be restored.
    pub fn wait_archived(&self, hosts: Range<usize>, revision: i64) {
        poll("the revision is archived", || {
            let mut pages = hosts.clone().filter_map(|nth| self.get(nth, "/metrics"));
            pages.any(|page| {
                let samples = metrics::samples(&page.body, &[ARCHIVED]);
                samples
                    .get(ARCHIVED)
                    .is_some_and(|it| *it as i64 >= revision)
            })
        });
    }

    /// The number of clusters' folders in the backup location.
    pub fn backup_folders(&self) -> usize {
        fs::read_dir(self.path("backups")).map_or(0, Iterator::count)
    }

    fn get(&self, nth: usize, path: &str) -> Option<http::HttpResponse> {
        http::get(&format!("{}:2381", self.host(nth)), path).ok()
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.dir.disable_cleanup(true);
            eprintln!("the logs and volumes are in {}", self.dir.path().display());
        }
    }
}

/// Runs a command that must succeed.
pub fn tool(words: &[&str]) {
    BackupTool::default().done(words);
}

/// Waits for a condition whose check costs the servers CPU time.
pub fn poll(what: &str, mut holds: impl FnMut() -> bool) {
    wait::until(what, LIMIT, || {
        std::thread::park_timeout(Duration::from_millis(200));
        holds().then_some(())
    });
}

/// Copies a directory, and keeps other files that are at the destination.
pub fn copy_dir(from: &str, to: &str) {
    let copied = command::run(Path::new("cp"), &["-aT", "--sparse=always", from, to]);
    assert_eq!(copied.code, 0, "{}", copied.errors);
}
