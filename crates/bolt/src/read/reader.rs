//! Opens a file and finds its buckets.

use super::{
    cursor::{Cursor, Value},
    node::Bucket,
    pages::{Pages, ReadAt},
};
use crate::error::Error;

/// An open bbolt file.
pub struct Reader {
    pages: Pages,
    top: Bucket,
}

impl Reader {
    /// Opens `source`, which is `bytes` long.
    pub fn open(source: impl ReadAt + Send + Sync + 'static, bytes: u64) -> Result<Self, Error> {
        let (pages, root) = Pages::find(source, bytes)?;
        let top = Bucket::on(root);
        Ok(Self { pages, top })
    }

    /// The length of the database in bytes. The file may be longer.
    pub fn bytes(&self) -> u64 {
        self.pages.count * self.pages.page_bytes as u64
    }

    /// Iterates over the top-level buckets.
    pub fn buckets(&self) -> Result<Cursor<'_>, Error> {
        self.rows(&self.top)
    }

    /// Finds a top-level bucket by name.
    pub fn bucket(&self, name: &[u8]) -> Result<Option<Bucket>, Error> {
        let mut buckets = self.buckets()?;
        while let Some(row) = buckets.next()? {
            if let Value::Bucket(bucket) = row.value
                && row.key == name
            {
                return Ok(Some(bucket));
            }
        }
        Ok(None)
    }

    /// Iterates over the rows of a bucket.
    pub fn rows(&self, bucket: &Bucket) -> Result<Cursor<'_>, Error> {
        Cursor::new(&self.pages, bucket)
    }
}
