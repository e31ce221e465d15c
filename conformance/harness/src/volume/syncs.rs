//! A disk on which `fsync` and `fdatasync` take a set time.
//!
//! A seccomp filter hands these calls to a thread of the test. Unlike a preloaded library, this
//! works for Go programs, and unlike a tracer, it slows no other call. The calls never reach the
//! real disk, so its speed doesn't affect a test.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

/// The disk of one server. At first, its syncs return at once.
#[derive(Default)]
pub struct SlowSyncs {
    delay: Arc<Mutex<Duration>>,
}

impl SlowSyncs {
    /// Sets the time that later syncs take.
    pub fn set_delay(&self, delay: Duration) {
        *self.delay.lock().expect("no holder panics") = delay;
    }

    /// Calls `start`, and puts the processes that it starts on this disk. It must not wait for them.
    ///
    /// # Errors
    /// When the kernel refuses the filter, which requires root and Linux 5.19.
    ///
    /// # Panics
    /// When `start` panics.
    pub fn attach<T: Send>(&self, start: impl FnOnce() -> T + Send) -> io::Result<T> {
        // A filter can't be removed, so a temporary thread passes it on.
        let filtered = || intercept_syncs().map(|listener| (listener, start()));
        let joined = thread::scope(|scope| scope.spawn(filtered).join());
        let (listener, started) =
            joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        let delay = Arc::clone(&self.delay);
        thread::spawn(move || serve(listener.as_raw_fd(), &delay));
        Ok(started)
    }
}

/// Makes the syncs of this thread and its descendants wait for an answer on the returned descriptor.
fn intercept_syncs() -> io::Result<OwnedFd> {
    let step = |code: u32, k: u32, jt: u8| libc::sock_filter {
        code: code as u16,
        jt,
        jf: 0,
        k,
    };
    let mut filter = [
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_fsync as u32, 2),
        step(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_fdatasync as u32, 1),
        step(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
        step(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0),
    ];
    let program = libc::sock_fprog {
        len: filter.len() as u16,
        filter: filter.as_mut_ptr(),
    };
    // As on a real disk, only a fatal signal ends the wait.
    let flags =
        libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    let mode = libc::SECCOMP_SET_MODE_FILTER;
    // SAFETY: the program outlives the call, which returns a new descriptor.
    unsafe {
        match libc::syscall(libc::SYS_seccomp, mode, flags, &raw const program) {
            -1 => Err(io::Error::last_os_error()),
            listener => Ok(OwnedFd::from_raw_fd(listener as RawFd)),
        }
    }
}

/// Answers each sync after the delay, until the last process with the filter has ended.
fn serve(listener: RawFd, delay: &Mutex<Duration>) {
    let mut waiting: VecDeque<(Instant, u64)> = VecDeque::new();
    loop {
        let events = poll(listener, waiting.front().map(|(due, _)| *due));
        if events & libc::POLLHUP != 0 {
            return;
        }
        if events & libc::POLLIN != 0 {
            let due = Instant::now() + *delay.lock().expect("no holder panics");
            waiting.extend(receive(listener).map(|id| (due, id)));
        }
        while let Some((_, id)) = waiting.pop_front_if(|(due, _)| *due <= Instant::now()) {
            succeed(listener, id);
        }
    }
}

fn poll(fd: RawFd, deadline: Option<Instant>) -> libc::c_short {
    let left = deadline.map(|at| at.saturating_duration_since(Instant::now()));
    let timeout_ms = left.map_or(-1, |left| left.as_millis() as libc::c_int + 1);
    let mut wait = libc::pollfd {
        fd,
        events: libc::POLLIN,
        revents: 0,
    };
    // SAFETY: the structure outlives the call.
    unsafe { libc::poll(&raw mut wait, 1, timeout_ms) };
    wait.revents
}

/// The ID of the next sync, or `None` if a signal has interrupted its caller.
fn receive(listener: RawFd) -> Option<u64> {
    // SAFETY: the request takes a pointer to this structure, which must be all zeros.
    unsafe {
        let mut call: libc::seccomp_notif = std::mem::zeroed();
        let result = libc::ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call);
        (result == 0).then_some(call.id)
    }
}

/// Lets a sync return 0, unless its caller has been killed.
fn succeed(listener: RawFd, id: u64) {
    let mut answer = libc::seccomp_notif_resp {
        id,
        val: 0,
        error: 0,
        flags: 0,
    };
    // SAFETY: the request takes a pointer to this structure.
    while unsafe { libc::ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut answer) } != 0
        && io::Error::last_os_error().kind() == io::ErrorKind::Interrupted
    {}
}
