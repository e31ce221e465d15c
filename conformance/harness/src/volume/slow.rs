//! A disk with a limited write rate, for one server.

use super::faults::{Fault, Faults};
use std::path::PathBuf;

/// A path fragment that every absolute path contains, so that the limit applies to all files.
const ANY_PATH: &str = "/";

/// The disk of one server. Writes go to a small cache, and a sync waits until all earlier writes
/// have left the cache. Reads are not limited.
pub struct SlowDisk {
    faults: Faults,
}

impl Default for SlowDisk {
    fn default() -> Self {
        Self {
            faults: Faults::with_variable("STERNPOST_SLOW_DISK"),
        }
    }
}

impl SlowDisk {
    /// Creates a disk with this write rate, for a server that is started with
    /// [`Self::environment`].
    #[must_use]
    pub fn of(bytes_per_sec: u64) -> Self {
        let disk = Self::default();
        disk.set_rate(bytes_per_sec);
        disk
    }

    /// Environment variables to start the server with.
    #[must_use]
    pub fn environment(&self) -> Vec<(String, PathBuf)> {
        self.faults.environment()
    }

    /// Changes the write rate while the server runs.
    pub fn set_rate(&self, bytes_per_sec: u64) {
        self.faults.arm(Fault::Rate(bytes_per_sec), ANY_PATH);
    }

    /// Removes the limit.
    pub fn set_fast(&self) {
        self.faults.disarm();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;
    use std::time::{Duration, Instant};

    fn write(disk: &SlowDisk, mebibytes: u32) -> Duration {
        let dir = tempfile::tempdir().expect("the temporary directory is writable");
        let began = Instant::now();
        let written = Command::new("dd")
            .args(["if=/dev/zero", "bs=1M", "conv=fsync", "status=none"])
            .arg(format!("count={mebibytes}"))
            .arg(format!("of={}", dir.path().join("file").display()))
            .envs(disk.environment())
            .status();
        assert!(written.expect("there is dd").success());
        began.elapsed()
    }

    #[test]
    fn writes_are_limited_to_the_configured_rate() {
        let disk = SlowDisk::of(8 << 20);
        assert!(write(&disk, 4) >= Duration::from_millis(500));
        // This write is larger than the cache, so the write call itself is delayed.
        assert!(write(&disk, 12) >= Duration::from_millis(1500));
        let calls = disk.faults.hits();
        disk.set_fast();
        write(&disk, 4);
        assert_eq!(disk.faults.hits(), calls, "no call is delayed any more");
    }
}
