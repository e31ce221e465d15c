//! Measures the current keys with a prefix, and follows their changes.

use crate::{
    ReadView,
    backend::{Read, prefix_end},
    error::{Fault, ReadError, Rejection},
    ids::Revision,
    mvcc::{current, history, visit::Values, writer::Writer},
    schema::{meta, rows::LogChange},
    span::KeySpan,
};
use bytes::Bytes;
use prost::Message as _;
use std::{ops::ControlFlow, sync::Arc};
use sternpost_proto::sternpostpb::PrefixSize;

/// A change of one key, by the length of its value. `None` if the key doesn't exist.
#[derive(Clone, Copy)]
pub(crate) struct KeyChange<'a> {
    pub key: &'a [u8],
    pub before: Option<usize>,
    pub after: Option<usize>,
}

impl KeyChange<'_> {
    /// By how much the number of keys grows.
    pub(crate) fn keys(self) -> i64 {
        i64::from(self.after.is_some()) - i64::from(self.before.is_some())
    }

    /// By how much the length of the keys and values grows.
    pub(crate) fn bytes(self) -> i64 {
        let bytes = |value: Option<usize>| value.map_or(0, |it| (self.key.len() + it) as i64);
        bytes(self.after) - bytes(self.before)
    }

    /// Updates `size` if the key has its prefix, and returns whether it has.
    fn add_to(self, size: &mut PrefixSize) -> bool {
        let counts = self.key.starts_with(&size.prefix);
        if counts {
            size.keys = size.keys.saturating_add_signed(self.keys());
            size.bytes = size.bytes.saturating_add_signed(self.bytes());
        }
        counts
    }
}

impl ReadView {
    /// Measures a prefix, by reading all its values.
    pub fn prefix_size(&self, prefix: &Bytes) -> Result<PrefixSize, Fault> {
        measure(self.snapshot(), prefix)
    }

    /// Brings sizes from `revision` up to this view.
    pub fn update_sizes(&self, sizes: &mut [PrefixSize], revision: i64) -> Result<(), ReadError> {
        let known = (self.compact_revision(), self.revision());
        update(self.snapshot(), known, sizes, revision)
    }
}

/// See [`ReadView::prefix_size`].
pub(crate) fn measure(read: &dyn Read, prefix: &Bytes) -> Result<PrefixSize, Fault> {
    let mut size = PrefixSize {
        prefix: Bytes::copy_from_slice(prefix),
        ..PrefixSize::default()
    };
    let end = prefix_end(prefix);
    let span = KeySpan::Range {
        from: prefix,
        until: end.as_deref(),
    };
    current::walk(read, None, span, Values::Load, &mut |version| {
        size.keys += 1;
        size.bytes += (version.key.len() + version.value.len()) as u64;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(size)
}

/// Adds the changes after `revision`. `read` has the history from `compacted` to `newest`.
pub(crate) fn update(
    read: &dyn Read,
    (compacted, newest): (i64, i64),
    sizes: &mut [PrefixSize],
    revision: i64,
) -> Result<(), ReadError> {
    if revision < compacted {
        return Err(Rejection::Compacted.into());
    }
    if revision > newest {
        return Err(Rejection::FutureRevision.into());
    }
    let from = Revision::new(revision + 1, 0);
    Ok(history::walk(read, from, newest, &mut |_, row| {
        let after = match row.change {
            _ if !sizes.iter().any(|it| row.key.starts_with(&it.prefix)) => {
                return Ok(ControlFlow::Continue(()));
            }
            LogChange::Bump => return Ok(ControlFlow::Continue(())),
            LogChange::Put { value, .. } => Some(value.len()),
            LogChange::Delete => None,
        };
        let previous = row.previous.map(|it| history::version_at(read, it));
        let change = KeyChange {
            key: row.key,
            before: previous.transpose()?.map(|it| it.value.len()),
            after,
        };
        for size in sizes.iter_mut() {
            change.add_to(size);
        }
        Ok(ControlFlow::Continue(()))
    })?)
}

/// The length of a key's current value.
pub(crate) fn value_bytes(read: &dyn Read, key: &[u8]) -> Result<Option<usize>, Fault> {
    current::get(read, key, Values::Load, |version| version.value.len())
}

/// Updates the stored sizes, before a key gets a value of this length or is deleted.
pub(crate) fn count(writer: &mut Writer, key: &[u8], after: Option<usize>) -> Result<(), Fault> {
    if !writer.cluster.limits.counts(key) {
        return Ok(());
    }
    let before = value_bytes(&writer.pending(), key)?;
    for size in Arc::make_mut(&mut writer.cluster.limits.sizes) {
        if before != after && (KeyChange { key, before, after }).add_to(size) {
            let row = meta::prefix_size(&size.prefix);
            writer.overlay.put_meta(&row, &size.encode_to_vec());
        }
    }
    Ok(())
}
