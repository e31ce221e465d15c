//! Tells by their duration whether lookups wait for the disk. RocksDB doesn't know what the page
//! cache holds.

#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the time decides only what is cached"
)]

use super::{Read, Scan};
use crate::{
    error::Fault,
    schema::{Family, rows::LOG_KEY_BYTES},
};
use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

/// A lookup that takes this long has waited for the disk. One in the page cache takes a fifth of it.
const SLOW_LOOKUP: Duration = Duration::from_micros(100);
/// A slow lookup adds this much to the score, and a fast one subtracts one. So the score grows if more
/// than one value in this many comes from disk.
const SLOW_SCORE: usize = 16;
/// It takes at least four slow lookups to exceed this. A single one may have been preempted.
const SCORE_MAX: usize = 3 * SLOW_SCORE;

/// A state that keeps a score of how slow the recent lookups of values have been.
pub(crate) struct Timed<'r> {
    read: &'r dyn Read,
    score: AtomicUsize,
}

impl<'r> Timed<'r> {
    pub(crate) fn new(read: &'r dyn Read) -> Self {
        Self {
            read,
            score: AtomicUsize::new(0),
        }
    }

    /// Whether the last lookups have waited for the disk. If so, the score starts again.
    pub(crate) fn take_slowness(&self) -> bool {
        let is_slow = self.score.load(Ordering::Relaxed) > SCORE_MAX;
        if is_slow {
            self.score.store(0, Ordering::Relaxed);
        }
        is_slow
    }
}

impl Read for Timed<'_> {
    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, Fault> {
        self.read.get(family, key, found)
    }

    fn get_referenced(
        &self,
        key: &[u8; LOG_KEY_BYTES],
        found: &mut dyn FnMut(&[u8]),
    ) -> Result<bool, Fault> {
        let begun = Instant::now();
        self.read.get_referenced(key, &mut |row| {
            let score = self.score.load(Ordering::Relaxed);
            let score = if begun.elapsed() < SLOW_LOOKUP {
                score.saturating_sub(1)
            } else {
                score + SLOW_SCORE
            };
            self.score.store(score, Ordering::Relaxed);
            found(row);
        })
    }

    fn scan<'a>(
        &'a self,
        family: Family,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<Box<dyn Scan + 'a>, Fault> {
        self.read.scan(family, from, until)
    }
}
