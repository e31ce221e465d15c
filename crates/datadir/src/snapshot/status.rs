//! Summarizes a snapshot file.

use super::{
    File,
    row::Row,
    schema::{KEY, META, STORAGE_VERSION},
};
use std::collections::BTreeSet;

/// The fields that `etcdutl snapshot status` prints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The CRC-32C of all buckets: their names, keys and values.
    pub hash: u32,
    /// The newest revision.
    pub revision: i64,
    /// The number of live keys.
    pub keys: usize,
    /// The length of the database.
    pub bytes: u64,
    /// The storage version; empty before etcd 3.6.
    pub version: String,
}

/// Reads the whole file.
pub fn status(file: &File) -> anyhow::Result<Status> {
    let version = file.value(META, STORAGE_VERSION)?.unwrap_or_default();
    let mut found = Status {
        hash: 0,
        revision: 0,
        keys: 0,
        bytes: file.bytes(),
        version: String::from_utf8_lossy(&version).into_owned(),
    };
    let mut alive = BTreeSet::new();
    for bucket in file.buckets()? {
        found.hash = crc32c::crc32c_append(found.hash, &bucket);
        let is_history = bucket == KEY.as_bytes();
        file.each(&bucket, &mut |key, value| {
            found.hash = crc32c::crc32c_append(found.hash, key);
            found.hash = crc32c::crc32c_append(found.hash, value);
            if is_history {
                let row = Row::read(key, value)?;
                found.revision = row.main;
                if row.is_deletion {
                    alive.remove(row.key)
                } else {
                    alive.insert(row.key.to_vec())
                };
            }
            Ok(())
        })?;
    }
    found.keys = alive.len();
    Ok(found)
}
