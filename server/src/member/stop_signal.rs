//! Ends the process on SIGTERM and SIGINT while no task waits for them, or if the shutdown hangs.
//!
//! The default action is not enough. The kernel drops these signals for PID 1, and a restart in the
//! same process forgets those that a handler has taken.

use signal_hook::{
    consts::{SIGINT, SIGTERM},
    flag, low_level,
};
use std::{
    io::{self, Read as _},
    os::unix::net::UnixStream,
    process,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

/// The process ID of the first process of a container or system.
const INIT: u32 = 1;
/// The time limit of a shutdown. systemd kills a service after 90 seconds.
const SHUTDOWN_MAX: Duration = Duration::from_secs(60);
/// The time limit for logging that, since the log may be on the disk that hangs.
const LOGGING_MAX: Duration = Duration::from_secs(1);

static ENDS_AT_ONCE: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(true.into()));
/// The number of the last signal, or 0.
static RECEIVED: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);

/// Makes both signals end the process, until [`defer`] is called.
pub fn install() -> io::Result<()> {
    let (signals, sender) = UnixStream::pair()?;
    for signal in [SIGTERM, SIGINT] {
        flag::register_usize(signal, RECEIVED.clone(), signal as usize)?;
        match process::id() {
            INIT => flag::register_conditional_shutdown(signal, 0, ENDS_AT_ONCE.clone()),
            _ => flag::register_conditional_default(signal, ENDS_AT_ONCE.clone()),
        }?;
        low_level::pipe::register(signal, sender.try_clone()?)?;
    }
    let thread = thread::Builder::new().name("shutdown-limit".into());
    thread.spawn(|| limit_shutdown(signals)).map(drop)
}

fn limit_shutdown(mut signals: UnixStream) -> io::Result<()> {
    signals.read_exact(&mut [0])?;
    thread::sleep(SHUTDOWN_MAX);
    let _ = thread::Builder::new().spawn(|| {
        tracing::error!(limit = ?SHUTDOWN_MAX, "shutdown: not finished in time, perhaps because a disk hangs; exiting");
    });
    thread::sleep(LOGGING_MAX);
    exit_now()
}

/// Ends the process by the last signal, and waits for no thread. All acknowledged data is on disk.
pub fn exit_now() -> ! {
    low_level::exit(exit_by(RECEIVED.load(SeqCst) as i32))
}

/// Leaves the signals to a task that shuts the member down.
pub fn defer() {
    ENDS_AT_ONCE.store(false, SeqCst);
}

/// Undoes [`defer`]. Ends the process if a signal has arrived in the meantime.
pub fn resume() {
    ENDS_AT_ONCE.store(true, SeqCst);
    if let signal @ 1.. = RECEIVED.load(SeqCst) {
        process::exit(exit_by(signal as i32));
    }
}

/// Re-raises the signal with its default action, so that the parent sees why the process exited.
/// Returns an exit code if the signal is blocked. Returns 0 if the process is PID 1, because the
/// kernel delivers no fatal signal to PID 1, and a requested shutdown is not an error.
#[expect(unsafe_code, reason = "rustix can't reset a signal's handler")]
pub fn exit_by(number: i32) -> i32 {
    // An instrumented build writes its profile only in a normal exit (`scripts/release.sh`).
    if process::id() == INIT || cfg!(sternpost_training) {
        return 0;
    }
    // SAFETY: these are plain system calls with valid arguments, and the process exits afterwards.
    unsafe {
        libc::signal(number, libc::SIG_DFL);
        libc::kill(libc::getpid(), number);
    }
    128 + number
}
