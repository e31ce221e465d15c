//! Finds the records in a segment of the raft log (docs/internals/formats.md), without checking them.

/// Length of the segment's header.
const MAGIC_BYTES: usize = 12;
/// Length of a record's header: length, type and checksum.
const HEAD_BYTES: usize = 9;
/// Record type of a vote.
pub const VOTE: u8 = 3;
/// Record type of a log entry.
pub const APPEND: u8 = 4;
/// Record type of a purge.
pub const PURGE: u8 = 6;

/// The position of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    /// Offset in the segment.
    pub offset: usize,
    /// Length in bytes, including the header.
    pub bytes: usize,
    /// Record type.
    pub kind: u8,
}

/// Returns the records of a segment, stopping at the first position that holds no valid record.
#[must_use]
pub fn records(segment: &[u8]) -> Vec<Record> {
    let mut all = Vec::new();
    let mut offset = MAGIC_BYTES;
    while let Some(head) = segment.get(offset..offset + HEAD_BYTES) {
        let length = u32::from_le_bytes([head[0], head[1], head[2], head[3]]);
        let bytes = HEAD_BYTES + usize::try_from(length).unwrap_or(usize::MAX / 2);
        if head[4] == 0 || offset + bytes > segment.len() {
            break;
        }
        all.push(Record {
            offset,
            bytes,
            kind: head[4],
        });
        offset += bytes;
    }
    all
}
