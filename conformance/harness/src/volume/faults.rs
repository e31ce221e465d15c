//! Makes file operations of a server fail or slow down.
//!
//! The library `harness/faults.c` is loaded into the server by `LD_PRELOAD` and replaces system
//! calls. The test and the server share a page of memory, the control page. It contains the rule
//! that describes the active fault, and a count of the affected calls.

#![expect(unsafe_code, reason = "test code calls libc directly")]

use crate::{preload, wait};
use std::ffi::c_int;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tempfile::TempDir;

/// Layout of the control page, as in `faults.c`.
const CONTROL_BYTES: usize = 4096;
const RULE_AT: usize = 4;
const RULE_BYTES: usize = 1024;
const HITS_AT: usize = RULE_AT + RULE_BYTES;
/// How long to wait for the server to make the calls that an active fault affects; long enough for
/// a busy machine.
const HIT_LIMIT: Duration = Duration::from_secs(60);

/// An effect on system calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// fsync, fdatasync and similar calls fail with this errno.
    Sync(c_int),
    /// Reads fail with this errno.
    Read(c_int),
    /// Writes and allocations fail with this errno.
    Write(c_int),
    /// Each write stores only half of its data. Writes of fewer than 16 bytes fail with this errno.
    Short(c_int),
    /// Sync calls take this long.
    Slow(Duration),
    /// Reads at an offset block until the fault is deactivated.
    HoldReads,
    /// Limits the combined write rate of all files, in bytes per second.
    Rate(u64),
}

/// Controls the faults of one server.
pub struct Faults {
    variable: &'static str,
    dir: TempDir,
    library: PathBuf,
    control: *mut u8,
}

impl Faults {
    /// Builds the library. No fault is active yet.
    ///
    /// # Panics
    /// When there is no C compiler.
    #[must_use]
    pub fn new() -> Self {
        Self::with_variable("STERNPOST_FAULTS")
    }

    /// Like `new`, but the library in the server finds the file that backs the control page through
    /// the environment variable `variable`. By using different variables, a test can load several
    /// copies of the library into one server, each with a different active fault.
    ///
    /// # Panics
    /// When there is no C compiler.
    #[must_use]
    pub fn with_variable(variable: &'static str) -> Self {
        let dir = tempfile::Builder::new().prefix("faults-").tempdir();
        let dir = dir.expect("the temporary directory is writable");
        let library = preload::library(
            "harness/faults.c",
            &[format!("-DCONTROL=\"{variable}\"")],
            dir.path(),
        );
        let file = File::options()
            .create_new(true)
            .read(true)
            .write(true)
            .open(dir.path().join("control"))
            .expect("the temporary directory is writable");
        file.set_len(CONTROL_BYTES as u64)
            .expect("the control file can be resized");
        // SAFETY: this is a new mapping of a file of that size. The mapping stays valid after the
        // file is closed, until `drop` removes it.
        let control = unsafe {
            libc::mmap(
                std::ptr::null_mut(),
                CONTROL_BYTES,
                libc::PROT_READ | libc::PROT_WRITE,
                libc::MAP_SHARED,
                file.as_raw_fd(),
                0,
            )
        };
        assert_ne!(control, libc::MAP_FAILED, "a page can be mapped");
        Self {
            variable,
            dir,
            library,
            control: control.cast(),
        }
    }

    /// Environment variables to start the server with.
    #[must_use]
    pub fn environment(&self) -> Vec<(String, PathBuf)> {
        vec![
            (preload::VARIABLE.to_owned(), self.library.clone()),
            (self.variable.to_owned(), self.dir.path().join("control")),
        ]
    }

    /// Activates a fault for files whose path contains `part`.
    ///
    /// # Panics
    /// When the rule is too long.
    pub fn arm(&self, fault: Fault, part: &str) {
        self.disarm();
        let (kind, number) = match fault {
            Fault::Sync(errno) => ("sync", i64::from(errno)),
            Fault::Read(errno) => ("read", i64::from(errno)),
            Fault::Write(errno) => ("write", i64::from(errno)),
            Fault::Short(errno) => ("short", i64::from(errno)),
            Fault::Slow(time) => ("slow", i64::try_from(time.as_millis()).unwrap_or(i64::MAX)),
            Fault::HoldReads => ("hold", 0),
            Fault::Rate(bytes) => ("rate", i64::try_from(bytes).unwrap_or(i64::MAX)),
        };
        let rule = format!("{kind} {part} {number}\0");
        assert!(rule.len() <= RULE_BYTES, "{rule} is too long");
        // SAFETY: the rule fits into the mapping, and the server reads it only while a fault is
        // active.
        unsafe {
            std::ptr::copy_nonoverlapping(rule.as_ptr(), self.control.add(RULE_AT), rule.len());
        }
        self.word(HITS_AT).store(0, Ordering::SeqCst);
        self.word(0).store(1, Ordering::SeqCst);
    }

    /// Deactivates the fault.
    pub fn disarm(&self) {
        self.word(0).store(0, Ordering::SeqCst);
    }

    /// Number of calls that the fault has affected.
    #[must_use]
    pub fn hits(&self) -> u32 {
        self.word(HITS_AT).load(Ordering::SeqCst)
    }

    /// Waits until the fault has affected this many calls.
    ///
    /// # Panics
    /// When that doesn't happen within `HIT_LIMIT`.
    pub async fn wait_hits(&self, count: u32) {
        wait::until_async("the server hits the fault", HIT_LIMIT, || async {
            (self.hits() >= count).then_some(())
        })
        .await;
    }

    fn word(&self, at: usize) -> &AtomicU32 {
        // SAFETY: the word is inside the mapping and aligned to four bytes, and the library in the
        // server accesses it atomically, too.
        unsafe { AtomicU32::from_ptr(self.control.add(at).cast()) }
    }
}

impl Default for Faults {
    fn default() -> Self {
        Self::new()
    }
}

// SAFETY: this value owns the mapping. The text of the rule is written before the fault is
// activated, and everything else in the mapping is accessed atomically.
unsafe impl Send for Faults {}
// SAFETY: as above. Two threads that activate a fault concurrently could only mix up the text of
// the rule.
unsafe impl Sync for Faults {}

impl Drop for Faults {
    fn drop(&mut self) {
        // SAFETY: the mapping was created in `with_variable`, and no reference into it remains.
        unsafe { libc::munmap(self.control.cast(), CONTROL_BYTES) };
    }
}
