//! Large writes on a busy host, where RocksDB's threads wake up late.
//!
//! This executable replaces two functions of the C library, so that a compaction's change of the
//! manifest is committed long before its thread learns of that.

#![cfg(target_env = "gnu")]
#![expect(unsafe_code, reason = "replaces functions of the C library")]

use libc::{c_int, pthread_cond_t, pthread_mutex_t};
use std::{
    fs, ptr,
    sync::atomic::{AtomicBool, AtomicPtr, Ordering::SeqCst},
    thread::sleep,
    time::Duration,
};
use sternpost_storage::{
    StateMachine, StorageOptions,
    testing::script::{Session, Step, parse},
};

/// The last mutex that a thread outside of RocksDB's pools has waited with.
static DATABASE_MUTEX: AtomicPtr<pthread_mutex_t> = AtomicPtr::new(ptr::null_mut());
static EXPECTS_COMMIT: AtomicBool = AtomicBool::new(false);
static HAS_BEGUN_COMMIT: AtomicBool = AtomicBool::new(false);

/// Waits until a compaction commits, and returns whether one has.
fn await_commit() -> bool {
    (0..60_000).any(|_| {
        sleep(Duration::from_millis(1));
        HAS_BEGUN_COMMIT.load(SeqCst)
    })
}

fn is_thread(name: &str) -> bool {
    fs::read_to_string("/proc/thread-self/comm").is_ok_and(|it| it.starts_with(name))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_cond_wait(
    condition: *mut pthread_cond_t,
    mutex: *mut pthread_mutex_t,
) -> c_int {
    let never = libc::timespec {
        tv_sec: 1 << 33,
        tv_nsec: 0,
    };
    let millis = if !is_thread("rocksdb:") {
        DATABASE_MUTEX.store(mutex, SeqCst);
        30
    } else if is_thread("rocksdb:low") && DATABASE_MUTEX.load(SeqCst) == mutex {
        300
    } else {
        0
    };
    // SAFETY: the caller holds the mutex, and has it again afterwards.
    unsafe {
        libc::pthread_cond_timedwait(condition, mutex, &raw const never);
        libc::pthread_mutex_unlock(mutex);
        if !is_thread("rocksdb:") && EXPECTS_COMMIT.load(SeqCst) {
            await_commit();
        }
        sleep(Duration::from_millis(millis));
        libc::pthread_mutex_lock(mutex)
    }
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(descriptor: c_int) -> c_int {
    let file = fs::read_link(format!("/proc/self/fd/{descriptor}")).unwrap_or_default();
    if is_thread("rocksdb:low") && file.to_string_lossy().contains("MANIFEST") {
        HAS_BEGUN_COMMIT.store(true, SeqCst);
        sleep(Duration::from_millis(100));
    }
    0
}

#[test]
fn a_large_write_survives_the_commit_of_a_compaction() {
    // SAFETY: this only fills new and freed memory with a pattern, so that using it crashes.
    unsafe { libc::mallopt(libc::M_PERTURB, 165) };
    let directory = tempfile::tempdir().unwrap();
    let mut store = StateMachine::open(&StorageOptions::at(directory.path())).unwrap();
    let (flusher, mut session) = (store.flusher(), Session::default());
    let mut apply = |script: &str| {
        let [Step::Apply(payloads)] = &parse(script).unwrap()[..] else {
            panic!("the script is one batch");
        };
        store.apply_batch(&session.entries(payloads)).unwrap()
    };
    apply(&format!("put large {}", "v".repeat(5 << 20)));
    for _ in 0..3 {
        apply("chunk { put a 1; put a 2 }");
        flusher.flush().unwrap();
    }
    apply("chunk { put a 1; put a 2 }");
    // This goes through files. It begins with the fourth flush, which starts the compactions.
    EXPECTS_COMMIT.store(true, SeqCst);
    let batch = apply(r#"txn { put large "" ignore_value; put a "" ignore_value } { }"#);

    assert_eq!(batch.outcomes[0].omitted_events, 2, "no files were used");
    assert!(await_commit(), "no compaction has run");
    let history = batch.view.history(batch.view.revision(), 1, usize::MAX);
    assert_eq!(history.unwrap()[0].events.len(), 2);
}
