//! A single B+tree node, as stored in the file.

use super::pages::Pages;
use crate::{
    error::Error,
    format::{
        BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, IS_BUCKET, LEAF, PageHeader, u32_at,
        u64_at,
    },
};

/// A bucket, identified by its root node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bucket(Root);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Root {
    Page(u64),
    /// An inline bucket: the page that contains it, and the bytes of its leaf.
    Inline(u64, Vec<u8>),
}

impl Bucket {
    /// The bucket whose root node is on `page`.
    pub(super) fn on(page: u64) -> Self {
        Self(Root::Page(page))
    }
}

/// A leaf or branch node, with its overflow pages.
pub(super) struct Node {
    page: u64,
    bytes: Vec<u8>,
    count: usize,
    pub is_leaf: bool,
}

/// An element of a leaf.
pub(super) struct Element<'n> {
    pub key: &'n [u8],
    pub value: &'n [u8],
    pub is_bucket: bool,
}

impl Node {
    /// Reads the root node of a bucket.
    pub(super) fn root(pages: &Pages, bucket: &Bucket) -> Result<Self, Error> {
        match &bucket.0 {
            Root::Page(page) => Self::load(pages, *page),
            Root::Inline(page, bytes) => Self::inline(*page, bytes.clone()),
        }
    }

    /// Reads the node that starts on `page`.
    pub(super) fn load(file: &Pages, page: u64) -> Result<Self, Error> {
        let damaged = |detail| Err(Error::damaged(page, detail));
        if page < 2 || page >= file.count {
            return damaged("page number out of range");
        }
        let mut bytes = vec![0; file.page_bytes];
        let offset = page * file.page_bytes as u64;
        file.source.read_at(offset, &mut bytes)?;
        let head = PageHeader::decode(&bytes).expect("a page is longer than its head");
        if head.page != page {
            return damaged("wrong page number in the header");
        }
        let pages = u64::from(head.overflow) + 1;
        if file.count - page < pages {
            return damaged("overflow pages beyond the end of the file");
        }
        let length = pages * file.page_bytes as u64;
        let read_to = |bytes: &mut Vec<u8>, end: u64| -> Result<(), Error> {
            let (from, end) = (bytes.len(), end as usize);
            if end > from {
                bytes.resize(end, 0);
                file.source
                    .read_at(offset + from as u64, &mut bytes[from..])?;
            }
            Ok(())
        };
        let elements = (HEADER_BYTES + usize::from(head.count) * ELEMENT_BYTES) as u64;
        if elements > length {
            return damaged("too many elements for the page");
        }
        // The element headers take at most 1 MiB. The rest of the node is read
        // only if the key and value lengths in those headers match its page
        // count.
        read_to(&mut bytes, elements)?;
        let node = Self::new(page, head, bytes)?;
        let needed = elements + node.data_bytes();
        let needed_pages = needed.div_ceil(file.page_bytes as u64);
        // Old versions of bbolt allocate an extra page if the last one is exactly full.
        if !(needed_pages..=needed_pages + 1).contains(&pages) {
            return damaged("number of overflow pages does not match the elements");
        }
        let Self { mut bytes, .. } = node;
        read_to(&mut bytes, length)?;
        Self::new(page, head, bytes)
    }

    /// Decodes the leaf of an inline bucket.
    fn inline(page: u64, bytes: Vec<u8>) -> Result<Self, Error> {
        let damaged = |detail| Err(Error::damaged(page, detail));
        let Some(head) = PageHeader::decode(&bytes) else {
            return damaged("truncated inline bucket");
        };
        let elements = HEADER_BYTES + usize::from(head.count) * ELEMENT_BYTES;
        if head.kind != LEAF || elements > bytes.len() {
            return damaged("inline bucket without a leaf");
        }
        Self::new(page, head, bytes)
    }

    fn new(page: u64, head: PageHeader, bytes: Vec<u8>) -> Result<Self, Error> {
        let is_leaf = match head.kind {
            LEAF => true,
            BRANCH => false,
            _ => return Err(Error::damaged(page, "neither a leaf nor a branch")),
        };
        Ok(Self {
            page,
            bytes,
            count: usize::from(head.count),
            is_leaf,
        })
    }

    /// Returns the number of elements.
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Creates an error about this node.
    pub(super) fn damaged(&self, detail: &'static str) -> Error {
        Error::damaged(self.page, detail)
    }

    fn number(&self, element: usize, at: usize) -> u32 {
        let place = HEADER_BYTES + element * ELEMENT_BYTES + at;
        u32_at(&self.bytes, place).expect("all elements have been read")
    }

    /// The total length of all keys and values.
    fn data_bytes(&self) -> u64 {
        let bytes = |element| {
            if self.is_leaf {
                u64::from(self.number(element, 8)) + u64::from(self.number(element, 12))
            } else {
                u64::from(self.number(element, 4))
            }
        };
        (0..self.count).map(bytes).sum()
    }

    /// Returns the child page of a branch element.
    pub(super) fn child(&self, element: usize) -> u64 {
        let place = HEADER_BYTES + element * ELEMENT_BYTES + 8;
        u64_at(&self.bytes, place).expect("all elements have been read")
    }

    /// Returns an element of a leaf.
    pub(super) fn element(&self, element: usize) -> Result<Element<'_>, Error> {
        let mark = self.number(element, 0);
        if mark > IS_BUCKET {
            return Err(self.damaged("unknown element flags"));
        }
        let from = HEADER_BYTES + element * ELEMENT_BYTES + self.number(element, 4) as usize;
        let (key_bytes, value_bytes) = (self.number(element, 8), self.number(element, 12));
        let split = || {
            let (key, rest) = self
                .bytes
                .get(from..)?
                .split_at_checked(key_bytes as usize)?;
            Some((key, rest.get(..value_bytes as usize)?))
        };
        let (key, value) = split().ok_or_else(|| self.damaged("key or value outside the node"))?;
        Ok(Element {
            key,
            value,
            is_bucket: mark == IS_BUCKET,
        })
    }

    /// Decodes the value of a bucket element.
    pub(super) fn bucket(&self, value: &[u8]) -> Result<Bucket, Error> {
        let root = u64_at(value, 0).filter(|_| value.len() >= BUCKET_BYTES);
        match root {
            Some(0) => Ok(Bucket(Root::Inline(
                self.page,
                value[BUCKET_BYTES..].to_vec(),
            ))),
            Some(page) => Ok(Bucket(Root::Page(page))),
            None => Err(self.damaged("truncated bucket value")),
        }
    }
}
