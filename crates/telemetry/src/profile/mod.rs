//! A sampling CPU profiler that writes pprof's format.
//!
//! Each thread gets a timer on its own CPU clock (`timers`). The timer's signal handler only copies
//! the registers and the top of the stack (`capture`). The thread `profiler` unwinds these copies
//! and names the functions (`images`), then encodes the result (`pprof`).
//!
//! A signal can interrupt the allocator, the dynamic loader or a panic's unwinder while they hold a
//! lock. So the handler must never allocate, wait, or dereference an address from the stack.

mod capture;
mod images;
mod pprof;
mod stacks;
mod timers;

use capture::Capture;
use images::Images;
use parking_lot::Mutex;
use stacks::Stacks;
use std::{
    io, thread,
    time::{Duration, Instant, SystemTime},
};
use timers::Timers;
use tokio::sync::oneshot;

/// The CPU time between two samples of a thread, as in Go.
const PERIOD: Duration = Duration::from_millis(10);
/// How often new threads get their timers.
const THREAD_SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// Held during a profile, because a process has only one handler for the signal.
static RUNNING: Mutex<()> = Mutex::new(());

/// Why there is no profile.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    /// Another profile is being taken. The text is Go's.
    #[error("cpu profiling already in use")]
    InUse,
    /// The system has refused something.
    #[error("{0}; the profiler needs /proc, a thread, and a POSIX timer for each thread")]
    System(#[from] io::Error),
    /// The profiler's thread has panicked.
    #[error("the profiler has failed; see the log")]
    Panicked,
}

/// Profiles all threads for `duration`, and returns a gzipped `profile.proto`. Dropping the future
/// stops the profiler.
pub async fn cpu(duration: Duration) -> Result<Vec<u8>, ProfileError> {
    let (sender, receiver) = oneshot::channel();
    thread::Builder::new()
        .name("profiler".to_owned())
        .spawn(move || {
            let profile = record(|elapsed, _| elapsed >= duration || sender.is_closed());
            // The client may have left.
            let _ = sender.send(profile.and_then(|profile| Ok(profile.compress()?)));
        })?;
    receiver.await.map_err(|_| ProfileError::Panicked)?
}

fn record(is_done: impl Fn(Duration, &Stacks) -> bool) -> Result<pprof::Profile, ProfileError> {
    let _running = RUNNING.try_lock().ok_or(ProfileError::InUse)?;
    let mut images = Images::load()?;
    let mut stacks = Stacks::default();
    let capture = Capture::start()?;
    let mut timers = Timers::default();
    let (started, wall) = (Instant::now(), SystemTime::now());
    let mut next_scan = started;
    while !is_done(started.elapsed(), &stacks) {
        if next_scan <= Instant::now() {
            timers.cover_all_threads()?;
            next_scan = Instant::now() + THREAD_SCAN_INTERVAL;
        }
        thread::sleep(PERIOD);
        let lost = capture.drain(|sample| {
            let thread = timers.thread_name(sample.thread);
            stacks.add(thread, images.unwind(sample), sample.periods);
        });
        stacks.lost += lost;
    }
    drop((timers, capture));
    Ok(pprof::Profile::new(
        &stacks,
        &images,
        wall,
        started.elapsed(),
    ))
}

#[cfg(test)]
mod tests;
