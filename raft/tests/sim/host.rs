//! In a simulation process, replaces the libc functions that return random bytes and the time.
//!
//! The standard library and other crates call these replacements, because a symbol in the
//! executable takes precedence over the same symbol in the C library. This covers the random
//! numbers for hash maps, for tokio's choice among ready branches, and for openraft's election
//! timeouts.

#![expect(unsafe_code, reason = "replaces functions of libc")]

use std::{
    cell::Cell,
    ffi::{c_int, c_uint, c_void},
};

/// The environment variable that passes the seed to a simulation process.
pub const SEED: &str = "STERNPOST_CHILD";

thread_local! {
    /// The seed of the random bytes on this thread.
    static ENTROPY: Cell<u64> = const { Cell::new(0) };
    /// The simulated time on this thread, in nanoseconds.
    static NOW: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Whether this process runs a simulation. Must not allocate.
fn simulates() -> bool {
    // SAFETY: the name ends with a zero, and the environment is not changed.
    !unsafe { libc::getenv(c"STERNPOST_CHILD".as_ptr()) }.is_null()
}

/// Sets the time that the standard library and the runtimes see.
pub fn set_time(micros: u64) {
    NOW.set(Some(1_000_000_000 + micros * 1000));
}

/// Replaces the libc function of the same name.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    if !simulates() {
        // SAFETY: the caller upholds the requirements of the system call.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as isize };
    }
    for at in 0..length {
        let state = ENTROPY.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
        ENTROPY.set(state);
        let mixed = (state ^ (state >> 31)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        // SAFETY: `at` is below `length`.
        unsafe { buffer.cast::<u8>().add(at).write((mixed >> 32) as u8) };
    }
    length as isize
}

/// Derives the random bytes on this thread from `seed` from now on.
pub fn seed_thread(seed: u64) {
    ENTROPY.set(seed);
}

/// Replaces the libc function of the same name.
///
/// # Safety
/// `time` points to writable memory for the result.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    let Some(now) = NOW.get() else {
        // SAFETY: the caller upholds the requirements of the system call.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as c_int };
    };
    let now = libc::timespec {
        tv_sec: (now / 1_000_000_000) as libc::time_t,
        tv_nsec: (now % 1_000_000_000) as libc::c_long,
    };
    // SAFETY: the caller guarantees that `time` is writable.
    unsafe { time.write(now) };
    0
}
