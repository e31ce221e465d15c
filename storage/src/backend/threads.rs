//! Spreads lookups that wait for the disk over several threads.

use std::thread;

/// Starting a thread pays only for at least this many lookups.
const LOOKUPS_PER_THREAD_MIN: usize = 32;

/// Calls `read` on up to `threads_max` threads, including this one, and returns all results. Each call
/// must take lookups from a shared list until none is left, because a thread may fail to start.
pub fn read_on_threads<T: Send>(
    lookups: usize,
    threads_max: usize,
    read: impl Fn() -> T + Sync,
) -> Vec<T> {
    thread::scope(|scope| {
        let threads = (lookups / LOOKUPS_PER_THREAD_MIN).min(threads_max);
        let start = |_| thread::Builder::new().spawn_scoped(scope, &read).ok();
        let helpers: Vec<_> = (1..threads).filter_map(start).collect();
        let mut results = vec![read()];
        for helper in helpers {
            results.push(helper.join().expect("a lookup does not panic"));
        }
        results
    })
}
