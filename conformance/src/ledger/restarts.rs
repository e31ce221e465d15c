//! Measures the duration of restarts.

use crate::size;
use crate::usage::cpu_secs;
use std::fmt;
use std::time::Duration;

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

    /// Checks all restarts against a time limit. The quick size allows for a busy machine.
    ///
    /// # Panics
    /// When a restart took longer.
    pub fn assert_quick(&self) {
        let limit = Duration::from_secs(size(20, 1));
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
