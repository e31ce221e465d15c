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
/// This many lookups in a row must be slow. A single one may have been preempted.
const SLOW_LOOKUPS_MIN: usize = 4;

/// A state that counts how many lookups of values in a row have been slow.
pub(crate) struct Timed<'r> {
    read: &'r dyn Read,
    slow_lookups: AtomicUsize,
}

impl<'r> Timed<'r> {
    pub(crate) fn new(read: &'r dyn Read) -> Self {
        Self {
            read,
            slow_lookups: AtomicUsize::new(0),
        }
    }

    /// Whether the last lookups have waited for the disk. If so, the count starts again.
    pub(crate) fn take_slowness(&self) -> bool {
        let is_slow = self.slow_lookups.load(Ordering::Relaxed) >= SLOW_LOOKUPS_MIN;
        if is_slow {
            self.slow_lookups.store(0, Ordering::Relaxed);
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
            let slow_lookups = match begun.elapsed() < SLOW_LOOKUP {
                true => 0,
                false => self.slow_lookups.load(Ordering::Relaxed) + 1,
            };
            self.slow_lookups.store(slow_lookups, Ordering::Relaxed);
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
