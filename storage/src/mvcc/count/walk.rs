//! Counts the keys in parts of a block of the count table, by scanning them.

use super::gaps::Gaps;
use crate::{
    backend::{Read, Scan},
    error::Fault,
    schema::Family,
};

/// The fixed cost of reading a row, expressed in bytes. It is added to the row's size.
const ROW_COST: u64 = 64;
/// The cost of opening a scan, expressed in bytes. Opening takes as long as reading a hundred small
/// rows.
const OPENING_COST: u64 = 32 << 10;

/// A range of keys with an optional upper bound.
type KeyRange<'a> = (&'a [u8], Option<&'a [u8]>);

/// Counts the keys in up to two ranges, one key per step, and tracks the cost.
pub(super) struct Walk<'a> {
    read: &'a dyn Read,
    gaps: &'a Gaps,
    scan: Option<Box<dyn Scan + 'a>>,
    parts: [Option<KeyRange<'a>>; 2],
    walked: u64,
    cost: u64,
}

impl<'a> Walk<'a> {
    /// Creates a walk over these ranges. Reads nothing before the first step.
    pub(super) fn new(
        read: &'a dyn Read,
        gaps: &'a Gaps,
        parts: [Option<KeyRange<'a>>; 2],
    ) -> Self {
        Self {
            read,
            gaps,
            scan: None,
            parts,
            walked: 0,
            cost: 0,
        }
    }

    /// Charges the cost of opening a scan up front. The caller advances the cheaper of two walks,
    /// so this walk starts only if the other walk turns out to be expensive.
    pub(super) fn with_opening_cost(mut self) -> Self {
        self.cost = OPENING_COST;
        self
    }

    /// The number of keys so far.
    pub(super) fn walked(&self) -> u64 {
        self.walked
    }

    /// The approximate cost so far, in bytes.
    pub(super) fn cost(&self) -> u64 {
        self.cost
    }

    /// Advances to the next key. Returns false at the end.
    pub(super) fn step(&mut self) -> Result<bool, Fault> {
        if let Some(scan) = &mut self.scan {
            scan.advance()?;
        }
        loop {
            if let Some((key, row)) = self.scan.as_ref().and_then(|scan| scan.item()) {
                self.walked += 1;
                self.cost += ROW_COST + (key.len() + row.len()) as u64;
                return Ok(true);
            }
            let Some((from, mut until)) = self.parts.iter_mut().find_map(Option::take) else {
                return Ok(false);
            };
            if let Some(gap) = self.gaps.first_in(from, until) {
                // The first slot is free, since the parts are taken in order.
                self.parts[0] = Some((&gap.until, until));
                until = Some(&gap.from);
            }
            if until.is_none_or(|until| from < until) {
                self.scan = Some(self.read.scan(Family::Cur, from, until)?);
            }
        }
    }
}
