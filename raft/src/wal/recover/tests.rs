use super::*;
use crate::{
    types::log_id,
    wal::{
        files::Directory,
        record::{self, MARK_LEN},
        salvage::{SalvagedLog, Splice},
        segment::{SPARE, SegmentStart},
    },
};

/// A log that is written record by record, without a writer thread.
struct TestLog {
    files: Directory,
    active: Active,
    marks: Marks,
    _dir: tempfile::TempDir,
}

fn begin(files: &Directory, sequence: u64, previous: (u64, u32), marks: Marks) -> Active {
    let start = SegmentStart {
        identity: Identity {
            member_id: 1,
            cluster_id: 7,
        },
        sequence,
        previous_end: previous.0,
        previous_crc: previous.1,
        opens: 1,
        marks,
    };
    segment::begin(files, files.create(SPARE, 4096).unwrap(), &start).unwrap()
}

impl TestLog {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let files = Directory::open(dir.path(), false).unwrap();
        Self {
            active: begin(&files, 1, (0, 0), Marks::default()),
            files,
            marks: Marks::default(),
            _dir: dir,
        }
    }

    fn next_segment(&mut self) {
        let previous = (self.active.offset, self.active.crc);
        let sequence = self.active.segment.sequence + 1;
        self.active = begin(&self.files, sequence, previous, self.marks);
    }

    /// Writes a mark and one record, without a sync. Returns the offset of the mark.
    fn write(&mut self, push: impl FnOnce(&mut Vec<u8>) -> usize) -> u64 {
        let (offset, mut bytes) = (self.active.offset, vec![0; MARK_LEN]);
        push(&mut bytes);
        self.active.write(&mut bytes, |_, _, _| {}).unwrap();
        offset
    }

    fn append(&mut self, index: u64) -> u64 {
        self.change(Op::Append(log_id(1, index)))
    }

    /// The entries that a salvage applies to a store.
    fn salvaged(&self, applied: Option<LogId>) -> Vec<LogId> {
        spliced(&[self], applied)
    }

    fn change(&mut self, op: Op) -> u64 {
        self.marks.apply(&op).unwrap();
        self.write(|bytes| record::push_op(bytes, &op))
    }

    fn damage(&self, offset: u64) {
        let file = &self.active.segment.file;
        file.write_all_at(&[0xff], offset).unwrap();
    }

    fn recovered(&self) -> RecoveredLog {
        recover(&self.files).unwrap().unwrap()
    }

    fn assert_refused(&self, detail: &str) {
        let text = recover(&self.files).err().unwrap().to_string();
        assert!(text.contains(detail), "{text}");
    }
}

#[test]
fn a_purge_note_must_cover_all_entries_of_a_removed_segment() {
    let mut log = TestLog::new();
    for index in 0..3 {
        log.append(index);
    }
    log.next_segment();
    log.append(3);
    let note = |index| segment::purge_note(&log_id(1, index));
    log.files.rename(&segment::name(1), &note(1)).unwrap();
    log.assert_refused("entry 2 and those after it are missing");
    log.files.rename(&note(1), &note(2)).unwrap();
    let marks = log.recovered().marks();
    assert_eq!((marks.first, marks.end()), (3, 4));
}

/// Each mark contains the number of times the log has been opened, which affects all later
/// checksums. If two openings used the same count, the records left by an interrupted write
/// could become valid again.
#[test]
fn each_opening_writes_its_marks_with_a_new_count() {
    let mut log = TestLog::new();
    for index in 0..3 {
        let before = log.active.opens;
        log.active = log.recovered().active;
        assert!(log.active.opens > before);
        log.append(index);
    }
}

#[test]
fn an_unknown_record_counts_as_an_entry() {
    let mut log = TestLog::new();
    log.append(0);
    assert!(!has_entries(&log.files));
    log.write(|bytes| record::push(bytes, 200, |_| {}));
    assert!(has_entries(&log.files));
}

#[test]
fn a_segment_must_continue_the_checksum_of_the_previous_one() {
    let mut log = TestLog::new();
    log.append(0);
    log.active.crc ^= 1;
    log.next_segment();
    log.assert_refused("0000000000000002.log: offset 0: does not continue");
}

#[test]
fn damage_is_an_error_once_a_later_mark_says_that_it_was_durable() {
    let mut log = TestLog::new();
    log.append(0);
    log.active.sync().unwrap();
    let damaged = log.append(1);
    log.damage(damaged);
    // The mark of this write says that the log was durable only up to the offset where the
    // damage begins.
    log.append(2);
    let recovered = log.recovered();
    assert_eq!(recovered.marks().last, Some(log_id(1, 0)));
    assert_eq!(recovered.active.offset, damaged);

    log.active.sync().unwrap();
    let mark = log.append(3);
    log.assert_refused(&format!(
        "offset {damaged}: a damaged record, although the mark at offset {mark} "
    ));
}

/// Four segments with one entry each, of which the first `purged + 1` are purged.
fn purged_log(purged: u64) -> TestLog {
    let mut log = TestLog::new();
    log.append(0);
    for index in 1..4 {
        log.next_segment();
        log.append(index);
    }
    log.change(Op::Purge(log_id(1, purged)));
    log
}

#[test]
fn leftovers_of_a_copy_are_ignored_but_a_hole_is_refused() {
    let cut = |log: &TestLog| log.files.open(&segment::name(2)).unwrap().clear().unwrap();
    let remove = |log: &TestLog| log.files.remove(&segment::name(2)).unwrap();
    for (harm, leftovers) in [(cut as fn(&TestLog), vec![1, 2]), (remove, vec![1])] {
        let (copied, holed) = (purged_log(1), purged_log(0));
        harm(&copied);
        harm(&holed);
        let found = copied.recovered();
        assert_eq!((found.marks().first, found.marks().end()), (2, 4));
        assert_eq!(found.leftovers, leftovers);
        holed.assert_refused(&segment::name(2));
    }
}

#[test]
fn a_salvage_uses_purged_entries_only_for_an_existing_store() {
    let log = purged_log(2);
    assert_eq!(
        log.salvaged(Some(log_id(1, 1))),
        [log_id(1, 2), log_id(1, 3)]
    );
    assert_eq!(log.salvaged(None), []);
}

#[test]
fn a_damaged_byte_costs_no_entry_that_the_store_leads_to() {
    let mut log = TestLog::new();
    let starts = [0, 1, 2, 3].map(|index| {
        log.active.sync().unwrap();
        log.append(index)
    });
    let (all, file) = (log.salvaged(None), &log.active.segment.file);
    assert_eq!(all.len(), 4);
    for offset in starts[1]..starts[2] {
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset).unwrap();
        file.write_all_at(&[!byte[0]], offset).unwrap();
        assert_eq!(log.salvaged(Some(all[1])), all[2..]);
        // The entry is found behind a mark whose length and checksum are intact.
        let at = (offset - starts[1]) as usize;
        let count = if at == 4 || (HEAD_LEN..MARK_LEN).contains(&at) {
            4
        } else {
            1
        };
        assert_eq!(log.salvaged(None), all[..count], "byte {at}");
        file.write_all_at(&byte, offset).unwrap();
    }
}

#[test]
fn a_lost_truncation_never_joins_two_histories() {
    let mut log = TestLog::new();
    log.append(0);
    log.append(1);
    let lost = [Op::Truncate(Some(log_id(1, 0))), Op::Append(log_id(2, 1))];
    let lost = lost.map(|op| log.change(op));
    log.active.sync().unwrap();
    log.change(Op::Append(log_id(2, 2)));
    assert_eq!(
        log.salvaged(None),
        [log_id(1, 0), log_id(2, 1), log_id(2, 2)]
    );
    assert_eq!(log.salvaged(Some(log_id(1, 1))), []);
    lost.into_iter().for_each(|offset| log.damage(offset));
    assert_eq!(log.salvaged(None), [log_id(1, 0), log_id(1, 1)]);
    assert_eq!(log.salvaged(Some(log_id(2, 1))), [log_id(2, 2)]);
}

#[test]
fn the_entries_that_a_snapshot_has_replaced_precede_nothing() {
    let mut log = TestLog::new();
    log.append(0);
    log.append(1);
    let back_from = |log: &TestLog, last| -> Vec<LogId> {
        let log = SalvagedLog::read(&log.files).unwrap();
        let entries = log.entries_back_from(Some(last));
        entries.map(|it| it.log_id).collect()
    };
    assert_eq!(back_from(&log, log_id(1, 1)), [log_id(1, 1), log_id(1, 0)]);
    assert_eq!(back_from(&log, log_id(2, 1)), []);
    log.change(Op::Purge(log_id(2, 1)));
    log.change(Op::Append(log_id(2, 2)));
    assert_eq!(back_from(&log, log_id(2, 2)), [log_id(2, 2)]);
}

/// The entries that lead from a store into the first log.
fn spliced(logs: &[&TestLog], applied: Option<LogId>) -> Vec<LogId> {
    let logs = Vec::from_iter(logs.iter().map(|it| SalvagedLog::read(&it.files).unwrap()));
    let splice = Splice::find(&Vec::from_iter(&logs), applied);
    splice.entries().map(|it| it.log_id).collect()
}

/// A log with one entry in each of these terms, of which the one at `damaged` is unreadable.
fn log_of(terms: &[u64], damaged: Option<u64>) -> TestLog {
    let mut log = TestLog::new();
    let ids = (0..).zip(terms).map(|(index, term)| log_id(*term, index));
    let offsets = Vec::from_iter(ids.map(|id| log.change(Op::Append(id))));
    if let Some(index) = damaged {
        log.damage(offsets[index as usize] + MARK_LEN as u64 + 8);
    }
    log.next_segment();
    log
}

#[test]
fn another_log_fills_a_gap_unless_its_leader_was_deposed() {
    let newest = log_of(&[1, 1, 2, 2, 2], Some(2));
    let (deposed, behind) = (log_of(&[1, 1, 1, 1], None), log_of(&[1, 1, 2], None));
    let terms = |logs: &[&TestLog]| {
        let ids = spliced(logs, Some(log_id(1, 0)));
        Vec::from_iter(ids.iter().map(|it| it.leader_id.term))
    };
    assert_eq!(terms(&[&newest]), [1]);
    assert_eq!(terms(&[&newest, &deposed]), [1]);
    assert_eq!(terms(&[&newest, &deposed, &behind]), [1, 2, 2, 2]);
}

#[test]
fn a_gap_before_an_election_is_filled_only_with_a_committed_entry() {
    let newest = log_of(&[1, 1, 2], Some(1));
    let mut other = log_of(&[1, 1], None);
    assert_eq!(spliced(&[&newest, &other], None).len(), 1);
    other.change(Op::Committed(Some(log_id(1, 1))));
    assert_eq!(spliced(&[&newest, &other], None).len(), 3);
}

#[test]
fn no_store_is_led_across_a_raised_revision() {
    let mut log = log_of(&[1, 1, 2], None);
    log.change(Op::Purge(log_id(2, 2)));
    log.change(Op::Append(log_id(3, 3)));
    assert_eq!(log.salvaged(Some(log_id(1, 1))), []);
    assert_eq!(log.salvaged(Some(log_id(2, 2))), [log_id(3, 3)]);
}
