//! Measures the memory that a range needs, without keeping its keys.

use super::{ReadView, wire};
use crate::{
    error::ReadError,
    mvcc::{
        range::{self, Sink},
        visit::Version,
    },
};
use std::{cmp::Reverse, collections::BinaryHeap, ops::ControlFlow};
use sternpost_proto::{
    etcdserverpb::{self as pb, range_request::SortTarget},
    mvccpb::KeyValue,
};

impl ReadView {
    /// The memory of the keys of [`Self::range`]. If sorting selects the keys, the largest ones count,
    /// because they may be buffered on the way. Stops above `bytes_max`.
    pub fn range_bytes(
        &self,
        request: pb::RangeRequest,
        bytes_max: usize,
    ) -> Result<usize, ReadError> {
        let selected = range::selected_by_sorting(&request);
        let in_key_order = pb::RangeRequest {
            // Sorting by value loads the values.
            keys_only: request.keys_only && request.sort_target() != SortTarget::Value,
            limit: if selected.is_some() { 0 } else { request.limit },
            sort_order: 0,
            sort_target: 0,
            ..request
        };
        let mut sizes = Sizes {
            selected,
            largest: BinaryHeap::new(),
            bytes: 0,
            bytes_max,
        };
        self.source().range_into(&in_key_order, &mut sizes)?;
        Ok(sizes.bytes)
    }
}

/// Adds up the sizes of all keys, or of the `selected` largest ones.
struct Sizes {
    selected: Option<usize>,
    largest: BinaryHeap<Reverse<usize>>,
    bytes: usize,
    bytes_max: usize,
}

impl Sink for Sizes {
    fn push(&mut self, version: Version<'_>) {
        let bytes = size_of::<KeyValue>() + wire::field_len(wire::kv_len(&version));
        self.bytes += bytes;
        if let Some(count) = self.selected {
            self.largest.push(Reverse(bytes));
            if self.largest.len() > count {
                self.bytes -= self.largest.pop().map_or(0, |smallest| smallest.0);
            }
        }
    }

    fn proceed(&mut self, _sorting_bytes: usize) -> ControlFlow<()> {
        if self.bytes > self.bytes_max {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }
}
