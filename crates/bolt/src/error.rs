//! Errors from reading and writing bbolt files.

use std::io;
use thiserror::Error;

/// An error from [`crate::Reader`] or [`crate::Writer`].
#[derive(Debug, Error)]
pub enum Error {
    /// Reading the file failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is not a bbolt file, or it is truncated.
    #[error("{0}")]
    NotBbolt(String),
    /// A page violates the bbolt format.
    #[error("page {page} is damaged: {detail}")]
    Damaged {
        /// The page number.
        page: u64,
        /// The violated rule.
        detail: &'static str,
    },
    /// A bucket name or key passed to the writer is not greater than the previous one.
    #[error("keys must be strictly ascending")]
    Order,
    /// A key or value passed to the writer has a length that bbolt rejects.
    #[error("a key must have 1 to 32768 bytes, a value at most 2147483646")]
    Length,
    /// The writer received different rows in its second pass than in its first.
    #[error("the rows of the second pass differ from those of the first")]
    PassMismatch,
}

impl Error {
    /// A damaged page.
    pub(crate) fn damaged(page: u64, detail: &'static str) -> Self {
        Self::Damaged { page, detail }
    }
}
