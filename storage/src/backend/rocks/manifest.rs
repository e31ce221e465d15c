//! Finds the damage in a manifest that RocksDB can't report (`ReadPhysicalRecord` in
//! `db/log_reader.cc`). It trusts the header of a record before it has looked at the checksum:
//!
//! - It reads a record with the type of a recycled log again and again.
//! - It takes a record that is longer than the file for a torn end. It then opens an older state, and
//!   deletes the newer files.

use crate::error::Fault;
use std::{fs, path::Path};

/// No record crosses the end of a block.
const BLOCK_BYTES: usize = 32 << 10;

/// Fails if the store's manifest has such a record. RocksDB reports all other errors.
pub(super) fn check(store: &Path) -> Result<(), Fault> {
    let name = fs::read_to_string(store.join("CURRENT")).unwrap_or_default();
    let path = store.join(name.trim_end());
    let manifest = fs::read(&path).unwrap_or_default();
    match manifest.chunks(BLOCK_BYTES).find_map(damaged_field) {
        Some(field) => Err(Fault::DamagedFiles(format!(
            "{}: the {field} of a record is damaged",
            path.display()
        ))),
        None => Ok(()),
    }
}

/// A record begins with its checksum, its length and its type.
fn damaged_field(mut block: &[u8]) -> Option<&'static str> {
    while let Some((&[checksum @ .., low, high, kind], rest)) = block.split_first_chunk::<7>() {
        if matches!(kind, 5..=8 | 11 | 131) {
            return Some("type");
        }
        let Some(next) = rest.get(u16::from_le_bytes([low, high]).into()..) else {
            return is_whole(u32::from_le_bytes(checksum), kind, rest).then_some("length");
        };
        block = next;
    }
    None
}

/// Whether `rest` begins with all the bytes of a record. Those of a torn one never do.
fn is_whole(checksum: u32, kind: u8, rest: &[u8]) -> bool {
    let mut sum = crc32c::crc32c(&[kind]);
    rest.chunks(1).any(|byte| {
        sum = crc32c::crc32c_append(sum, byte);
        // RocksDB masks the checksums that it stores.
        sum.rotate_right(15).wrapping_add(0xa282_ead8) == checksum
    })
}

#[cfg(test)]
mod tests {
    use crate::{
        backend::{Backend as _, WriteBatch, rocks::Rocks},
        fixture::options,
        schema::Family,
    };
    use std::fs;

    #[test]
    fn a_damaged_length_in_the_manifest_is_no_torn_end() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Rocks::open(&options(dir.path()));
        let (rocks, mut batch) = (open().unwrap(), WriteBatch::default());
        batch.put(Family::Meta, b"key", b"value");
        rocks.write(&batch).unwrap();
        rocks.flush().unwrap();
        drop(rocks);
        let name = fs::read_to_string(dir.path().join("CURRENT")).unwrap();
        let path = dir.path().join(name.trim_end());
        let intact = fs::read(&path).unwrap();
        let (mut start, mut last) = (0, 0);
        while let Some(&[low, high]) = intact.get(start + 4..start + 6) {
            let mut damaged = intact.clone();
            damaged[start + 5] ^= 0x40;
            fs::write(&path, damaged).unwrap();
            let error = open().map(drop).unwrap_err().to_string();
            assert!(error.contains(name.trim_end()), "at {start}: {error}");
            last = start;
            start += 7 + usize::from(u16::from_le_bytes([low, high]));
        }
        let torn = &intact[last..intact.len() - 1];
        fs::write(&path, [&intact, torn].concat()).unwrap();
        open().unwrap();
    }
}
