//! Reads a range in chunks.

use super::view::ReadView;
use crate::{
    error::{Fault, ReadError},
    mvcc::{range::Copier, read_ahead, visit::Values},
    span::KeySpan,
};
use bytes::Bytes;
use std::{ops::ControlFlow, sync::Arc};
use sternpost_proto::{etcdserverpb as pb, mvccpb};

/// Reads a range in chunks. Each chunk seeks to its first key, so that no iterator stays open
/// between chunks; the cursor holds only the view.
pub struct RangeCursor {
    view: Arc<ReadView>,
    revision: i64,
    /// The first key of the next chunk.
    next: Vec<u8>,
    until: Option<Bytes>,
    keys_only: bool,
    /// The number of keys that may still be returned.
    left: u64,
    returned: i64,
    count: i64,
}

impl ReadView {
    /// Returns a cursor for streaming the keys of a range request in key order.
    /// Supports `limit`, `keys_only` and `revision`, but not sort options or
    /// filters. The cursor keeps this view alive.
    pub fn cursor(self: &Arc<Self>, request: &pb::RangeRequest) -> Result<RangeCursor, ReadError> {
        RangeCursor::new(self.clone(), request)
    }
}

impl RangeCursor {
    fn new(view: Arc<ReadView>, request: &pb::RangeRequest) -> Result<Self, ReadError> {
        let source = view.source();
        let revision = source.resolve(request.revision)?;
        let span = KeySpan::new(&request.key, &request.range_end);
        let count = source.count(span, revision)?;
        let until = match span {
            KeySpan::One(key) => Some([key, &[0]].concat().into()),
            KeySpan::Range { until, .. } => until.map(Bytes::copy_from_slice),
        };
        let limit = u64::try_from(request.limit)
            .ok()
            .filter(|&limit| limit > 0)
            .unwrap_or(u64::MAX);
        Ok(Self {
            revision,
            next: request.key.to_vec(),
            until,
            keys_only: request.keys_only,
            left: if request.count_only || span.is_empty() {
                0
            } else {
                limit
            },
            returned: 0,
            count,
            view,
        })
    }

    /// Returns the next chunk, which has at most `keys_max` keys and is limited to about
    /// `bytes_max` bytes. The chunk is empty at the end of the range.
    pub fn next_chunk(
        &mut self,
        keys_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<mvccpb::KeyValue>, Fault> {
        let left = usize::try_from(self.left).unwrap_or(usize::MAX);
        let keys_max = left.min(keys_max.max(1));
        if self.left == 0 {
            return Ok(Vec::new());
        }
        let values = if self.keys_only {
            Values::LeaseOnly
        } else {
            Values::Load
        };
        let span = KeySpan::Range {
            from: &self.next,
            until: self.until.as_deref(),
        };
        let mut copier = Copier::default();
        let mut kvs = Vec::new();
        let mut bytes = 0;
        let source = self.view.source();
        read_ahead::walk(source, span, self.revision, values, left, &mut |version| {
            let kv = copier.copy(&version, values);
            bytes += kv.key.len() + kv.value.len();
            kvs.push(kv);
            let full = kvs.len() >= keys_max || bytes >= bytes_max;
            Ok(if full {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        })?;
        match kvs.last() {
            None => self.left = 0,
            Some(last) => {
                self.next.clear();
                self.next.extend_from_slice(&last.key);
                self.next.push(0);
                self.left -= kvs.len() as u64;
                self.returned += kvs.len() as i64;
            }
        }
        Ok(kvs)
    }

    /// The number of keys in the range, regardless of the limit.
    pub fn count(&self) -> i64 {
        self.count
    }

    /// Whether all keys have been returned.
    pub fn is_finished(&self) -> bool {
        self.left == 0 || self.returned == self.count
    }

    /// Whether the limit has truncated the range. Valid after the last chunk.
    pub fn more(&self) -> bool {
        self.returned > 0 && self.left == 0 && self.returned < self.count
    }

    /// The revision that is read.
    pub fn revision(&self) -> i64 {
        self.revision
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::fixture::{Store, range_request};

    /// Returns a cursor over five key-value pairs of five bytes each, written at revisions 2 to 6.
    fn cursor(change: impl FnOnce(&mut pb::RangeRequest)) -> RangeCursor {
        let mut store = Store::memory();
        for key in ["a", "b", "c", "d", "e"] {
            store.put(key, "four");
        }
        let mut request = range_request("a", "z");
        change(&mut request);
        store.view().cursor(&request).unwrap()
    }

    #[test]
    fn a_chunk_ends_with_the_key_that_reaches_the_byte_limit() {
        for (bytes_max, expected) in [(10, [2, 2, 1]), (11, [3, 2, 0])] {
            let mut cursor = cursor(|_| {});
            for keys in expected {
                assert_eq!(cursor.next_chunk(100, bytes_max).unwrap().len(), keys);
            }
        }
    }

    #[test]
    fn a_count_only_range_is_not_truncated() {
        let mut cursor = cursor(|request| request.count_only = true);
        assert!(cursor.next_chunk(100, 100).unwrap().is_empty());
        assert_eq!((cursor.count(), cursor.more()), (5, false));
    }

    #[test]
    fn a_cursor_reads_the_requested_or_the_current_revision() {
        for (requested, expected) in [(0, (6, 5)), (3, (3, 2))] {
            let cursor = cursor(|request| request.revision = requested);
            assert_eq!((cursor.revision(), cursor.count()), expected);
        }
    }
}
