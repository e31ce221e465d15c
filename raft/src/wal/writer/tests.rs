use super::*;
use crate::{
    types::{Data, EntryPayload, TypeConfig, Vote, log_id},
    wal::{
        files::Files as _,
        log::{
            Wal,
            fixture::{SEGMENT_BYTES, TestLog, entry},
        },
    },
};
use futures_util::FutureExt as _;
use openraft::{storage::IOFlushed, type_config::TypeConfigExt as _};

/// Returns two logs with one entry each. The next write of the first log goes to the active
/// segment, and the next write of the second log begins a new segment. Each log is paired with the
/// operation name that the error message contains if that write fails.
fn logs_before_each_kind_of_write() -> [(TestLog, &'static str); 2] {
    [(SEGMENT_BYTES / 2, "write"), (0, "begin")].map(|(remaining, operation)| {
        let log = TestLog::new();
        log.append_leaving(remaining);
        assert!(log.wal.turn());
        (log, operation)
    })
}

#[test]
fn the_written_part_of_a_batch_is_durable_while_the_rest_waits_for_space() {
    let log = TestLog::with_two_segments();
    log.disk.state().free_bytes = Some(0);
    log.append_leaving(0);
    log.append(1, 10);
    // On a closing log, the writer gives up instead of waiting.
    log.wal.close();
    assert!(!log.wal.turn());
    assert_eq!(log.wal.durable().index(), Some(3));
}

#[test]
fn appends_and_votes_are_acknowledged_while_the_rest_of_their_batch_waits_for_space() {
    let log = TestLog::with_two_segments();
    log.disk.state().free_bytes = Some(0);
    let append = |indexes: std::ops::Range<u64>| {
        let (done, result) = TypeConfig::oneshot();
        let entries = indexes.map(|index| entry(index, 1000));
        log.wal.append(entries, IOFlushed::signal(done)).unwrap();
        result
    };
    let written = append(3..5);
    let early_vote = log.wal.save_vote(Vote::new(2, 1)).unwrap();
    let half_written = append(5..7);
    let late_vote = log.wal.save_vote(Vote::new(3, 1)).unwrap();
    // On a closing log, the writer gives up instead of waiting.
    log.wal.close();
    assert!(!log.wal.turn());
    assert_eq!(log.wal.durable().index(), Some(5));
    let appends = [written, half_written].map(|it| it.now_or_never().unwrap().unwrap().is_ok());
    let votes = [early_vote, late_vote].map(|it| it.now_or_never().unwrap().unwrap().is_ok());
    assert_eq!((appends, votes), ([true, false], [true, false]));
}

#[test]
fn an_append_is_acknowledged_only_after_its_sync_also_across_segments() {
    let payload = |index: u64| vec![b'a' + index as u8; 1000];
    // The batch takes three segments. Each round lets one more of its syncs succeed.
    for syncs in 0..=3 {
        let log = TestLog::new();
        log.disk.state().syncs_left = Some(syncs);
        let appends = Vec::from_iter((0..8).map(|index| {
            let (done, result) = TypeConfig::oneshot();
            let mut entry = entry(index, 0);
            entry.payload = EntryPayload::Normal(Data::from_encoded(payload(index).into()));
            let entries = std::iter::once(entry);
            log.wal.append(entries, IOFlushed::signal(done)).unwrap();
            result
        }));
        let has_succeeded = log.wal.turn();
        let synced = log.disk.state().synced.clone();
        for (index, result) in (0..).zip(appends) {
            let is_acknowledged = result.now_or_never().unwrap().unwrap().is_ok();
            let payload = payload(index);
            let is_synced = synced.windows(payload.len()).any(|it| it == payload);
            assert_eq!(is_acknowledged, is_synced, "entry {index}, {syncs} syncs");
        }
        assert_eq!(has_succeeded, syncs == 3, "{syncs} syncs");
    }
}

#[test]
fn a_batch_that_begins_a_segment_shares_one_sync_with_its_header() {
    for (remaining, syncs) in [(0, 1), (SEGMENT_BYTES / 10, 1), (SEGMENT_BYTES / 6, 2)] {
        let log = TestLog::new();
        log.append_leaving(remaining);
        assert!(log.wal.turn() && log.disk.has_spare());
        log.disk.state().syncs = 0;
        log.append(8, 100);
        assert!(log.wal.turn());
        assert_eq!(log.disk.state().syncs, syncs, "{remaining} bytes remain");
        assert_eq!(log.wal.durable().index(), Some(8));
        assert_eq!(log.reopen().wal.marks().last, Some(log_id(1, 8)));
    }
}

#[test]
fn a_segment_begins_even_if_its_first_records_get_no_space() {
    let log = TestLog::new();
    log.append_leaving(0);
    assert!(log.wal.turn());
    log.disk.state().write_bytes_max = Some(500);
    log.append(1, 1000);
    // On a closing log, the writer gives up instead of waiting.
    log.wal.close();
    assert!(!log.wal.turn());
    assert_eq!(log.writer().active.segment.sequence, 2);
    assert_eq!(log.reopen().wal.marks().last, Some(log_id(1, 0)));
}

#[test]
fn a_write_is_retried_if_the_disk_or_a_quota_is_full() {
    for kind in [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded] {
        for (log, operation) in logs_before_each_kind_of_write() {
            log.disk.state().write_error = Some(kind);
            log.append(1, 10);
            assert!(log.wal.turn(), "{operation}: {kind}");
            assert_eq!(log.disk.state().write_error, None);
            assert_eq!(log.reopen().wal.marks().last, Some(log_id(1, 1)));
        }
    }
}

#[test]
fn any_other_write_error_is_fatal() {
    for (log, operation) in logs_before_each_kind_of_write() {
        log.disk.state().write_error = Some(io::ErrorKind::ReadOnlyFilesystem);
        log.append(1, 10);
        assert!(!log.wal.turn());
        let text = log.fatal.0.lock().clone().unwrap();
        assert!(text.contains(&format!("{operation} of ")), "{text}");
        assert_eq!(log.wal.durable().index(), Some(0));
        assert!(!log.writer().shared.wait_for_work(None));
    }
}

#[test]
fn an_idle_writer_waits_until_its_deadline() {
    let log = TestLog::new();
    let due = Instant::now() + Duration::from_millis(10);
    assert!(log.writer().shared.wait_for_work(Some(due)));
    assert!(Instant::now() >= due);
}

#[test]
fn an_idle_writer_schedules_its_next_attempt_on_a_full_disk() {
    let log = TestLog::new();
    log.disk.state().free_bytes = Some(0);
    // The first call fails to create the spare segment. The second only checks the free space.
    for _ in 0..2 {
        let start = Instant::now();
        assert!(log.writer().idle().unwrap() >= start + FULL_DISK_RETRY);
    }
}

#[test]
fn a_spare_segment_is_not_tried_again_before_the_deadline() {
    let log = TestLog::new();
    let mut writer = log.writer();
    let later = Instant::now() + Duration::from_secs(3600);
    writer.spare_retry = Some(later);
    assert_eq!(writer.idle(), Some(later));
    assert!(!log.disk.has_spare());
    writer.spare_retry = Some(Instant::now());
    assert_eq!(writer.idle(), None);
    assert!(log.disk.has_spare());
}

#[test]
fn a_busy_writer_prepares_a_spare_segment_only_in_the_last_quarter_of_the_active_one() {
    let quarter = SEGMENT_BYTES / 4;
    for (remaining, has_spare) in [(quarter, false), (quarter - 1, true)] {
        let log = TestLog::new();
        log.append_leaving(remaining);
        assert!(log.writer().turn().is_ok());
        assert_eq!(log.disk.has_spare(), has_spare, "{remaining}");
    }
}

#[test]
fn a_batch_that_fills_the_segment_exactly_is_written_inline_to_that_segment() {
    let log = TestLog::new();
    assert!(log.wal.turn());
    log.append(1, 10);
    log.append_leaving(0);
    assert!(log.writer().try_write_inline());
    assert_eq!(log.wal.durable().index(), Some(1));
    assert_eq!(log.writer().active.segment.sequence, 1);
}

#[test]
fn a_batch_that_is_large_or_does_not_fit_is_not_written_inline() {
    for (count, bytes) in [(20, 10), (1, SEGMENT_BYTES as usize)] {
        let log = TestLog::new();
        log.append(count, bytes);
        assert!(!log.writer().try_write_inline());
        assert_eq!(log.wal.durable().index(), None);
    }
}

#[test]
fn nothing_is_written_inline_while_a_spare_segment_is_due() {
    let log = TestLog::new();
    log.append_leaving(SEGMENT_BYTES / 3);
    assert!(log.writer().try_write_inline());
    log.append(1, 10);
    assert!(!log.writer().try_write_inline());
    assert_eq!(log.wal.durable().index(), Some(0));
}

#[test]
fn a_slow_sync_marks_the_disk_as_slow_until_a_later_one_is_quick() {
    let log = TestLog::new();
    log.disk.state().sync_latency = SLOW_SYNC + Duration::from_millis(1);
    log.append(1, 10);
    assert!(log.wal.turn());
    let mut writer = log.writer();
    let slow = writer.slow.expect("the sync was slow");
    writer.slow = Some(slow - 2 * SLOW_FOR);
    assert!(!writer.is_quick(), "an idle disk is as slow as before");
    drop(writer);
    log.disk.state().sync_latency = Duration::ZERO;
    log.append(1, 10);
    assert!(log.wal.turn());
    assert!(log.writer().is_quick());
}

#[test]
fn the_unwritten_part_of_a_batch_stays_in_the_cache() {
    let log = TestLog::new();
    let shared = log.writer().shared.clone();
    shared.inner.lock().tail.set_cache_bytes_max(0);
    log.disk.state().free_bytes = Some(0);
    log.append(10, 500);
    // Because the log is closing, the writer stops when the first segment is full, instead of
    // waiting for disk space.
    log.wal.close();
    assert!(!log.wal.turn());
    let written = shared.inner.lock().index.marks.end();
    assert!((1..10).contains(&written), "{written}");
    assert_eq!(shared.inner.lock().tail.cache_start(), written);
    assert_eq!(log.wal.read(0..10, usize::MAX).unwrap().len(), 10);
}

#[test]
fn damage_to_the_last_entry_of_a_closed_log_is_not_mistaken_for_a_torn_write() {
    let log = TestLog::new();
    // Leave just enough space in the segment for the durability mark that is written at close.
    log.append_leaving(MARK_LEN as u64);
    assert!(log.wal.turn());
    log.wal.close();
    assert!(!log.wal.turn());
    let file = log.disk.open(&segment::name(1)).unwrap();
    file.write_all_at(&[0xff], SEGMENT_BYTES / 2).unwrap();
    let opened = Wal::open_idle(log.disk, SEGMENT_BYTES, None, log.fatal);
    let error = opened.err().expect("the damage is detected");
    assert!(error.to_string().contains(&segment::name(1)), "{error}");
}

#[test]
fn a_broken_invariant_is_a_fatal_error() {
    for is_inline in [false, true] {
        let log = TestLog::new();
        log.append(1, 10);
        log.writer().active.synced_to = u64::MAX;
        let write = std::panic::AssertUnwindSafe(|| {
            if is_inline {
                log.writer().try_write_inline()
            } else {
                log.wal.turn()
            }
        });
        assert!(std::panic::catch_unwind(write).is_err());
        let fatal = log.fatal.0.lock().take();
        assert_eq!(fatal.as_deref(), Some("the log writer panicked"));
        log.writer().active.synced_to = 0;
    }
}
