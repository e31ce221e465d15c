//! Scheduling priority of background threads, so that short requests don't wait for long work when
//! all cores are busy.

use rustix::process::{getpid, getpriority_process};

/// The time slice of a background thread: how long it may run before a newly woken thread preempts
/// it. A put passes through five threads. With the default time slice, each of them could wait
/// several milliseconds for a core. Linux honours this value from 6.12 on.
const SLICE_NANOS: u64 = 100_000;

/// The lowest priority on Linux.
const NICE_MAX: i32 = 19;

/// Kinds of background work. A thread's nice value is that of the process plus the variant's
/// number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Background {
    /// Large range reads, hashes, TLS handshakes, flushes and compactions: they get a third of the
    /// CPU time of a thread that serves a put.
    Long = 5,
    /// Password hashing, which gets a tenth of the CPU time of a thread that serves a put.
    Passwords = 10,
}

impl Background {
    /// Lowers the priority of the calling thread.
    #[expect(unsafe_code, reason = "rustix has no sched_setattr")]
    pub fn apply_to_this_thread(self) {
        // The process ID identifies the main thread, whose nice value the operator sets.
        let own = getpriority_process(Some(getpid())).unwrap_or(0);
        // SAFETY: `sched_attr` consists of integers, for which all zeros are valid.
        let mut wanted: libc::sched_attr = unsafe { std::mem::zeroed() };
        wanted.size = size_of::<libc::sched_attr>() as u32;
        wanted.sched_policy = libc::SCHED_OTHER.unsigned_abs();
        wanted.sched_nice = (own + self as i32).min(NICE_MAX);
        wanted.sched_runtime = SLICE_NANOS;
        // SAFETY: the kernel reads `wanted.size` bytes of `wanted`. 0 means the calling thread.
        let done = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const wanted, 0) };
        if done != 0 {
            tracing::debug!(work = ?self, "can't lower the priority of a background thread");
        }
    }
}
