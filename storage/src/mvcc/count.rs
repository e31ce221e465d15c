//! Exact counts of live keys, without reading the keys.
//!
//! The key space is divided into blocks of a few hundred keys.
//! The count table holds the number of live keys in each block. To count a range,
//! the table adds up the blocks that the range fully covers, and scans only the blocks at the two
//! ends of the range. Counting 100,000 keys thus reads a few hundred rows.
//!
//! A block's count changes only when a key is created or deleted. Read views share the table with
//! the writer, which copies a part of the table before changing it. The blocks are stored with the
//! data, so the table is never rebuilt.
//!
//! Scans skip empty blocks and gaps, because RocksDB can be slow to iterate over deleted keys. Reads
//! at an old revision search for deleted keys only if a block has lost a key since then.
//!
//! The boundaries of the blocks depend on how entries were batched. They may
//! differ between members, so no hash or digest covers them.

mod changes;
mod deletions;
mod gaps;
mod walk;

pub(crate) use changes::Counts;
pub(crate) use deletions::SortedDeletion;

use crate::span::KeySpan;
use crate::{
    backend::{Read, prefix_end},
    error::Fault,
    schema::{Family, corrupt, meta, varint},
};
use bytes::Bytes;
use deletions::LargeDeletions;
use gaps::Gaps;
use std::sync::Arc;
use walk::Walk;

/// A block with more keys than this is split.
const BLOCK_KEYS_MAX: u64 = 512;
/// The target number of keys per block after a split, and the maximum after a merge.
const BLOCK_KEYS_TARGET: u64 = 256;
/// A block with fewer keys than this is merged with a neighbour, unless the result would be too
/// large.
const BLOCK_KEYS_MIN: u64 = 64;
/// Two blocks are not merged if the result would have live keys and more than this many deleted
/// keys. A scan takes about a millisecond to skip this many.
const BLOCK_DELETED_MAX: u64 = 2048;
/// The maximum number of blocks in a run, which is a group of consecutive
/// blocks. Counting first adds up the totals of whole runs. Changing a block copies only its run.
const RUN_BLOCKS_MAX: usize = 64;
/// Before a scan starts, at most this many blocks are searched for an empty one or a deletion. The
/// limit keeps this search from slowing down range requests that return few keys.
const LOOKAHEAD_BLOCKS_MAX: usize = 256;

/// The table of all blocks, immutable once published.
#[derive(Clone, Debug)]
pub(crate) struct CountTable {
    /// Never empty. The first block of the first run starts at the empty key.
    runs: Arc<Vec<Arc<Run>>>,
    total: u64,
    gaps: Gaps,
    deletions: LargeDeletions,
    /// The blocks know the deletions after this revision. They aren't stored.
    loaded_at: i64,
}

#[derive(Clone, Debug)]
struct Run {
    keys: u64,
    /// Never empty.
    blocks: Vec<Block>,
}

#[derive(Clone, Debug)]
struct Block {
    /// The first key. The block ends where the next one starts.
    first: Bytes,
    keys: u64,
    /// The number of keys deleted since the table was loaded. Scans must skip them until RocksDB has
    /// compacted them. A wrong value can slow down a read, but never causes a wrong count.
    deleted: u64,
    /// No key was deleted after this revision and after `loaded_at`.
    last_deletion: i64,
}

impl Block {
    fn new(first: Bytes, keys: u64) -> Self {
        Self {
            first,
            keys,
            deleted: 0,
            last_deletion: 0,
        }
    }

    /// Whether the block may be merged with its neighbour `other`. A block without live keys but
    /// with many deleted ones stays separate, so that scans can skip it.
    fn can_merge_with(&self, other: &Self) -> bool {
        let deleted = self.deleted + other.deleted;
        let keys = self.keys + other.keys;
        keys == 0 || (keys <= BLOCK_KEYS_TARGET && deleted <= BLOCK_DELETED_MAX)
    }
}

/// The position of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BlockPosition {
    run: usize,
    block: usize,
}

impl Run {
    fn new(blocks: Vec<Block>) -> Self {
        Self {
            keys: blocks.iter().map(|block| block.keys).sum(),
            blocks,
        }
    }
}

impl Default for CountTable {
    fn default() -> Self {
        Self::of(vec![Block::new(Bytes::new(), 0)])
    }
}

impl CountTable {
    fn of(blocks: Vec<Block>) -> Self {
        let mut runs = Vec::new();
        let mut rest = blocks.into_iter().peekable();
        while rest.peek().is_some() {
            runs.push(Arc::new(Run::new(
                rest.by_ref().take(RUN_BLOCKS_MAX / 2).collect(),
            )));
        }
        let total = runs.iter().map(|run| run.keys).sum();
        Self {
            runs: Arc::new(runs),
            total,
            gaps: Gaps::default(),
            deletions: LargeDeletions::default(),
            loaded_at: i64::MAX,
        }
    }

    /// Loads the stored blocks.
    pub(crate) fn load(read: &dyn Read) -> Result<Self, Fault> {
        let prefix = [meta::COUNT];
        let mut scan = read.scan(Family::Meta, &prefix, prefix_end(&prefix).as_deref())?;
        let mut blocks = Vec::new();
        while let Some((key, value)) = scan.item() {
            let mut rest = value;
            match (varint::take(&mut rest), rest.is_empty()) {
                (Some(keys), true) if keys <= u64::from(u32::MAX) => {
                    blocks.push(Block::new(Bytes::copy_from_slice(&key[1..]), keys));
                }
                _ => return Err(corrupt(Family::Meta, key, "invalid count block")),
            }
            scan.advance()?;
        }
        match blocks.first() {
            None => Ok(Self::default()),
            Some(block) if block.first.is_empty() => Ok(Self::of(blocks)),
            Some(_) => Err(corrupt(
                Family::Meta,
                &prefix,
                "the first count block is missing",
            )),
        }
    }

    /// The number of live keys in the store.
    pub(crate) fn total(&self) -> u64 {
        self.total
    }

    /// Some of the large deletions after `revision`, in order.
    pub(crate) fn deletions_after(&self, revision: i64) -> &[SortedDeletion] {
        self.deletions.after(revision)
    }

    /// Counts the live keys in a span. The table must describe the same state as `read`.
    pub(crate) fn count(&self, read: &dyn Read, span: KeySpan<'_>) -> Result<u64, Fault> {
        let (from, until) = match span {
            KeySpan::One(key) => return Ok(u64::from(read.get(Family::Cur, key, &mut |_| {})?)),
            _ if span.is_empty() => return Ok(0),
            KeySpan::Range { from, until } => (from, until),
        };
        let low = self.locate(from);
        let high = until.map(|until| self.locate(until));
        if high == Some(low) {
            return self.count_in_block(read, low, from, until);
        }
        let mut count = self.count_in_block(read, low, from, None)?;
        match high {
            Some(high) => {
                count += self.between(low, high);
                count += self.count_in_block(read, high, b"", until)?;
            }
            None => count += self.after(low),
        }
        Ok(count)
    }

    /// Returns an upper bound for the number of live keys in a span, without reading the store. The
    /// bound is the total of all blocks that overlap the span.
    pub(crate) fn count_at_most(&self, span: KeySpan<'_>) -> u64 {
        let (from, until) = match span {
            KeySpan::One(_) => return 1,
            _ if span.is_empty() => return 0,
            KeySpan::Range { from, until } => (from, until),
        };
        let low = self.locate(from);
        let beyond = match until.map(|until| self.locate(until)) {
            Some(high) if high == low => 0,
            Some(high) => self.between(low, high) + self.block(high).keys,
            None => self.after(low),
        };
        self.block(low).keys + beyond
    }

    /// Returns false only if no key in `[from, until)` was deleted after `revision`.
    pub(crate) fn may_have_lost_keys(
        &self,
        from: &[u8],
        until: Option<&[u8]>,
        revision: i64,
    ) -> bool {
        let end = until.and_then(|until| self.next(self.locate(until)));
        let mut blocks = std::iter::successors(Some(self.locate(from)), |&at| self.next(at))
            .take_while(|&at| Some(at) != end)
            .enumerate();
        revision < self.loaded_at
            || blocks.any(|(searched, at)| {
                searched == LOOKAHEAD_BLOCKS_MAX || self.block(at).last_deletion > revision
            })
    }

    /// Returns the first key of the block after the one that contains `key`.
    pub(crate) fn boundary_after(&self, key: &[u8]) -> Option<&[u8]> {
        let next = self.next(self.locate(key))?;
        Some(&self.block(next).first)
    }

    /// Returns the next part of `[from, until)` that may contain keys. The part ends at the next
    /// empty block or gap.
    pub(crate) fn next_nonempty<'a>(
        &'a self,
        mut from: &'a [u8],
        until: Option<&'a [u8]>,
    ) -> Option<(&'a [u8], Option<&'a [u8]>)> {
        loop {
            let (begin, end) = self.next_nonempty_blocks(from, until)?;
            match self.gaps.first_in(begin, end) {
                None => return Some((begin, end)),
                Some(gap) if gap.from > begin => return Some((begin, Some(&gap.from))),
                Some(gap) => from = &gap.until,
            }
        }
    }

    fn next_nonempty_blocks<'a>(
        &'a self,
        from: &'a [u8],
        until: Option<&'a [u8]>,
    ) -> Option<(&'a [u8], Option<&'a [u8]>)> {
        let is_beyond = |key: &[u8]| until.is_some_and(|until| until <= key);
        let (mut at, mut begin) = (self.locate(from), from);
        while self.block(at).keys == 0 {
            at = self.next(at)?;
            begin = &self.block(at).first;
        }
        if is_beyond(begin) {
            return None;
        }
        for searched in 1.. {
            let Some(next) = self.next(at) else { break };
            let block = self.block(next);
            if is_beyond(&block.first) {
                break;
            }
            if block.keys == 0 || searched == LOOKAHEAD_BLOCKS_MAX {
                return Some((begin, Some(&block.first)));
            }
            at = next;
        }
        Some((begin, until))
    }

    /// Counts the keys of one block that are in `[from, until)`.
    ///
    /// Two scans alternate, one over the keys inside the range and one over
    /// those outside it, until either finishes. The count is therefore cheap if
    /// the range covers almost all or almost none of the block. The scan that
    /// has read fewer bytes goes next, so that counting small rows doesn't
    /// require reading large neighbouring ones.
    fn count_in_block(
        &self,
        read: &dyn Read,
        at: BlockPosition,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> Result<u64, Fault> {
        let block = self.block(at);
        let first = block.first.as_ref();
        let end = self.next(at).map(|next| self.block(next).first.as_ref());
        let from = from.max(first);
        let until = until.filter(|&until| end.is_none_or(|end| until < end));
        if until.is_some_and(|until| until <= from) {
            return Ok(0);
        }
        if block.keys == 0 || (from == first && until.is_none()) {
            return Ok(block.keys);
        }
        let mut inside = Walk::new(read, &self.gaps, [Some((from, until.or(end))), None]);
        let above = until.map(|until| (until, end));
        let mut outside =
            Walk::new(read, &self.gaps, [Some((first, Some(from))), above]).with_opening_cost();
        loop {
            if inside.cost() <= outside.cost() {
                if !inside.step()? {
                    return Ok(inside.walked());
                }
            } else if !outside.step()? {
                return block.keys.checked_sub(outside.walked()).ok_or_else(|| {
                    corrupt(
                        Family::Meta,
                        &meta::count(first),
                        "the block has more keys than its count says",
                    )
                });
            }
        }
    }

    /// The number of keys in the blocks between `low` and `high`, both exclusive.
    fn between(&self, low: BlockPosition, high: BlockPosition) -> u64 {
        if low.run == high.run {
            return sum(&self.runs[low.run].blocks[low.block + 1..high.block]);
        }
        let runs: u64 = self.runs[low.run + 1..high.run]
            .iter()
            .map(|run| run.keys)
            .sum();
        sum(&self.runs[low.run].blocks[low.block + 1..])
            + runs
            + sum(&self.runs[high.run].blocks[..high.block])
    }

    /// The number of keys in all blocks after `low`.
    fn after(&self, low: BlockPosition) -> u64 {
        let runs: u64 = self.runs[low.run + 1..].iter().map(|run| run.keys).sum();
        sum(&self.runs[low.run].blocks[low.block + 1..]) + runs
    }

    /// Returns the position of the block that contains `key`.
    fn locate(&self, key: &[u8]) -> BlockPosition {
        let run = self
            .runs
            .partition_point(|run| run.blocks[0].first.as_ref() <= key)
            .saturating_sub(1);
        let block = self.runs[run]
            .blocks
            .partition_point(|block| block.first.as_ref() <= key)
            .saturating_sub(1);
        BlockPosition { run, block }
    }

    fn block(&self, at: BlockPosition) -> &Block {
        &self.runs[at.run].blocks[at.block]
    }

    fn next(&self, at: BlockPosition) -> Option<BlockPosition> {
        if at.block + 1 < self.runs[at.run].blocks.len() {
            return Some(BlockPosition {
                run: at.run,
                block: at.block + 1,
            });
        }
        (at.run + 1 < self.runs.len()).then_some(BlockPosition {
            run: at.run + 1,
            block: 0,
        })
    }

    fn run_mut(&mut self, run: usize) -> &mut Run {
        Arc::make_mut(&mut Arc::make_mut(&mut self.runs)[run])
    }

    /// Replaces the block at `at` with `blocks`, which must have the same number of keys in total.
    fn replace(&mut self, at: BlockPosition, blocks: Vec<Block>) {
        let run = self.run_mut(at.run);
        run.blocks.splice(at.block..=at.block, blocks);
        if run.blocks.len() > RUN_BLOCKS_MAX {
            let upper = Run::new(run.blocks.split_off(run.blocks.len() / 2));
            run.keys -= upper.keys;
            Arc::make_mut(&mut self.runs).insert(at.run + 1, Arc::new(upper));
        }
    }

    /// Removes the block at `at`. The caller must add its keys to another block.
    fn remove(&mut self, at: BlockPosition) -> Block {
        let run = self.run_mut(at.run);
        let block = run.blocks.remove(at.block);
        run.keys -= block.keys;
        if run.blocks.is_empty() {
            Arc::make_mut(&mut self.runs).remove(at.run);
        }
        block
    }
}

fn sum(blocks: &[Block]) -> u64 {
    blocks.iter().map(|block| block.keys).sum()
}

#[cfg(test)]
mod tests;
