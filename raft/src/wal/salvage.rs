//! Finds the intact entries of a log that may be damaged, for `check` and `snapshot restore`.
//!
//! A member never runs on such a log, because it may have lost votes. Reading resumes after damage
//! at the next mark or segment. The lost records may have replaced earlier entries, so an entry is
//! used only if it is known to continue the one before it.

mod splice;

pub use splice::Splice;

use super::{
    files::{File, Files},
    marks::Op,
    record::{self, MARK_LEN, Window},
    segment::{self, Header},
};
use crate::types::{Entry, Identity, LogId};
use std::{collections::BTreeMap, io, sync::Arc};

/// The readable parts of a log.
#[derive(Default)]
pub struct SalvagedLog {
    /// The log's owner; `None` if no header is intact, or if the headers disagree.
    pub identity: Option<Identity>,
    /// The last entry that the log is known to have had.
    pub last: Option<LogId>,
    /// The last entry that is known to be committed.
    pub committed: Option<LogId>,
    /// The entries, sorted by index, including purged ones that are still in the files.
    entries: Vec<Located>,
    /// Whether records were lost since `last` was set.
    is_after_loss: bool,
    has_purge: bool,
    /// Lost records may have replaced the entries up to this index.
    doubtful_upto: Option<u64>,
    /// The index at which all entries were last purged. A recovery does that before it changes the
    /// store without an entry, so the entries up to here don't lead to the later states.
    emptied_at: Option<u64>,
}

/// An entry in the files.
struct Located {
    id: LogId,
    /// The entry before it, if that is known.
    follows: Option<LogId>,
    file: Arc<dyn File>,
    offset: u64,
    length: u64,
    /// The running checksum before the record.
    crc: u32,
}

impl SalvagedLog {
    /// Reads all segments that have an intact header.
    pub fn read(files: &dyn Files) -> io::Result<Self> {
        let names = files.list()?;
        let open = |name: &String| {
            segment::sequence(name)?;
            let file = files.open(name).ok()?;
            let header = segment::read_header(&mut Window::new(file.clone()).ok()?)
                .ok()?
                .ok()?;
            Some((header.message.sequence, (file, header)))
        };
        let segments: BTreeMap<_, _> = names.iter().filter_map(open).collect();
        let mut log = Self::default();
        for (sequence, (file, header)) in &segments {
            let identity = Identity {
                member_id: header.message.member_id,
                cluster_id: header.message.cluster_id,
            };
            if *log.identity.get_or_insert(identity) != identity {
                return Ok(Self::default());
            }
            let next = segments.get(&sequence.wrapping_add(1));
            // An unreadable sector costs the rest of its segment. `recover` reports it.
            let _ = log.scan(file, header, next.map(|it| it.1.message.previous_end));
        }
        Ok(log)
    }

    /// The IDs of the intact entries, newest first.
    pub fn ids(&self) -> impl Iterator<Item = LogId> {
        self.entries.iter().rev().map(|it| it.id)
    }

    /// Reads an entry, if the log has it intact.
    pub fn entry(&self, id: LogId) -> Option<Entry> {
        self.get(id.index).filter(|it| it.id == id)?.read()
    }

    /// The entry at `index`, if this log knows it and knows that it is committed.
    pub fn committed_at(&self, index: u64) -> Option<LogId> {
        let by_successor = self.get(index.checked_add(1)?).and_then(|it| it.follows);
        let id = by_successor.or(self.get(index).map(|it| it.id))?;
        let hint = self.committed.filter(|it| it.index >= index)?;
        (hint.leader_id == id.leader_id || self.doubtful_upto < Some(index)).then_some(id)
    }

    /// The entry `last`, and those that are known to precede it, newest first.
    pub fn entries_back_from(&self, last: Option<LogId>) -> impl Iterator<Item = Entry> {
        let find = move |id: Option<LogId>| self.get(id?.index).filter(|it| Some(it.id) == id);
        std::iter::successors(find(last), move |it| find(it.follows)).map_while(Located::read)
    }

    fn get(&self, index: u64) -> Option<&Located> {
        let at = self.entries.binary_search_by_key(&index, |it| it.id.index);
        at.ok().map(|at| &self.entries[at])
    }

    /// Reads the records of a segment. `end` is their end, if the next segment tells it.
    fn scan(&mut self, file: &Arc<dyn File>, header: &Header, end: Option<u64>) -> io::Result<()> {
        if header.marks.last != self.last {
            self.note_loss();
        }
        self.set_last(header.marks.last);
        self.committed = self.committed.max(header.marks.committed);
        self.has_purge |= header.marks.purged.is_some();
        let mut window = Window::new(file.clone())?;
        let mut at = Some((header.end, header.crc));
        while let Some((offset, crc)) = at.filter(|at| end.is_none_or(|end| at.0 < end)) {
            let Some(raw) = window.record(offset, crc)? else {
                self.is_after_loss = true;
                at = resume(&mut window, offset, header.crc, end.is_some())?;
                if at.is_some() || end.is_some() {
                    self.note_loss();
                }
                continue;
            };
            let length = raw.len();
            at = Some((offset + length, raw.crc));
            match raw.op() {
                Some(Op::Append(id)) => {
                    let (follows, file) = (self.last.filter(|_| !self.is_after_loss), file.clone());
                    self.set_last(Some(id));
                    self.entries.pop_if(|it| it.id.index == id.index);
                    self.entries.push(Located {
                        id,
                        follows,
                        file,
                        offset,
                        length,
                        crc,
                    });
                }
                Some(Op::Truncate(after)) => self.truncate(after),
                Some(Op::Purge(id)) => self.purge(id),
                Some(Op::Committed(id)) => self.committed = self.committed.max(id),
                Some(Op::Vote(_)) | None => {}
            }
        }
        Ok(())
    }

    /// Records are lost, and further ones follow.
    fn note_loss(&mut self) {
        self.doubtful_upto = self.doubtful_upto.max(self.last.map(|it| it.index));
    }

    fn truncate(&mut self, after: Option<LogId>) {
        if after.map(|id| id.index) < self.last.map(|id| id.index) {
            self.set_last(after);
        }
    }

    /// A purge beyond the last entry belongs to an installed snapshot.
    fn purge(&mut self, upto: LogId) {
        self.has_purge = true;
        if self.last == Some(upto) {
            self.emptied_at = Some(upto.index);
        } else if self.last.is_none_or(|last| last.index <= upto.index) {
            self.note_loss();
            self.last = Some(upto);
        }
    }

    /// Drops the entries after `last`.
    fn set_last(&mut self, last: Option<LogId>) {
        let is_kept = |it: &Located| last.is_some_and(|last| it.id.index <= last.index);
        self.entries.truncate(self.entries.partition_point(is_kept));
        (self.last, self.is_after_loss) = (last, false);
    }
}

impl Located {
    fn read(&self) -> Option<Entry> {
        let mut bytes = vec![0; self.length as usize];
        self.file.read_exact_at(&mut bytes, self.offset).ok()?;
        record::parse(&bytes, self.crc)?.entry().ok()
    }
}

/// The offset and the running checksum at which intact records follow the invalid one at `damage`.
/// `None` if the segment ends there. Unless that place `was_durable`, a later mark must say so: the
/// remains of an interrupted write contain marks too.
fn resume(
    window: &mut Window,
    damage: u64,
    seed: u32,
    was_durable: bool,
) -> io::Result<Option<(u64, u32)>> {
    let Some(next) = window.find_mark(damage + 1, seed)? else {
        return Ok(None);
    };
    let mut witness = next;
    while !was_durable && witness.synced_to <= damage {
        match window.find_mark(witness.offset + 1, seed)? {
            Some(later) => witness = later,
            None => return Ok(None),
        }
    }
    let after_mark = window.claimed_end(next.offset)?;
    // The rest of the damaged write is intact if its checksums lead through the next mark.
    let after_damage = window.claimed_end(damage)?;
    let mut at = after_damage;
    while let Some((offset, crc)) = at.filter(|at| at.0 < next.offset + MARK_LEN as u64) {
        at = window
            .record(offset, crc)?
            .map(|raw| (offset + raw.len(), raw.crc));
    }
    Ok(if at == after_mark {
        after_damage
    } else {
        after_mark
    })
}
