//! Iterates over `cur` without passing long runs of deleted keys, which RocksDB reads one by one.

use super::count::CountTable;
use crate::{
    backend::{Read, Scan},
    error::Fault,
    schema::Family,
};

/// A scan of `cur` that skips the blocks and gaps which the count table lists as empty.
pub(super) struct CurrentScan<'a> {
    read: &'a dyn Read,
    /// Must describe the same state as `read`. Without it, nothing is skipped.
    counts: Option<&'a CountTable>,
    /// The scan of the current part.
    part: Option<Box<dyn Scan + 'a>>,
    /// Where to search for the next part; `None` after the last.
    rest: Option<&'a [u8]>,
    until: Option<&'a [u8]>,
}

impl<'a> CurrentScan<'a> {
    /// Begins at the first key in `[from, until)`.
    pub(super) fn new(
        read: &'a dyn Read,
        counts: Option<&'a CountTable>,
        from: &'a [u8],
        until: Option<&'a [u8]>,
    ) -> Result<Self, Fault> {
        let mut scan = Self {
            read,
            counts,
            part: None,
            rest: Some(from),
            until,
        };
        scan.leave_finished_parts()?;
        Ok(scan)
    }

    /// The current row; `None` at the end.
    pub(super) fn item(&self) -> Option<(&[u8], &[u8])> {
        self.part.as_ref()?.item()
    }

    /// Advances to the next row.
    pub(super) fn advance(&mut self) -> Result<(), Fault> {
        if let Some(part) = &mut self.part {
            part.advance()?;
        }
        self.leave_finished_parts()
    }

    fn leave_finished_parts(&mut self) -> Result<(), Fault> {
        while self.rest.is_some()
            && self.item().is_none()
            && let Some(from) = self.rest.take()
        {
            let next = match self.counts {
                Some(counts) => counts.next_nonempty(from, self.until),
                None => Some((from, self.until)),
            };
            if let Some((begin, end)) = next {
                self.part = Some(self.read.scan(Family::Cur, begin, end)?);
                self.rest = end.filter(|_| end != self.until);
            }
        }
        Ok(())
    }
}
