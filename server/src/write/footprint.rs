//! Checks that a write fits on the volume if it is larger than its request. A deletion writes each of
//! its keys several times, and a put with `ignore_value` copies a value. If such an entry didn't fit,
//! no later one could be applied.

use super::quota::Quota;
use crate::{
    error::ApiError,
    read::{ReadClass, Reader},
};
use bytes::Bytes;
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request};
use sternpost_raft::{Admitted, Growth};
use sternpost_storage::{ReadError, ReadView, key_deletion_bytes};

/// The parts of a request whose size depends on the stored data.
#[derive(Default)]
pub struct Footprint {
    /// The disk space for the deletion of single keys.
    key_bytes: u64,
    /// The first key and the end of each deleted range.
    ranges: Vec<(Bytes, Bytes)>,
    /// The keys whose values are copied.
    copied: Vec<Bytes>,
}

impl Footprint {
    /// The keys that a `DeleteRange` deletes.
    pub fn of(request: &pb::DeleteRangeRequest) -> Self {
        let mut footprint = Self::default();
        footprint.add(request);
        footprint
    }

    /// The value that a put copies.
    pub fn of_put(request: &pb::PutRequest) -> Self {
        let copied = Vec::from_iter(request.ignore_value.then(|| request.key.clone()));
        Self {
            copied,
            ..Self::default()
        }
    }

    /// The keys that a transaction may delete or copy, in either branch.
    pub fn of_txn(request: &pb::TxnRequest) -> Self {
        let mut footprint = Self::default();
        footprint.add_txn(request);
        footprint
    }

    fn add(&mut self, request: &pb::DeleteRangeRequest) {
        if request.range_end.is_empty() {
            self.key_bytes += key_deletion_bytes(request.key.len())
        } else {
            self.ranges
                .push((request.key.clone(), request.range_end.clone()))
        }
    }

    fn add_txn(&mut self, request: &pb::TxnRequest) {
        for operation in request.success.iter().chain(&request.failure) {
            match &operation.request {
                Some(Request::RequestDeleteRange(delete)) => self.add(delete),
                Some(Request::RequestPut(put)) if put.ignore_value => {
                    self.copied.push(put.key.clone())
                }
                Some(Request::RequestTxn(nested)) => self.add_txn(nested),
                _ => {}
            }
        }
    }

    /// The disk space of the deletions, and the size of the copied values.
    fn measure(mut self, view: &ReadView) -> Result<(u64, u64), ReadError> {
        let (mut deleted, mut copied) = (self.key_bytes, 0);
        for key in std::mem::take(&mut self.copied) {
            let found = view.range(&pb::RangeRequest {
                key,
                ..Default::default()
            })?;
            copied += found.kvs.first().map_or(0, |kv| kv.value.len() as u64);
        }
        for (key, range_end) in self.disjoint_ranges() {
            deleted += view.deletion_bytes(&key, &range_end)?;
        }
        Ok((deleted, copied))
    }

    /// Sorts the ranges and joins those that overlap, so that no key is counted or read twice.
    fn disjoint_ranges(mut self) -> Vec<(Bytes, Bytes)> {
        let is_open = |end: &Bytes| end[..] == [0];
        self.ranges.sort();
        self.ranges.dedup_by(|(key, end), (_, kept_end)| {
            let overlaps = is_open(kept_end) || key <= kept_end;
            if overlaps && !is_open(kept_end) && (is_open(end) || end > kept_end) {
                *kept_end = end.clone();
            }
            overlaps
        });
        self.ranges
    }
}

impl Quota {
    /// Waits until the volume has room for a footprint. Fails if it can't get it. The caller keeps the
    /// result until the write is applied.
    pub async fn admit(
        &self,
        reader: &Reader,
        footprint: Footprint,
    ) -> Result<Option<Admitted<'_>>, ApiError> {
        let space = self.proposer.member.node.space();
        let deletions_fit = if footprint.ranges.is_empty() {
            footprint.key_bytes == 0 || space.fits(Growth::Deletion(footprint.key_bytes))
        } else {
            space.fits_any_deletion()
        };
        if deletions_fit && footprint.copied.is_empty() {
            Ok(None)
        } else {
            // Boxed, so that this rare case doesn't enlarge the future of every request.
            Box::pin(self.measure_and_wait(reader, footprint))
                .await
                .map(Some)
        }
    }

    async fn measure_and_wait(
        &self,
        reader: &Reader,
        footprint: Footprint,
    ) -> Result<Admitted<'_>, ApiError> {
        let node = &self.proposer.member.node;
        let copied_max = footprint
            .copied
            .len()
            .saturating_mul(self.proposer.member.config.max_request_bytes);
        let copied_max = copied_max.min(u32::MAX as usize) as u64;
        if footprint.ranges.is_empty()
            && footprint.key_bytes == 0
            && node.space().fits(Growth::Put(copied_max))
        {
            return Ok(node.space().admit(copied_max));
        }
        let view = node.reads().view();
        let measured = reader
            .pool
            .run(ReadClass::Writes, move || footprint.measure(&view));
        let (deleted, copied) = measured.await??;
        if copied > 0 {
            self.wait_until_fits(Growth::Put(copied + deleted)).await?;
        } else if deleted > 0 {
            let waited = self.wait_until_fits(Growth::Deletion(deleted)).await;
            if waited == Err(ApiError::NoSpace) {
                tracing::warn!(
                    bytes = deleted,
                    "the volume has no room for a deletion, so it is refused; compact, delete fewer keys at a time, or free space on it"
                );
            }
            waited?;
        }
        Ok(node.space().admit(copied + deleted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_ranges_are_joined() {
        let pairs = |all: &[(&'static str, &'static str)]| {
            Vec::from_iter(
                all.iter()
                    .map(|&(key, end)| (Bytes::from(key), Bytes::from(end))),
            )
        };
        let footprint = Footprint {
            key_bytes: 0,
            copied: Vec::new(),
            ranges: pairs(&[
                ("x", "y"),
                ("a", "d"),
                ("b", "c"),
                ("c", "e"),
                ("g", "h"),
                ("m", "p"),
                ("n", "\0"),
            ]),
        };
        assert_eq!(
            footprint.disjoint_ranges(),
            pairs(&[("a", "e"), ("g", "h"), ("m", "\0")])
        );
    }
}
