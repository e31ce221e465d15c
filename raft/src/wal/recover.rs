//! Opens an existing log: reads its segments, and decides how to treat the end of the last one.
//!
//! - The records must form one chain from the first segment's header to the last record. Each later
//!   header contains the end offset of the previous segment, and the state of the log at that
//!   point.
//! - In the last segment, reading ends at the first bytes that are not a valid record. Each write
//!   begins with a *mark*, a record that says how far the log was durable. If a mark after the
//!   invalid bytes says that they were durable, acknowledged data is damaged and the log does not
//!   open. Otherwise, the bytes come from a write that a crash interrupted, or are the old content
//!   of a recycled file. New records then overwrite those bytes.
//! - Unless a mark confirms that a record is durable, the record may exist only in the kernel's
//!   page cache. Such records are written again before the log is used (`resume` in `log`).
//! - Older segments that break the chain are ignored if the newer ones hold every entry that is not
//!   purged. A copy over an earlier copy, as by `rsync` without `--delete`, leaves such segments.
//! - Any other inconsistency is an error that names the file and the offset, and says what to do. A
//!   log is never repaired by guessing.

use super::{
    files::{File, Files},
    index::{EntryRun, Index},
    marks::{Marks, Op},
    record::{HEAD_LEN, Mark, Window, kind},
    segment::{self, Active, Header, Segment},
};
use crate::types::{Identity, LogId, OpenError};
use std::{io, sync::Arc};

/// An existing log, as read from its files.
pub struct RecoveredLog {
    /// The member and the cluster that the log belongs to.
    pub identity: Identity,
    /// The segments, and the position of each entry.
    pub index: Index,
    /// The segment that receives the next write.
    pub active: Active,
    /// Purges that are recorded in file names, because a full disk had no space for their records.
    pub noted: Vec<LogId>,
    /// The changes that the purge notes stand in for. Their records still have to be written.
    pub unrecorded: Vec<Op>,
    /// The sequence numbers of older segments that are no part of the log.
    pub leftovers: Vec<u64>,
}

impl RecoveredLog {
    /// The log's first and last positions, including the changes that have no record yet.
    pub fn marks(&self) -> Marks {
        let mut marks = self.index.marks;
        for op in &self.unrecorded {
            marks.apply(op).expect("only an append can be refused");
        }
        marks
    }
}

/// Reads the log. `None` if there is none.
pub fn recover(files: &dyn Files) -> Result<Option<RecoveredLog>, OpenError> {
    let names = files.list().map_err(|error| failed(files, "", &error))?;
    let mut sequences: Vec<u64> = names
        .iter()
        .filter_map(|name| segment::sequence(name))
        .collect();
    sequences.sort_unstable();
    let noted: Vec<LogId> = names
        .iter()
        .filter_map(|name| segment::noted_purge(name))
        .collect();
    match read_chain(files, &sequences, noted.clone()) {
        Err(error @ OpenError::DamagedLog(_)) => {
            let first = first_needed(files, &sequences, &noted).ok_or(error)?;
            let leftovers = sequences[..first].to_vec();
            let found = read_chain(files, &sequences[first..], noted)?;
            Ok(found.map(|found| RecoveredLog { leftovers, ..found }))
        }
        whole => whole,
    }
}

/// The position of the segment before which all entries are purged, according to the last segment.
/// `None` if there is no such segment, or if any segment belongs to another log.
fn first_needed(files: &dyn Files, sequences: &[u64], noted: &[LogId]) -> Option<usize> {
    let open = |sequence: &u64| SegmentReader::open(files, *sequence).ok();
    let parts: Vec<_> = sequences.iter().map(open).collect();
    let last = parts.last()?.as_ref()?;
    if parts
        .iter()
        .flatten()
        .any(|it| it.identity() != last.identity())
    {
        return None;
    }
    let mut index = Index::starting_at(last.header.marks);
    last.scan(files, None, &mut index, &mut LatestMark::default())
        .ok()?;
    let purged = noted.iter().chain(&index.marks.purged).max()?;
    let has_all = |it: &SegmentReader| it.header.marks.end() <= purged.index.saturating_add(1);
    parts
        .iter()
        .rposition(|it| it.as_ref().is_some_and(has_all))
}

/// Reads segments that must form one chain, with all entries that are not purged.
fn read_chain(
    files: &dyn Files,
    sequences: &[u64],
    noted: Vec<LogId>,
) -> Result<Option<RecoveredLog>, OpenError> {
    for pair in sequences.windows(2) {
        if pair[1] - pair[0] != 1 {
            return Err(OpenError::DamagedLog(format!(
                "{} is missing, but later segments exist",
                files.path_of(&segment::name(pair[0] + 1))
            )));
        }
    }
    let mut parts = Vec::with_capacity(sequences.len());
    for &sequence in sequences {
        parts.push(SegmentReader::open(files, sequence)?);
    }
    let Some(oldest) = parts.first() else {
        return Ok(None);
    };
    let identity = oldest.identity();
    for part in &parts {
        part.check_identity(files, identity)?;
    }
    let mut index = Index::starting_at(oldest.header.marks);
    let mut latest = LatestMark::default();
    let mut end = (0, 0);
    for (at, part) in parts.iter().enumerate() {
        if part.header.marks != index.marks {
            return Err(part.misplaced(files));
        }
        let next = parts.get(at + 1);
        end = part.scan(files, next, &mut index, &mut latest)?;
    }
    let purged = noted.iter().map(|id| id.index + 1).max().unwrap_or(0);
    if let Some(missing) = index.missing(purged) {
        return Err(OpenError::DamagedLog(format!(
            "entry {missing} and those after it are missing: segments before {} are gone",
            files.path_of(&parts[0].name)
        )));
    }
    index.segments = parts.iter().map(|part| part.segment.clone()).collect();
    let last = &parts[parts.len() - 1];
    Ok(Some(RecoveredLog {
        identity,
        unrecorded: unrecorded(files, &index, &noted)?,
        index,
        active: Active {
            segment: last.segment.clone(),
            offset: end.0,
            crc: end.1,
            begin: last.header.end,
            seed: last.header.crc,
            synced_to: latest.synced_to.min(end.0),
            prepared_to: 0,
            opens: latest.opens + 1,
        },
        noted,
        leftovers: Vec::new(),
    }))
}

/// The changes that the purge notes stand in for.
///
/// The newest note may name the last entry of an installed snapshot. If the files contain another
/// entry at that index, the entries after it conflict with the snapshot too, and a crash has lost
/// the record that removes them.
fn unrecorded(files: &dyn Files, index: &Index, noted: &[LogId]) -> Result<Vec<Op>, OpenError> {
    let Some(&upto) = noted.iter().max() else {
        return Ok(Vec::new());
    };
    let has_later_entries = index.marks.first <= upto.index && index.marks.end() > upto.index + 1;
    let conflicts = has_later_entries && {
        let read = EntryRun::of_entry(index, upto.index).map(|entry| entry.read_id(files));
        let stored = read
            .transpose()
            .map_err(|error| failed(files, "", &error))?;
        // If the files don't hold the entry, it was the last one of the removed segments.
        let stored = stored.or(index.segments[0].start.last);
        stored.is_some_and(|stored| stored.index == upto.index && stored != upto)
    };
    let truncate = conflicts.then_some(Op::Truncate(None));
    Ok(truncate.into_iter().chain([Op::Purge(upto)]).collect())
}

/// Whether the log contains more than the entry that bootstraps a cluster. Reads only the first
/// segment. Returns true for unreadable data: opening the log will then report the error.
pub fn has_entries(files: &dyn Files) -> bool {
    let check = || -> Result<bool, OpenError> {
        let part = SegmentReader::open(files, 1)?;
        let io = |error: io::Error| failed(files, &part.name, &error);
        let mut window = Window::new(part.segment.file.clone()).map_err(io)?;
        let (mut offset, mut crc) = (part.header.end, part.header.crc);
        while let Some(raw) = window.record(offset, crc).map_err(io)? {
            match raw.op() {
                Some(Op::Append(id)) if id.index == 0 => {}
                Some(Op::Vote(_) | Op::Committed(_)) => {}
                None if raw.kind == kind::MARK => {}
                _ => return Ok(true),
            }
            (offset, crc) = (offset + raw.len(), raw.crc);
        }
        part.check_tail(files, &mut window, offset)?;
        Ok(false)
    };
    check().unwrap_or(true)
}

/// The latest values found in the mark records.
#[derive(Default)]
struct LatestMark {
    /// The number of times the log has been opened.
    opens: u64,
    /// The offset up to which the last segment was durable.
    synced_to: u64,
}

/// A segment that is being read.
struct SegmentReader {
    name: String,
    header: Header,
    segment: Arc<Segment>,
}

impl SegmentReader {
    fn open(files: &dyn Files, sequence: u64) -> Result<Self, OpenError> {
        let name = segment::name(sequence);
        let read = || -> io::Result<_> {
            let file: Arc<dyn File> = files.open(&name)?;
            let mut window = Window::new(file.clone())?;
            let header = segment::read_header(&mut window)?;
            Ok((file, window.file_len(), header))
        };
        let (file, length, header) = read().map_err(|error| failed(files, &name, &error))?;
        let header = header.map_err(|detail| damaged(files, &name, 0, &detail))?;
        if header.message.sequence != sequence {
            let detail = format!("contains segment {} instead", header.message.sequence);
            return Err(damaged(files, &name, 0, &detail));
        }
        if length < header.message.bytes {
            let detail = format!("truncated: it had {} bytes", header.message.bytes);
            return Err(damaged(files, &name, length, &detail));
        }
        let segment = Arc::new(Segment {
            sequence,
            file,
            bytes: header.message.bytes,
            start: header.marks,
        });
        Ok(Self {
            name,
            header,
            segment,
        })
    }

    fn identity(&self) -> Identity {
        Identity {
            member_id: self.header.message.member_id,
            cluster_id: self.header.message.cluster_id,
        }
    }

    fn check_identity(&self, files: &dyn Files, expected: Identity) -> Result<(), OpenError> {
        let found = self.identity();
        if found == expected {
            return Ok(());
        }
        Err(OpenError::ForeignSegment(format!(
            "{} belongs to member {:x} of cluster {:x}, the segments before it to member {:x} of \
             cluster {:x}",
            files.path_of(&self.name),
            found.member_id,
            found.cluster_id,
            expected.member_id,
            expected.cluster_id,
        )))
    }

    fn misplaced(&self, files: &dyn Files) -> OpenError {
        let detail = "does not continue the segment before it";
        damaged(files, &self.name, 0, detail)
    }

    /// Reads the records. Returns the end offset of the last record, and the running checksum at
    /// that offset.
    fn scan(
        &self,
        files: &dyn Files,
        next: Option<&SegmentReader>,
        index: &mut Index,
        latest: &mut LatestMark,
    ) -> Result<(u64, u32), OpenError> {
        let io = |error: io::Error| failed(files, &self.name, &error);
        let bad = |offset, detail: &str| damaged(files, &self.name, offset, detail);
        let mut window = Window::new(self.segment.file.clone()).map_err(io)?;
        let (mut offset, mut crc) = (self.header.end, self.header.crc);
        latest.opens = latest.opens.max(self.header.message.opens);
        // The header was made durable before the file was renamed to a segment name.
        latest.synced_to = self.header.end;
        let end = next.map(|next| next.header.message.previous_end);
        while end != Some(offset) {
            let Some(raw) = window.record(offset, crc).map_err(io)? else {
                break;
            };
            if raw.kind == kind::SEAL {
                if let Some(next) = next {
                    return Err(next.misplaced(files));
                }
                return Err(OpenError::DamagedLog(format!(
                    "{} is missing, although {} says that it exists",
                    files.path_of(&segment::name(self.segment.sequence + 1)),
                    files.path_of(&self.name),
                )));
            } else if raw.kind == kind::MARK {
                let mark = Mark::decode(raw.payload, self.header.crc);
                let mark = mark.filter(|mark| mark.offset == offset);
                let mark =
                    mark.ok_or_else(|| bad(offset, "a mark that is invalid at this offset"))?;
                latest.opens = latest.opens.max(mark.opens);
                latest.synced_to = latest.synced_to.max(mark.synced_to);
            } else {
                let op = raw.op().ok_or_else(|| {
                    let detail = format!("a record of kind {} that can't be read", raw.kind);
                    bad(offset, &detail)
                })?;
                let place = (self.segment.sequence, offset, raw.len() as u32, crc);
                let applied = index.apply(&op, place);
                applied.map_err(|error| bad(offset, &error.to_string()))?;
            }
            (offset, crc) = (offset + raw.len(), raw.crc);
        }
        match next {
            Some(_) if end != Some(offset) => {
                return Err(bad(offset, "a damaged record before later segments"));
            }
            Some(next) if crc != next.header.message.previous_crc => {
                return Err(next.misplaced(files));
            }
            Some(_) => {}
            None => self.check_tail(files, &mut window, offset)?,
        }
        Ok((offset, crc))
    }

    /// Distinguishes an interrupted write from damage to durable data.
    fn check_tail(
        &self,
        files: &dyn Files,
        window: &mut Window,
        tail: u64,
    ) -> Result<(), OpenError> {
        let io = |error: io::Error| failed(files, &self.name, &error);
        let mut from = tail;
        let mut cut_off = false;
        while let Some(mark) = window.find_mark(from, self.header.crc).map_err(io)? {
            if mark.synced_to > tail {
                let detail = format!(
                    "a damaged record, although the mark at offset {} says that it was durable",
                    mark.offset
                );
                return Err(damaged(files, &self.name, tail, &detail));
            }
            cut_off = true;
            from = mark.offset + 1;
        }
        let head = window.bytes(tail, HEAD_LEN).map_err(io)?;
        if cut_off || head.iter().any(|byte| *byte != 0) {
            tracing::warn!(
                file = files.path_of(&self.name),
                offset = tail,
                "raft log: ignoring invalid data after the last record (a write that a crash \
                 interrupted before it was acknowledged, or old content of a recycled file)"
            );
        }
        Ok(())
    }
}

fn damaged(files: &dyn Files, name: &str, offset: u64, detail: &str) -> OpenError {
    let path = files.path_of(name);
    OpenError::DamagedLog(format!("{path}: offset {offset}: {detail}"))
}

fn failed(files: &dyn Files, name: &str, error: &io::Error) -> OpenError {
    OpenError::Io {
        path: files.path_of(name),
        source: io::Error::new(error.kind(), error.to_string()),
    }
}

#[cfg(test)]
mod tests;
