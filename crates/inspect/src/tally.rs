//! Counts current keys by prefix, for a store that can only be read through etcd's API.

use crate::{frequent::FrequentPrefixes, prefix};
use bytes::Bytes;
use std::cmp::Reverse;
use sternpost_proto::sternpostpb::{KeySize, PrefixUsage, UsageResponse};

/// How many of the largest keys to report.
const LARGEST: usize = 10;

/// A count in progress. As in [`UsageScan`](crate::UsageScan), a store with too many prefixes takes
/// a second pass.
#[derive(Default)]
pub struct KeyTally {
    prefixes: FrequentPrefixes,
    is_second_pass: bool,
    largest: Vec<KeySize>,
}

impl KeyTally {
    /// Counts a key. `bytes` includes its value.
    pub fn add(&mut self, key: &[u8], bytes: u64) {
        if self.is_second_pass {
            for prefix in prefix::of(key) {
                if let Some(total) = self.prefixes.totals.get_mut(prefix) {
                    *total = (total.0 + 1, total.1 + bytes);
                }
            }
            return;
        }
        self.prefixes.add(key, bytes);
        let rank = self.largest.partition_point(|it| it.bytes >= bytes);
        if rank < LARGEST {
            self.largest.insert(
                rank,
                KeySize {
                    key: Bytes::copy_from_slice(key),
                    bytes,
                },
            );
            self.largest.truncate(LARGEST);
        }
    }

    /// Returns the result, or `None` if all keys must be added once more. The counts of revisions
    /// stay 0.
    pub fn end_pass(&mut self) -> Option<UsageResponse> {
        let FrequentPrefixes {
            totals,
            is_truncated,
        } = &mut self.prefixes;
        totals.entry(Box::default()).or_default();
        if *is_truncated && !self.is_second_pass {
            self.is_second_pass = true;
            totals.values_mut().for_each(|total| *total = (0, 0));
            return None;
        }
        let row = |prefix: Bytes, keys, bytes| PrefixUsage {
            resource: prefix::resource(&prefix).unwrap_or_default(),
            prefix,
            keys,
            bytes,
            ..PrefixUsage::default()
        };
        let mut prefixes: Vec<_> = totals
            .drain()
            .map(|(prefix, (keys, bytes))| row(prefix.into(), keys, bytes))
            .collect();
        prefixes.sort_by_key(|it| (Reverse(it.bytes), it.prefix.clone()));
        let heavy = self
            .largest
            .iter()
            .filter(|it| it.bytes * 100 >= prefixes[0].bytes);
        Some(UsageResponse {
            heavy_keys: heavy.map(|it| row(it.key.clone(), 1, it.bytes)).collect(),
            largest_keys: self.largest.clone(),
            truncated: *is_truncated,
            prefixes,
            ..UsageResponse::default()
        })
    }
}
