//! The census: counts keys, revisions and bytes by prefix, in short steps.
//!
//! A first pass over the history selects the largest prefixes. Its table has a bounded size; if the
//! table overflowed, its counts are too low, and a second pass counts the selected prefixes
//! exactly. The last pass counts the current keys. The result is exact if all steps get the same
//! read view of the store. A caller can instead pass a new view to each step, which is less exact
//! but avoids pinning old data.

use crate::{frequent::FrequentPrefixes, prefix, unix_millis};
use bytes::Bytes;
use std::{cmp::Reverse, collections::HashMap, ops::ControlFlow, sync::Arc};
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
/// The names of the reported keys are truncated to this length.
const NAME_BYTES_MAX: usize = 500;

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
    result: UsageResponse,
}

impl UsageScan {
    /// Starts a census at the revision of `view`.
    pub fn begin(view: &ReadView) -> Self {
        Self {
            pass: Pass::Select(Revision::new(0, 0)),
            candidates: FrequentPrefixes::default(),
            prefixes: HashMap::from([(Box::default(), PrefixUsage::default())]),
            result: UsageResponse {
                revision: view.revision(),
                counted_unix_millis: unix_millis(),
                ..UsageResponse::default()
            },
        }
    }

    /// Runs one step. Returns the result if this was the last step, and `None` otherwise.
    pub fn step(&mut self, view: &Arc<ReadView>) -> Result<Option<UsageResponse>, ReadError> {
        let (to, first_key) = (self.result.revision, Bytes::from_static(b"\0"));
        self.pass = match &self.pass {
            Pass::Select(from) => match changes(view, *from, to, |key, bytes| {
                self.candidates.add(key, bytes)
            })? {
                Some(next) => Pass::Select(next),
                None => {
                    self.adopt_candidates();
                    match self.result.truncated {
                        true => Pass::Recount(Revision::new(0, 0)),
                        false => Pass::Current(first_key),
                    }
                }
            },
            &Pass::Recount(from) => {
                let count = |key: &[u8], bytes| {
                    self.count(key, bytes, |it| (&mut it.revisions, &mut it.held_bytes))
                };
                changes(view, from, to, count)?.map_or(Pass::Current(first_key), Pass::Recount)
            }
            Pass::Current(from) => match self.count_current(view, from.clone())? {
                Some(next) => Pass::Current(next),
                None => return Ok(Some(self.finish())),
            },
        };
        Ok(None)
    }

    fn adopt_candidates(&mut self) {
        self.result.truncated = self.candidates.is_truncated;
        for (prefix, totals) in self.candidates.totals.drain() {
            let usage = self.prefixes.entry(prefix).or_default();
            if !self.result.truncated {
                (usage.revisions, usage.held_bytes) = totals;
            }
        }
    }

    /// Counts a row for each selected prefix of `key`. `fields` picks the row counter and the byte
    /// counter to increase.
    fn count(
        &mut self,
        key: &[u8],
        bytes: u64,
        fields: fn(&mut PrefixUsage) -> (&mut u64, &mut u64),
    ) {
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
        self.result
            .prefixes
            .sort_by_key(|it| (Reverse(it.held_bytes), it.prefix.clone()));
        std::mem::take(&mut self.result)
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
        match rows < STEP_ROWS && bytes < STEP_BYTES {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    })
}
