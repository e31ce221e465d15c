//! Assigns page numbers and encodes pages in file order.

use super::node::Node;
use crate::format::{FREELIST, HEADER_BYTES, Meta, PageHeader};

/// etcd's page size on nearly all machines. Readers use the size in the meta page.
pub(super) const PAGE_BYTES: usize = 4096;

/// The page that holds the freelist, which is empty.
const FREELIST_PAGE: u64 = 2;

/// The pages written so far.
pub(super) struct Pages {
    next: u64,
    /// Encoded pages that `take` hasn't returned yet. `None` in the first pass, which only counts
    /// pages.
    out: Option<Vec<u8>>,
}

impl Pages {
    /// Counts pages without encoding them.
    pub(super) fn counted() -> Self {
        Self {
            next: FREELIST_PAGE + 1,
            out: None,
        }
    }

    /// Starts a file with the given page count and root page.
    pub(super) fn written(pages: u64, root: u64) -> Self {
        let mut out = Vec::new();
        // When bbolt later writes to this file, it first overwrites the meta
        // page with the lower transaction ID, which is page 1.
        for (page, transaction) in [(0, 2), (1, 1)] {
            let meta = Meta {
                page_bytes: PAGE_BYTES as u32,
                root,
                freelist: FREELIST_PAGE,
                pages,
                transaction,
            };
            out.extend_from_slice(&meta.encode(page));
            fill(&mut out);
        }
        let head = PageHeader {
            page: FREELIST_PAGE,
            kind: FREELIST,
            count: 0,
            overflow: 0,
        };
        out.extend_from_slice(&head.encode());
        fill(&mut out);
        Self {
            next: FREELIST_PAGE + 1,
            out: Some(out),
        }
    }

    /// Assigns the next page to a node and returns its number.
    pub(super) fn put(&mut self, node: &Node, kind: u16) -> u64 {
        let page = self.next;
        let pages = (HEADER_BYTES + node.bytes()).div_ceil(PAGE_BYTES);
        self.next += pages as u64;
        if let Some(out) = &mut self.out {
            let head = PageHeader {
                page,
                kind,
                count: u16::try_from(node.len()).expect("a node has at most u16::MAX elements"),
                overflow: (pages - 1) as u32,
            };
            out.reserve(pages * PAGE_BYTES);
            out.extend_from_slice(&head.encode());
            node.encode(kind, out);
            fill(out);
        }
        page
    }

    /// Returns the number of pages so far.
    pub(super) fn count(&self) -> u64 {
        self.next
    }

    /// The number of buffered bytes.
    pub(super) fn ready(&self) -> usize {
        self.out.as_ref().map_or(0, Vec::len)
    }

    /// Removes and returns the buffered bytes.
    pub(super) fn take(&mut self) -> Vec<u8> {
        self.out.as_mut().map(std::mem::take).unwrap_or_default()
    }
}

/// Pads the last page with zeros. All earlier ones are complete.
fn fill(out: &mut Vec<u8>) {
    out.resize(out.len().next_multiple_of(PAGE_BYTES), 0);
}
