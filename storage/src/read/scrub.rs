//! Scrubs the store: re-reads all rows in steps, to detect damage on the disk.

use super::view::ReadView;
use crate::{error::Fault, schema::Family};

/// A scrub of all rows. The store may change between the steps.
#[derive(Debug, Default)]
pub struct RowScrubber {
    /// The index of the current column family in [`Family::ALL`].
    family: usize,
    /// The next key in this family.
    next: Vec<u8>,
}

impl RowScrubber {
    /// Reads about `bytes_max` bytes, and returns the number of bytes read.
    /// Returns `None` at the end; the next call starts over. If a file is damaged, returns a fault
    /// that names the file, and the next call continues with the next column family.
    pub fn step(&mut self, view: &ReadView, bytes_max: u64) -> Result<Option<u64>, Fault> {
        let Some(family) = Family::ALL.get(self.family) else {
            *self = Self::default();
            return Ok(None);
        };
        let mut read = 0;
        let from = std::mem::take(&mut self.next);
        let ended = (|| {
            let mut scan = view.snapshot().scan_uncached(*family, &from, None)?;
            while let Some((key, row)) = scan.item() {
                if read >= bytes_max {
                    self.next = key.to_vec();
                    return Ok(false);
                }
                read += (key.len() + row.len()) as u64;
                scan.advance()?;
            }
            Ok(true)
        })();
        self.family += usize::from(!matches!(ended, Ok(false)));
        ended.map(|_| Some(read))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Store, noise, text};

    #[test]
    fn each_scrub_round_reads_every_row_once() {
        for mut store in Store::both() {
            for number in 0..100 {
                store.put(&format!("key-{number}"), &text(&noise(1000, number)));
            }
            let mut scrubber = RowScrubber::default();
            let mut round = |bytes_max| {
                let (mut steps, mut bytes) = (0, 0);
                while let Some(read) = scrubber.step(&store.view(), bytes_max).unwrap() {
                    assert!(read < bytes_max.saturating_add(2000));
                    (steps, bytes) = (steps + 1, bytes + read);
                }
                (steps, bytes)
            };
            let (steps, bytes) = round(10_000);
            assert!(
                steps > 15 && bytes > 150_000,
                "{steps} steps, {bytes} bytes"
            );
            assert_eq!(round(u64::MAX), (Family::ALL.len(), bytes));
        }
    }
}
