//! Reads the records of etcd's raft log, file by file.
//!
//! A frame consists of a length (eight bytes), a record (`etcdlog::Record`) and zeros that pad the
//! frame to a multiple of eight bytes. The highest byte of the length gives the number of padding
//! bytes. Each record contains a CRC-32C that covers its own data and the data of all earlier
//! records, so the records form a checksum chain. Each file begins with a record that repeats the
//! checksum from the end of the previous file. Zeros follow the last record of a file, because etcd
//! preallocates its files.
//!
//! A crash can interrupt the last write. That write was never synced and so never acknowledged, and
//! the reader drops it. Damage anywhere else is an error.

use anyhow::anyhow;
use bytes::Bytes;
use prost::{Message as _, encoding::decode_varint};
use std::{
    fs,
    io::{self, BufReader, Read as _, Seek as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};
use sternpost_proto::etcdlog::{HardState, Record};

/// The types of records.
pub mod kind {
    /// The IDs of the member and its cluster.
    pub const METADATA: i64 = 1;
    /// A raft entry.
    pub const ENTRY: i64 = 2;
    /// The raft hard state: term, vote and commit index.
    pub const STATE: i64 = 3;
    /// The checksum so far, at the beginning of a file.
    pub const CHECKSUM: i64 = 4;
    /// Marks a snapshot. The log may omit the entries that the snapshot covers.
    pub const SNAPSHOT: i64 = 5;
}

const LENGTH_BYTES: u64 = 8;
/// The unit in which a disk writes: a sector is written whole or not at all.
const SECTOR_BYTES: u64 = 512;
/// Size of the read buffer.
const READ_BYTES: usize = 1 << 20;
/// Maximum size of the record header that precedes the data: three tags, two numbers and a length.
const HEAD_BYTES_MAX: u64 = 33;
const TAG_TYPE: u8 = 1 << 3;
const TAG_CRC: u8 = 2 << 3;
const TAG_DATA: u8 = (3 << 3) | 2;

/// Reads one file of the log in order.
pub struct FrameReader {
    path: PathBuf,
    file: BufReader<fs::File>,
    bytes: u64,
    /// The offset of the next frame.
    offset: u64,
    /// The checksum up to that offset.
    crc: u32,
    /// Whether this is the last file of the log. Only the last file may end in a torn write.
    is_last: bool,
    /// Whether the file is truncated. etcd preallocates its files, so a complete file ends with
    /// zeros.
    is_truncated: bool,
}

/// A record whose checksum has been verified.
pub struct LocatedRecord {
    /// The record.
    pub record: Record,
    /// The offset of its frame in the file.
    pub offset: u64,
}

/// The content at an offset of the file.
enum Frame {
    /// A decoded record whose checksum has not been verified yet, and the offset of the next frame.
    Record(Record, u64),
    /// The end of the log: zeros, or the end of the file.
    End,
    /// A torn write: the record is invalid, and at least one of its sectors was never written.
    Torn,
    /// The record is invalid, although all its sectors were written.
    Damaged,
}

/// The extent of a frame according to its length field.
enum Extent {
    /// No frame: zeros, or the end of the file.
    End,
    /// The frame lies inside the file. The fields are the length of its record and the offset of
    /// the next frame.
    Within(u64, u64),
    /// The frame would reach beyond the end of the file.
    Beyond,
}

impl FrameReader {
    /// Opens a file. `crc` is the checksum at the end of the previous file, or 0 for the first one.
    pub fn open(path: PathBuf, crc: u32, is_last: bool) -> anyhow::Result<Self> {
        let path_error = |error: io::Error| anyhow!("{}: {error}", path.display());
        let file = fs::File::open(&path).map_err(path_error)?;
        let bytes = file.metadata().map_err(path_error)?.len();
        let mut end = [0; LENGTH_BYTES as usize];
        if let Some(at) = bytes.checked_sub(LENGTH_BYTES) {
            file.read_exact_at(&mut end, at).map_err(path_error)?;
        }
        Ok(Self {
            is_truncated: end != [0; LENGTH_BYTES as usize],
            path,
            file: BufReader::with_capacity(READ_BYTES, file),
            bytes,
            offset: 0,
            crc,
            is_last,
        })
    }

    /// The checksum of all records read so far.
    pub fn crc(&self) -> u32 {
        self.crc
    }

    /// The length of the file.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the next record, or `None` after the last one. `entry` is the index of the last
    /// entry that was read.
    pub fn next(&mut self, entry: u64) -> anyhow::Result<Option<LocatedRecord>> {
        let next = self.next_record(entry);
        next.map_err(|error| anyhow!("{}: {error}", self.path.display()))?
            .map_err(|Damaged| {
                anyhow!(
                    "{} is damaged at byte {}: restore this member from a snapshot, or remove it from its cluster and \
                     add it again with an empty data directory",
                    self.path.display(),
                    self.offset
                )
            })
    }

    fn next_record(&mut self, entry: u64) -> io::Result<Result<Option<LocatedRecord>, Damaged>> {
        let (offset, crc) = (self.offset, self.crc);
        let is_torn = match self.frame(offset)? {
            Frame::End => {
                // A length field that was zeroed by corruption looks like the end of the log.
                let is_wrong =
                    self.is_last && (self.has_wrong_length()? || self.was_synced(entry)?);
                return Ok(if is_wrong { Err(Damaged) } else { Ok(None) });
            }
            Frame::Record(record, next) => {
                if let Some(crc) = chained(crc, &record) {
                    (self.offset, self.crc) = (next, crc);
                    return Ok(Ok(Some(LocatedRecord { record, offset })));
                }
                self.has_unwritten_sector(offset, next)?
            }
            Frame::Torn => true,
            Frame::Damaged => false,
        };
        // Only the last write may be incomplete, and only in the last file.
        let is_torn_tail =
            self.is_last && is_torn && !self.has_wrong_length()? && !self.was_synced(entry)?;
        if !is_torn_tail {
            return Ok(Err(Damaged));
        }
        tracing::warn!(
            file = %self.path.display(),
            offset,
            "etcd's raft log ends with an interrupted write; dropped it, because it was never acknowledged"
        );
        Ok(Ok(None))
    }

    /// Whether the record is intact and only its length field is damaged.
    fn has_wrong_length(&mut self) -> io::Result<bool> {
        let Some(rest) = self.bytes.checked_sub(self.offset + LENGTH_BYTES) else {
            return Ok(false);
        };
        self.seek(self.offset + LENGTH_BYTES)?;
        let mut head = Vec::new();
        (&mut self.file)
            .take(HEAD_BYTES_MAX)
            .read_to_end(&mut head)?;
        let Some((before_data, data_bytes)) = data_of(&head) else {
            return Ok(false);
        };
        let length = before_data.saturating_add(data_bytes);
        if length > rest {
            return Ok(false);
        }
        self.seek(self.offset + LENGTH_BYTES)?;
        let record = self.record(length)?;
        Ok(record.is_some_and(|record| chained(self.crc, &record).is_some()))
    }

    /// Whether the damaged record had been synced and acknowledged. `entry` is the index of the
    /// last entry before the damage. If a later record has a commit index above `entry`, the
    /// damaged record must have been synced.
    fn was_synced(&mut self, entry: u64) -> io::Result<bool> {
        let mut at = self.offset;
        while let Some(word_at) = self.skip_zeros(at + LENGTH_BYTES)? {
            at = word_at;
            let Some((first, next)) = self.try_record(at)? else {
                continue;
            };
            let Some((second, _)) = self.try_record(next)? else {
                continue;
            };
            // Random bytes may decode as a record. So require two consecutive records whose
            // checksums form a chain, which doesn't happen by chance.
            if second.r#type == kind::CHECKSUM || chained(first.crc, &second).is_none() {
                continue;
            }
            let mut states = [first, second].into_iter();
            let is_committed = states.any(|record| {
                record.r#type == kind::STATE
                    && HardState::decode(record.data).is_ok_and(|state| state.commit > entry)
            });
            if is_committed {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Skips zeros, starting at `at`, and returns the next offset at which a frame can begin.
    fn skip_zeros(&mut self, mut at: u64) -> io::Result<Option<u64>> {
        self.seek(at)?;
        let mut word = [0; LENGTH_BYTES as usize];
        while at + LENGTH_BYTES <= self.bytes {
            self.file.read_exact(&mut word)?;
            if word != [0; LENGTH_BYTES as usize] {
                return Ok(Some(at));
            }
            at += LENGTH_BYTES;
        }
        Ok(None)
    }

    /// Reads the frame at an offset.
    fn frame(&mut self, offset: u64) -> io::Result<Frame> {
        let (length, next) = match self.extent(offset)? {
            Extent::End => return Ok(Frame::End),
            Extent::Beyond if self.is_truncated => return Ok(Frame::Torn),
            Extent::Beyond => return Ok(Frame::Damaged),
            Extent::Within(length, next) => (length, next),
        };
        Ok(match self.record(length)? {
            Some(record) => Frame::Record(record, next),
            None if self.has_unwritten_sector(offset, next)? => Frame::Torn,
            None => Frame::Damaged,
        })
    }

    /// Tries to read a record at an offset where a frame may begin. Returns it with the offset of
    /// the next frame.
    fn try_record(&mut self, offset: u64) -> io::Result<Option<(Record, u64)>> {
        let Extent::Within(length, next) = self.extent(offset)? else {
            return Ok(None);
        };
        Ok(self.record(length)?.map(|record| (record, next)))
    }

    /// The extent of the frame at an offset, according to its length field.
    fn extent(&mut self, offset: u64) -> io::Result<Extent> {
        let rest = self.bytes.saturating_sub(offset);
        if rest < LENGTH_BYTES {
            return Ok(Extent::End);
        }
        self.seek(offset)?;
        let mut length = [0; LENGTH_BYTES as usize];
        self.file.read_exact(&mut length)?;
        let length = u64::from_le_bytes(length);
        if length == 0 {
            return Ok(Extent::End);
        }
        let record = length & (u64::MAX >> 8);
        let padding = match length >> 63 {
            1 => (length >> 56) & 7,
            _ => 0,
        };
        let all = LENGTH_BYTES + record + padding;
        Ok(if all <= rest {
            Extent::Within(record, offset + all)
        } else {
            Extent::Beyond
        })
    }

    /// Reads a record. The caller has checked that the file is long enough.
    fn record(&mut self, length: u64) -> io::Result<Option<Record>> {
        let mut data = Vec::new();
        (&mut self.file).take(length).read_to_end(&mut data)?;
        Ok(Record::decode(Bytes::from(data)).ok())
    }

    /// Moves to an offset and keeps the read buffer if the offset lies within it.
    fn seek(&mut self, offset: u64) -> io::Result<()> {
        let now = self.file.stream_position()?;
        let by = i64::try_from(offset).unwrap_or(i64::MAX) - i64::try_from(now).unwrap_or(0);
        self.file.seek_relative(by)
    }

    /// Whether a frame has an all-zero sector.
    fn has_unwritten_sector(&mut self, from: u64, to: u64) -> io::Result<bool> {
        let mut at = from + LENGTH_BYTES;
        self.seek(at)?;
        let mut sector = Vec::with_capacity(SECTOR_BYTES as usize);
        while at < to {
            let end = (at / SECTOR_BYTES + 1) * SECTOR_BYTES;
            let length = end.min(to) - at;
            sector.clear();
            (&mut self.file).take(length).read_to_end(&mut sector)?;
            if sector.iter().all(|byte| *byte == 0) {
                return Ok(true);
            }
            at += length;
        }
        Ok(false)
    }
}

/// The record at the current offset is damaged.
struct Damaged;

/// The offset and the length of a record's data, read from the record's protobuf header rather than
/// from the frame's length field.
fn data_of(head: &[u8]) -> Option<(u64, u64)> {
    let mut rest = head;
    for tag in [TAG_TYPE, TAG_CRC, TAG_DATA] {
        rest = rest.strip_prefix(&[tag])?;
        let value = decode_varint(&mut rest).ok()?;
        if tag == TAG_DATA {
            return Some(((head.len() - rest.len()) as u64, value));
        }
    }
    None
}

/// The checksum after a record, or `None` if the record doesn't continue the chain from `crc`.
fn chained(crc: u32, record: &Record) -> Option<u32> {
    if record.r#type == kind::CHECKSUM {
        // Reading may start with a file in the middle of the log. The checksum so far is then
        // unknown (`crc` is 0), so accept the one in the record.
        return (crc == 0 || crc == record.crc).then_some(record.crc);
    }
    let crc = crc32c::crc32c_append(crc, &record.data);
    (crc == record.crc).then_some(crc)
}

/// Reads the record at `offset` again.
pub fn read_again(path: &Path, file: &fs::File, offset: u64) -> anyhow::Result<Record> {
    let path_error = |error: io::Error| anyhow!("{}: {error}", path.display());
    let mut length = [0; LENGTH_BYTES as usize];
    file.read_exact_at(&mut length, offset)
        .map_err(path_error)?;
    let length = u64::from_le_bytes(length) & (u64::MAX >> 8);
    if length > file.metadata().map_err(path_error)?.len() {
        return Err(path_error(io::Error::other(
            "file changed while it was read",
        )));
    }
    let mut data = vec![0; usize::try_from(length).unwrap_or(usize::MAX)];
    let read = file.read_exact_at(&mut data, offset + LENGTH_BYTES);
    read.map_err(path_error)?;
    Record::decode(Bytes::from(data)).map_err(|error| path_error(error.into()))
}

/// Decodes a message. `what` names it in the error.
pub fn decode<T: prost::Message + Default>(what: &str, data: &[u8]) -> anyhow::Result<T> {
    T::decode(data).map_err(|error| anyhow!("{what} can't be read: {error}"))
}
