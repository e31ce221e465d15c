//! Estimates the disk space that a deletion takes until its space is reclaimed.

use super::ReadView;
use crate::{error::Fault, schema::Family, span::KeySpan};

/// A deletion writes its key to the history, to the index of older versions and into a tombstone. Its
/// compaction writes one more tombstone.
pub(crate) const COPIES: u64 = 4;
/// The size of such a row in a file, besides its key.
const ROW_BYTES: u64 = 16;

/// The disk space that the deletion of a key of this length takes at most.
pub fn key_deletion_bytes(key_bytes: usize) -> u64 {
    COPIES * (key_bytes as u64 + ROW_BYTES)
}

impl ReadView {
    /// The disk space that the deletion of a range takes at most. Reads all its keys.
    pub fn deletion_bytes(&self, key: &[u8], range_end: &[u8]) -> Result<u64, Fault> {
        let (from, until) = match KeySpan::new(key, range_end) {
            span if span.is_empty() => return Ok(0),
            KeySpan::One(key) => return Ok(key_deletion_bytes(key.len())),
            KeySpan::Range { from, until } => (from, until),
        };
        let mut scan = self.snapshot().scan_uncached(Family::Cur, from, until)?;
        let (mut previous, mut bytes) = (Vec::new(), 0);
        while let Some((key, _)) = scan.item() {
            // Files store a prefix that neighbours share only once.
            let shared = previous.iter().zip(key).take_while(|(a, b)| a == b).count();
            bytes += key_deletion_bytes(key.len() - shared);
            key.clone_into(&mut previous);
            scan.advance()?;
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use crate::fixture::{Store, noise, put_op, success};

    #[test]
    fn the_estimate_covers_the_growth_of_the_files() {
        let random = |n| {
            noise(300, n)
                .iter()
                .map(|byte| char::from(b'!' + byte % 90))
                .collect()
        };
        let shared = |n| format!("/registry/events/default/{n:08}");
        let kinds: [&dyn Fn(u64) -> String; 2] = [&random, &shared];
        for key in kinds {
            let mut store = Store::rocks();
            let puts = (0..5000).map(|number| put_op(&key(number), "v"));
            store.txn(success(puts.collect())).unwrap();
            let estimate = store.view().deletion_bytes(b"\0", b"\0").unwrap();
            // The view keeps automatic compactions from removing anything.
            let (flusher, reads, _view) = (
                store.machine.flusher(),
                store.machine.read_handle(),
                store.view(),
            );
            flusher.flush().unwrap();
            let before = reads.sizes().disk_bytes;
            store.delete("\0", "\0");
            flusher.flush().unwrap();
            let grown = reads.sizes().disk_bytes - before;
            assert!(
                (estimate / 4..estimate).contains(&grown),
                "{grown} {estimate}"
            );
        }
    }
}
