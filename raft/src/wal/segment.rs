//! A segment: one file of the log, from its header to its end.

use super::{
    files::{File, Files},
    marks::{Marks, Op},
    record::{self, HEAD_LEN, MARK_LEN, Mark, Window, kind},
};
use crate::types::{Identity, LogId, codec, log_id};
use prost::Message as _;
use std::{io, sync::Arc};
use sternpost_proto::internal::SegmentHeader;
use sternpost_storage::failpoint;

/// The format that this version writes, and the newest that it reads.
pub const FORMAT: u32 = 1;
/// The first bytes of each segment.
const MAGIC: &[u8; 12] = b"sternpostlog";
/// A file prepared to become the next segment.
pub const SPARE: &str = "spare.log";
/// The maximum size of one write in `rewrite_unsynced`.
const REWRITE_BYTES_MAX: u64 = 1 << 20;
/// A write of at most this size prepares the space after it for the next writes. For larger ones,
/// writing everything twice would cost more than it saves.
const SMALL_WRITE_BYTES_MAX: usize = 32 << 10;
/// How much space is prepared at a time. More would delay the one sync that writes it.
const PREPARED_BYTES: u64 = 128 << 10;
/// The block size of common file systems.
const BLOCK_BYTES: u64 = 4 << 10;
/// Space that each segment reserves for its seal, the record that ends the segment.
pub const SEAL_LEN: u64 = HEAD_LEN as u64;

/// The file name of a segment.
pub fn name(sequence: u64) -> String {
    format!("{sequence:016x}.log")
}

/// The sequence number in a file name, if it names a segment.
pub fn sequence(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".log")?;
    if digits.len() != 16 {
        return None;
    }
    let sequence = u64::from_str_radix(digits, 16).ok()?;
    (self::name(sequence) == name).then_some(sequence)
}

/// The name of a file that records a purge up to `id`. A full disk has no space for the purge
/// record, but a segment can still be renamed.
pub fn purge_note(id: &LogId) -> String {
    format!("purged-{:016x}-{:016x}", id.leader_id.term, id.index)
}

/// Parses a name made by `purge_note`. `None` for any other name.
pub fn noted_purge(name: &str) -> Option<LogId> {
    let (term, index) = name.strip_prefix("purged-")?.split_once('-')?;
    let number = |digits| u64::from_str_radix(digits, 16).ok();
    let id = log_id(number(term)?, number(index)?);
    // `u64::MAX` is not a valid index, because no entry could follow it.
    (id.index < u64::MAX && purge_note(&id) == name).then_some(id)
}

/// A record's segment, offset and length, and the running checksum before it.
pub type Place = (u64, u64, u32, u32);

/// The part of a segment that readers need.
pub struct Segment {
    /// Its number in the log.
    pub sequence: u64,
    /// Its file.
    pub file: Arc<dyn File>,
    /// The length of its file when it became a segment.
    pub bytes: u64,
    /// The log's first and last positions when this segment was started.
    pub start: Marks,
}

/// The segment being written.
pub struct Active {
    /// The part that is shared with readers.
    pub segment: Arc<Segment>,
    /// Where the next record goes.
    pub offset: u64,
    /// The running checksum at `offset`.
    pub crc: u32,
    /// The end of the header.
    pub begin: u64,
    /// The running checksum after the header.
    pub seed: u32,
    /// Everything before this offset is durable.
    pub synced_to: u64,
    /// The end of the range that was last passed to [`File::prepare`].
    pub prepared_to: u64,
    /// How many times the log has been opened, including this time.
    pub opens: u64,
}

impl Active {
    /// The bytes that are still free for records, including the mark that begins each write and
    /// says how far the log is durable.
    pub fn remaining(&self) -> u64 {
        self.segment
            .bytes
            .saturating_sub(SEAL_LEN)
            .saturating_sub(self.offset)
    }

    /// Whether nothing has been written since the header.
    pub fn is_fresh(&self) -> bool {
        self.offset == self.begin
    }

    /// How many of the first records fit. Each pair has a change and the length of its record. A
    /// fresh segment grows to fit a record that is longer than a segment.
    pub fn fitting(&self, ops: &[(Op, u32)]) -> usize {
        let mut bytes = MARK_LEN as u64;
        let fitting = ops.iter().take_while(|(_, length)| {
            bytes += u64::from(*length);
            bytes <= self.remaining()
        });
        fitting.count().max(usize::from(self.is_fresh()))
    }

    /// Like [`Self::write`], for as many of the records as fit. Returns their places.
    pub fn write_fitting(&mut self, bytes: &mut [u8], ops: &[(Op, u32)]) -> io::Result<Vec<Place>> {
        let ops = &ops[..self.fitting(ops)];
        let length: usize = ops.iter().map(|(_, length)| *length as usize).sum();
        let (sequence, mut places) = (self.segment.sequence, Vec::with_capacity(ops.len()));
        self.write(&mut bytes[..MARK_LEN + length], |offset, length, crc| {
            places.push((sequence, offset, length, crc));
        })?;
        assert_eq!(places.len(), ops.len(), "each change has one record");
        Ok(places)
    }

    /// Writes a mark and records. The first `MARK_LEN` bytes of `bytes` are reserved for the mark.
    /// `each` is called for every record with its offset, its length and the running checksum
    /// before it. If the write fails, nothing changes, so the same bytes can be written again.
    pub fn write(
        &mut self,
        bytes: &mut [u8],
        mut each: impl FnMut(u64, u32, u32),
    ) -> io::Result<()> {
        assert!(
            self.synced_to <= self.offset,
            "only written bytes are durable"
        );
        let mark = Mark {
            offset: self.offset,
            synced_to: self.synced_to,
            opens: self.opens,
        };
        bytes[..MARK_LEN].copy_from_slice(&mark.encode(self.seed));
        let mut crc = self.crc;
        let mut at = 0;
        while at < bytes.len() {
            let before = crc;
            let (after, length) = record::seal(&mut bytes[at..], crc);
            if at > 0 {
                each(self.offset + at as u64, length as u32, before);
            }
            crc = after;
            at += length;
        }
        assert_eq!(at, bytes.len(), "only whole records are written");
        self.segment.file.write_all_at(bytes, self.offset)?;
        self.offset += bytes.len() as u64;
        self.crc = crc;
        if bytes.len() <= SMALL_WRITE_BYTES_MAX && self.offset > self.prepared_to {
            self.prepare();
        }
        Ok(())
    }

    /// Prepares the space after the last record, which makes the syncs of the next writes cheaper.
    fn prepare(&mut self) {
        let end = (self.offset + PREPARED_BYTES) / BLOCK_BYTES * BLOCK_BYTES;
        self.prepared_to = end.min(self.segment.bytes).max(self.offset);
        self.segment.file.prepare(self.offset..self.prepared_to);
    }

    /// Rewrites all records that may not be durable, in place and with identical bytes.
    pub fn rewrite_unsynced(&self) -> io::Result<()> {
        let file = &self.segment.file;
        let mut from = self.synced_to;
        while from < self.offset {
            let length = (self.offset - from).min(REWRITE_BYTES_MAX);
            let mut bytes = vec![0; length as usize];
            file.read_exact_at(&mut bytes, from)?;
            file.write_all_at(&bytes, from)?;
            from += length;
        }
        Ok(())
    }

    /// Makes all previous writes durable.
    pub fn sync(&mut self) -> io::Result<()> {
        failpoint!("walBeforeSync", io::Error::other);
        self.segment.file.sync()?;
        failpoint!("walAfterSync");
        self.synced_to = self.offset;
        Ok(())
    }

    /// Makes a new segment part of the log. The file is renamed only after its header and the records
    /// so far are durable.
    pub fn name_durably(&mut self, files: &dyn Files) -> io::Result<()> {
        self.segment.file.sync()?;
        self.synced_to = self.offset;
        files.rename(SPARE, &name(self.segment.sequence))?;
        files.sync_dir()
    }

    /// Writes the seal, which records that the next segment exists, so that recovery notices if
    /// that segment is missing. The seal is only a hint: it is not synced, and the log can be
    /// opened without it.
    pub fn seal(&self) -> io::Result<()> {
        let mut bytes = Vec::new();
        record::push(&mut bytes, kind::SEAL, |_| {});
        record::seal(&mut bytes, self.crc);
        self.segment.file.write_all_at(&bytes, self.offset)
    }
}

/// The position of a new segment in the log.
pub struct SegmentStart {
    /// The member and the cluster that the log belongs to.
    pub identity: Identity,
    /// The segment's sequence number.
    pub sequence: u64,
    /// The end offset of the previous segment.
    pub previous_end: u64,
    /// The running checksum at `previous_end`.
    pub previous_crc: u32,
    /// The number of times the log has been opened.
    pub opens: u64,
    /// The log's first and last positions when the segment is started.
    pub marks: Marks,
}

/// Durably turns the spare file into the next segment.
pub fn begin(files: &dyn Files, spare: Arc<dyn File>, place: &SegmentStart) -> io::Result<Active> {
    let mut active = write_header(spare, place)?;
    active.name_durably(files)?;
    Ok(active)
}

/// Starts a segment in the spare file. It is no part of the log before [`Active::name_durably`].
pub fn write_header(spare: Arc<dyn File>, place: &SegmentStart) -> io::Result<Active> {
    let bytes = spare.len()?;
    let header = SegmentHeader {
        format: FORMAT,
        member_id: place.identity.member_id,
        cluster_id: place.identity.cluster_id,
        sequence: place.sequence,
        bytes,
        previous_end: place.previous_end,
        previous_crc: place.previous_crc,
        opens: place.opens,
        vote: place.marks.vote.as_ref().map(codec::vote_to_message),
        committed: place.marks.committed.as_ref().map(codec::log_id_to_message),
        purged: place.marks.purged.as_ref().map(codec::log_id_to_message),
        last: place.marks.last.as_ref().map(codec::log_id_to_message),
        first_index: place.marks.first,
    };
    let mut buffer = MAGIC.to_vec();
    record::push(&mut buffer, kind::HEADER, |buffer| {
        header
            .encode(buffer)
            .expect("a vector grows as much as needed");
    });
    let (crc, _) = record::seal(&mut buffer[MAGIC.len()..], 0);
    spare.write_all_at(&buffer, 0)?;
    let segment = Segment {
        sequence: place.sequence,
        file: spare,
        bytes,
        start: place.marks,
    };
    let offset = buffer.len() as u64;
    Ok(Active {
        segment: Arc::new(segment),
        offset,
        crc,
        begin: offset,
        seed: crc,
        synced_to: offset,
        prepared_to: 0,
        opens: place.opens,
    })
}

/// A segment's header, as read back.
pub struct Header {
    /// The decoded message.
    pub message: SegmentHeader,
    /// The log's first and last positions, decoded from `message`.
    pub marks: Marks,
    /// The offset of the first record after the header.
    pub end: u64,
    /// The running checksum at `end`.
    pub crc: u32,
}

/// Reads a segment's header. The inner error describes the damage.
pub fn read_header(window: &mut Window) -> io::Result<Result<Header, String>> {
    if window.bytes(0, MAGIC.len())? != MAGIC {
        return Ok(Err("not a log segment: wrong magic bytes".into()));
    }
    let Some(raw) = window.record(MAGIC.len() as u64, 0)? else {
        return Ok(Err("the header is damaged".into()));
    };
    let decoded = (raw.kind == kind::HEADER).then(|| SegmentHeader::decode(raw.payload));
    let Some(Ok(message)) = decoded else {
        return Ok(Err("the header can't be decoded".into()));
    };
    if message.format != FORMAT {
        return Ok(Err(format!(
            "has format {}, this version reads {FORMAT}",
            message.format
        )));
    }
    let id = |id: &Option<_>| id.as_ref().map(codec::log_id_from_message);
    let marks = Marks {
        vote: message.vote.as_ref().map(codec::vote_from_message),
        committed: id(&message.committed),
        purged: id(&message.purged),
        last: id(&message.last),
        first: message.first_index,
    };
    let end = MAGIC.len() as u64 + raw.len();
    let crc = raw.crc;
    Ok(Ok(Header {
        message,
        marks,
        end,
        crc,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use std::ops::Range;

    #[test]
    fn only_well_formed_purge_note_names_are_parsed() {
        let id = log_id(3, 0x1f);
        assert_eq!(purge_note(&id), "purged-0000000000000003-000000000000001f");
        assert_eq!(noted_purge(&purge_note(&id)), Some(id));
        for name in [
            "purged-3-1f",
            "purged-0000000000000003-000000000000001F",
            "purged-0000000000000003-ffffffffffffffff",
            "0000000000000003.log",
        ] {
            assert_eq!(noted_purge(name), None, "{name}");
        }
    }

    #[test]
    fn names_sort_like_sequences() {
        assert_eq!(name(0x1f), "000000000000001f.log");
        for sequence in [0, 1, u64::MAX] {
            assert_eq!(self::sequence(&name(sequence)), Some(sequence));
        }
        for name in [
            "spare.log",
            "000000000000001F.log",
            "+00000000000001f.log",
            "1.log",
        ] {
            assert_eq!(self::sequence(name), None, "{name}");
        }
    }

    /// A file of zeros that records what is done to it.
    #[derive(Default)]
    struct RecordingFile {
        /// The offset and the length of each write.
        writes: Mutex<Vec<(u64, u64)>>,
        prepared: Mutex<Vec<Range<u64>>>,
    }

    impl File for RecordingFile {
        fn len(&self) -> io::Result<u64> {
            Ok(u64::MAX)
        }

        fn read_exact_at(&self, buffer: &mut [u8], _: u64) -> io::Result<()> {
            buffer.fill(0);
            Ok(())
        }

        fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
            assert!(!bytes.is_empty(), "an empty write makes no progress");
            self.writes.lock().push((offset, bytes.len() as u64));
            Ok(())
        }

        fn prepare(&self, range: Range<u64>) {
            self.prepared.lock().push(range);
        }

        fn sync(&self) -> io::Result<()> {
            Ok(())
        }

        fn clear(&self) -> io::Result<()> {
            Ok(())
        }
    }

    /// A segment of `bytes` bytes that is written and synced up to offset 100.
    fn active(file: &Arc<RecordingFile>, bytes: u64) -> Active {
        Active {
            segment: Arc::new(Segment {
                sequence: 1,
                file: file.clone(),
                bytes,
                start: Marks::default(),
            }),
            offset: 100,
            crc: 0,
            begin: 50,
            seed: 0,
            synced_to: 100,
            prepared_to: 0,
            opens: 1,
        }
    }

    #[test]
    fn a_long_unsynced_range_is_rewritten_completely() {
        let file = Arc::new(RecordingFile::default());
        let step = REWRITE_BYTES_MAX;
        let mut active = active(&file, u64::MAX);
        active.offset += 2 * step + 7;
        active.rewrite_unsynced().unwrap();
        let expected = [(100, step), (100 + step, step), (100 + 2 * step, 7)];
        assert_eq!(*file.writes.lock(), expected);
    }

    #[test]
    fn small_writes_prepare_the_space_after_them_within_the_segment() {
        let file = Arc::new(RecordingFile::default());
        let mut active = active(&file, 400_000);
        let mut write_to = |end: u64| {
            let mut bytes = vec![0; MARK_LEN];
            let length = (end - active.offset) as usize;
            record::push(&mut bytes, kind::SEAL, |bytes| bytes.resize(length, 1));
            active.write(&mut bytes, |_, _, _| {}).unwrap();
            file.prepared.lock().pop()
        };
        assert_eq!(write_to(1000), Some(1000..PREPARED_BYTES));
        assert_eq!(write_to(2000), None, "it is prepared already");
        assert_eq!(write_to(300_000), None, "the write is large");
        assert_eq!(write_to(301_000), Some(301_000..400_000));
        // A record that is longer than a segment makes the file grow.
        assert_eq!(write_to(500_000), None);
        assert_eq!(write_to(501_000), Some(501_000..501_000));
    }
}
