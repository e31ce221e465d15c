//! Reads and writes bbolt files: the B+tree format of etcd's database and snapshots.
//!
//! [`Writer`] produces a file as a stream, without a temporary file. It needs
//! the sorted rows twice: the first pass computes the length of the file and
//! its root page, and the second pass produces the bytes.
//!
//! [`Reader`] reads files from untrusted sources. A damaged file causes an
//! error, never a panic, an endless loop, or an allocation out of proportion to
//! the file size.
//!
//! Keys and values are opaque to this crate.

mod error;
mod format;
mod read;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod write;

pub use error::Error;
pub use read::{Bucket, Cursor, ReadAt, Reader, Row, Value, declared_bytes};
pub use write::{Layout, Writer};
