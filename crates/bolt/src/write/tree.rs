//! The B+tree of one bucket, built bottom-up.

use super::{
    node::Node,
    pages::{PAGE_BYTES, Pages},
};
use crate::{
    error::Error,
    format::{BRANCH, ELEMENT_BYTES, HEADER_BYTES, KEY_BYTES_MAX, LEAF, VALUE_BYTES_MAX},
};

/// Size limit of a leaf, exceeded only by very long rows. A leaf spans several
/// pages, so that little space is wasted on padding. When bbolt later writes to
/// the file, it splits the leaves that it changes.
const LEAF_BYTES: usize = 16 * PAGE_BYTES;
/// Size limit of a branch.
const BRANCH_BYTES: usize = PAGE_BYTES;
/// A branch has at least this many elements, and so has each leaf except the last. bbolt panics if
/// it has to rebalance the only child of a branch.
const ELEMENTS_MIN: usize = 2;
// The page header stores the number of elements in two bytes.
const _: () = assert!(LEAF_BYTES / ELEMENT_BYTES <= u16::MAX as usize);

/// The unfinished (open) nodes, one per level, starting with the leaf.
#[derive(Default)]
pub(super) struct Tree {
    open: Vec<Node>,
    last: Vec<u8>,
}

impl Tree {
    /// Adds a row.
    pub(super) fn put(
        &mut self,
        pages: &mut Pages,
        mark: u32,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), Error> {
        if key.is_empty() || key.len() > KEY_BYTES_MAX || value.len() > VALUE_BYTES_MAX {
            return Err(Error::Length);
        }
        // `last` starts out empty and valid keys never are, so the first row always passes.
        if key <= self.last.as_slice() {
            return Err(Error::Order);
        }
        self.last.clear();
        self.last.extend_from_slice(key);
        self.add(pages, 0, u64::from(mark), key, value);
        Ok(())
    }

    fn add(&mut self, pages: &mut Pages, level: usize, number: u64, key: &[u8], value: &[u8]) {
        if level == self.open.len() {
            self.open.push(Node::default());
        }
        let node = &self.open[level];
        let bytes = HEADER_BYTES + node.bytes() + ELEMENT_BYTES + key.len() + value.len();
        if level == 0 {
            if bytes > LEAF_BYTES && node.len() >= ELEMENTS_MIN {
                self.close(pages, level);
            }
        } else if bytes > BRANCH_BYTES && node.len() > ELEMENTS_MIN {
            // The new child may be the last of its level, so the next branch also gets a sibling.
            let next = self.open[level].split_off_last();
            self.close(pages, level);
            self.open[level] = next;
        }
        self.open[level].push(number, key, value);
    }

    /// Writes the open node of a level and adds it to the level above.
    fn close(&mut self, pages: &mut Pages, level: usize) {
        let mut node = std::mem::take(&mut self.open[level]);
        let page = pages.put(&node, kind(level));
        self.add(pages, level + 1, page, node.first_key(), &[]);
        node.clear();
        self.open[level] = node;
    }

    /// Writes all open nodes and returns the root page.
    pub(super) fn finish(mut self, pages: &mut Pages) -> u64 {
        let mut level = 0;
        while level + 1 < self.open.len() {
            self.close(pages, level);
            level += 1;
        }
        let root = self.open.pop().unwrap_or_default();
        pages.put(&root, kind(level))
    }
}

fn kind(level: usize) -> u16 {
    match level {
        0 => LEAF,
        _ => BRANCH,
    }
}
