//! Both the Rust code and RocksDB's C++ code allocate through jemalloc, which limits fragmentation
//! and returns freed memory to the system.

#![expect(unsafe_code, reason = "jemalloc has only a C interface")]

use std::{env, ptr::null_mut};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// jemalloc reads this symbol before `main`. Freed memory returns to the system after one second,
/// on jemalloc's background thread. Four arenas are enough, since few threads allocate.
#[used]
#[unsafe(export_name = "malloc_conf")]
static MALLOC_CONF: &[u8; 71] =
    b"background_thread:true,dirty_decay_ms:1000,muzzy_decay_ms:0,narenas:4\0\0";
const ARENAS: usize = 4;
const DECAY_MS_MAX: u64 = 1000;

/// Freed memory is kept for a millisecond for each of these bytes of the memory limit.
const BYTES_PER_DECAY_MS: u64 = 4 << 20;

/// The variable that the process needs in order to stay within `ulimit`, unless it is set already.
///
/// Each arena keeps the addresses of the memory that it has returned, and `ulimit` counts them. So
/// a pool that is filled twice, by threads of different arenas, would exceed the limit. The setting
/// costs system calls and mappings, and jemalloc accepts it only before `main`.
pub fn missing_variable() -> Option<(&'static str, String)> {
    const NAME: &str = "MALLOC_CONF";
    sternpost_process::memory::address_space_bytes()?;
    match env::var(NAME).unwrap_or_default() {
        given if given.contains("retain:") => None,
        given if given.is_empty() => Some((NAME, "retain:false".to_owned())),
        given => Some((NAME, format!("retain:false,{given}"))),
    }
}

/// Returns freed memory sooner if the memory limit is low. With large values, the memory that is
/// freed in one second would take a third of a limit of 256 MiB.
pub fn fit_into(limit_bytes: u64) {
    let mut decay_ms = (limit_bytes / BYTES_PER_DECAY_MS).min(DECAY_MS_MAX) as isize;
    let existing = (0..ARENAS).map(|number| format!("arena.{number}"));
    for arena in ["arenas".to_owned()].into_iter().chain(existing) {
        let name = format!("{arena}.dirty_decay_ms\0");
        let (value, size) = ((&raw mut decay_ms).cast(), size_of::<isize>());
        // SAFETY: the name ends in a zero byte, and the setting has the type `ssize_t`. The call fails
        // for an arena that doesn't exist yet, which later takes the setting of `arenas`.
        unsafe {
            tikv_jemalloc_sys::mallctl(name.as_ptr().cast(), null_mut(), null_mut(), value, size)
        };
    }
}
