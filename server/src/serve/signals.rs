//! Signals: SIGTERM and SIGINT stop the server, SIGUSR1 and SIGUSR2 change the log level.

use std::io;
use sternpost_config::LogLevel;
use sternpost_process::logging;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The handlers of all signals.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// SIGUSR1: log level `debug`.
    enable_debug: Signal,
    /// SIGUSR2: back to the level of `--log-level`.
    reset_level: Signal,
    log_level: LogLevel,
}

impl Signals {
    /// Installs the handlers. `log_level` is the value of `--log-level`.
    pub fn new(log_level: LogLevel) -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            enable_debug: signal(SignalKind::user_defined1())?,
            reset_level: signal(SignalKind::user_defined2())?,
            log_level,
        })
    }

    /// Waits for a signal that stops the server, and handles the log level signals meanwhile.
    pub async fn next(&mut self) -> SignalKind {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return SignalKind::terminate(),
                _ = self.interrupt.recv() => return SignalKind::interrupt(),
                _ = self.enable_debug.recv() => logging::change_level(LogLevel::Debug),
                _ = self.reset_level.recv() => logging::change_level(self.log_level),
            }
        }
    }
}

/// The process ID of the first process of a container or system.
const INIT: u32 = 1;

/// Re-raises the signal with its default action, so that the parent sees why the process exited.
/// Returns an exit code if the signal is blocked. Returns 0 if the process is PID 1, because the
/// kernel delivers no fatal signal to PID 1, and a requested shutdown is not an error.
#[expect(unsafe_code, reason = "rustix can't reset a signal's handler")]
pub fn exit_by_signal(signal: SignalKind) -> i32 {
    if std::process::id() == INIT {
        return 0;
    }
    let number = signal.as_raw_value();
    // SAFETY: these are plain system calls with valid arguments, and the process exits afterwards.
    unsafe {
        libc::signal(number, libc::SIG_DFL);
        libc::kill(libc::getpid(), number);
    }
    128 + number
}
