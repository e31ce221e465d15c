//! Iterates over the rows of a bucket in key order.

use super::{
    node::{Bucket, Node},
    pages::Pages,
};
use crate::error::Error;

/// The deepest tree that is accepted. Each level has at least twice as many
/// nodes as the one above it, so no real file reaches this depth.
const DEPTH_MAX: usize = 64;

/// A position in a bucket.
pub struct Cursor<'r> {
    pages: &'r Pages,
    /// The nodes from the root down to the current one, each with the index of its next element.
    path: Vec<(Node, usize)>,
    last: Vec<u8>,
}

/// A row of a bucket.
#[derive(Debug, PartialEq, Eq)]
pub struct Row<'c> {
    /// The key, never empty.
    pub key: &'c [u8],
    /// The value.
    pub value: Value<'c>,
}

/// The value of a row.
#[derive(Debug, PartialEq, Eq)]
pub enum Value<'c> {
    /// A plain value.
    Bytes(&'c [u8]),
    /// A nested bucket.
    Bucket(Bucket),
}

impl<'r> Cursor<'r> {
    /// Creates a cursor before the first row.
    pub(super) fn new(pages: &'r Pages, bucket: &Bucket) -> Result<Self, Error> {
        Ok(Self {
            pages,
            path: vec![(Node::root(pages, bucket)?, 0)],
            last: Vec::new(),
        })
    }

    /// Returns the next row; `None` after the last one.
    #[allow(clippy::should_implement_trait, reason = "a row borrows the cursor")]
    pub fn next(&mut self) -> Result<Option<Row<'_>>, Error> {
        if !self.find_leaf()? {
            return Ok(None);
        }
        let (leaf, at) = self.path.last_mut().expect("a leaf was found");
        let element = leaf.element(*at)?;
        *at += 1;
        // `last` is initially empty, and a valid key is never empty, so the first row passes.
        if element.key <= self.last.as_slice() {
            return Err(leaf.damaged("keys are not strictly ascending"));
        }
        self.last.clear();
        self.last.extend_from_slice(element.key);
        let value = if element.is_bucket {
            Value::Bucket(leaf.bucket(element.value)?)
        } else {
            Value::Bytes(element.value)
        };
        Ok(Some(Row {
            key: element.key,
            value,
        }))
    }

    /// Descends to the next unread leaf element. Returns false at the end of the bucket.
    fn find_leaf(&mut self) -> Result<bool, Error> {
        while let Some((node, at)) = self.path.last_mut() {
            if *at == node.len() {
                self.path.pop();
                continue;
            }
            if node.is_leaf {
                return Ok(true);
            }
            let child = node.child(*at);
            *at += 1;
            let child = Node::load(self.pages, child)?;
            // Only the root of an empty bucket has no elements.
            if child.len() == 0 || self.path.len() == DEPTH_MAX {
                return Err(child.damaged("empty node below the root, or tree too deep"));
            }
            self.path.push((child, 0));
        }
        Ok(false)
    }
}
