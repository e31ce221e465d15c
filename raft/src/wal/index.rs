//! The index: the position of each log entry in the files.

use super::{
    files::Files,
    marks::{Marks, Op},
    record,
    segment::{self, Place, Segment},
};
use crate::types::{Entry, LogId};
use std::{collections::VecDeque, io, sync::Arc};

/// The position of one record. The index keeps one position (16 bytes) in memory for each entry
/// until the entry is purged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordPosition {
    /// The low 32 bits of the segment's sequence number.
    segment: u32,
    offset: u32,
    length: u32,
    /// The running checksum before the record, used to verify the record when it is read back.
    crc: u32,
}

/// The log's segments, and the position of each entry in them.
#[derive(Default)]
pub struct Index {
    /// The log's first and last positions as of the last record.
    pub marks: Marks,
    /// The segments, oldest first, without a gap.
    pub segments: VecDeque<Arc<Segment>>,
    /// The positions of consecutive entries, starting with the entry at index `base`.
    positions: VecDeque<RecordPosition>,
    base: u64,
    /// Where the last record ends in its segment.
    pub end: u64,
}

impl Index {
    /// Creates the index as of the start of the oldest segment. `marks` comes from that segment's
    /// header, and may still include entries of earlier segments that have since been removed. A
    /// later purge record must cover those entries, or `missing` reports them.
    pub fn starting_at(marks: Marks) -> Self {
        Self {
            base: marks.end(),
            marks,
            ..Self::default()
        }
    }

    /// The first entry that is missing from the files. Entries before `purged` are not needed.
    pub fn missing(&self, purged: u64) -> Option<u64> {
        let first = self.marks.first.max(purged);
        (first < self.base && first < self.marks.end()).then_some(first)
    }

    /// Adds a record that has been written or read back.
    pub fn apply(&mut self, op: &Op, place: Place) -> io::Result<()> {
        self.marks.apply(op)?;
        self.end = place.1 + u64::from(place.2);
        match op {
            Op::Append(id) => {
                if self.positions.is_empty() {
                    self.base = id.index;
                }
                let (segment, offset, length, crc) = place;
                self.positions.push_back(RecordPosition {
                    segment: segment as u32,
                    offset: u32::try_from(offset).map_err(io::Error::other)?,
                    length,
                    crc,
                });
            }
            Op::Truncate(_) | Op::Purge(_) => self.trim(),
            Op::Vote(_) | Op::Committed(_) => {}
        }
        Ok(())
    }

    fn trim(&mut self) {
        let end = self.marks.end();
        while self.base < self.marks.first && self.positions.pop_front().is_some() {
            self.base += 1;
        }
        let keep = end.saturating_sub(self.base);
        self.positions
            .truncate(usize::try_from(keep).unwrap_or(usize::MAX));
        if self.positions.is_empty() && (self.base < self.marks.first || self.base > end) {
            self.base = end;
        }
    }

    /// The entry's position; `None` if the files don't hold it.
    pub fn position(&self, index: u64) -> Option<RecordPosition> {
        let at = usize::try_from(index.checked_sub(self.base)?).ok()?;
        self.positions.get(at).copied()
    }

    /// The segment of a position.
    pub fn segment(&self, position: &RecordPosition) -> Option<&Arc<Segment>> {
        let front = self.segments.front()?.sequence as u32;
        self.segments
            .get(position.segment.wrapping_sub(front) as usize)
    }

    /// The number of leading segments that contain no entries after `purged`. The last segment
    /// never counts.
    pub fn removable(&self, purged: u64) -> usize {
        let next = self.segments.iter().skip(1);
        next.take_while(|segment| segment.start.end() <= purged.saturating_add(1))
            .count()
    }

    /// The approximate size of the records from `index` onward.
    pub fn bytes_since(&self, index: u64) -> u64 {
        let Some(position) = self.position(index.max(self.base)) else {
            return 0;
        };
        let own = u64::from(position.offset);
        let whole: u64 = self
            .segments
            .iter()
            .rev()
            .skip(1)
            .take_while(|segment| segment.sequence as u32 != position.segment)
            .map(|segment| segment.bytes)
            .sum();
        match (self.segment(&position), self.segments.back()) {
            (Some(first), Some(last)) if first.sequence != last.sequence => {
                first.bytes.saturating_sub(own) + whole + self.end
            }
            _ => self.end.saturating_sub(own),
        }
    }

    /// The entry index at which the newest `bytes_max` bytes of records begin.
    pub fn first_within(&self, bytes_max: u64) -> u64 {
        let (mut low, mut high) = (self.base, self.base + self.positions.len() as u64);
        while low < high {
            let middle = low + (high - low) / 2;
            if self.bytes_since(middle) <= bytes_max {
                high = middle
            } else {
                low = middle + 1
            }
        }
        low
    }

    /// The end of the longest prefix of `range` whose records take at most `bytes_max` bytes. The
    /// prefix has at least one entry.
    pub fn limit(&self, range: std::ops::Range<u64>, bytes_max: u64) -> u64 {
        let mut bytes = 0u64;
        let fits = |index: &u64| {
            let length = self.position(*index).map_or(0, |position| position.length);
            bytes = bytes.saturating_add(u64::from(length));
            *index == range.start || bytes <= bytes_max
        };
        range.start + range.clone().take_while(fits).count() as u64
    }
}

/// A run of entries that can be fetched with a single file read.
pub struct EntryRun {
    segment: Arc<Segment>,
    positions: Vec<RecordPosition>,
}

impl EntryRun {
    /// Splits a range of entries into stretches, each for one read.
    pub fn plan(
        index: &Index,
        range: std::ops::Range<u64>,
        bytes_max: u64,
    ) -> io::Result<Vec<Self>> {
        let mut stretches: Vec<Self> = Vec::new();
        for at in range {
            let missing = || io::Error::other(format!("log entry {at} is not in the files"));
            let position = index.position(at).ok_or_else(missing)?;
            let segment = index.segment(&position).ok_or_else(missing)?;
            match stretches.last_mut() {
                Some(last) if last.takes(&position, bytes_max) => last.positions.push(position),
                _ => stretches.push(Self {
                    segment: segment.clone(),
                    positions: vec![position],
                }),
            }
        }
        Ok(stretches)
    }

    /// The stretch of the single entry `at`. `None` if the files don't hold it.
    pub fn of_entry(index: &Index, at: u64) -> Option<Self> {
        Self::plan(index, at..at + 1, u64::MAX).ok()?.pop()
    }

    /// Reads the ID of the first entry.
    pub fn read_id(&self, files: &dyn Files) -> io::Result<LogId> {
        let entries = self.read(|sequence| files.path_of(&segment::name(sequence)))?;
        Ok(entries.first().expect("a stretch is never empty").log_id)
    }

    fn takes(&self, next: &RecordPosition, bytes_max: u64) -> bool {
        let first = self.positions[0];
        first.segment == next.segment
            && next.offset > first.offset
            && u64::from(next.offset - first.offset) + u64::from(next.length) <= bytes_max
    }

    /// Reads the entries and verifies each one.
    pub fn read(&self, name: impl Fn(u64) -> String) -> io::Result<Vec<Entry>> {
        let first = self.positions[0].offset;
        let last = self.positions[self.positions.len() - 1];
        let mut bytes = vec![0; (last.offset - first + last.length) as usize];
        let at = |offset: u32, detail: &str| {
            let file = name(self.segment.sequence);
            io::Error::other(format!("{file}: offset {offset}: {detail}"))
        };
        let file = &self.segment.file;
        file.read_exact_at(&mut bytes, u64::from(first))
            .map_err(|error| at(first, &error.to_string()))?;
        let mut entries = Vec::with_capacity(self.positions.len());
        for position in &self.positions {
            let start = (position.offset - first) as usize;
            let record = record::parse(
                &bytes[start..start + position.length as usize],
                position.crc,
            )
            .ok_or_else(|| at(position.offset, "the log entry is damaged"))?;
            let entry = record.entry();
            entries.push(entry.map_err(|error| at(position.offset, &error.to_string()))?);
        }
        Ok(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{types::log_id, wal::files::Directory};

    #[test]
    fn the_bytes_since_an_entry_span_the_segments() {
        let dir = tempfile::tempdir().unwrap();
        let files = Directory::open(dir.path(), false).unwrap();
        let mut index = Index::default();
        // Each segment has 1,000 bytes, and one entry of 50 bytes at offset 100.
        for sequence in 0..3 {
            index.segments.push_back(Arc::new(Segment {
                sequence,
                file: files.create(&sequence.to_string(), 1000).unwrap(),
                bytes: 1000,
                start: index.marks,
            }));
            let append = Op::Append(log_id(1, sequence));
            index.apply(&append, (sequence, 100, 50, 0)).unwrap();
        }
        let bytes = [0, 1, 2, 3].map(|entry| index.bytes_since(entry));
        assert_eq!(bytes, [900 + 1000 + 150, 900 + 150, 50, 0]);
    }

    /// Returns an index with `entries` in one segment. Each record is 50 bytes long, and there are
    /// no gaps between the records.
    fn index_of(entries: std::ops::Range<u64>) -> Index {
        let dir = tempfile::tempdir().unwrap();
        let files = Directory::open(dir.path(), false).unwrap();
        let mut index = Index::default();
        index.segments.push_back(Arc::new(Segment {
            sequence: 1,
            file: files.create("1", 1000).unwrap(),
            bytes: 1000,
            start: index.marks,
        }));
        for (at, entry) in (0..).zip(entries) {
            let append = Op::Append(log_id(1, entry));
            index.apply(&append, (1, 100 + 50 * at, 50, 0)).unwrap();
        }
        index
    }

    #[test]
    fn entries_before_the_oldest_segment_are_missing_unless_purged() {
        let index = Index::starting_at(index_of(0..10).marks);
        let missing = [0, 9, 10].map(|purged| index.missing(purged));
        assert_eq!(missing, [Some(0), Some(9), None]);
    }

    #[test]
    fn a_byte_limit_covers_the_newest_entries_that_fit() {
        for first in [0, 100] {
            let index = index_of(first..first + 7);
            for (bytes_max, left_out) in [
                (u64::MAX, 0),
                (350, 0),
                (349, 1),
                (200, 3),
                (199, 4),
                (50, 6),
                (49, 7),
                (0, 7),
            ] {
                let found = index.first_within(bytes_max);
                assert_eq!(found, first + left_out, "{bytes_max} bytes");
            }
        }
    }

    #[test]
    fn the_newest_bytes_of_an_emptied_log_begin_at_its_end() {
        for (op, end) in [(Op::Purge(log_id(2, 70)), 71), (Op::Truncate(None), 0)] {
            let mut index = index_of(10..15);
            index.apply(&op, (1, 350, 25, 0)).unwrap();
            assert_eq!(index.first_within(u64::MAX), end, "{op:?}");
        }
    }

    #[test]
    fn adjacent_entries_share_a_read_up_to_the_byte_limit() {
        let index = index_of(0..7);
        let entries_per_read = |bytes_max| -> Vec<usize> {
            let stretches = EntryRun::plan(&index, 0..7, bytes_max).unwrap();
            stretches.iter().map(|read| read.positions.len()).collect()
        };
        assert_eq!(entries_per_read(u64::MAX), [7]);
        assert_eq!(entries_per_read(150), [3, 3, 1]);
        assert_eq!(entries_per_read(149), [2, 2, 2, 1]);
        assert_eq!(entries_per_read(1), [1; 7]);
    }
}
