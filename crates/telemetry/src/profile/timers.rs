//! A POSIX timer for each thread, which sends it SIGPROF after each period of its own CPU time.
//!
//! `setitimer` would be simpler, but it can signal a sleeping thread, and it survives the `exec`
//! with which a member restarts itself. The new program would then be killed by the next signal.

#![expect(unsafe_code, reason = "neither std nor rustix has POSIX timers")]

use super::PERIOD;
use libc::pid_t;
use std::{collections::BTreeMap, fs, io, mem, ptr};

/// The low bits of a clock ID that select the scheduler's CPU time of one thread.
const THREAD_CPU_CLOCK: libc::clockid_t = 0b110;

/// The timers by thread ID.
#[derive(Default)]
pub struct Timers(BTreeMap<pid_t, Timer>);

struct Timer {
    id: libc::timer_t,
    /// Read at the first sample, because a new thread may not have set its name yet.
    thread_name: Option<String>,
}

impl Timers {
    /// Starts timers for new threads, and deletes those of ended ones.
    pub fn cover_all_threads(&mut self) -> io::Result<()> {
        let mut previous = mem::take(&mut self.0);
        for entry in fs::read_dir("/proc/self/task")? {
            let Ok(thread) = entry?.file_name().to_string_lossy().parse::<pid_t>() else {
                continue;
            };
            match previous
                .remove(&thread)
                .map_or_else(|| Timer::start(thread), Ok)
            {
                Ok(timer) => drop(self.0.insert(thread, timer)),
                // The thread has just ended.
                Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::ESRCH)) => {}
                Err(error) => return Err(error),
            }
        }
        if self.0.is_empty() {
            Err(io::Error::other("no thread accepts a timer"))
        } else {
            Ok(())
        }
    }

    /// The name of a thread; empty if the thread has ended.
    pub fn thread_name(&mut self, thread: pid_t) -> String {
        let Some(timer) = self.0.get_mut(&thread) else {
            return String::new();
        };
        let read =
            || fs::read_to_string(format!("/proc/self/task/{thread}/comm")).unwrap_or_default();
        timer
            .thread_name
            .get_or_insert_with(read)
            .trim_end()
            .to_owned()
    }
}

impl Timer {
    fn start(thread: pid_t) -> io::Result<Self> {
        let mut id = ptr::null_mut();
        // SAFETY: zeros are a valid `sigevent`, and both pointers are valid during the call.
        check(unsafe {
            let mut event: libc::sigevent = mem::zeroed();
            event.sigev_notify = libc::SIGEV_THREAD_ID;
            event.sigev_signo = libc::SIGPROF;
            event.sigev_notify_thread_id = thread;
            libc::timer_create((!thread << 3) | THREAD_CPU_CLOCK, &mut event, &mut id)
        })?;
        let timer = Self {
            id,
            thread_name: None,
        };
        let time = |nanos: u32| libc::timespec {
            tv_sec: 0,
            tv_nsec: nanos.into(),
        };
        let schedule = libc::itimerspec {
            it_interval: time(PERIOD.subsec_nanos()),
            // Rounds a thread's CPU time to the nearest period, not down.
            it_value: time(PERIOD.subsec_nanos() / 2),
        };
        // SAFETY: the timer exists, and the old schedule is optional.
        check(unsafe { libc::timer_settime(timer.id, 0, &schedule, ptr::null_mut()) })?;
        Ok(timer)
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        // SAFETY: the timer exists, and is not used afterwards.
        unsafe { libc::timer_delete(self.id) };
    }
}

fn check(result: libc::c_int) -> io::Result<()> {
    match result {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
