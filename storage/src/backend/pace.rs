//! Paces the background work that shares a disk with the raft log (docs/adr/0041).
//!
//! All jobs have one rate. It falls when the log's syncs are slower during background work than
//! without it, and otherwise grows while it holds a job back. It is always at least twice the rate
//! of new writes, so that work can't pile up. Nothing is paced while the log is idle, or while writes
//! wait for space.

#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "no result depends on the pace"
)]

use std::{
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// The syncs of a period of this length are judged together.
const PERIOD: Duration = Duration::from_millis(100);
/// The log is idle after this time without a sync, which includes writes that wait for a job.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// A job may be this far ahead of its rate or behind it, which saves many short sleeps.
const SLACK: Duration = Duration::from_millis(10);
/// Rates are in bytes a second. Even the smallest cloud volumes can spare this one.
const RATE_MIN: f64 = 8e6;
const FIRST_RATE: f64 = 32e6;
const INCREASE: f64 = 1.05;
const DECREASE: f64 = 0.7;
/// For each byte that is written to the store, each job may transfer this many.
const BYTES_PER_WRITTEN_BYTE: f64 = 2.0;
/// A snapshot may transfer this many times more. It must arrive before the new writes exceed the log
/// that is kept for it, a sixteenth of the store's size.
const SNAPSHOT_FACTOR: f64 = 8.0;
/// The weight of a new period in the usual latency.
const USUAL_WEIGHT: f64 = 0.125;
/// Smaller delays are not worth slowing a job for.
const HARMLESS: Latency = Latency {
    mean: 0.001,
    longest: 0.005,
};

/// A kind of background work. Each may use the whole rate, so none can starve another.
#[derive(Clone, Copy, Debug)]
pub enum Job {
    /// Writing the memtables.
    Flush,
    /// RocksDB's compactions, and defragmentations.
    Rewrite,
    /// Reading a snapshot for another member.
    Snapshot,
}

/// The pace of one member's background work.
#[derive(Debug, Default)]
pub struct DiskPace {
    /// The bytes that were written to the store since the last sync.
    written: AtomicU64,
    rule: Mutex<Rule>,
}

impl DiskPace {
    /// Reports a sync of the raft log.
    pub fn log_synced(&self, took: Duration) {
        let written = self.written.swap(0, Ordering::Relaxed);
        self.rule().synced(Instant::now(), took, written);
    }

    /// Blocks until `job` may transfer `bytes`.
    pub fn wait(&self, job: Job, bytes: usize) {
        let pause = self.rule().pause(Instant::now(), job, bytes);
        std::thread::sleep(pause);
    }

    /// Reports that a write waits for background work. The next period isn't paced.
    pub fn hurry(&self) {
        self.rule().hurried_until = Some(Instant::now() + PERIOD);
    }

    /// Whether [`Self::hurry`] was ever called.
    #[cfg(feature = "testing")]
    pub fn was_hurried(&self) -> bool {
        self.rule().hurried_until.is_some()
    }

    pub(super) fn count_written(&self, bytes: usize) {
        self.written.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    #[cfg(test)]
    pub(super) fn has_work(&self) -> bool {
        self.rule().period.has_work
    }

    fn rule(&self) -> MutexGuard<'_, Rule> {
        self.rule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The durations of a period's syncs, in seconds. A volume at its limit of bytes delays a few syncs
/// much longer than usual. At its limit of requests it always does, and only the mean shows more load.
#[derive(Clone, Copy, Debug)]
struct Latency {
    mean: f64,
    longest: f64,
}

impl Latency {
    fn is_worse_than(self, usual: Self) -> bool {
        self.mean > 2.0 * usual.mean + HARMLESS.mean
            || self.longest > 2.0 * usual.longest + HARMLESS.longest
    }

    fn move_towards(&mut self, new: Self) {
        self.mean += (new.mean - self.mean) * USUAL_WEIGHT;
        self.longest += (new.longest - self.longest) * USUAL_WEIGHT;
    }
}

#[derive(Debug, Default)]
struct Period {
    syncs: u32,
    total: Duration,
    longest: Duration,
    written: u64,
    has_work: bool,
    has_held_back: bool,
}

/// The decisions, without a clock.
#[derive(Debug)]
struct Rule {
    rate: f64,
    /// The rate at which jobs keep up with recent writes.
    needed_rate: f64,
    /// The latency without background work.
    usual: Option<Latency>,
    period: Period,
    period_begun: Option<Instant>,
    /// Whether the previous period had work, whose end may reach the disk in this one.
    had_work: bool,
    hurried_until: Option<Instant>,
    /// By job: the time up to which it has used its rate.
    used_until: [Option<Instant>; 3],
}

impl Default for Rule {
    fn default() -> Self {
        Self {
            rate: FIRST_RATE,
            needed_rate: 0.0,
            usual: None,
            period: Period::default(),
            period_begun: None,
            had_work: false,
            hurried_until: None,
            used_until: [None; 3],
        }
    }
}

impl Rule {
    fn synced(&mut self, now: Instant, took: Duration, written: u64) {
        self.period.syncs += 1;
        self.period.total += took;
        self.period.longest = self.period.longest.max(took);
        self.period.written += written;
        let length = now - *self.period_begun.get_or_insert(now);
        if length >= PERIOD {
            let period = std::mem::take(&mut self.period);
            let needed = BYTES_PER_WRITTEN_BYTE * period.written as f64 / length.as_secs_f64();
            self.needed_rate = self.needed_rate.midpoint(needed);
            self.adapt(&period);
            self.period_begun = Some(now);
        }
    }

    fn adapt(&mut self, period: &Period) {
        let latency = Latency {
            mean: period.total.as_secs_f64() / f64::from(period.syncs),
            longest: period.longest.as_secs_f64(),
        };
        let has_work = std::mem::replace(&mut self.had_work, period.has_work) || period.has_work;
        let usual = self.usual.get_or_insert(latency);
        let is_worse = latency.is_worse_than(*usual);
        // If the lowest rate doesn't help, the syncs are slow for another reason.
        if !has_work || self.rate <= RATE_MIN {
            usual.move_towards(latency);
        }
        if has_work && is_worse {
            self.rate = (self.rate * DECREASE).max(RATE_MIN);
        } else if period.has_held_back {
            self.rate *= INCREASE;
        }
    }

    /// How long `job` must wait before it transfers `bytes`.
    fn pause(&mut self, now: Instant, job: Job, bytes: usize) -> Duration {
        self.period.has_work = true;
        let is_idle = self.period_begun.is_none_or(|it| now - it > IDLE_AFTER);
        if is_idle || self.hurried_until > Some(now) {
            return Duration::ZERO;
        }
        let earliest = now.checked_sub(SLACK).unwrap_or(now);
        let used_until = self.used_until[job as usize].get_or_insert(earliest);
        let needed = match job {
            Job::Flush | Job::Rewrite => self.needed_rate,
            Job::Snapshot => self.needed_rate * SNAPSHOT_FACTOR,
        };
        let cost = Duration::from_secs_f64(bytes as f64 / self.rate.max(needed));
        *used_until = earliest.max(*used_until) + cost;
        let pause = Some(*used_until - now).filter(|ahead| *ahead > SLACK);
        self.period.has_held_back |= pause.is_some();
        pause.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIECE: usize = 256 << 10;
    const QUICK: Duration = Duration::from_millis(1);

    /// A member with one job that always has more to do.
    struct Member {
        rule: Rule,
        now: Instant,
        /// The bytes that clients write in each period.
        written: u64,
    }

    impl Member {
        /// A member whose syncs took these times in each period, without background work.
        fn used_to(syncs: &[Duration]) -> Self {
            let mut member = Self {
                rule: Rule::default(),
                now: Instant::now(),
                written: 0,
            };
            for _ in 0..50 {
                member.end_period(syncs);
            }
            member
        }

        fn end_period(&mut self, syncs: &[Duration]) {
            for took in &syncs[1..] {
                self.rule.synced(self.now, *took, 0);
            }
            self.now += PERIOD;
            self.rule.synced(self.now, syncs[0], self.written);
        }

        /// Runs the job for some periods. `syncs` gets its rate, which is also returned at the end.
        fn work(&mut self, periods: usize, syncs: impl Fn(f64) -> Vec<Duration>) -> f64 {
            let mut rate = 0.0;
            for _ in 0..periods {
                let (mut at, mut bytes) = (self.now, 0);
                while at < self.now + PERIOD {
                    at += self.rule.pause(at, Job::Rewrite, PIECE);
                    bytes += PIECE;
                }
                rate = bytes as f64 / PERIOD.as_secs_f64();
                self.end_period(&syncs(rate));
            }
            rate
        }
    }

    /// One slow sync among `quick` quick ones.
    fn with_stall(millis: u64, quick: usize) -> Vec<Duration> {
        [vec![Duration::from_millis(millis)], vec![QUICK; quick]].concat()
    }

    #[test]
    fn the_rate_settles_near_what_the_volume_can_spare() {
        // The syncs with and without overload, on volumes that limit bytes or requests.
        for (calm, overloaded) in [
            (with_stall(1, 80), with_stall(20, 80)),
            (with_stall(75, 25), with_stall(100, 2)),
        ] {
            for spare in [16e6, 100e6, 900e6] {
                let mut member = Member::used_to(&calm);
                let syncs = |rate| if rate > spare { &overloaded } else { &calm }.clone();
                member.work(100, syncs);
                for _ in 0..50 {
                    let share = member.work(1, syncs) / spare;
                    assert!((0.5..1.25).contains(&share), "{share} of {spare}");
                }
            }
        }
    }

    #[test]
    fn a_job_keeps_up_with_new_writes_however_slow_the_syncs_are() {
        let mut member = Member::used_to(&[QUICK]);
        member.written = 5_000_000;
        let rate = member.work(10, |_| with_stall(90, 0));
        assert!((90e6..110e6).contains(&rate), "{rate}");
        let pause = member.rule.pause(member.now, Job::Snapshot, 800_000_000);
        assert!((900..1100).contains(&pause.as_millis()), "{pause:?}");
    }

    #[test]
    fn the_rate_recovers_if_the_syncs_are_slow_for_another_reason() {
        let mut member = Member::used_to(&[QUICK]);
        assert!(member.work(6, |_| with_stall(90, 0)) < 1.5 * RATE_MIN);
        assert!(member.work(50, |_| with_stall(90, 0)) > FIRST_RATE);
    }

    #[test]
    fn the_rate_changes_only_with_background_work() {
        let mut member = Member::used_to(&[QUICK]);
        member.end_period(&with_stall(90, 0));
        assert!((member.rule.rate - FIRST_RATE).abs() < 1.0);
    }

    #[test]
    fn no_job_is_paced_while_a_write_waits_for_it() {
        let Member { mut rule, now, .. } = Member::used_to(&[QUICK]);
        rule.hurried_until = Some(now + PERIOD);
        assert_eq!(rule.pause(now, Job::Rewrite, 64 << 20), Duration::ZERO);
        assert!(rule.pause(now + PERIOD, Job::Rewrite, 64 << 20) > IDLE_AFTER);
    }

    #[test]
    fn each_job_has_the_whole_rate_and_none_waits_for_an_idle_log() {
        let Member { mut rule, now, .. } = Member::used_to(&[QUICK]);
        let pause = rule.pause(now, Job::Rewrite, 64 << 20);
        assert!(pause > IDLE_AFTER);
        assert_eq!(rule.pause(now, Job::Flush, 64 << 20), pause);
        let later = now + IDLE_AFTER + PERIOD;
        assert_eq!(rule.pause(later, Job::Rewrite, 64 << 20), Duration::ZERO);
        let unused = Rule::default().pause(now, Job::Rewrite, 64 << 20);
        assert_eq!(unused, Duration::ZERO);
    }
}
