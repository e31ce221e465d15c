//! Reads the values of a long range ahead while they come from disk.
//!
//! Neighbouring keys have their values all over the history, so a page of 500 keys can take 500 disk
//! reads. Once several recent lookups have been slow, the next values are fetched into the cache
//! concurrently. That changes only the speed of a read, never its result.

use super::{
    source::Source,
    visit::{Values, Visit},
};
use crate::{
    backend::{Prefetch, Timed},
    error::Fault,
    schema::rows,
    span::KeySpan,
};
use std::ops::ControlFlow;

/// Fewer keys aren't worth the threads.
const KEYS_MIN: usize = 128;
const KEYS_MAX: usize = 512;

/// Like [`Source::walk`], for a caller that visits about `keys_max` keys at most.
pub(crate) fn walk(
    source: Source<'_>,
    span: KeySpan<'_>,
    revision: i64,
    values: Values,
    keys_max: usize,
    visit: &mut Visit<'_>,
) -> Result<(), Fault> {
    let is_worthwhile = values == Values::Load && keys_max > KEYS_MIN;
    let (true, KeySpan::Range { until, .. }, Some(cache)) =
        (is_worthwhile, span, source.read.prefetcher())
    else {
        return source.walk(span, revision, values, visit);
    };
    let timed = Timed::new(source.read);
    let timed_source = Source {
        read: &timed,
        ..source
    };
    let mut left = keys_max;
    timed_source.walk(span, revision, values, &mut |version| {
        if left >= KEYS_MIN && timed.take_slowness() {
            let from = version.key;
            let rest = KeySpan::Range { from, until };
            left = left.min(fetch(source, cache, rest, revision, left.min(KEYS_MAX))?);
        }
        left = left.saturating_sub(1);
        visit(version)
    })
}

/// Fetches the values of the first `keys_max` keys of a span. Returns an upper bound on the number
/// of keys in the span.
fn fetch(
    source: Source<'_>,
    cache: &dyn Prefetch,
    span: KeySpan<'_>,
    revision: i64,
    keys_max: usize,
) -> Result<usize, Fault> {
    let (mut log_keys, mut seen) = (Vec::new(), 0);
    source.walk(span, revision, Values::Skip, &mut |version| {
        // A value that is stored next to its key is never skipped.
        if version.value.is_empty() {
            log_keys.push(rows::log_key(version.header.modified));
        }
        seen += 1;
        Ok(if seen < keys_max {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        })
    })?;
    if seen >= KEYS_MIN && !source.read.has_skipped_rows() {
        cache.prefetch(&log_keys);
    }
    Ok(if seen < keys_max { seen } else { usize::MAX })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ReadView,
        backend::{Read, Scan},
        fixture::{Store, put_op, success},
        schema::{Family, rows::LOG_KEY_BYTES},
    };
    use std::{
        collections::BTreeSet,
        sync::{
            Mutex,
            atomic::{AtomicUsize, Ordering},
        },
        time::Duration,
    };
    use sternpost_proto::etcdserverpb as pb;

    const SLOW_LOOKUP: Duration = Duration::from_micros(200);

    /// A state in which one lookup in `period` waits for the disk, unless its value was prefetched.
    struct Disk<'r> {
        read: &'r dyn Read,
        period: usize,
        lookups: AtomicUsize,
        prefetched: Mutex<BTreeSet<[u8; LOG_KEY_BYTES]>>,
        waits: AtomicUsize,
    }

    impl Prefetch for Disk<'_> {
        fn prefetch(&self, keys: &[[u8; LOG_KEY_BYTES]]) {
            self.prefetched.lock().unwrap().extend(keys);
        }
    }

    impl Read for Disk<'_> {
        fn get(
            &self,
            family: Family,
            key: &[u8],
            found: &mut dyn FnMut(&[u8]),
        ) -> Result<bool, Fault> {
            if family == Family::Log
                && (self.lookups.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(self.period)
                && !self.prefetched.lock().unwrap().contains(key)
            {
                self.waits.fetch_add(1, Ordering::Relaxed);
                std::thread::sleep(SLOW_LOOKUP);
            }
            self.read.get(family, key, found)
        }

        fn prefetcher(&self) -> Option<&dyn Prefetch> {
            Some(self)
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

    /// 2,000 keys with values that only the history has, written at revision 2 and again at 3.
    fn store() -> Store {
        let mut store = Store::memory();
        for letter in ["a", "b"] {
            let put = |number| put_op(&format!("k{number:04}"), &letter.repeat(600));
            store.txn(success((0..2000).map(put).collect())).unwrap();
        }
        store
    }

    /// Reads a page. Returns the number of values that it waited for, and that it prefetched.
    fn page(view: &ReadView, period: usize, end: &str, limit: i64, revision: i64) -> [usize; 2] {
        let request = pb::RangeRequest {
            key: "k".into(),
            range_end: end.to_owned().into(),
            limit,
            revision,
            ..Default::default()
        };
        let disk = Disk {
            read: view.snapshot(),
            period,
            lookups: AtomicUsize::new(0),
            prefetched: Mutex::default(),
            waits: AtomicUsize::new(0),
        };
        let source = Source {
            read: &disk,
            counts: None,
            page_counts: None,
            ..view.source()
        };
        let expected = view.range(&request).unwrap();
        assert_eq!(source.range(&request).unwrap(), expected);
        let prefetched = disk.prefetched.into_inner().unwrap().len();
        [disk.waits.into_inner(), prefetched]
    }

    #[test]
    fn a_page_on_a_slow_disk_waits_for_few_values_and_fetches_no_others() {
        let view = store().view();
        for (revision, period) in [(2, 1), (3, 1), (3, 5)] {
            for (end, limit, keys) in [("l", 500, 501), ("k1500", 0, 1500)] {
                let [waits, prefetched] = page(&view, period, end, limit, revision);
                assert!(
                    waits <= keys / 100 && prefetched <= keys,
                    "{waits}, {prefetched}"
                );
            }
        }
    }

    #[test]
    fn short_ranges_and_fast_disks_need_no_prefetch() {
        let view = store().view();
        assert_eq!(page(&view, 1, "l", 100, 0)[1], 0);
        assert_eq!(page(&view, 1, "k0100", 0, 0)[1], 0);
        assert_eq!(page(&view, usize::MAX, "l", 500, 0)[1], 0);
    }
}
