//! Larger batches on the write path while many writes wait and all cores are busy.
//!
//! Linux normally lets a thread that wakes up preempt the running one. Under a heavy load, the
//! threads of the write path then interrupt each other with small batches, and each batch costs an
//! fdatasync and several wake-ups. With the policy `SCHED_BATCH`, a thread that wakes up waits for a
//! free core or for the end of a time slice, and its batch grows meanwhile. Unlike a fixed pause,
//! this delays nothing while a core is idle.

use crate::seccomp;
use parking_lot::Mutex;
use std::{
    cell::Cell,
    sync::{
        LazyLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

/// The load is heavy if the average batch has at least this many entries.
const HEAVY_ENTRIES: usize = 24;
/// The average covers about this many batches.
const AVERAGED_BATCHES: usize = 8;
/// The load counts as heavy for this long after the last large average.
const HEAVY_FOR: Duration = Duration::from_millis(100);

/// The write load of this process.
pub static WRITE_LOAD: WriteLoad = WriteLoad::new();

/// Whether the process's system call filter, if any, lets threads change their policy.
#[expect(unsafe_code, reason = "the check forks")]
static IS_ALLOWED: LazyLock<bool> = LazyLock::new(|| {
    // SAFETY: the closure makes only system calls.
    unsafe { seccomp::allows(|| policy(0) >= 0 && set_policy(libc::SCHED_BATCH)) }
});

thread_local! {
    /// Whether the load was heavy when this thread last adapted to it.
    static WAS_HEAVY: Cell<bool> = const { Cell::new(false) };
}

/// Tracks the size of batches, and sets the scheduling policy of threads accordingly.
pub struct WriteLoad {
    /// Set whenever `heavy_until` is in the future, so that a light load needs no lock or clock.
    may_be_heavy: AtomicBool,
    batches: Mutex<Batches>,
}

struct Batches {
    /// The moving average of the entries in a batch, times `AVERAGED_BATCHES`.
    entries: usize,
    heavy_until: Option<Instant>,
}

impl WriteLoad {
    const fn new() -> Self {
        Self {
            may_be_heavy: AtomicBool::new(false),
            batches: Mutex::new(Batches {
                entries: 0,
                heavy_until: None,
            }),
        }
    }

    /// Counts a batch of applied entries.
    pub fn count_batch(&self, entries: usize) {
        let mut batches = self.batches.lock();
        batches.entries = batches.entries - batches.entries / AVERAGED_BATCHES + entries;
        if batches.entries / AVERAGED_BATCHES >= HEAVY_ENTRIES {
            batches.heavy_until = Some(Instant::now() + HEAVY_FOR);
            self.may_be_heavy.store(true, Relaxed);
        }
    }

    /// Gives the calling thread the policy that suits the load. Call this before the thread sleeps.
    pub fn adapt_this_thread(&self) {
        self.adapt_at(Instant::now);
    }

    fn adapt_at(&self, now: impl FnOnce() -> Instant) {
        // The filter comes first, so that the fork happens at the start, while the process is small.
        let is_heavy = *IS_ALLOWED && self.may_be_heavy.load(Relaxed) && self.is_heavy_at(now());
        match (WAS_HEAVY.replace(is_heavy), is_heavy) {
            (false, true) => change_policy(libc::SCHED_OTHER, libc::SCHED_BATCH),
            (true, false) => change_policy(libc::SCHED_BATCH, libc::SCHED_OTHER),
            _ => {}
        }
    }

    fn is_heavy_at(&self, now: Instant) -> bool {
        let mut batches = self.batches.lock();
        if batches.heavy_until.take_if(|until| *until <= now).is_some() {
            batches.entries = 0;
            self.may_be_heavy.store(false, Relaxed);
        }
        batches.heavy_until.is_some()
    }
}

/// Gives a new thread the normal policy. A thread inherits the policy of the one that starts it, and
/// would keep it after the load has ended.
pub fn reset_this_thread() {
    change_policy(libc::SCHED_BATCH, libc::SCHED_OTHER);
}

/// The policy of a thread, or with 0 of the calling thread.
#[expect(unsafe_code, reason = "rustix has no scheduling policies")]
fn policy(thread: libc::pid_t) -> libc::c_int {
    // SAFETY: the call only takes and returns integers.
    unsafe { libc::sched_getscheduler(thread) }
}

/// Changes the calling thread's policy if it is `from`. Does nothing if the operator has chosen a
/// policy, which the main thread then has.
fn change_policy(from: libc::c_int, to: libc::c_int) {
    let main_thread = std::process::id().cast_signed();
    let is_due = *IS_ALLOWED && policy(main_thread) == libc::SCHED_OTHER && policy(0) == from;
    if is_due && !set_policy(to) {
        tracing::debug!("can't change the scheduling policy of a thread");
    }
}

/// Sets the calling thread's policy, and returns whether that has succeeded.
#[expect(unsafe_code, reason = "rustix has no scheduling policies")]
fn set_policy(policy: libc::c_int) -> bool {
    // SAFETY: `sched_param` consists of integers, and our policies require zeros. The kernel only
    // reads it.
    unsafe { libc::sched_setscheduler(0, policy, &std::mem::zeroed()) == 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts batches, and returns the thread's policy `later` after the first of them.
    fn policy_after(load: &WriteLoad, batches: &[usize], later: Duration) -> libc::c_int {
        let begun = Instant::now();
        batches.iter().for_each(|size| load.count_batch(*size));
        load.adapt_at(|| begun + later);
        policy(0)
    }

    #[test]
    fn only_a_heavy_load_changes_the_policy() {
        let (load, now, idle) = (WriteLoad::new(), Duration::ZERO, Duration::from_secs(3600));
        assert_eq!(policy_after(&load, &[20; 100], now), libc::SCHED_OTHER);
        assert_eq!(policy_after(&load, &[30; 10], now), libc::SCHED_BATCH);
        assert_eq!(policy_after(&load, &[], idle), libc::SCHED_OTHER);
        // The next write doesn't continue the old average.
        assert_eq!(policy_after(&load, &[1], now), libc::SCHED_OTHER);
    }

    #[test]
    fn a_new_thread_can_drop_the_inherited_policy() {
        policy_after(&WriteLoad::new(), &[1000], Duration::ZERO);
        let thread = std::thread::spawn(|| {
            let inherited = policy(0);
            reset_this_thread();
            (inherited, policy(0))
        });
        let policies = thread.join().unwrap();
        assert_eq!(policies, (libc::SCHED_BATCH, libc::SCHED_OTHER));
    }

    #[test]
    fn a_policy_that_the_operator_has_chosen_is_kept() {
        assert!(set_policy(libc::SCHED_IDLE));
        let policy = policy_after(&WriteLoad::new(), &[1000], Duration::ZERO);
        assert_eq!(policy, libc::SCHED_IDLE);
    }
}
