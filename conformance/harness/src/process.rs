//! Starts a server process, follows its log, and kills the process when it is dropped.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use crate::modes;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom, Write};
use std::mem::MaybeUninit;
use std::os::fd::RawFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Condvar, Mutex, OnceLock, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Both servers log this text once they are ready to accept clients.
const READY: &str = "ready to serve client requests";
/// Number of log lines that a failing test prints.
const TAIL: usize = 15;
/// Number of characters printed of each log line, because a line can contain a whole request.
const LINE: usize = 400;
/// Limit for a clean shutdown. It takes milliseconds on an idle machine, longer on a busy one.
const STOP_LIMIT: Duration = Duration::from_secs(30);

/// Namespaces and limits that a process starts with.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessIsolation {
    /// A descriptor of the network namespace to enter, if it is not the current one.
    pub network: Option<RawFd>,
    /// Soft and hard limit of open file descriptors, if they differ from the current ones.
    pub descriptors: Option<(u64, u64)>,
    /// Whether the process is PID 1 of a new namespace, as in a container.
    pub is_pid_one: bool,
}

impl ProcessIsolation {
    /// Applies the settings in the new process, between `fork` and `exec`. At that point it is only
    /// safe to make system calls.
    fn enter(self) -> io::Result<()> {
        if let Some(network) = self.network {
            // SAFETY: the call affects only this process.
            check_errno(unsafe { libc::setns(network, libc::CLONE_NEWNET) })?;
        }
        match self.descriptors {
            Some((soft, hard)) => limit_descriptors(soft, hard),
            None => Ok(()),
        }
    }
}

fn check_errno(result: libc::c_int) -> io::Result<()> {
    match result {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Creates a PID namespace, in which the next child process of the calling thread will be PID 1.
/// The thread can't start other threads afterwards.
///
/// # Errors
/// When the process lacks the privilege. The call requires root.
pub fn unshare_pids() -> io::Result<()> {
    // SAFETY: the call only changes the PID namespace of this thread's future children.
    check_errno(unsafe { libc::unshare(libc::CLONE_NEWPID) })
}

/// Sets the soft and the hard limit of this process for open file descriptors.
///
/// # Errors
/// When the new hard limit is above the old one and the process isn't root.
pub fn limit_descriptors(soft: u64, hard: u64) -> io::Result<()> {
    let limit = libc::rlimit {
        rlim_cur: soft,
        rlim_max: hard,
    };
    // SAFETY: the structure outlives the call.
    check_errno(unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) })
}

/// Raises the soft limit for open file descriptors to the hard limit, for tests that hold the
/// client ends of many connections.
///
/// # Panics
/// When the system rejects the change. That is unexpected, because the change needs no privilege.
pub fn raise_descriptors() {
    let (_, most) = descriptors();
    limit_descriptors(most, most).expect("any process may raise its soft limit to the hard one");
}

/// The soft and the hard limit of this process for open file descriptors.
#[must_use]
pub fn descriptors() -> (u64, u64) {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: the structure outlives the call, which can't fail for a valid resource.
    unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) };
    (limit.rlim_cur, limit.rlim_max)
}

#[derive(Default)]
struct Log {
    ready: bool,
    ended: bool,
    tail: VecDeque<String>,
}

/// Searches a log for secrets. If a line contains a secret, returns the part of that line before
/// the secret.
pub type Search = fn(&mut dyn BufRead) -> Option<String>;

static SEARCH: OnceLock<Search> = OnceLock::new();

/// Registers a search that every [`Process`] runs on the log of a Sternpost server after the server
/// has ended. A match fails the test.
pub fn search_logs(search: Search) {
    let _ = SEARCH.set(search);
}

/// A running server. Dropping it kills the process.
pub struct Process {
    child: Child,
    log: Arc<(Mutex<Log>, Condvar)>,
    reader: Option<JoinHandle<()>>,
    /// The log file and the offset of this process's first line, if the server is Sternpost.
    lines: Option<(PathBuf, u64)>,
    /// The data directory, if the program is Sternpost itself and not a command that starts it.
    data_dir: Option<PathBuf>,
}

impl Process {
    /// Starts `program` and appends its log to `log_file`.
    ///
    /// # Panics
    /// When the program can't be started.
    #[must_use]
    pub fn start(
        program: &Path,
        flags: &[String],
        environment: &[(String, PathBuf)],
        log_file: &Path,
    ) -> Self {
        Self::start_in(
            ProcessIsolation::default(),
            program,
            flags,
            environment,
            log_file,
        )
    }

    /// Like [`Process::start`], with other namespaces or limits.
    ///
    /// # Panics
    /// When the program can't be started.
    #[must_use]
    pub fn start_in(
        isolation: ProcessIsolation,
        program: &Path,
        flags: &[String],
        environment: &[(String, PathBuf)],
        log_file: &Path,
    ) -> Self {
        let mut command = Command::new(program);
        command
            .args(flags)
            .envs(environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        // SAFETY: the closure only makes system calls, which don't touch the memory of the parent.
        unsafe {
            command.pre_exec(move || {
                libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
                // With a umask of 0, files are private only if the server sets their permissions
                // explicitly.
                libc::umask(0);
                isolation.enter()
            });
        }
        let file = File::options()
            .create(true)
            .append(true)
            .open(log_file)
            .expect("the log directory is writable");
        let begin = file.metadata().map_or(0, |file| file.len());
        let words = flags.iter().map(Path::new).chain([program]);
        let mut names = words.filter_map(Path::file_name);
        let is_ours = names.any(|name| name == "sternpost");
        let is_direct = program.file_name().is_some_and(|name| name == "sternpost");
        let mut directories = flags
            .iter()
            .filter_map(|flag| flag.strip_prefix("--data-dir="));
        let data_dir = directories.next().filter(|_| is_direct).map(PathBuf::from);
        let log = Arc::new((Mutex::new(Log::default()), Condvar::new()));
        let sink = Arc::clone(&log);
        let (started, child) = mpsc::sync_channel(1);
        // `PR_SET_PDEATHSIG` kills a process when the thread that started it ends. The process is
        // therefore started by the log reader thread, which runs until the process closes its log.
        let reader = std::thread::spawn(move || {
            let pids = if isolation.is_pid_one {
                unshare_pids()
            } else {
                Ok(())
            };
            let mut child = pids.and_then(|()| command.spawn());
            let stderr = child.as_mut().map(|child| child.stderr.take());
            let stderr = stderr.ok().flatten();
            let _ = started.send(child);
            if let Some(stderr) = stderr {
                follow(BufReader::new(stderr), file, &sink);
            }
        });
        let child = child
            .recv()
            .expect("the thread reports the result of the spawn");
        Self {
            child: child
                .unwrap_or_else(|error| panic!("cannot start {}: {error}", program.display())),
            log,
            reader: Some(reader),
            lines: is_ours.then(|| (log_file.to_owned(), begin)),
            data_dir,
        }
    }

    /// Waits until the server accepts clients. Returns false if the server exits first, or is not
    /// ready within `limit`.
    #[must_use]
    pub fn wait_ready(&self, limit: Duration) -> bool {
        let (log, changed) = &*self.log;
        let guard = log.lock().expect("the log reader never panics");
        let waits = |log: &mut Log| !log.ready && !log.ended;
        let waited = changed.wait_timeout_while(guard, limit, waits);
        waited.expect("the log reader never panics").0.ready
    }

    /// Waits until the server has logged a line or has ended.
    pub fn wait_first_line(&self, limit: Duration) {
        let (log, changed) = &*self.log;
        let guard = log.lock().expect("the log reader never panics");
        let silent = |log: &mut Log| log.tail.is_empty() && !log.ended;
        let _waited = changed.wait_timeout_while(guard, limit, silent);
    }

    /// The process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGKILL and waits for the process to end.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        self.join_reader();
    }

    /// Sends SIGKILL without waiting.
    pub fn send_kill(&self) {
        self.signal(libc::SIGKILL);
    }

    /// Suspends the process with SIGSTOP. Its connections stay open. On a busy machine its threads
    /// outrun the signal, so this waits until all have stopped.
    ///
    /// # Panics
    /// When the process is already reaped.
    pub fn pause(&self) {
        self.signal(libc::SIGSTOP);
        let mut info = MaybeUninit::uninit();
        let states = libc::WSTOPPED | libc::WEXITED | libc::WNOWAIT;
        // SAFETY: the call only writes to `info`.
        let waited = unsafe { libc::waitid(libc::P_PID, self.pid(), info.as_mut_ptr(), states) };
        check_errno(waited).expect("the child is not reaped yet");
    }

    /// Sends SIGCONT to a suspended process.
    pub fn resume(&self) {
        self.signal(libc::SIGCONT);
    }

    /// Sends SIGTERM and returns the exit status.
    ///
    /// # Panics
    /// When the process does not end in time.
    pub fn stop(&mut self) -> ExitStatus {
        self.signal(libc::SIGTERM);
        let deadline = Instant::now() + STOP_LIMIT;
        let (log, changed) = &*self.log;
        let mut guard = log.lock().expect("the log reader never panics");
        while !guard.ended {
            assert!(Instant::now() < deadline, "no exit after SIGTERM");
            guard = changed
                .wait_timeout(guard, Duration::from_millis(100))
                .expect("the log reader never panics")
                .0;
        }
        drop(guard);
        let status = self.child.wait().expect("the child is not reaped yet");
        self.join_reader();
        status
    }

    /// Waits for the process to exit without a signal from the test, and returns the exit status.
    ///
    /// # Panics
    /// When the process is still running after `limit`.
    pub fn wait_end(&mut self, limit: Duration) -> ExitStatus {
        let (log, changed) = &*self.log;
        let guard = log.lock().expect("the log reader never panics");
        let waited = changed.wait_timeout_while(guard, limit, |log| !log.ended);
        let ended = waited.expect("the log reader never panics").0.ended;
        assert!(ended, "still running after {limit:?}");
        let status = self.child.wait().expect("the child is not reaped yet");
        self.join_reader();
        status
    }

    /// Whether the process has ended.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.log
            .0
            .lock()
            .expect("the log reader never panics")
            .ended
    }

    /// The last line of the log, unabridged.
    #[must_use]
    pub fn last_line(&self) -> String {
        let log = self.log.0.lock().expect("the log reader never panics");
        log.tail.back().cloned().unwrap_or_default()
    }

    /// The last lines of the log.
    #[must_use]
    pub fn tail(&self) -> String {
        joined(&self.log.0.lock().expect("the log reader never panics").tail)
    }

    fn signal(&self, signal: libc::c_int) {
        let pid = i32::try_from(self.child.id()).expect("a pid is positive and small");
        // SAFETY: the process is our child and not yet reaped, so the pid can't belong to another
        // process.
        unsafe { libc::kill(pid, signal) };
    }

    fn join_reader(&mut self) {
        if let Some(reader) = self.reader.take() {
            let _ = reader.join();
        }
        self.check_modes();
        let Some(((path, begin), search)) = self.lines.take().zip(SEARCH.get()) else {
            return;
        };
        // The test may have removed the file.
        let Ok(mut file) = File::open(path) else {
            return;
        };
        let found = file.seek(SeekFrom::Start(begin));
        let found = found.ok().and_then(|_| search(&mut BufReader::new(file)));
        if let Some(before) = found.filter(|_| !std::thread::panicking()) {
            panic!("a server logged a secret; the text before it is: {before}");
        }
    }

    /// Checks that other users can't read the data. Skips a server that never became ready: it may
    /// have ended before it corrected the permissions of files that etcd created.
    fn check_modes(&mut self) {
        let is_ready = self.log.0.lock().is_ok_and(|log| log.ready);
        let data_dir = self.data_dir.take().filter(|_| is_ready);
        let found = data_dir.map(|dir| modes::readable_by_others(&dir));
        let found = found.unwrap_or_default();
        if !found.is_empty() && !std::thread::panicking() {
            panic!("other users may read {found:?}");
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- last log lines of pid {}:\n{}", self.pid(), self.tail());
        }
        self.kill();
    }
}

fn follow(lines: impl BufRead, mut file: File, log: &(Mutex<Log>, Condvar)) {
    for line in lines.split(b'\n') {
        let Ok(line) = line else { break };
        let line = String::from_utf8_lossy(&line).into_owned();
        let _ = writeln!(file, "{line}");
        let mut log_now = log.0.lock().expect("no holder panics");
        let should_wake = log_now.tail.is_empty() || line.contains(READY);
        log_now.ready |= line.contains(READY);
        if log_now.tail.len() == TAIL {
            log_now.tail.pop_front();
        }
        log_now.tail.push_back(line);
        if should_wake {
            log.1.notify_all();
        }
    }
    log.0.lock().expect("no holder panics").ended = true;
    log.1.notify_all();
}

fn joined(lines: &VecDeque<String>) -> String {
    let mut text = String::new();
    for line in lines {
        text.extend(line.chars().take(LINE));
        text.push('\n');
    }
    text
}
