//! Both the Rust code and RocksDB's C++ code allocate through jemalloc, which limits fragmentation
//! and returns freed memory to the system.

#![expect(unsafe_code, reason = "jemalloc has only a C interface")]

use rustix::mm::{Advice, MlockFlags, madvise, mlock_with, munlock};
use std::{
    env,
    ffi::{c_uint, c_void},
    hint::black_box,
    ptr::{from_mut, null_mut},
};
use tikv_jemalloc_sys::{extent_hooks_t, mallctl};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// jemalloc reads this symbol before `main`. Freed memory returns to the system after one second,
/// on jemalloc's background thread. Four arenas are enough, since few threads allocate.
#[used]
#[unsafe(export_name = "malloc_conf")]
static MALLOC_CONF: &[u8; 71] =
    b"background_thread:true,dirty_decay_ms:1000,muzzy_decay_ms:0,narenas:4\0\0";
const ARENAS: usize = 4;
/// jemalloc's default `oversize_threshold`.
const OVERSIZE_BYTES: usize = 8 << 20;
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
        // SAFETY: the setting has the type `ssize_t`. The call fails for an arena that doesn't exist
        // yet, which later takes the setting of `arenas`.
        unsafe {
            control(
                &format!("{arena}.dirty_decay_ms"),
                None,
                Some(&mut decay_ms),
            )
        };
    }
}

/// Makes jemalloc return freed pages although they are locked, which `madvise` alone refuses.
pub fn return_locked_pages() {
    // The arena for the largest allocations follows the others, and exists only after its first use.
    drop(black_box(Vec::<u8>::with_capacity(OVERSIZE_BYTES)));
    let mut default: *mut extent_hooks_t = null_mut();
    // SAFETY: the setting is a pointer to hooks, which must live as long as the process. The new
    // hooks manage the same memory in the same way as the default ones.
    unsafe {
        control("arena.0.extent_hooks", Some(&mut default), None);
        let Some(&default) = default.as_ref() else {
            return;
        };
        let mut hooks = Box::into_raw(Box::new(extent_hooks_t {
            purge_forced: Some(purge_locked),
            ..default
        }));
        for arena in 0..=ARENAS {
            control(
                &format!("arena.{arena}.extent_hooks"),
                None,
                Some(&mut hooks),
            );
        }
    }
}

/// Frees pages, and locks them again for their next use. Returns whether that has failed.
unsafe extern "C" fn purge_locked(
    _: *mut extent_hooks_t,
    extent: *mut c_void,
    _: usize,
    offset: usize,
    bytes: usize,
    _: c_uint,
) -> bool {
    // SAFETY: jemalloc passes mapped pages whose content it no longer needs.
    unsafe {
        let pages = extent.byte_add(offset);
        let freed =
            munlock(pages, bytes).and_then(|()| madvise(pages, bytes, Advice::LinuxDontNeed));
        let _ = mlock_with(pages, bytes, MlockFlags::ONFAULT);
        freed.is_err()
    }
}

/// Reads or changes a setting of jemalloc. A failure changes nothing.
///
/// # Safety
/// The setting must have the type `T`, and `new` must be a valid value for it.
unsafe fn control<T>(name: &str, old: Option<&mut T>, new: Option<&mut T>) {
    let (name, mut old_bytes) = (format!("{name}\0"), size_of::<T>());
    let new_bytes = new.as_ref().map_or(0, |_| size_of::<T>());
    let [old, new] = [old, new].map(|it| it.map_or(null_mut(), |it| from_mut(it).cast()));
    // SAFETY: see above, and the name ends in a zero byte.
    unsafe {
        mallctl(
            name.as_ptr().cast(),
            old,
            &raw mut old_bytes,
            new,
            new_bytes,
        )
    };
}
