//! CPU, memory and disk usage of a process, as the kernel reports them.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// A server that uses more anonymous memory than this is killed, to protect other processes on the
/// machine. Mapped files, such as etcd's database, don't count: the kernel can evict them.
const MEMORY_MAX_MIB: f64 = 16.0 * 1024.0;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// CPU seconds, user and system, since the start of the process.
///
/// # Panics
/// When the process does not exist.
#[must_use]
pub fn cpu_secs(pid: u32) -> f64 {
    // The process's CPU clock counts nanoseconds, while `/proc` rounds to ticks of 10 ms.
    let mut clock = 0;
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the calls only write to the two variables.
    let is_alive = unsafe {
        libc::clock_getcpuclockid(pid.cast_signed(), &raw mut clock) == 0
            && libc::clock_gettime(clock, &raw mut time) == 0
    };
    assert!(is_alive, "process {pid} has ended");
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// Resident memory in MiB.
///
/// # Panics
/// When the process does not exist.
#[must_use]
pub fn rss_mib(pid: u32) -> f64 {
    memory(pid, "VmRSS:").expect("a running process has VmRSS")
}

/// Resident anonymous memory in MiB. This excludes mapped files, such as the executable.
///
/// # Panics
/// When the process does not exist.
#[must_use]
pub fn rss_anon_mib(pid: u32) -> f64 {
    memory(pid, "RssAnon:").expect("a running process has RssAnon")
}

/// Peak resident memory in MiB.
///
/// # Panics
/// When the process does not exist.
#[must_use]
pub fn rss_peak_mib(pid: u32) -> f64 {
    memory(pid, "VmHWM:").expect("a running process has VmHWM")
}

/// The private, writable mappings in MiB, used or not. `ulimit -d` limits them.
///
/// # Panics
/// When the process does not exist.
#[must_use]
pub fn mapped_data_mib(pid: u32) -> f64 {
    memory(pid, "VmData:").expect("a running process has VmData")
}

fn memory(pid: u32, name: &str) -> Option<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: f64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib / 1024.0)
}

/// Disk space that a directory occupies, in MiB. This counts allocated blocks, so it includes space
/// that is preallocated for logs.
#[must_use]
pub fn disk_mib(dir: &Path) -> f64 {
    fn blocks(path: &Path) -> u64 {
        // The server may remove files during the traversal.
        let Ok(meta) = path.symlink_metadata() else {
            return 0;
        };
        if !meta.is_dir() {
            return meta.blocks();
        }
        let entries = fs::read_dir(path).into_iter().flatten().flatten();
        entries.map(|entry| blocks(&entry.path())).sum()
    }
    #[allow(clippy::cast_precision_loss)]
    let blocks = blocks(dir) as f64;
    blocks * 512.0 / f64::from(1 << 20)
}

/// Samples the resident memory of a process, and kills the process when it exceeds
/// `MEMORY_MAX_MIB`.
pub struct Sampler {
    stop: Arc<AtomicBool>,
    peak_kib: Arc<AtomicU64>,
    thread: Option<JoinHandle<()>>,
}

impl Sampler {
    /// Starts sampling all resident memory.
    #[must_use]
    pub fn start(pid: u32) -> Self {
        Self::of(pid, "VmRSS:")
    }

    /// Starts sampling without mapped files, which the kernel can evict like its page cache.
    #[must_use]
    pub fn anonymous(pid: u32) -> Self {
        Self::of(pid, "RssAnon:")
    }

    fn of(pid: u32, field: &'static str) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let peak_kib = Arc::new(AtomicU64::new(0));
        let (stopped, peak) = (Arc::clone(&stop), Arc::clone(&peak_kib));
        let thread = std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                let Some(mib) = memory(pid, field) else {
                    return;
                };
                if memory(pid, "RssAnon:").is_some_and(|anonymous| anonymous > MEMORY_MAX_MIB) {
                    eprintln!("the server used {mib:.0} MiB of memory and was killed");
                    // SAFETY: the call doesn't access memory, and the process was running a moment
                    // ago.
                    unsafe { libc::kill(libc::pid_t::try_from(pid).unwrap_or(0), libc::SIGKILL) };
                    return;
                }
                #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
                peak.fetch_max((mib * 1024.0) as u64, Ordering::Relaxed);
                std::thread::park_timeout(POLL_INTERVAL);
            }
        });
        Self {
            stop,
            peak_kib,
            thread: Some(thread),
        }
    }

    /// The peak since the last call, in MiB.
    #[must_use]
    pub fn take_peak_mib(&self) -> f64 {
        #[allow(clippy::cast_precision_loss)]
        let kib = self.peak_kib.swap(0, Ordering::Relaxed) as f64;
        kib / 1024.0
    }
}

impl Drop for Sampler {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}
