//! A thread that never waits for a disk. It logs when this member's disk writes are stalled, and
//! when they have recovered.
//!
//! The raft thread writes small appends itself, so a disk that does not respond can block it. The
//! other members then elect a new leader, but the blocked thread can't tell the rest of this
//! process that the leadership is lost. The watchdog does that instead.

use super::disks::Disks;
use crate::{
    status::now_us,
    types::{Leadership, RaftStatus},
};
use std::{
    io,
    sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    thread::JoinHandle,
    time::Duration,
};
use tokio::sync::watch;

/// The number of checks per election timeout.
const CHECKS_PER_ELECTION: u32 = 4;

/// After this many election timeouts of silence, the other members have begun an election. Until
/// then, a single slow sync must not make this member refuse the calls that require a leader.
const SILENT_ELECTIONS: u32 = 2;

/// The running watchdog thread.
pub(crate) struct Watchdog {
    /// Dropping this sender stops the thread.
    stop: SyncSender<()>,
    thread: JoinHandle<()>,
}

impl Watchdog {
    /// Stops the thread.
    pub(crate) fn stop(self) {
        drop(self.stop);
        let _ = self.thread.join();
    }
}

/// The disks to check, and the channels on which the loss of the leader is published.
pub(crate) struct Watch {
    pub(crate) disks: Disks,
    pub(crate) raft_status: watch::Sender<RaftStatus>,
    pub(crate) leadership: watch::Sender<Leadership>,
}

impl Watch {
    /// Starts the thread.
    pub(crate) fn start(self) -> io::Result<Watchdog> {
        let (stop, stopping) = sync_channel(1);
        let thread = std::thread::Builder::new()
            .name("watchdog".into())
            .spawn(move || self.run(&stopping))?;
        Ok(Watchdog { stop, thread })
    }

    fn run(self, stop: &Receiver<()>) {
        let election_timeout = self.disks.election_timeout;
        let mut was_stuck = false;
        while stop.recv_timeout(election_timeout / CHECKS_PER_ELECTION)
            == Err(RecvTimeoutError::Timeout)
        {
            let stuck = self.disks.stuck();
            match &stuck {
                Some(stuck) if !was_stuck => {
                    tracing::warn!(reason = stuck.why, "disk writes stalled");
                }
                None if was_stuck => tracing::info!("disk writes recovered"),
                _ => {}
            }
            was_stuck = stuck.is_some();
            if is_silent(
                self.disks.counters.last_tick_us(),
                now_us(),
                election_timeout,
            ) {
                self.lose_the_leader();
            }
        }
    }

    /// Publishes that no leader is known. The raft thread corrects this once it resumes.
    fn lose_the_leader(&self) {
        let lose = |leadership: &mut Leadership| {
            leadership.leads = false;
            leadership.leader.take().is_some()
        };
        self.raft_status
            .send_if_modified(|raft_status| lose(&mut raft_status.leadership));
        self.leadership.send_if_modified(lose);
    }
}

/// Whether the raft thread, which last ran at `then_us`, has been blocked for too long.
fn is_silent(then_us: u64, now_us: u64, election_timeout: Duration) -> bool {
    let silence = Duration::from_micros(now_us.saturating_sub(then_us));
    then_us != 0 && silence >= SILENT_ELECTIONS * election_timeout
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_raft_thread_is_silent_after_two_election_timeouts() {
        let election = Duration::from_secs(1);
        assert!(!is_silent(5, 2_000_004, election));
        assert!(is_silent(5, 2_000_005, election));
        assert!(!is_silent(9, 5, election));
        assert!(
            !is_silent(0, u64::MAX, election),
            "a sole voter is not monitored"
        );
    }
}
