//! Chooses the seeds of a test, and runs them side by side.

use crate::budget::Budget;
use crate::notes::note;
use crate::{size, variable};
use std::hash::{BuildHasher as _, RandomState};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;

/// New seeds begin in this range: above the tests' own lists, and short enough to type.
const FIRST_NEW_SEEDS: Range<u64> = 10_000..1_000_000;

/// The seeds of a test. Several threads can take seeds from a shared reference.
pub struct Seeds {
    source: Source,
    taken: AtomicU64,
}

enum Source {
    Listed(Vec<u64>),
    /// Consecutive seeds, because tests rely on neighbouring seeds to cover different cases.
    New {
        first: u64,
        budget: Budget,
    },
}

/// The seeds in `STERNPOST_SEEDS`, or else those for the selected size, in the same notation. With
/// a time budget, new seeds replace the latter: as many as begin within that time, but at least as
/// many as `quick` has.
#[must_use]
pub fn seeds(quick: &str, full: &str) -> Seeds {
    let own = |text| parse(text).expect("the test's seeds are well-formed");
    let source = match (given_seeds(), Budget::given(own(quick).len() as u64)) {
        (Some(given), _) => Source::Listed(given),
        (None, None) => Source::Listed(own(size(quick, full))),
        (None, Some(budget)) => {
            let Range { start, end } = FIRST_NEW_SEEDS;
            let first = start + RandomState::new().hash_one(()) % (end - start);
            Source::New { first, budget }
        }
    };
    Seeds::of(source)
}

/// The seed of a test that makes a single run: the first in `STERNPOST_SEEDS`, or else `usual`. With a
/// time budget, `PROPTEST_RNG_SEED` is added to `usual`. All tests of a run share that number, so
/// neighbouring seeds stay neighbours.
#[must_use]
pub fn seed(usual: u64) -> u64 {
    let offset = Budget::given(0).and_then(|_| variable("PROPTEST_RNG_SEED")?.parse().ok());
    let seed = given_seeds().map_or(usual + offset.unwrap_or(0), |seeds| seeds[0]);
    if offset.is_some() {
        note("SEED", &seed.to_string());
    }
    seed
}

/// The variables that repeat these seeds at the selected size, for the message of a failed test.
#[must_use]
pub fn repeat_with(seeds: &[u64]) -> String {
    let seeds: Vec<String> = seeds.iter().map(u64::to_string).collect();
    let (size, seeds) = (size("quick", "full"), seeds.join(","));
    format!("repeat with: STERNPOST_SIZE={size} STERNPOST_SEEDS={seeds}")
}

impl Seeds {
    fn of(source: Source) -> Self {
        let taken = AtomicU64::new(0);
        Self { source, taken }
    }

    /// Draws at least this many new seeds, for a test whose totals say nothing with fewer.
    #[must_use]
    pub fn at_least(mut self, count: u64) -> Self {
        if let Source::New { budget, .. } = &mut self.source {
            budget.least = count;
        }
        self
    }

    /// The number of seeds that have been taken so far.
    pub fn taken(&self) -> u64 {
        self.taken.load(Relaxed)
    }

    /// Runs all seeds on `at_once` threads. A seed fails if `run` panics, and the others go on.
    ///
    /// # Panics
    /// When a seed has failed. The message says how to repeat the failed seeds.
    pub fn run_each(&self, at_once: usize, run: impl Fn(u64) + Sync) {
        let fails = |seed: &u64| catch_unwind(AssertUnwindSafe(|| run(*seed))).is_err();
        let job = || Vec::from_iter(self.filter(fails));
        let mut failed: Vec<u64> = thread::scope(|scope| {
            let jobs: Vec<_> = (0..at_once).map(|_| scope.spawn(job)).collect();
            let ended = jobs.into_iter().map(|job| job.join());
            ended
                .flat_map(|it| it.expect("jobs catch panics"))
                .collect()
        });
        failed.sort_unstable();
        assert!(failed.is_empty(), "{}", repeat_with(&failed));
    }

    fn at(&self, nth: u64) -> Option<u64> {
        match &self.source {
            Source::Listed(seeds) => seeds.get(usize::try_from(nth).ok()?).copied(),
            Source::New { first, budget } => budget.allows(nth).then(|| first + nth),
        }
    }
}

impl Iterator for &Seeds {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        let mut seed = None;
        let take = |nth| {
            seed = self.at(nth);
            seed.map(|_| nth + 1)
        };
        self.taken.try_update(Relaxed, Relaxed, take).ok()?;
        seed.inspect(|seed| note("SEED", &seed.to_string()))
    }
}

impl Iterator for Seeds {
    type Item = u64;

    fn next(&mut self) -> Option<u64> {
        (&*self).next()
    }
}

/// The seeds in `STERNPOST_SEEDS`, if it is set. There is at least one.
fn given_seeds() -> Option<Vec<u64>> {
    let text = variable("STERNPOST_SEEDS")?;
    let seeds = parse(&text)
        .unwrap_or_else(|| panic!("STERNPOST_SEEDS must be like 7, 1-30 or 6,28,30, not {text:?}"));
    Some(seeds)
}

fn parse(text: &str) -> Option<Vec<u64>> {
    let mut seeds = Vec::new();
    for range in text.split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
        if first > last {
            return None;
        }
        seeds.extend(first..=last);
    }
    Some(seeds)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;
    use std::time::{Duration, Instant};

    fn new_seeds(least: u64, time: Duration) -> Seeds {
        let end = Instant::now() + time;
        let budget = Budget { least, end };
        Seeds::of(Source::New { first: 50, budget })
    }

    #[test]
    fn seeds_are_numbers_and_ranges() {
        assert_eq!(parse("7"), Some(vec![7]));
        assert_eq!(parse("30,1-3,6"), Some(vec![30, 1, 2, 3, 6]));
        for malformed in ["", "3-1", "1-", "1,,2", "all"] {
            assert_eq!(parse(malformed), None, "{malformed}");
        }
    }

    #[test]
    fn new_seeds_end_with_the_time_but_not_before_the_least_number() {
        assert_eq!(Vec::from_iter(new_seeds(2, Duration::ZERO)), [50, 51]);
        assert_eq!(new_seeds(2, Duration::ZERO).at_least(5).count(), 5);
        let plenty = new_seeds(1, Duration::from_secs(3600));
        assert_eq!(Vec::from_iter(plenty.take(3)), [50, 51, 52]);
    }

    #[test]
    fn each_seed_runs_once_and_the_failed_ones_are_named() {
        let (seeds, ran) = (Seeds::of(Source::Listed(vec![4, 1, 3, 2])), Mutex::new(0));
        let run = |seed| {
            *ran.lock().unwrap() += seed;
            assert!(seed % 2 == 1);
        };
        let panic = catch_unwind(|| seeds.run_each(3, run)).unwrap_err();
        let message: &String = panic.downcast_ref().unwrap();
        assert!(message.ends_with("STERNPOST_SEEDS=2,4"), "{message}");
        assert_eq!((seeds.taken(), ran.into_inner().unwrap()), (4, 10));
    }
}
