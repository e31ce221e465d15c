//! Writes a bbolt file from sorted rows, page by page in file order.
//!
//! The tree of each bucket is built bottom-up: a full node gets the next free
//! page, and its first key is added to the level above. Only one unfinished
//! node per level is therefore in memory, regardless of the file size. The meta
//! pages at the start contain the number of pages and the root page, which are
//! known only at the end. Therefore the caller passes the same rows twice.

mod node;
mod pages;
mod tree;

use crate::{
    error::Error,
    format::{BUCKET_BYTES, IS_BUCKET},
};
use pages::{PAGE_BYTES, Pages};
use tree::Tree;

/// The result of the first pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    pages: u64,
    root: u64,
}

impl Layout {
    /// The length of the file in bytes.
    pub fn bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }
}

/// Writes a bbolt file.
pub struct Writer {
    pages: Pages,
    /// The root bucket, whose rows are the other buckets.
    top: Tree,
    bucket: Option<(Vec<u8>, Tree)>,
    /// The result of the first pass; set only during the second pass.
    layout: Option<Layout>,
}

impl Writer {
    /// Starts the first pass, which produces no bytes.
    pub fn measuring() -> Self {
        Self::over(Pages::counted(), None)
    }

    /// Starts the second pass.
    pub fn writing(layout: Layout) -> Self {
        Self::over(Pages::written(layout.pages, layout.root), Some(layout))
    }

    fn over(pages: Pages, layout: Option<Layout>) -> Self {
        Self {
            pages,
            top: Tree::default(),
            bucket: None,
            layout,
        }
    }

    /// Starts a bucket and completes the previous one. Names must be strictly ascending.
    pub fn bucket(&mut self, name: &[u8]) -> Result<(), Error> {
        self.end_bucket()?;
        self.bucket = Some((name.to_vec(), Tree::default()));
        Ok(())
    }

    /// Adds a row to the current bucket. Keys must be strictly ascending.
    ///
    /// # Panics
    /// If no bucket has been started.
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let (_, tree) = self.bucket.as_mut().expect("a row belongs to a bucket");
        tree.put(&mut self.pages, 0, key, value)
    }

    fn end_bucket(&mut self) -> Result<(), Error> {
        let Some((name, tree)) = self.bucket.take() else {
            return Ok(());
        };
        let mut value = [0; BUCKET_BYTES];
        value[..8].copy_from_slice(&tree.finish(&mut self.pages).to_le_bytes());
        self.top.put(&mut self.pages, IS_BUCKET, &name, &value)
    }

    /// Completes the file. Fails if the rows of the second pass differ from those of the first.
    pub fn finish(&mut self) -> Result<Layout, Error> {
        self.end_bucket()?;
        let root = std::mem::take(&mut self.top).finish(&mut self.pages);
        let found = Layout {
            pages: self.pages.count(),
            root,
        };
        match self.layout {
            Some(layout) if layout != found => Err(Error::PassMismatch),
            _ => Ok(found),
        }
    }

    /// The number of bytes that [`Self::take`] would return.
    pub fn ready(&self) -> usize {
        self.pages.ready()
    }

    /// Removes and returns the bytes produced since the last call, always whole pages.
    pub fn take(&mut self) -> Vec<u8> {
        self.pages.take()
    }
}

#[cfg(test)]
mod tests;
