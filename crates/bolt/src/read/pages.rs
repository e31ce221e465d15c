//! Locates the pages of a file.

use crate::{
    error::Error,
    format::{META_BYTES, Meta},
};
use std::{fs::File, io, os::unix::fs::FileExt as _};

/// The page sizes that are accepted.
const PAGE_BYTES_MIN: u32 = 1 << 10;
const PAGE_BYTES_MAX: u32 = 1 << 25;

/// Random access to the bytes of a file.
pub trait ReadAt {
    /// Fills `into` with the bytes starting at `offset`. Fails if the source is too short.
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()>;
}

impl ReadAt for File {
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(into, offset)
    }
}

impl ReadAt for Vec<u8> {
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let part = usize::try_from(offset)
            .ok()
            .and_then(|from| self.get(from..)?.get(..into.len()));
        into.copy_from_slice(part.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

/// The pages of a file.
pub(super) struct Pages {
    pub source: Box<dyn ReadAt + Send + Sync>,
    pub page_bytes: usize,
    pub count: u64,
}

impl Pages {
    /// Reads the meta pages of `source`, which is `bytes` long. Returns the
    /// pages and the root page of the root bucket.
    pub(super) fn find(
        source: impl ReadAt + Send + Sync + 'static,
        bytes: u64,
    ) -> Result<(Self, u64), Error> {
        let meta = newest_meta(&source, bytes)?;
        let found = bytes / u64::from(meta.page_bytes);
        if found < meta.pages {
            return Err(Error::NotBbolt(format!(
                "truncated bbolt file: {found} of {} pages",
                meta.pages
            )));
        }
        let pages = Self {
            source: Box::new(source),
            page_bytes: meta.page_bytes as usize,
            count: meta.pages,
        };
        Ok((pages, meta.root))
    }
}

/// The length of the database that begins with `head`, which must include both meta pages. Returns
/// `None` if neither of them is valid.
pub fn declared_bytes(head: &[u8]) -> Option<u64> {
    let meta = newest_meta(&head.to_vec(), head.len() as u64).ok()?;
    Some(meta.pages.saturating_mul(meta.page_bytes.into()))
}

/// Returns the current meta page: the valid one with the higher transaction ID.
/// The offset of the second meta page depends on the page size, so all page
/// sizes are tried if the first meta page is damaged.
fn newest_meta(source: &dyn ReadAt, bytes: u64) -> Result<Meta, Error> {
    let foreign = || Error::NotBbolt("not a bbolt file, or both meta pages are damaged".into());
    let meta_at = |offset: u64| -> Result<Option<Meta>, Error> {
        let mut head = [0; META_BYTES];
        if offset + META_BYTES as u64 > bytes {
            return Ok(None);
        }
        source.read_at(offset, &mut head)?;
        let is_valid = |meta: &Meta| {
            meta.page_bytes.is_power_of_two()
                && (PAGE_BYTES_MIN..=PAGE_BYTES_MAX).contains(&meta.page_bytes)
        };
        Ok(Meta::decode(&head).filter(is_valid))
    };
    let first = meta_at(0)?;
    let mut newest = first;
    let sizes = std::iter::successors(Some(PAGE_BYTES_MIN), |size| size.checked_mul(2));
    for size in sizes.take_while(|size| *size <= PAGE_BYTES_MAX) {
        if first.is_some_and(|first| first.page_bytes != size) {
            continue;
        }
        let second = meta_at(u64::from(size))?.filter(|second| second.page_bytes == size);
        if let Some(second) = second
            && newest.is_none_or(|newest| newest.transaction < second.transaction)
        {
            newest = Some(second);
        }
    }
    newest.ok_or_else(foreign)
}
