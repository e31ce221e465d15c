//! Measures the duration of restarts.

use crate::usage::cpu_secs;
use std::fmt;
use std::time::Duration;

/// Default time limit for a restart, which allows for a busy machine. `STERNPOST_RESTART_MS` sets a
/// stricter one.
const LIMIT_MS: u64 = 20_000;

/// How long each restart took, from exec until the server was healthy.
#[derive(Default)]
pub struct Restarts {
    took: Vec<Duration>,
    cpu: Vec<Duration>,
}

impl Restarts {
    /// Records the duration of a restart, and the CPU time of the new process.
    pub fn note(&mut self, took: Duration, pid: u32) {
        self.took.push(took);
        // Other processes on the machine affect CPU time less than they affect elapsed time.
        self.cpu.push(Duration::from_secs_f64(cpu_secs(pid)));
    }

    /// Checks all restarts against `STERNPOST_RESTART_MS` (default: 20000).
    ///
    /// # Panics
    /// When a restart took longer.
    pub fn assert_quick(&self) {
        let limit = Duration::from_millis(number("STERNPOST_RESTART_MS", LIMIT_MS));
        let longest = self.took.iter().max().copied().unwrap_or_default();
        assert!(longest <= limit, "a restart took {longest:?}");
    }
}

impl fmt::Display for Restarts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} restarts", self.took.len())?;
        for (what, times) in [("", &self.took), ("CPU ", &self.cpu)] {
            let mut times = times.clone();
            times.sort_unstable();
            let median = times.get(times.len() / 2).copied().unwrap_or_default();
            let longest = times.last().copied().unwrap_or_default();
            write!(f, ", {what}median {median:?}, longest {longest:?}")?;
        }
        Ok(())
    }
}

/// Reads a number from an environment variable.
///
/// # Panics
/// When the variable is not a number.
#[must_use]
pub fn number(variable: &str, default: u64) -> u64 {
    match std::env::var(variable) {
        Ok(text) => text
            .parse()
            .unwrap_or_else(|_| panic!("{variable} must be a number")),
        Err(_) => default,
    }
}
