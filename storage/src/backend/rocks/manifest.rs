//! Finds the damage in a manifest that RocksDB can't report.
//!
//! One flipped bit can give a record the type of a recycled log. RocksDB then reads that record again
//! and again, before it has looked at its checksum (`ReadPhysicalRecord` in `db/log_reader.cc`).

use crate::error::Fault;
use std::{fs, path::Path};

/// No record crosses the end of a block.
const BLOCK_BYTES: usize = 32 << 10;

/// Fails if the store's manifest has such a record. RocksDB reports all other errors.
pub(super) fn check(store: &Path) -> Result<(), Fault> {
    let name = fs::read_to_string(store.join("CURRENT")).unwrap_or_default();
    let path = store.join(name.trim_end());
    let manifest = fs::read(&path).unwrap_or_default();
    if manifest.chunks(BLOCK_BYTES).any(has_recycled_record) {
        let why = format!("{}: the type of a record is damaged", path.display());
        return Err(Fault::DamagedFiles(why));
    }
    Ok(())
}

/// A record begins with its checksum, its length and its type.
fn has_recycled_record(mut block: &[u8]) -> bool {
    while let Some((&[.., low, high, kind], rest)) = block.split_first_chunk::<7>() {
        if matches!(kind, 5..=8 | 11 | 131) {
            return true;
        }
        let length = u16::from_le_bytes([low, high]);
        block = rest.get(length.into()..).unwrap_or_default();
    }
    false
}
