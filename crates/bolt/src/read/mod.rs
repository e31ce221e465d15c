//! Reads bbolt files from untrusted sources.
//!
//! Every number is validated before use. A node is read in full only if its
//! number of overflow pages matches the size of its elements, so memory use is
//! bounded by the file size. Iteration always terminates: keys must be strictly
//! ascending, which rules out visiting a page twice, and the depth of a tree is
//! limited.

mod cursor;
mod node;
mod pages;
mod reader;

pub use cursor::{Cursor, Row, Value};
pub use node::Bucket;
pub use pages::{ReadAt, declared_bytes};
pub use reader::Reader;

#[cfg(test)]
mod tests;
