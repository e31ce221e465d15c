//! Signals: SIGTERM and SIGINT stop the server, SIGUSR1 and SIGUSR2 change the log level.

use crate::member::stop_signal;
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
        let signals = Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            enable_debug: signal(SignalKind::user_defined1())?,
            reset_level: signal(SignalKind::user_defined2())?,
            log_level,
        };
        stop_signal::defer();
        Ok(signals)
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
