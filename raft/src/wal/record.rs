//! The format of a record: length | kind | checksum | payload.
//!
//! - The length (u32) is that of the payload, and the kind is a u8. The checksum (u32) is the
//!   CRC-32C of length, kind and payload, continued from the previous record's checksum. So a
//!   record is valid only directly after its original predecessor. All numbers are little-endian.
//! - This checksum chain begins with the segment's header record, which differs from segment to
//!   segment. So the old content of a recycled file can't be mistaken for records.
//! - Each write begins with a *mark*, a record that says how far the log was durable at that time.
//!   Damage before that point affects acknowledged data. Damage after it may be a write that a
//!   crash interrupted.

use super::{files::File, marks::Op};
use crate::types::{Entry, LogId, codec, log_id};
use bytes::Bytes;
use prost::Message as _;
use std::{io, sync::Arc};
use sternpost_proto::internal;

/// The length of a record's head: payload length, kind and checksum.
pub const HEAD_LEN: usize = 9;
/// The length of a mark, head included.
pub const MARK_LEN: usize = HEAD_LEN + MARK_PAYLOAD;
const MARK_PAYLOAD: usize = 28;
const ID_LEN: usize = 16;

/// The kinds of record. The numbers are on disk and must not change.
pub mod kind {
    /// The segment's header.
    pub const HEADER: u8 = 1;
    /// The beginning of a write.
    pub const MARK: u8 = 2;
    /// A vote (`internal::Vote`).
    pub const VOTE: u8 = 3;
    /// An appended entry: its term, its index, and then an `internal::LogEntry` without its log
    /// position.
    pub const APPEND: u8 = 4;
    /// Term and index of the last entry that is kept; empty if no entry is kept.
    pub const TRUNCATE: u8 = 5;
    /// Term and index of the last purged entry.
    pub const PURGE: u8 = 6;
    /// Term and index of the last entry known to be committed; empty if none is known.
    pub const COMMITTED: u8 = 7;
    /// Ends a segment, and records that the next segment exists.
    pub const SEAL: u8 = 8;
}

/// The content of a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The offset of the mark in its segment.
    pub offset: u64,
    /// Everything before this offset of the segment was durable.
    pub synced_to: u64,
    /// How many times the log had been opened when the mark was written. This count makes the
    /// checksum chain differ after each reopening.
    pub opens: u64,
}

impl Mark {
    /// Encodes the mark as a record without a checksum. `seed` is the checksum of the segment's
    /// header.
    pub fn encode(&self, seed: u32) -> [u8; MARK_LEN] {
        let mut record = [0; MARK_LEN];
        record[..4].copy_from_slice(&(MARK_PAYLOAD as u32).to_le_bytes());
        record[4] = kind::MARK;
        let payload = &mut record[HEAD_LEN..];
        payload[..8].copy_from_slice(&self.offset.to_le_bytes());
        payload[8..16].copy_from_slice(&self.synced_to.to_le_bytes());
        payload[16..24].copy_from_slice(&self.opens.to_le_bytes());
        let check = crc32c::crc32c_append(seed, &payload[..24]);
        payload[24..].copy_from_slice(&check.to_le_bytes());
        record
    }

    /// Decodes the payload of a mark. Returns `None` if the payload is not a mark of this segment.
    /// The payload has a separate checksum, which can be verified even if the checksum chain before
    /// the mark is broken.
    pub fn decode(payload: &[u8], seed: u32) -> Option<Self> {
        let payload: &[u8; MARK_PAYLOAD] = payload.try_into().ok()?;
        let check = crc32c::crc32c_append(seed, &payload[..24]);
        (check == u32_at(payload, 24)).then(|| Self {
            offset: u64_at(payload, 0),
            synced_to: u64_at(payload, 8),
            opens: u64_at(payload, 16),
        })
    }
}

/// Appends a record without a checksum to `buffer`. Returns the length of the record.
pub fn push(buffer: &mut Vec<u8>, kind: u8, payload: impl FnOnce(&mut Vec<u8>)) -> usize {
    let start = buffer.len();
    buffer.extend_from_slice(&[0; HEAD_LEN]);
    payload(buffer);
    let length = buffer.len() - start;
    let payload_length =
        u32::try_from(length - HEAD_LEN).expect("requests are far smaller than 4 GiB");
    buffer[start..start + 4].copy_from_slice(&payload_length.to_le_bytes());
    buffer[start + 4] = kind;
    length
}

/// Appends an entry as a record.
pub fn push_entry(buffer: &mut Vec<u8>, entry: &Entry) -> usize {
    push(buffer, kind::APPEND, |buffer| {
        push_id(buffer, &entry.log_id);
        let mut message = codec::entry_to_message(entry);
        message.log_id = None;
        message
            .encode(buffer)
            .expect("a vector grows as much as needed");
    })
}

/// Appends the record for a change. Entries with a payload need `push_entry` instead.
pub fn push_op(buffer: &mut Vec<u8>, op: &Op) -> usize {
    match op {
        Op::Vote(vote) => push(buffer, kind::VOTE, |buffer| {
            codec::vote_to_message(vote)
                .encode(buffer)
                .expect("a vector grows as much as needed");
        }),
        Op::Append(id) => push_entry(
            buffer,
            &Entry {
                log_id: *id,
                payload: crate::types::EntryPayload::Blank,
            },
        ),
        Op::Truncate(after) => push_optional(buffer, kind::TRUNCATE, after),
        Op::Purge(id) => push(buffer, kind::PURGE, |buffer| push_id(buffer, id)),
        Op::Committed(id) => push_optional(buffer, kind::COMMITTED, id),
    }
}

fn push_optional(buffer: &mut Vec<u8>, kind: u8, id: &Option<LogId>) -> usize {
    push(buffer, kind, |buffer| {
        if let Some(id) = id {
            push_id(buffer, id);
        }
    })
}

fn push_id(buffer: &mut Vec<u8>, id: &LogId) {
    buffer.extend_from_slice(&id.leader_id.term.to_le_bytes());
    buffer.extend_from_slice(&id.index.to_le_bytes());
}

/// Fills in the checksum of the record at the start of `bytes`, chained from `crc`. Returns the
/// checksum and the length of the record.
pub fn seal(bytes: &mut [u8], crc: u32) -> (u32, usize) {
    let length = HEAD_LEN + u32_at(bytes, 0) as usize;
    let crc = checksum(crc, &bytes[..length]);
    bytes[5..HEAD_LEN].copy_from_slice(&crc.to_le_bytes());
    (crc, length)
}

fn checksum(crc: u32, record: &[u8]) -> u32 {
    let crc = crc32c::crc32c_append(crc, &record[..5]);
    crc32c::crc32c_append(crc, &record[HEAD_LEN..])
}

/// A record with a correct checksum.
#[derive(Clone, Copy, Debug)]
pub struct Raw<'a> {
    /// Its kind, which may be unknown to this version.
    pub kind: u8,
    /// Its payload.
    pub payload: &'a [u8],
    /// The running checksum after this record.
    pub crc: u32,
}

impl Raw<'_> {
    /// Its length in the file.
    pub fn len(&self) -> u64 {
        (HEAD_LEN + self.payload.len()) as u64
    }

    /// The change that the record makes. `None` if the record is not a change, or is unknown to
    /// this version.
    pub fn op(&self) -> Option<Op> {
        Some(match self.kind {
            kind::VOTE => {
                let message = internal::Vote::decode(self.payload).ok()?;
                Op::Vote(codec::vote_from_message(&message))
            }
            kind::APPEND => Op::Append(id(self.payload.get(..ID_LEN)?)?),
            kind::TRUNCATE => Op::Truncate(optional(self.payload)?),
            kind::PURGE => Op::Purge(id(self.payload)?),
            kind::COMMITTED => Op::Committed(optional(self.payload)?),
            _ => return None,
        })
    }

    /// Decodes the record's entry from a new copy of its bytes.
    pub fn entry(&self) -> io::Result<Entry> {
        let bad = || io::Error::new(io::ErrorKind::InvalidData, "not an entry");
        if self.kind != kind::APPEND || self.payload.len() < ID_LEN {
            return Err(bad());
        }
        let id = id(&self.payload[..ID_LEN]).ok_or_else(bad)?;
        let encoded = Bytes::copy_from_slice(&self.payload[ID_LEN..]);
        let mut message = internal::LogEntry::decode(encoded).map_err(io::Error::other)?;
        message.log_id = Some(codec::log_id_to_message(&id));
        codec::entry_from_message(message)
    }
}

fn id(bytes: &[u8]) -> Option<LogId> {
    let bytes: &[u8; ID_LEN] = bytes.try_into().ok()?;
    // `u64::MAX` is not a valid index, because no entry could follow it.
    (u64_at(bytes, 8) != u64::MAX).then(|| log_id(u64_at(bytes, 0), u64_at(bytes, 8)))
}

fn optional(bytes: &[u8]) -> Option<Option<LogId>> {
    if bytes.is_empty() {
        return Some(None);
    }
    id(bytes).map(Some)
}

/// Parses the record at the start of `bytes`, whose checksum must chain from `crc`. `None` if there
/// is no valid record.
pub fn parse(bytes: &[u8], crc: u32) -> Option<Raw<'_>> {
    let head = bytes.get(..HEAD_LEN)?;
    let length = HEAD_LEN.checked_add(u32_at(head, 0) as usize)?;
    let record = bytes.get(..length)?;
    let found = u32_at(head, 5);
    (head[4] != 0 && checksum(crc, record) == found).then_some(Raw {
        kind: head[4],
        payload: &record[HEAD_LEN..],
        crc: found,
    })
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

/// Whether all bytes are zero. Avoids a branch per byte.
fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().fold(0, |all, byte| all | byte) == 0
}

/// The number of bytes that are searched at a time.
const BLOCK: usize = 4096;
/// The number of bytes that are read ahead at a time.
const WINDOW: usize = 1 << 20;

/// A sliding read buffer over a file.
pub struct Window {
    file: Arc<dyn File>,
    len: u64,
    start: u64,
    bytes: Vec<u8>,
}

impl Window {
    /// Creates a view of a whole file.
    pub fn new(file: Arc<dyn File>) -> io::Result<Self> {
        Ok(Self {
            len: file.len()?,
            file,
            start: 0,
            bytes: Vec::new(),
        })
    }

    /// The file's length.
    pub fn file_len(&self) -> u64 {
        self.len
    }

    /// Returns `length` bytes starting at `offset`, or fewer at the end of the file.
    pub fn bytes(&mut self, offset: u64, length: usize) -> io::Result<&[u8]> {
        let offset = offset.min(self.len);
        let length = usize::try_from(self.len - offset).map_or(length, |rest| length.min(rest));
        let end = offset + length as u64;
        if offset < self.start || end > self.start + self.bytes.len() as u64 {
            let ahead = usize::try_from(self.len - offset).unwrap_or(usize::MAX);
            self.bytes.resize(length.max(WINDOW).min(ahead), 0);
            self.start = offset;
            self.file.read_exact_at(&mut self.bytes, offset)?;
        }
        let at = (offset - self.start) as usize;
        Ok(&self.bytes[at..at + length])
    }

    /// The record at `offset`, if its checksum chains from `crc`.
    pub fn record(&mut self, offset: u64, crc: u32) -> io::Result<Option<Raw<'_>>> {
        let head = self.bytes(offset, HEAD_LEN)?;
        if head.len() < HEAD_LEN || head[4] == 0 {
            return Ok(None);
        }
        let length = HEAD_LEN as u64 + u64::from(u32_at(head, 0));
        if length > self.len - offset {
            return Ok(None);
        }
        Ok(parse(self.bytes(offset, length as usize)?, crc))
    }

    /// The end and the checksum that the record at `offset` claims, even if it is damaged.
    pub fn claimed_end(&mut self, offset: u64) -> io::Result<Option<(u64, u32)>> {
        let head = self.bytes(offset, HEAD_LEN)?.get(..HEAD_LEN);
        let payload = offset + HEAD_LEN as u64;
        Ok(head.map(|head| (payload + u64::from(u32_at(head, 0)), u32_at(head, 5))))
    }

    /// Finds the first mark at or after `offset`. `seed` is the checksum of the segment's header.
    pub fn find_mark(&mut self, mut offset: u64, seed: u32) -> io::Result<Option<Mark>> {
        let mut head = [0; 5];
        head[..4].copy_from_slice(&(MARK_PAYLOAD as u32).to_le_bytes());
        head[4] = kind::MARK;
        loop {
            let bytes = self.bytes(offset, WINDOW)?;
            if bytes.len() < MARK_LEN {
                return Ok(None);
            }
            let starts = bytes.len() - MARK_LEN + 1;
            for block in (0..starts).step_by(BLOCK) {
                let end = starts.min(block + BLOCK);
                // Skip blocks of zeros: most of the searched range has never been written.
                if is_zero(&bytes[block..end + 4]) {
                    continue;
                }
                for at in block..end {
                    if bytes[at..at + 5] == head
                        && let Some(mark) = Mark::decode(&bytes[at + HEAD_LEN..at + MARK_LEN], seed)
                        && mark.offset == offset + at as u64
                    {
                        return Ok(Some(mark));
                    }
                }
            }
            offset += starts as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::files::{Directory, Files as _};

    const SEED: u32 = 7;

    /// A window over a file of `len` bytes, which are zero except for `bytes` at `offset`.
    fn window_over(len: usize, offset: usize, bytes: &[u8]) -> Window {
        let dir = tempfile::tempdir().unwrap();
        let files = Directory::open(dir.path(), false).unwrap();
        let file = files.create("x", len as u64).unwrap();
        file.write_all_at(bytes, offset as u64).unwrap();
        Window::new(file).unwrap()
    }

    fn mark_at(offset: usize) -> Mark {
        Mark {
            offset: offset as u64,
            synced_to: 1,
            opens: 2,
        }
    }

    #[test]
    fn an_entry_without_content_is_reported_with_its_index() {
        let mut payload = Vec::new();
        push_id(&mut payload, &log_id(1, 42));
        let error = |payload| {
            let raw = Raw {
                kind: kind::APPEND,
                payload,
                crc: 0,
            };
            raw.entry().unwrap_err().to_string()
        };
        assert_eq!(error(&payload), "log entry 42 of an unknown kind");
        assert_eq!(error(&payload[..ID_LEN - 1]), "not an entry");
    }

    #[test]
    fn a_block_counts_as_unwritten_only_if_each_byte_is_zero() {
        assert!(is_zero(&[0; 100]));
        assert!(!is_zero(&[0, 5, 0, 5]));
    }

    #[test]
    fn bytes_in_the_window_are_not_read_again() {
        let mut window = window_over(100, 0, &[1; 100]);
        window.bytes(10, 1).unwrap();
        // Any further read of the file fails.
        window.file.clear().unwrap();
        assert_eq!(window.bytes(10, 90).unwrap(), [1; 90]);
        assert!(window.bytes(9, 1).is_err());
    }

    /// A damaged length must not cause the rest of the segment to be read into memory.
    #[test]
    fn a_record_that_ends_beyond_the_file_is_not_read() {
        let len = WINDOW + 100;
        let mut head = [kind::APPEND; HEAD_LEN];
        head[..4].copy_from_slice(&(len as u32 - 50).to_le_bytes());
        let mut window = window_over(len, 50, &head);
        window.bytes(0, 1).unwrap();
        // Any further read of the file fails.
        window.file.clear().unwrap();
        assert!(window.record(50, 0).unwrap().is_none());
    }

    #[test]
    fn a_mark_is_found_across_block_and_window_boundaries() {
        let from = 10;
        for distance in [
            0,
            1,
            BLOCK - 1,
            BLOCK,
            WINDOW - MARK_LEN,
            WINDOW - MARK_LEN + 1,
        ] {
            let (offset, mark) = (from + distance, mark_at(from + distance));
            // The mark ends with the last byte of the file.
            let mut window = window_over(offset + MARK_LEN, offset, &mark.encode(SEED));
            assert_eq!(window.find_mark(from as u64, SEED).unwrap(), Some(mark));
            assert_eq!(window.find_mark(mark.offset + 1, SEED).unwrap(), None);
        }
    }

    #[test]
    fn foreign_misplaced_and_incomplete_marks_are_skipped() {
        let of_another_segment = mark_at(100).encode(SEED + 1);
        let misplaced = mark_at(99).encode(SEED);
        let whole = mark_at(100).encode(SEED);
        for bytes in [&of_another_segment[..], &misplaced, &whole[..MARK_LEN - 1]] {
            let mut window = window_over(100 + bytes.len(), 100, bytes);
            for from in [99, 0] {
                assert_eq!(window.find_mark(from, SEED).unwrap(), None);
            }
        }
    }
}
