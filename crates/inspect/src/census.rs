//! The census: counts keys, revisions and bytes by prefix, in short steps.
//!
//! A first pass over the history selects the largest prefixes. Its table has a bounded size; if the
//! table overflowed, its counts are too low, and a second pass counts the selected prefixes
//! exactly. The last pass counts the current keys. The result is exact if all steps get the same
//! read view of the store. A caller can instead pass a new view to each step, which is less exact
//! but avoids pinning old data. The same passes find heavy keys, such as one that is rewritten
//! constantly.

use crate::{frequent::FrequentPrefixes, prefix, unix_millis};
use bytes::Bytes;
use std::{cmp::Reverse, collections::HashMap, mem::take, ops::ControlFlow, sync::Arc};
use sternpost_proto::{
    etcdserverpb::RangeRequest,
    sternpostpb::{KeySize, PrefixUsage, UsageResponse},
};
use sternpost_storage::{Fault, ReadError, ReadView, Revision};

/// A step ends after `STEP_ROWS` rows or `STEP_BYTES` bytes, which takes less than a millisecond.
const STEP_ROWS: usize = 1000;
const STEP_BYTES: usize = 512 << 10;
/// How many of the largest keys to report.
const LARGEST: usize = 10;
/// The names of the largest keys are truncated to this length. Longer keys are never heavy keys.
const NAME_BYTES_MAX: usize = 500;
/// A key is heavy if its revisions take one part in this many of the store.
const HEAVY_SHARE: u64 = 100;
const FIRST_KEY: &[u8] = b"\0";

enum Pass {
    Select(Revision),
    Recount(Revision),
    Current(Bytes),
}

/// A census in progress.
pub struct UsageScan {
    pass: Pass,
    candidates: FrequentPrefixes,
    prefixes: HashMap<Box<[u8]>, PrefixUsage>,
    key_candidates: FrequentPrefixes,
    keys: HashMap<Box<[u8]>, PrefixUsage>,
    result: UsageResponse,
}

impl UsageScan {
    /// Starts a census at the revision of `view`.
    pub fn begin(view: &ReadView) -> Self {
        Self {
            pass: Pass::Select(Revision::new(0, 0)),
            candidates: FrequentPrefixes::default(),
            prefixes: HashMap::from([(Box::default(), PrefixUsage::default())]),
            key_candidates: FrequentPrefixes::default(),
            keys: HashMap::new(),
            result: UsageResponse {
                revision: view.revision(),
                counted_unix_millis: unix_millis(),
                ..UsageResponse::default()
            },
        }
    }

    /// Runs one step. Returns the result if this was the last step, and `None` otherwise.
    pub fn step(&mut self, view: &Arc<ReadView>) -> Result<Option<UsageResponse>, ReadError> {
        let to = self.result.revision;
        self.pass = match &self.pass {
            Pass::Select(from) => match changes(view, *from, to, |key, bytes| {
                self.candidates.add(key, bytes);
                if key.len() <= NAME_BYTES_MAX {
                    self.key_candidates.add_to([key], bytes);
                }
            })? {
                Some(next) => Pass::Select(next),
                None => self.adopt_candidates(),
            },
            &Pass::Recount(from) => {
                let count = |key: &[u8], bytes| {
                    self.count(key, bytes, |it| (&mut it.revisions, &mut it.held_bytes))
                };
                changes(view, from, to, count)?
                    .map_or(Pass::Current(FIRST_KEY.into()), Pass::Recount)
            }
            Pass::Current(from) => match self.count_current(view, from.clone())? {
                Some(next) => Pass::Current(next),
                None => return Ok(Some(self.finish())),
            },
        };
        Ok(None)
    }

    /// Ends the first pass, and returns the next.
    fn adopt_candidates(&mut self) -> Pass {
        let (prefixes, mut keys) = (take(&mut self.candidates), take(&mut self.key_candidates));
        let held_bytes = prefixes.totals.get(&b""[..]).map_or(0, |total| total.1);
        // The weights may be too low, so half of the share is enough for a candidate.
        keys.totals
            .retain(|_, total| total.1 * HEAVY_SHARE * 2 >= held_bytes);
        self.result.truncated = prefixes.is_truncated;
        let recounts = prefixes.is_truncated || (keys.is_truncated && !keys.totals.is_empty());
        for (candidates, selected) in [(prefixes, &mut self.prefixes), (keys, &mut self.keys)] {
            for (name, totals) in candidates.totals {
                let usage = selected.entry(name).or_default();
                if !recounts {
                    (usage.revisions, usage.held_bytes) = totals;
                }
            }
        }
        if recounts {
            Pass::Recount(Revision::new(0, 0))
        } else {
            Pass::Current(FIRST_KEY.into())
        }
    }

    /// Counts a row for `key` and its prefixes, where they are selected. `fields` picks the row
    /// counter and the byte counter to increase.
    fn count(
        &mut self,
        key: &[u8],
        bytes: u64,
        fields: fn(&mut PrefixUsage) -> (&mut u64, &mut u64),
    ) {
        if let Some((rows, total)) = self.keys.get_mut(key).map(fields) {
            *rows += 1;
            *total += bytes;
        }
        for prefix in prefix::of(key) {
            let Some((rows, total)) = self.prefixes.get_mut(prefix).map(fields) else {
                return;
            };
            *rows += 1;
            *total += bytes;
        }
    }

    fn count_current(
        &mut self,
        view: &Arc<ReadView>,
        key: Bytes,
    ) -> Result<Option<Bytes>, ReadError> {
        let rest = RangeRequest {
            key,
            range_end: Bytes::from_static(b"\0"),
            ..RangeRequest::default()
        };
        let keys = view.cursor(&rest)?.next_chunk(STEP_ROWS, STEP_BYTES)?;
        for kv in &keys {
            let bytes = (kv.key.len() + kv.value.len()) as u64;
            self.count(&kv.key, bytes, |it| (&mut it.keys, &mut it.bytes));
            let largest = &mut self.result.largest_keys;
            let rank = largest.partition_point(|it| it.bytes >= bytes);
            if rank < LARGEST {
                let key = Bytes::copy_from_slice(&kv.key[..kv.key.len().min(NAME_BYTES_MAX)]);
                largest.insert(rank, KeySize { key, bytes });
                largest.truncate(LARGEST);
            }
        }
        Ok(keys.last().map(|kv| [&kv.key[..], b"\0"].concat().into()))
    }

    fn finish(&mut self) -> UsageResponse {
        let named = self.prefixes.drain().map(|(prefix, usage)| PrefixUsage {
            resource: prefix::resource(&prefix).unwrap_or_default(),
            prefix: prefix.into(),
            ..usage
        });
        self.result.prefixes = named.collect();
        let heaviest_first = |it: &PrefixUsage| (Reverse(it.held_bytes), it.prefix.clone());
        self.result.prefixes.sort_by_key(heaviest_first);
        let held_bytes = self.result.prefixes.first().map_or(0, |all| all.held_bytes);
        let keys = self.keys.drain().map(|(key, usage)| PrefixUsage {
            prefix: key.into(),
            ..usage
        });
        self.result.heavy_keys = keys
            .filter(|it| it.held_bytes * HEAVY_SHARE >= held_bytes)
            .collect();
        self.result.heavy_keys.sort_by_key(heaviest_first);
        take(&mut self.result)
    }
}

/// Reads one step's worth of changes, and calls `visit` with the key and size of each. Returns the
/// revision at which to resume.
pub(crate) fn changes(
    view: &ReadView,
    from: Revision,
    to: i64,
    mut visit: impl FnMut(&[u8], u64),
) -> Result<Option<Revision>, Fault> {
    let (mut rows, mut bytes) = (0, 0);
    view.change_sizes(from, to, &mut |key, value_bytes| {
        visit(key, (key.len() + value_bytes) as u64);
        (rows, bytes) = (rows + 1, bytes + key.len() + value_bytes);
        if rows < STEP_ROWS && bytes < STEP_BYTES {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })
}
