//! The multi-version store: the value of each key at every revision that isn't compacted.
//!
//! Readers and the writer use the same functions, which take a
//! [`crate::backend::Read`]. Readers pass a snapshot. While the writer applies an entry, it passes
//! the [`overlay`], which combines the pending changes with the engine's data.

pub(crate) mod compaction;
pub(crate) mod compare;
pub(crate) mod count;
pub(crate) mod current;
mod current_scan;
pub(crate) mod digest;
pub(crate) mod hash;
mod header_cache;
pub(crate) mod history;
mod key_filter;
mod last_events;
#[cfg(test)]
pub(crate) mod metered;
pub(crate) mod overlay;
pub(crate) mod page_counts;
pub(crate) mod prefetched_keys;
pub(crate) mod range;
pub(crate) mod read_ahead;
pub(crate) mod source;
pub(crate) mod versions;
pub(crate) mod visit;
pub(crate) mod write_txn;
pub(crate) mod writer;
