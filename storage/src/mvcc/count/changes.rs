//! Updates the count table, which holds the number of live keys in each block (a range of
//! consecutive keys), when keys are created or deleted. Also splits and merges blocks.

use super::{
    BLOCK_KEYS_MAX, BLOCK_KEYS_MIN, BLOCK_KEYS_TARGET, Block, BlockPosition, CountTable,
    SortedDeletion, gaps::DELETIONS_PER_SEARCH,
};
use crate::{
    backend::Read,
    error::Fault,
    long_key_cost,
    mvcc::overlay::Overlay,
    schema::{Family, corrupt, meta, varint},
};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Longer keys are not kept for the search for gaps.
const KEY_BYTES_MAX: usize = 64 << 10;

/// The writer's count table, with the blocks that have changed since they were last stored.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    table: CountTable,
    /// The first key of each changed block. The set is sorted, because the blocks are written in
    /// key order.
    changed: BTreeSet<Bytes>,
    /// The first keys that were deleted since the last search for gaps.
    deleted: Vec<Bytes>,
}

impl Counts {
    /// Starts with a stored table.
    pub(crate) fn new(table: CountTable) -> Self {
        Self {
            table,
            ..Self::default()
        }
    }

    /// Declares that the stored table includes no deletion after `revision`. Without this call, every
    /// span may have lost keys.
    pub(crate) fn loaded_at(&mut self, revision: i64) {
        self.table.loaded_at = revision;
    }

    /// The current table.
    pub(crate) fn table(&self) -> &CountTable {
        &self.table
    }

    /// Counts a new key.
    pub(crate) fn created(&mut self, key: &[u8]) {
        self.table.gaps.exclude(key);
        let block = self.touch(key);
        block.0.keys += 1;
        *block.1 += 1;
        self.table.total += 1;
    }

    /// Subtracts a deleted key from its block's count. That count must include the key, because the
    /// key was read from the state that this table describes.
    pub(crate) fn deleted(&mut self, key: &[u8], revision: i64) -> Result<(), Fault> {
        let block = self.touch(key);
        let (Some(keys), Some(run)) = (block.0.keys.checked_sub(1), block.1.checked_sub(1)) else {
            return Err(corrupt(
                Family::Meta,
                &meta::count(key),
                "the block has more keys than its count says",
            ));
        };
        block.0.deleted += 1;
        block.0.last_deletion = revision;
        block.0.keys = keys;
        *block.1 = run;
        self.table.total -= 1;
        if self.deleted.len() < DELETIONS_PER_SEARCH && key.len() <= KEY_BYTES_MAX {
            self.deleted.push(Bytes::copy_from_slice(key));
        }
        Ok(())
    }

    /// Records that the latest deletions were sorted by key.
    pub(crate) fn deleted_in_order(&mut self, deletion: SortedDeletion) {
        self.table.deletions.add(deletion);
    }

    /// Looks for gaps if enough keys were deleted. All changes must have been written to `read`.
    pub(crate) fn search_gaps(&mut self, read: &dyn Read) -> Result<(), Fault> {
        if self.deleted.len() == DELETIONS_PER_SEARCH {
            self.table.gaps.search(read, &mut self.deleted)?;
            self.deleted.clear();
        }
        Ok(())
    }

    fn touch(&mut self, key: &[u8]) -> (&mut Block, &mut u64) {
        let at = self.table.locate(key);
        let first = &self.table.block(at).first;
        if !self.changed.contains(first) {
            self.changed.insert(first.clone());
        }
        let run = self.table.run_mut(at.run);
        (&mut run.blocks[at.block], &mut run.keys)
    }

    /// Splits and merges blocks as needed, and adds all changed blocks to the write batch in
    /// `overlay`. `base` is the stored state, without the pending changes in `overlay`.
    pub(crate) fn store(&mut self, overlay: &mut Overlay, base: &dyn Read) -> Result<(), Fault> {
        if self.changed.is_empty() {
            return Ok(());
        }
        for first in std::mem::take(&mut self.changed) {
            let mut at = self.table.locate(&first);
            if self.table.block(at).first != first {
                // The block was merged into a neighbour.
                continue;
            }
            if self.table.block(at).keys > BLOCK_KEYS_MAX {
                self.split(at, &overlay.over(base))?;
            } else {
                while self.table.block(at).keys < BLOCK_KEYS_MIN
                    && let Some(merged) = self.merge(at, overlay)
                {
                    at = merged;
                }
            }
            self.changed.insert(first);
        }
        for first in std::mem::take(&mut self.changed) {
            let at = self.table.locate(&first);
            let block = self.table.block(at);
            if block.first == first {
                let keys = block.keys;
                overlay.batch().put_with(
                    Family::Meta,
                    |out| {
                        out.push(meta::COUNT);
                        out.extend_from_slice(&first);
                    },
                    |out| varint::put(out, keys),
                );
            }
        }
        Ok(())
    }

    /// Splits a block into blocks near the target size.
    fn split(&mut self, at: BlockPosition, read: &dyn Read) -> Result<(), Fault> {
        let block = self.table.block(at).clone();
        let end = self
            .table
            .next(at)
            .map(|next| self.table.block(next).first.clone());
        let pieces = (block.keys / BLOCK_KEYS_TARGET).max(1);
        let keys_max = block.keys.div_ceil(pieces);
        let mut blocks: Vec<Block> = Vec::with_capacity(pieces as usize);
        let mut scan = read.scan(Family::Cur, &block.first, end.as_deref())?;
        let (mut walked, mut previous) = (0, Vec::new());
        while let Some((key, _)) = scan.item() {
            match blocks.last_mut().filter(|last| last.keys < keys_max) {
                Some(last) => last.keys += 1,
                None => {
                    let first = if blocks.is_empty() {
                        block.first.clone()
                    } else {
                        Bytes::copy_from_slice(boundary(&previous, key))
                    };
                    blocks.push(Block {
                        last_deletion: block.last_deletion,
                        ..Block::new(first, 1)
                    });
                }
            }
            walked += 1;
            if walked % keys_max == 0 {
                key.clone_into(&mut previous);
            }
            scan.advance()?;
        }
        if walked != block.keys {
            let detail = format!("the block contains {} keys, found {walked}", block.keys);
            return Err(corrupt(Family::Meta, &meta::count(&block.first), &detail));
        }
        self.changed
            .extend(blocks.iter().map(|block| block.first.clone()));
        self.table.replace(at, blocks);
        Ok(())
    }

    /// Merges a small block with the previous or the next block, unless the
    /// result would be too large. Returns the position of the merged block.
    fn merge(&mut self, at: BlockPosition, overlay: &mut Overlay) -> Option<BlockPosition> {
        let fits =
            |other: BlockPosition| self.table.block(other).can_merge_with(self.table.block(at));
        let previous = match (at.run, at.block) {
            (0, 0) => None,
            (run, 0) => Some(BlockPosition {
                run: run - 1,
                block: self.table.runs[run - 1].blocks.len() - 1,
            }),
            (run, block) => Some(BlockPosition {
                run,
                block: block - 1,
            }),
        };
        let (kept, gone) = match (
            previous.filter(|&at| fits(at)),
            self.table.next(at).filter(|&at| fits(at)),
        ) {
            (Some(previous), _) => (previous, at),
            (None, Some(next)) => (at, next),
            (None, None) => return None,
        };
        // The first of the two blocks is kept, so its position doesn't change.
        let removed = self.table.remove(gone);
        let run = self.table.run_mut(kept.run);
        run.keys += removed.keys;
        let block = &mut run.blocks[kept.block];
        block.keys += removed.keys;
        block.deleted += removed.deleted;
        block.last_deletion = block.last_deletion.max(removed.last_deletion);
        self.changed.remove(&removed.first);
        self.changed.insert(block.first.clone());
        overlay
            .batch()
            .delete(Family::Meta, &meta::count(&removed.first));
        Some(kept)
    }
}

/// Where a block begins whose first key is `key`. A long key is shortened, because the boundary
/// outlives it.
fn boundary<'k>(previous: &[u8], key: &'k [u8]) -> &'k [u8] {
    if long_key_cost(key.len()) == 0 {
        return key;
    }
    let shared = previous.iter().zip(key).take_while(|(a, b)| a == b).count();
    &key[..=shared]
}
