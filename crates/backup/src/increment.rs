//! The files of the continuous archive, which records the changes made between full backups. Each
//! file is an increment: one compressed `internal::Increment` message.

use crate::encryption::{Identities, Recipients};
use anyhow::{anyhow, bail};
use prost::Message as _;
use std::io::{self, Read as _, Write as _};
use std::mem::take;
use sternpost_proto::internal::{ArchivedRow, Increment};

/// The version of the format.
pub const FORMAT: u32 = 2;
/// The format of an increment in which the revision jumps.
pub const FORMAT_WITH_JUMP: u32 = 3;
/// The zstd compression level. This level is fast, and still halves the size of most values.
const LEVEL: i32 = 1;
/// The maximum size of an uncompressed increment. Increments are normally much smaller than this.
/// They only get large if a single revision is large.
const BYTES_MAX: u64 = 1 << 30;

/// The checksum of an increment's rows.
#[must_use]
pub fn checksum(rows: &[ArchivedRow]) -> u32 {
    rows.iter().fold(0, |sum, row| {
        crc32c::crc32c_append(crc32c::crc32c_append(sum, &row.key), &row.value)
    })
}

/// Encrypts the changes in an increment. Its place in the timeline stays in plaintext, so a server
/// can check the file without the secret key.
pub fn seal(mut changes: Increment, recipients: &Recipients) -> io::Result<Increment> {
    let mut sealed = Increment {
        format: take(&mut changes.format),
        cluster_id: take(&mut changes.cluster_id),
        first_revision: take(&mut changes.first_revision),
        last_revision: take(&mut changes.last_revision),
        checksum: take(&mut changes.checksum),
        timeline: take(&mut changes.timeline),
        after_index: take(&mut changes.after_index),
        history: take(&mut changes.history),
        ..Default::default()
    };
    sealed.sealed = recipients.encrypt(&encode(&changes)?)?.into();
    Ok(sealed)
}

/// Decrypts the changes, and verifies their checksum.
pub fn open(mut increment: Increment, identities: &Identities) -> anyhow::Result<Increment> {
    if increment.sealed.is_empty() {
        return Ok(increment);
    }
    let sealed = take(&mut increment.sealed);
    let changes = decompress(&identities.decrypt(&sealed, BYTES_MAX)?)?;
    let merged = increment.merge(bytes::Bytes::from(changes));
    merged.map_err(|error| anyhow!("damaged: {error}"))?;
    verified(increment)
}

/// Compresses an increment.
pub fn encode(increment: &Increment) -> io::Result<Vec<u8>> {
    compress(&increment.encode_to_vec())
}

fn compress(data: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = zstd::Encoder::new(Vec::new(), LEVEL)?;
    encoder.include_checksum(true)?;
    encoder.write_all(data)?;
    encoder.finish()
}

fn decompress(file: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut content = Vec::new();
    let decoder = zstd::Decoder::new(file)?;
    let read = decoder.take(BYTES_MAX + 1).read_to_end(&mut content);
    let read = read.map_err(|error| anyhow!("damaged: {error}"))?;
    if read as u64 > BYTES_MAX {
        bail!("damaged: larger than {BYTES_MAX} bytes");
    }
    Ok(content)
}

/// Reads an increment. If the increment is not encrypted, also verifies its checksum.
pub fn decode(file: &[u8]) -> anyhow::Result<Increment> {
    let content = decompress(file)?;
    let increment = Increment::decode(bytes::Bytes::from(content));
    let increment = increment.map_err(|error| anyhow!("damaged: {error}"))?;
    if !(1..=FORMAT_WITH_JUMP).contains(&increment.format) {
        bail!(
            "format {} is unknown: use a newer version of Sternpost",
            increment.format
        );
    }
    if increment.sealed.is_empty() {
        verified(increment)
    } else {
        Ok(increment)
    }
}

fn verified(increment: Increment) -> anyhow::Result<Increment> {
    if checksum(&increment.rows) == increment.checksum {
        Ok(increment)
    } else {
        Err(anyhow!("damaged: its checksum doesn't match"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn increment() -> Increment {
        let rows = vec![ArchivedRow {
            key: "key".into(),
            value: vec![7; 1000].into(),
        }];
        Increment {
            format: FORMAT,
            first_revision: 5,
            last_revision: 9,
            checksum: checksum(&rows),
            rows,
            ..Default::default()
        }
    }

    #[test]
    fn an_increment_is_read_as_it_was_written() {
        let file = encode(&increment()).unwrap();
        assert!(file.len() < 200, "compressed");
        assert_eq!(decode(&file).unwrap(), increment());
    }

    #[test]
    fn damage_and_newer_formats_are_detected() {
        let file = encode(&increment()).unwrap();
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 1;
            // A few header bits are unused, so flipping them doesn't cause an error.
            let found = decode(&damaged);
            assert!(found.ok().is_none_or(|it| it == increment()), "byte {at}");
            assert!(decode(&file[..at]).is_err());
        }
        let wrong = |change: fn(&mut Increment)| {
            let mut wrong = increment();
            change(&mut wrong);
            decode(&encode(&wrong).unwrap()).unwrap_err().to_string()
        };
        assert!(wrong(|it| it.format = FORMAT_WITH_JUMP + 1).contains("newer version"));
        assert!(wrong(|it| it.checksum ^= 1).contains("checksum"));
    }
}
