//! Answers range requests: selects the keys at a revision, then filters, sorts and limits them.

mod counting;

use super::{
    current, read_ahead,
    source::Source,
    visit::{Values, Version, key_value},
};
use crate::{
    error::{Fault, ReadError},
    span::KeySpan,
};
use bytes::{BufMut as _, Bytes, BytesMut};
use counting::PartialCount;
use std::ops::ControlFlow;
use sternpost_proto::{
    etcdserverpb::{
        self as pb,
        range_request::{SortOrder, SortTarget},
    },
    mvccpb,
};

impl Source<'_> {
    /// Answers a range request. The caller adds the header.
    pub(crate) fn range(&self, request: &pb::RangeRequest) -> Result<pb::RangeResponse, ReadError> {
        let mut kvs = Copies::default();
        let RangeTail { more, count } = self.range_into(request, &mut kvs)?;
        Ok(pb::RangeResponse {
            header: None,
            kvs: kvs.all,
            more,
            count,
        })
    }

    /// Passes the keys of a range response to `sink`, one by one, and returns the response's other
    /// fields.
    pub(crate) fn range_into(
        &self,
        request: &pb::RangeRequest,
        sink: &mut dyn Sink,
    ) -> Result<RangeTail, ReadError> {
        let revision = self.resolve(request.revision)?;
        let span = KeySpan::new(&request.key, &request.range_end);
        let plan = Plan::of(request);
        if request.count_only {
            let count = self.count(span, revision)?;
            return Ok(RangeTail { more: false, count });
        }
        Ok(match (span, plan.sort) {
            (KeySpan::One(key), _) if revision >= self.revision => self.point(key, &plan, sink)?,
            (_, None) => self.in_order(span, revision, &plan, sink)?,
            (_, Some(_)) => self.sorted(span, revision, &plan, sink)?,
        })
    }

    /// Reads a single key at the current revision.
    fn point(&self, key: &[u8], plan: &Plan, sink: &mut dyn Sink) -> Result<RangeTail, Fault> {
        let found = current::get(self.read, key, plan.values, |version| {
            if plan.filter.matches(&version) {
                sink.push(plan.project(version));
            }
        })?;
        let count = i64::from(found.is_some());
        Ok(RangeTail { more: false, count })
    }

    /// Reads keys in key order. They aren't buffered, and the scan ends at the limit.
    fn in_order(
        &self,
        span: KeySpan<'_>,
        revision: i64,
        plan: &Plan,
        sink: &mut dyn Sink,
    ) -> Result<RangeTail, Fault> {
        let mut counted = PartialCount::new(self, span, revision);
        let (mut kept, mut exhausted) = (0, true);
        // The last key of a full page, and the number of keys before it.
        let mut last = None;
        let keys_max = plan.kept_max.unwrap_or(usize::MAX);
        let mut visit = |version: Version<'_>| {
            if plan.kept_max.is_some_and(|max| kept >= max) {
                exhausted = false;
                return Ok(ControlFlow::Break(()));
            }
            counted.record(version.key);
            if plan.filter.matches(&version) {
                kept += 1;
                if plan.limit == Some(kept) {
                    last = Some((version.key.to_vec(), counted.all - 1));
                }
                // The first key beyond the limit isn't returned; it is read only to set `more`.
                if plan.limit.is_none_or(|limit| kept <= limit) {
                    sink.push(plan.project(version));
                }
            }
            Ok(sink.proceed(0))
        };
        read_ahead::walk(*self, span, revision, plan.values, keys_max, &mut visit)?;
        let count = if exhausted {
            counted.all
        } else {
            let (counted, rest) = counted.rest(span);
            let count = counted + self.count(rest, revision)?;
            if let Some((key, before)) = last {
                self.remember_count(span, revision, key, count - before);
            }
            count
        };
        let more = plan.limit.is_some_and(|limit| kept > limit);
        Ok(RangeTail { more, count })
    }

    /// Reads keys for a request that needs any order other than ascending key order. Buffers and
    /// sorts the keys that may end up within the limit.
    fn sorted(
        &self,
        span: KeySpan<'_>,
        revision: i64,
        plan: &Plan,
        sink: &mut dyn Sink,
    ) -> Result<RangeTail, Fault> {
        let mut kvs = Copies::default();
        kvs.copier.is_separate = plan.selected().is_some_and(|it| it > PRUNE_KEYS_MIN);
        let (mut kept, mut found, mut exhausted) = (0, 0, true);
        let (mut bytes, mut flow) = (0, ControlFlow::Continue(()));
        self.walk(span, revision, plan.values, &mut |version| {
            if plan.kept_max.is_some_and(|max| kept >= max) {
                exhausted = false;
                return Ok(ControlFlow::Break(()));
            }
            found += 1;
            if plan.filter.matches(&version) {
                kept += 1;
                // Buffer the values only if they are needed for sorting or for the response.
                kvs.push(match plan.values {
                    Values::Load => version,
                    Values::LeaseOnly | Values::Skip => plan.project(version),
                });
                bytes += kvs.all.last().map_or(0, memory_bytes);
                plan.prune(&mut kvs.all, &mut bytes);
                flow = sink.proceed(bytes);
            }
            Ok(flow)
        })?;
        plan.sort(&mut kvs.all);
        let limit = plan.limit.unwrap_or(usize::MAX);
        for kv in kvs.all.iter().take(limit) {
            if flow.is_break() {
                break;
            }
            sink.push(plan.project(Version::of(kv)));
            flow = sink.proceed(bytes);
        }
        let count = if exhausted {
            found
        } else {
            self.count(span, revision)?
        };
        let more = kept > limit;
        Ok(RangeTail { more, count })
    }
}

/// Receives the keys of a response.
pub(crate) trait Sink {
    /// Adds the next key.
    fn push(&mut self, version: Version<'_>);

    /// Whether the read goes on. It holds `sorting_bytes` of keys that it has to sort.
    fn proceed(&mut self, _sorting_bytes: usize) -> ControlFlow<()> {
        ControlFlow::Continue(())
    }
}

/// The fields of a range response other than its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RangeTail {
    pub more: bool,
    pub count: i64,
}

/// The header of an operation inside a transaction, which contains only the revision.
pub(crate) fn revision_header(revision: i64) -> pb::ResponseHeader {
    pb::ResponseHeader {
        revision,
        ..Default::default()
    }
}

/// Below this many keys and bytes, `prune` does nothing, and the keys are sorted only at the end.
const PRUNE_KEYS_MIN: usize = 128;
const PRUNE_BYTES_MIN: usize = 1 << 20;

fn memory_bytes(kv: &mvccpb::KeyValue) -> usize {
    size_of_val(kv) + kv.key.len() + kv.value.len()
}

/// See [`Plan::selected`].
pub(crate) fn selected_by_sorting(request: &pb::RangeRequest) -> Option<usize> {
    Plan::of(request).selected()
}

/// How a range request is executed.
struct Plan {
    filter: Filter,
    sort: Option<(SortTarget, SortOrder)>,
    /// The maximum number of keys in the response.
    limit: Option<usize>,
    /// The scan can stop once this many keys have passed the filters. It reads one key more than
    /// the limit, to find out whether to set `more`. `None` if sorting needs all keys.
    kept_max: Option<usize>,
    values: Values,
    keys_only: bool,
}

impl Plan {
    fn of(request: &pb::RangeRequest) -> Self {
        let filter = Filter::of(request);
        let target = request.sort_target();
        let order = request.sort_order();
        // Keys are read in ascending key order. If the sort target isn't the key and no sort order
        // is given, the order is ascending. In that case, as in etcd, a request without filters
        // stops scanning one key past the limit, and only the keys read so far are sorted.
        let sort = match (target, order) {
            (SortTarget::Key, SortOrder::None | SortOrder::Ascend) => None,
            (_, SortOrder::None) => Some((target, SortOrder::Ascend)),
            _ => Some((target, order)),
        };
        let limit = usize::try_from(request.limit)
            .ok()
            .filter(|&limit| limit > 0);
        let needs_all_keys = sort.is_some() && (order != SortOrder::None || filter.is_set());
        let kept_max = limit
            .filter(|_| !needs_all_keys)
            .map(|limit| limit.saturating_add(1));
        let values = if request.keys_only && target != SortTarget::Value {
            Values::LeaseOnly
        } else {
            Values::Load
        };
        Self {
            filter,
            sort,
            limit,
            kept_max,
            values,
            keys_only: request.keys_only,
        }
    }

    /// The limit, if all keys must be sorted to find those within it.
    fn selected(&self) -> Option<usize> {
        self.limit.filter(|_| self.kept_max.is_none())
    }

    /// Drops keys that can no longer be within the limit, so that a sorted
    /// range with a small limit buffers few keys at a time. `bytes` is the memory of `kvs`.
    fn prune(&self, kvs: &mut Vec<mvccpb::KeyValue>, bytes: &mut usize) {
        if let Some(limit) = self.selected()
            && kvs.len() >= limit.saturating_mul(2)
            && (kvs.len() >= PRUNE_KEYS_MIN || *bytes >= PRUNE_BYTES_MIN)
        {
            self.sort(kvs);
            kvs.truncate(limit);
            *bytes = kvs.iter().map(memory_bytes).sum();
        }
    }

    fn sort(&self, kvs: &mut [mvccpb::KeyValue]) {
        if let Some((target, order)) = self.sort {
            sort(kvs, target, order);
        }
    }

    /// Removes the value for `keys_only`. The lease stays, as before etcd 3.7
    /// (docs/reference/compat.md).
    fn project<'v>(&self, mut version: Version<'v>) -> Version<'v> {
        if self.keys_only {
            version.value = &[];
        }
        version
    }
}

/// Inclusive (min, max) bounds; 0 means unbounded.
struct Filter {
    mod_revision: (i64, i64),
    create_revision: (i64, i64),
}

impl Filter {
    fn of(request: &pb::RangeRequest) -> Self {
        Self {
            mod_revision: (request.min_mod_revision, request.max_mod_revision),
            create_revision: (request.min_create_revision, request.max_create_revision),
        }
    }

    fn is_set(&self) -> bool {
        self.mod_revision != (0, 0) || self.create_revision != (0, 0)
    }

    fn matches(&self, version: &Version<'_>) -> bool {
        let inside = |(min, max): (i64, i64), value: i64| {
            (min == 0 || value >= min) && (max == 0 || value <= max)
        };
        inside(self.mod_revision, version.header.modified.main)
            && inside(self.create_revision, version.header.create_revision)
    }
}

fn sort(kvs: &mut [mvccpb::KeyValue], target: SortTarget, order: SortOrder) {
    let ascending = |a: &mvccpb::KeyValue, b: &mvccpb::KeyValue| match target {
        SortTarget::Key => a.key.cmp(&b.key),
        SortTarget::Version => a.version.cmp(&b.version),
        SortTarget::Create => a.create_revision.cmp(&b.create_revision),
        SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
        SortTarget::Value => a.value.cmp(&b.value),
    };
    // The sort is stable: ties stay in key order, whether the sort is ascending or descending.
    if order == SortOrder::Descend {
        kvs.sort_by(|a, b| ascending(b, a));
    } else {
        kvs.sort_by(ascending);
    }
}

/// The keys of a response, copied from the store.
#[derive(Default)]
struct Copies {
    all: Vec<mvccpb::KeyValue>,
    copier: Copier,
}

impl Sink for Copies {
    fn push(&mut self, version: Version<'_>) {
        self.all.push(self.copier.copy(&version, Values::Load));
    }
}

/// The rows of a response are copied into shared buffers of this size, which
/// saves allocations. The buffers are freed with the response.
const BUFFER_BYTES: usize = 32 << 10;

/// Copies versions from the store.
#[derive(Default)]
pub(crate) struct Copier {
    buffer: BytesMut,
    has_allocated: bool,
    /// Whether each row gets its own buffer. If most rows are dropped, each of the others would keep
    /// a whole shared one.
    is_separate: bool,
}

impl Copier {
    pub(crate) fn copy(&mut self, version: &Version<'_>, values: Values) -> mvccpb::KeyValue {
        let value = if values == Values::Load {
            version.value
        } else {
            &[]
        };
        let bytes = version.key.len() + value.len();
        if self.buffer.capacity() < bytes {
            // Starts with a small buffer, because most responses are small.
            let first = !std::mem::replace(&mut self.has_allocated, true);
            let shared = if first { 512 } else { BUFFER_BYTES };
            self.buffer =
                BytesMut::with_capacity(bytes.max(if self.is_separate { 0 } else { shared }));
        }
        let key = self.take(version.key);
        let value = self.take(value);
        key_value(key, &version.header, value)
    }

    fn take(&mut self, bytes: &[u8]) -> Bytes {
        if bytes.is_empty() {
            return Bytes::new();
        }
        self.buffer.put_slice(bytes);
        self.buffer.split().freeze()
    }
}

#[cfg(test)]
mod paging_tests;
#[cfg(test)]
mod tests;
