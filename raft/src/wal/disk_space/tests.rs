use super::*;
use crate::{
    types::log_id,
    wal::{
        index::EntryRun,
        log::fixture::{SEGMENT_BYTES, TestLog},
    },
};

/// Runs the code with which the writer handles a full disk.
fn wait_for_space(log: &TestLog) {
    let full = io::ErrorKind::StorageFull.into();
    assert!(log.writer().wait_for_space(&full).is_ok());
}

#[test]
fn a_log_with_a_single_file_prepares_a_spare_segment_at_once() {
    let log = TestLog::new();
    assert!(log.wal.turn());
    assert!(log.disk.has_spare());
}

#[test]
fn an_idle_writer_prepares_a_spare_segment_once_half_of_the_active_one_is_used() {
    let half = SEGMENT_BYTES / 2;
    for (remaining, has_spare) in [(half, false), (half - 1, true)] {
        let log = TestLog::with_two_segments();
        log.append_leaving(remaining);
        assert!(log.wal.turn());
        assert_eq!(log.disk.has_spare(), has_spare, "{remaining}");
    }
}

/// A log with four segments. Entry n is in segment n + 1.
fn with_four_segments() -> TestLog {
    let log = TestLog::new();
    for _ in 0..3 {
        log.append(1, 10);
        assert!(log.wal.turn());
        assert!(log.writer().switch(|_| Ok(())).is_ok());
    }
    log
}

fn purge(log: &TestLog, index: u64) {
    log.wal.purge(log_id(1, index)).unwrap();
    assert!(log.wal.turn());
}

#[test]
fn a_segment_is_recycled_only_if_it_has_no_reader() {
    for has_reader in [false, true] {
        let log = with_four_segments();
        let file = log.wal.complete_after(0).unwrap()[0].file.clone();
        let reader = EntryRun::of_entry(&log.writer().shared.inner.lock().index, 0);
        let reader = has_reader.then_some(reader.unwrap());
        purge(&log, 0);
        assert!(log.writer().switch(|_| Ok(())).is_ok());
        log.append(1, 500);
        assert!(log.wal.turn());
        let is_recycled = Arc::ptr_eq(&file, &log.writer().active.segment.file);
        assert_eq!(is_recycled, !has_reader);
        if let Some(reader) = reader {
            assert_eq!(reader.read_id(&*log.disk).unwrap(), log_id(1, 0));
        }
    }
}

/// The segments that a purge of three leaves behind while a write is queued. One becomes the spare.
fn left_by_a_purge(is_quick: bool, limit: fn(&mut Limit)) -> (TestLog, usize) {
    let log = with_four_segments();
    limit(&mut log.wal.inner().limit);
    // Keeps the segments until the write is queued.
    assert!(log.writer().make_spare().is_ok());
    log.disk.state().free_bytes = Some(0);
    log.wal.inner().is_low_on_space = true;
    let share_bytes = std::mem::replace(&mut log.wal.inner().limit.share_bytes, u64::MAX);
    purge(&log, 2);
    log.wal.inner().limit.share_bytes = share_bytes;
    log.disk.state().free_bytes = None;
    log.append(1, 10);
    let mut writer = log.writer();
    assert_eq!(writer.removable(), 3);
    writer.spare = None;
    writer.set_quick(is_quick);
    assert!(writer.retire().is_ok() && writer.spare.is_some());
    let left = writer.removable();
    drop(writer);
    (log, left)
}

#[test]
fn on_a_slow_disk_queued_writes_come_before_removals() {
    let (log, left) = left_by_a_purge(false, |_| {});
    assert_eq!(left, 2);
    assert!(log.wal.turn());
    assert_eq!(log.writer().removable(), 0);
    assert_eq!(left_by_a_purge(true, |_| {}).1, 0);
}

#[test]
fn removals_are_not_put_off_beyond_the_limits() {
    let limits: [fn(&mut Limit); 2] = [
        |limit| limit.bytes_max = 3 * SEGMENT_BYTES,
        |limit| limit.share_bytes = 3 * SEGMENT_BYTES,
    ];
    for limit in limits {
        assert_eq!(left_by_a_purge(false, limit).1, 1);
    }
}

#[test]
fn a_log_at_its_limit_holds_entries_back_until_a_purge() {
    let log = with_four_segments();
    log.wal.inner().limit.bytes_max = 4 * SEGMENT_BYTES;
    log.append_leaving(SEGMENT_BYTES / 4);
    assert!(log.wal.turn());
    assert!(log.wal.is_at_limit() && !log.disk.has_spare());
    assert!(log.wal.inner().admits(SEGMENT_BYTES / 8));
    assert!(!log.wal.inner().admits(SEGMENT_BYTES / 2));
    purge(&log, 0);
    assert!(!log.wal.is_at_limit() && log.wal.inner().admits(SEGMENT_BYTES / 2));
}

#[test]
fn a_log_creates_no_file_beyond_its_share_except_its_second() {
    let [new, long] = [TestLog::new(), with_four_segments()].map(|log| {
        log.wal.inner().limit.share_bytes = 0;
        log.writer().check_share().is_ok()
    });
    assert!(new && !long);
}

/// Returns a log whose active segment is recycled. The file's old records reach beyond the single new
/// entry, and their marks say that they were durable.
fn in_a_recycled_segment() -> TestLog {
    let log = TestLog::new();
    let file = log.writer().active.segment.file.clone();
    while log.writer().active.remaining() > 400 {
        log.append(1, 100);
        assert!(log.wal.turn());
    }
    assert!(log.writer().switch(|_| Ok(())).is_ok());
    purge(&log, log.wal.marks().end() - 1);
    assert!(log.writer().switch(|_| Ok(())).is_ok());
    assert!(Arc::ptr_eq(&file, &log.writer().active.segment.file));
    log.append(1, 400);
    assert!(log.wal.turn());
    log
}

/// A write of two entries covers three sectors. A sector that a power cut loses keeps the content
/// that the file had before it was recycled.
#[test]
fn a_power_cut_in_a_recycled_segment_leaves_a_prefix_of_the_write() {
    const SECTOR: u64 = 512;
    for (lost, kept) in [(0..3, 0), (0..1, 0), (1..2, 0), (2..3, 1), (0..0, 2)] {
        let log = in_a_recycled_segment();
        let acknowledged = log.wal.marks();
        let file = log.writer().active.segment.file.clone();
        let first = log.writer().active.offset / SECTOR;
        let offset = (first + lost.start) * SECTOR;
        let mut old = vec![0; ((lost.end - lost.start) * SECTOR) as usize];
        file.read_exact_at(&mut old, offset).unwrap();
        log.append(2, 600);
        assert!(log.wal.turn());
        assert_eq!(log.writer().active.offset / SECTOR, first + 2);
        file.write_all_at(&old, offset).unwrap();

        let log = log.reopen();
        log.append(1, 600);
        assert!(log.wal.turn());
        let entries = log.reopen().wal.read(0..u64::MAX, usize::MAX).unwrap();
        let indexes = entries.iter().map(|entry| entry.log_id.index);
        assert!(
            indexes.eq(acknowledged.first..=acknowledged.end() + kept),
            "{lost:?}"
        );
    }
}

#[test]
fn the_log_is_low_on_space_until_a_segment_fits_again() {
    let log = TestLog::new();
    log.disk.state().free_bytes = Some(0);
    assert!(!log.writer().recheck_space(), "no segment has failed yet");
    assert!(log.writer().make_spare().is_err());
    for (free_bytes, is_low) in [(SEGMENT_BYTES - 1, true), (SEGMENT_BYTES, false)] {
        log.disk.state().free_bytes = Some(free_bytes);
        assert!(log.wal.turn());
        assert_eq!(log.wal.is_low_on_space(), is_low);
    }
}

#[test]
fn the_writer_pauses_on_a_full_disk_if_a_purge_frees_nothing() {
    let log = TestLog::with_two_segments();
    log.wal.purge(log_id(1, 0)).unwrap();
    assert!(log.wal.turn());
    let start = Instant::now();
    wait_for_space(&log);
    assert!(start.elapsed() >= FULL_DISK_RETRY);
}

#[test]
fn a_segment_that_is_being_read_is_emptied_once_the_reader_has_finished() {
    let log = TestLog::with_two_segments();
    let reader = log.wal.complete_after(0).unwrap();
    let upto = log_id(1, 1);
    log.wal.purge(upto).unwrap();
    wait_for_space(&log);
    assert_eq!(reader[0].file.len().unwrap(), SEGMENT_BYTES);
    drop(reader);
    wait_for_space(&log);
    assert_eq!(log.disk.file_len(&segment::purge_note(&upto)), Some(0));
}

#[test]
fn a_purge_note_is_emptied_after_a_crash() {
    let log = TestLog::with_two_segments();
    let note = segment::purge_note(&log_id(1, 1));
    log.disk.rename(&segment::name(1), &note).unwrap();
    assert_eq!(log.reopen().disk.file_len(&note), Some(0));
}

/// The files hold the entries 0 to 4 of term 1, and the first segment ends with entry 1.
#[test]
fn a_purge_up_to_an_installed_snapshot_frees_space() {
    let beyond_the_log = (log_id(2, 9), 10..10);
    let conflicts_with_a_kept_entry = (log_id(2, 3), 4..4);
    let conflicts_with_a_removed_entry = (log_id(2, 1), 2..2);
    let matches_a_kept_entry = (log_id(1, 3), 4..5);
    let matches_a_removed_entry = (log_id(1, 1), 2..5);
    for (snapshot, range) in [
        beyond_the_log,
        conflicts_with_a_kept_entry,
        conflicts_with_a_removed_entry,
        matches_a_kept_entry,
        matches_a_removed_entry,
    ] {
        let mut log = TestLog::with_two_segments();
        log.append(2, 10);
        assert!(log.wal.turn());
        if !log.wal.has_stored(snapshot) {
            log.wal.truncate(Some(log_id(1, 0))).unwrap();
        }
        log.wal.purge(snapshot).unwrap();
        wait_for_space(&log);
        assert_eq!(log.disk.file_len(&segment::name(1)), None, "{snapshot}");
        // The first restart finds only the purge note, and the second only the records.
        for _ in 0..2 {
            log = log.reopen();
            let marks = log.wal.marks();
            assert_eq!(marks.first..marks.end(), range, "{snapshot}");
            assert_eq!(marks.purged, Some(snapshot));
            assert!(log.wal.turn());
        }
    }
}

#[test]
fn a_purge_note_is_kept_until_its_own_purge_record_is_durable() {
    let log = TestLog::with_two_segments();
    log.wal.purge(log_id(1, 0)).unwrap();
    assert!(log.wal.turn());
    let upto = log_id(1, 1);
    let note = segment::purge_note(&upto);
    log.wal.purge(upto).unwrap();
    wait_for_space(&log);
    // Only the first purge's record has been written, so the note file that records the second
    // purge must stay.
    assert!(log.writer().retire().is_ok());
    assert!(log.disk.file_len(&note).is_some());
    log.append(1, 10);
    assert!(log.wal.turn());
    assert_eq!(log.disk.file_len(&note), None);
}

#[test]
fn a_purge_is_synced_only_if_it_frees_a_segment() {
    for (upto, frees) in [(0, false), (1, true)] {
        let log = TestLog::with_two_segments();
        log.disk.state().syncs = 0;
        log.wal.purge(log_id(1, upto)).unwrap();
        assert!(log.wal.turn());
        assert_eq!(log.disk.state().syncs, usize::from(frees));
        assert_eq!(log.disk.file_len(&segment::name(1)).is_none(), frees);
    }
}
