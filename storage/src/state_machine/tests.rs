use super::*;
use crate::{
    EntryPayload, Rejection,
    backend::{Instrumented, Memory},
    fixture::{Store, command, noise, put_request, range_request},
    ids::LeaseId,
};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use sternpost_proto::{
    etcdserverpb as pb,
    internal::{LeaseGrant, command::Verb},
};

#[test]
fn the_journal_holds_nothing_until_no_etcd_can_join() {
    let mut store = Store::memory();
    store.machine.keeps_journal = true;
    store.machine.writer.cluster.etcd_members = crate::EtcdMembers::Followed;
    let reads = store.machine.read_handle();
    let held_after_compaction = |store: &mut Store| {
        let revision = store.put("a", "1");
        store.compact(revision).unwrap();
        reads.journal().held_views().len()
    };
    store.put("a", "0");
    store.machine.restart_journal();
    assert_eq!(held_after_compaction(&mut store), 0);
    assert_eq!(reads.journal().base(), None);
    store.run(Verb::DigestBase(Default::default()));
    assert_eq!(reads.journal().base(), Some(store.view().point()));
    assert_eq!(held_after_compaction(&mut store), 1);
}

#[test]
fn the_proposal_that_completes_a_takeover_is_recorded() {
    let backend = Arc::new(Memory::default());
    let mut machine = StateMachine::on(backend.clone()).unwrap();
    machine.writer.cluster.etcd_members = crate::EtcdMembers::Followed;
    let entries = [1, 2].map(|index| {
        let mut base = command(Verb::DigestBase(Default::default()));
        base.header.get_or_insert_default().id = 70 + index;
        Entry {
            mark: crate::LogMark { term: 1, index },
            payload: EntryPayload::Command(Arc::new(base)),
            is_awaited: false,
        }
    });
    machine.apply_batch(&entries).unwrap();
    drop(machine);
    let view = StateMachine::on(backend).unwrap().read_handle().view();
    assert_eq!(view.term_history().takeover, 71);
}

/// Returns entries of most kinds.
fn entries(store: &mut Store) -> Vec<Entry> {
    let mut all = vec![store.next(EntryPayload::Blank)];
    all.push(store.command(Verb::LeaseGrant(LeaseGrant {
        id: 7,
        ttl_secs: 60,
    })));
    for round in 0..300 {
        let key = format!("k{}", round % 120);
        let lease = if round % 10 == 0 { 7 } else { 0 };
        all.push(store.command(Verb::Put(put_request(&key, &round.to_string(), lease))));
        if round % 9 == 0 {
            all.push(
                store.command(Verb::DeleteRange(crate::fixture::delete_request(
                    "k11", "k13",
                ))),
            );
        }
        if round == 150 {
            all.push(store.command(Verb::Compaction(pb::CompactionRequest {
                revision: 100,
                physical: false,
            })));
        }
    }
    all
}

/// The properties that must be equal for two stores with the same history.
#[derive(Debug, PartialEq)]
struct Fingerprint {
    applied: Option<LogMark>,
    revisions: (i64, i64),
    keys_total: i64,
    digest: u32,
    hash: u32,
    keys: Vec<(String, String)>,
}

fn fingerprint(store: &Store) -> Fingerprint {
    let view = store.view();
    Fingerprint {
        applied: view.applied(),
        revisions: (view.revision(), view.compact_revision()),
        keys_total: view.keys_total(),
        digest: view.state_digest(),
        hash: store.hash(0).0,
        keys: store.list("\0", "\0", 0),
    }
}

#[test]
fn a_new_store_is_at_revision_one() {
    for store in Store::both() {
        let view = store.view();
        assert_eq!(
            (view.revision(), view.compact_revision(), view.applied()),
            (1, -1, None)
        );
        assert_eq!(
            (
                view.keys_total(),
                view.state_digest(),
                view.compaction_finished()
            ),
            (0, 0, true)
        );
        assert_eq!(
            view.range(&range_request("\0", "\0")).unwrap(),
            pb::RangeResponse::default()
        );
        assert!(store.machine.membership().is_none());
    }
}

#[test]
fn replay_is_a_no_op() {
    for mut store in Store::both() {
        let entries = entries(&mut store);
        let outcomes = store.machine.apply_batch(&entries).unwrap().outcomes;
        assert_eq!(outcomes.len(), entries.len());
        let before = fingerprint(&store);
        let again = store.machine.apply_batch(&entries).unwrap();
        assert!(again.outcomes.is_empty());
        assert_eq!(fingerprint(&store), before);
        // The batch has two entries that are already applied, and one new entry.
        let mut overlap = entries[entries.len() - 2..].to_vec();
        overlap.push(store.command(Verb::Put(put_request("new", "1", 0))));
        assert_eq!(
            store.machine.apply_batch(&overlap).unwrap().outcomes.len(),
            1
        );
    }
}

#[test]
fn results_do_not_depend_on_batching_or_engine() {
    let mut fingerprints = Vec::new();
    for chunk in [1, 7, 1000] {
        for mut store in Store::both() {
            let entries = entries(&mut store);
            for chunk in entries.chunks(chunk) {
                store.machine.apply_batch(chunk).unwrap();
            }
            fingerprints.push(fingerprint(&store));
        }
    }
    assert!(
        fingerprints.windows(2).all(|pair| pair[0] == pair[1]),
        "{fingerprints:?}"
    );
}

#[test]
fn a_crash_goes_back_to_the_last_flush_and_replay_catches_up() {
    let mut store = Store::rocks();
    let entries = entries(&mut store);
    let (flushed, lost) = entries.split_at(200);
    store.machine.apply_batch(flushed).unwrap();
    store.machine.flusher().flush().unwrap();
    let at_flush = fingerprint(&store);
    for chunk in lost.chunks(20) {
        store.machine.apply_batch(chunk).unwrap();
    }
    store.machine.compaction_step(50).unwrap();
    let before_crash = fingerprint(&store);
    let mut store = store.crash();
    assert_eq!(fingerprint(&store), at_flush);
    let replayed = store.machine.apply_batch(&entries).unwrap();
    assert_eq!(replayed.outcomes.len(), lost.len());
    assert_eq!(fingerprint(&store), before_crash);
    store.run_compaction();
    assert_eq!(fingerprint(&store), before_crash);
}

#[test]
fn crashes_between_automatic_flushes_lose_whole_entries_only() {
    let directory = tempfile::TempDir::new().unwrap();
    let options = crate::StorageOptions {
        write_buffer_bytes: 64 << 10,
        ..crate::fixture::options(directory.path())
    };
    let mut store = Store::memory();
    let mut entries = Vec::new();
    for round in 0..1500 {
        let key = format!("k{}", (round * 7) % 400);
        let value = format!("{round}").repeat(60);
        let txn = crate::fixture::success(vec![
            crate::fixture::put_op(&key, &value),
            crate::fixture::put_op(&format!("{key}/twin"), &value),
            crate::fixture::delete_op(&format!("k{}", (round * 11) % 400), ""),
        ]);
        entries.push(store.command(Verb::Txn(txn)));
    }
    let mut machine = StateMachine::open(&options).unwrap();
    let mut images = Vec::new();
    for (at, chunk) in entries.chunks(10).enumerate() {
        machine.apply_batch(chunk).unwrap();
        if at % 15 == 14 {
            images.push(crate::fixture::crash_image(directory.path()));
        }
    }
    let mut marks = Vec::new();
    let mut done = 0;
    for image in images {
        let machine = StateMachine::open(&crate::fixture::options(image.path())).unwrap();
        let mark = machine.applied().map_or(0, |mark| mark.index as usize + 1);
        // Applies exactly the entries up to the applied mark to another store.
        store.machine.apply_batch(&entries[done..mark]).unwrap();
        done = mark;
        let crashed = Store {
            machine,
            term: 1,
            index: 0,
            directory: Some(image),
        };
        assert_eq!(fingerprint(&crashed), fingerprint(&store), "at {mark}");
        marks.push(mark);
    }
    assert!(
        marks.windows(2).filter(|pair| pair[0] < pair[1]).count() > 2,
        "{marks:?}"
    );
}

#[test]
fn a_crash_before_any_flush_leaves_a_new_store() {
    let mut store = Store::rocks();
    store.put("k", "v");
    let store = store.crash();
    assert_eq!(store.machine.applied(), None);
    assert_eq!(store.view().revision(), 1);
}

#[test]
fn state_survives_a_clean_shutdown() {
    let mut store = Store::rocks();
    let entries = entries(&mut store);
    store.machine.apply_batch(&entries).unwrap();
    let before = fingerprint(&store);
    let leases = store.view().leases().unwrap();
    let keys = store.view().lease_keys(LeaseId(7)).unwrap();
    assert!(!keys.is_empty());
    let Store {
        machine,
        directory,
        term,
        index,
    } = store;
    drop(machine);
    let path = directory.as_ref().unwrap().path().to_owned();
    let machine = StateMachine::open(&crate::fixture::options(&path)).unwrap();
    let store = Store {
        machine,
        directory,
        term,
        index,
    };
    assert_eq!(fingerprint(&store), before);
    assert_eq!(store.view().leases().unwrap(), leases);
    assert_eq!(store.view().lease_keys(LeaseId(7)).unwrap(), keys);
}

#[test]
fn huge_batches_are_written_in_parts() {
    let mut store = Store::rocks();
    let value = "x".repeat(1 << 20);
    let entries: Vec<_> = (0..12)
        .map(|at| store.command(Verb::Put(put_request(&format!("k{at}"), &value, 0))))
        .collect();
    assert_eq!(
        store.machine.apply_batch(&entries).unwrap().outcomes.len(),
        12
    );
    assert_eq!(store.view().keys_total(), 12);
}

/// If large values were stored in two column families, and copied by RocksDB's compactions, the
/// disk would be so busy that RocksDB would stall all writes, small ones included.
#[test]
fn a_large_value_is_kept_once() {
    let mut store = Store::rocks();
    let large = |seed| Bytes::from(noise(1 << 20, seed));
    for seed in 0..24 {
        let request = pb::PutRequest {
            value: large(seed),
            ..put_request(&format!("k{seed:02}"), "", 0)
        };
        store.run(Verb::Put(request));
    }
    store.machine.flusher().flush().unwrap();
    let sizes = store.machine.read_handle().sizes();
    assert!(sizes.db_bytes >= 23 << 20, "{sizes:?}");
    assert!(sizes.current_copy_bytes < 1 << 20, "{sizes:?}");
    assert!(sizes.disk_bytes < 26 << 20, "{sizes:?}");
    let answer = store.view().range(&range_request("k07", "k09")).unwrap();
    let values: Vec<_> = answer.kvs.into_iter().map(|kv| kv.value).collect();
    assert_eq!(values, [large(7), large(8)]);
    let mut crashed = store.crash();
    assert_eq!(crashed.put("k08", "small"), 26);
    let past = pb::RangeRequest {
        revision: 25,
        ..range_request("k08", "")
    };
    assert_eq!(crashed.view().range(&past).unwrap().kvs[0].value, large(8));
}

#[test]
fn refuses_foreign_and_newer_data() {
    use crate::{
        backend::WriteBatch,
        schema::{Family, meta},
    };
    let with = |rows: &[(&[u8], &[u8])]| {
        let backend = Memory::default();
        let mut batch = WriteBatch::default();
        for (key, value) in rows {
            batch.put(Family::Meta, key, value);
        }
        backend.write(&batch).unwrap();
        StateMachine::on(Arc::new(backend)).map(|_| ())
    };
    assert!(with(&[(meta::FORMAT, &1u32.to_be_bytes())]).is_ok());
    assert!(with(&[(meta::FORMAT, &2u32.to_be_bytes())]).is_ok());
    assert!(with(&[(meta::FORMAT, &3u32.to_be_bytes())]).is_ok());
    assert!(with(&[(meta::FORMAT, &4u32.to_be_bytes())]).is_ok());
    assert!(matches!(
        with(&[(meta::FORMAT, &5u32.to_be_bytes())]),
        Err(Fault::Format {
            found: 5,
            supported: 4
        })
    ));
    assert!(matches!(
        with(&[(meta::FORMAT, b"x")]),
        Err(Fault::Corrupt { .. })
    ));
    assert!(matches!(
        with(&[(meta::STATE, b"")]),
        Err(Fault::Corrupt { .. })
    ));
    assert!(matches!(
        with(&[(meta::FORMAT, &1u32.to_be_bytes()), (meta::STATE, b"")]),
        Err(Fault::Corrupt { .. })
    ));
}

#[test]
fn unknown_commands_stop_the_node() {
    let refuses = |command| {
        let mut store = Store::memory();
        let good = store.command(Verb::Put(put_request("k", "v", 0)));
        let bad = store.next(EntryPayload::Command(Arc::new(command)));
        let later = store.command(Verb::Put(put_request("k", "v", 0)));
        let fault = store.machine.apply_batch(&[good, bad]).map(drop);
        assert!(
            store.machine.apply_batch(&[later]).is_err(),
            "every call must fail after a fault"
        );
        assert!(store.machine.compaction_step(10).is_err());
        assert_eq!(store.view().revision(), 1, "the batch must not be visible");
        matches!(fault, Err(Fault::Entry { index: 1, .. }))
    };
    let mut later = command(Verb::Put(put_request("k", "v", 0)));
    later.header.as_mut().unwrap().feature_level = crate::feature_level::supported() + 1;
    assert!(refuses(later));
    assert!(refuses(sternpost_proto::internal::Command {
        header: None,
        verb: None
    }));
}

#[test]
fn housekeeping_reclaims_space_without_traffic() {
    let mut store = Store::rocks();
    let value: String = (0..4096u32)
        .map(|i| char::from(b'!' + (i.wrapping_mul(2_654_435_761) >> 20) as u8 % 90))
        .collect();
    for round in 0..300 {
        store.put("k", &format!("{round}{value}"));
    }
    let full = store.machine.read_handle().sizes();
    assert!(full.db_bytes > 500_000, "{full:?}");
    let pin = store.view();
    store.compact(store.view().revision()).unwrap();
    assert_eq!(store.machine.read_handle().sizes().pinned_views, 1);
    store.run_compaction();
    drop(pin);
    assert_eq!(store.machine.read_handle().sizes().pinned_views, 0);
    let flusher = store.machine.flusher();
    flusher.flush().unwrap();
    flusher.defragment().unwrap();
    let sizes = store.machine.read_handle().sizes();
    assert!(sizes.db_bytes < 50_000, "{sizes:?}");
    let handle = store.machine.read_handle();
    assert_eq!(handle.db_bytes(), sizes.db_bytes);
    assert!(!flusher.write_stalled());
    assert_eq!(store.list("k", "", 0).len(), 1);
}

#[test]
fn a_new_store_fits_in_a_quota_of_a_few_pages() {
    let mut store = Store::rocks();
    store.put("k", "small");
    let value: String = (0..4096u32)
        .map(|i| char::from(b'!' + (i.wrapping_mul(2_654_435_761) >> 20) as u8 % 90))
        .collect();
    let quota = 53_248;
    let handle = store.machine.read_handle();
    assert!(handle.db_bytes() + 4096 < quota, "{}", handle.db_bytes());
    let mut puts = 0;
    while handle.db_bytes() < quota {
        store.put("k", &value);
        puts += 1;
        assert!(puts < 100);
    }
    store.compact(store.view().revision()).unwrap();
    store.run_compaction();
    store.machine.flusher().flush().unwrap();
    store.machine.flusher().defragment().unwrap();
    assert!(handle.db_bytes() + 4096 < quota, "{}", handle.db_bytes());
}

#[test]
fn compaction_steps_are_bounded_and_end() {
    let mut store = Store::memory();
    for round in 0..50 {
        store.put("k", &round.to_string());
    }
    assert_eq!(
        store.machine.compaction_step(10).unwrap(),
        CompactionProgress {
            done: true,
            rows_deleted: 0
        }
    );
    store.compact(40).unwrap();
    assert!(!store.view().compaction_finished());
    let mut deleted = 0;
    loop {
        let progress = store.machine.compaction_step(10).unwrap();
        assert!(progress.rows_deleted <= 10);
        deleted += progress.rows_deleted;
        if progress.done {
            break;
        }
    }
    // Each of the revisions 2 to 39 has one row in the column family `log` (the history) and one in
    // `ver` (the index of older versions).
    assert_eq!(deleted, 76);
    assert!(store.view().compaction_finished());
    assert_eq!(store.compact(40), Err(Rejection::Compacted));
    assert_eq!(store.list("k", "", 40), [("k".to_owned(), "38".to_owned())]);
}

/// On a full disk, the write of a batch is retried until there is space. The retries must not lose
/// an entry or apply one twice.
#[test]
fn a_batch_waits_for_disk_space_and_is_written_once() {
    let all = entries(&mut Store::memory());
    let mut reference = StateMachine::in_memory();
    reference.apply_batch(&all).unwrap();
    let backend = Arc::new(Instrumented::default());
    let mut full = StateMachine::on(backend.clone()).unwrap();
    let handler_calls = Arc::new(AtomicUsize::new(0));
    let count = handler_calls.clone();
    full.on_disk_full(move |fault| {
        assert!(matches!(fault, Fault::DiskFull(_)), "{fault}");
        count.fetch_add(1, Relaxed);
        true
    });
    let reads = full.read_handle();
    backend.failures_left.store(3, Relaxed);
    full.apply_batch(&all).unwrap();
    assert_eq!(handler_calls.load(Relaxed), 3);
    let (one, other) = (reads.view(), reference.read_handle().view());
    // `hash_all` returns the same hash no matter how often it pauses.
    let mut pauses = 0;
    let hash = one.hash_all(1, &mut || pauses += 1).unwrap();
    assert_eq!(hash, other.hash_all(1000, &mut || {}).unwrap());
    assert!(pauses > 0);
    assert_eq!(one.applied(), other.applied());
}

/// If RocksDB can't write a batch immediately, the batch is applied in memory and written later. A
/// compaction step that runs in between must not publish a view that contains the batch. Otherwise
/// watchers would assume that the batch's events had been delivered, and skip them.
#[test]
fn a_batch_that_would_block_is_completed_later() {
    let all = entries(&mut Store::memory());
    let mut reference = StateMachine::in_memory();
    let expected = reference.apply_batch(&all).unwrap();
    for compacts in [false, true] {
        let backend = Arc::new(Instrumented::default());
        let mut full = StateMachine::on(backend.clone()).unwrap();
        let reads = full.read_handle();
        let mut outcomes = Vec::new();
        for (number, entry) in all.iter().enumerate() {
            let chunk = std::slice::from_ref(entry);
            let before = reads.view().applied();
            backend.failures_left.store(number % 2, Relaxed);
            let batch = match full.try_apply_batch(chunk).unwrap() {
                Some(batch) => batch,
                None => {
                    // The batch isn't published before it is written.
                    assert_eq!(reads.view().applied(), before);
                    if compacts {
                        full.compaction_step(1).unwrap();
                        // The written batch stays unpublished until its events are returned.
                        assert_eq!(reads.view().applied(), before);
                    }
                    full.apply_batch(chunk).unwrap()
                }
            };
            assert_eq!(batch.view.applied(), Some(entry.mark));
            outcomes.extend(batch.outcomes);
        }
        assert_eq!(format!("{outcomes:?}"), format!("{:?}", expected.outcomes));
        while !full.compaction_step(1000).unwrap().done {}
        while !reference.compaction_step(1000).unwrap().done {}
        let hash = |view: Arc<ReadView>| view.hash_all(1, &mut || {}).unwrap();
        assert_eq!(hash(reads.view()), hash(reference.read_handle().view()));
    }
}

#[test]
fn a_full_disk_without_a_handler_is_a_fault() {
    let all = entries(&mut Store::memory());
    let backend = Arc::new(Instrumented::default());
    let mut full = StateMachine::on(backend.clone()).unwrap();
    backend.failures_left.store(1, Relaxed);
    assert!(matches!(full.apply_batch(&all), Err(Fault::DiskFull(_))));
    // The state in memory now differs from the state on disk.
    assert!(matches!(full.apply_batch(&all), Err(Fault::Backend(_))));
    assert_eq!(full.read_handle().view().revision(), 1);
}

/// Returns an in-memory store and its engine.
fn store_and_engine() -> (Store, Arc<Memory>) {
    let engine = Arc::new(Memory::default());
    let store = Store {
        machine: StateMachine::on(engine.clone()).unwrap(),
        ..Store::memory()
    };
    (store, engine)
}

/// Returns a batch with one put. The store writes the value twice: as the key's current version
/// (`cur`), and to the history (`log`).
fn put_of(store: &mut Store, value_bytes: usize) -> [Entry; 1] {
    let key = format!("k{}", store.index);
    [store.command(Verb::Put(put_request(&key, &"x".repeat(value_bytes), 0)))]
}

#[test]
fn try_apply_batch_completes_a_batch_unless_the_engine_is_busy() {
    for is_busy in [false, true] {
        let (mut store, engine) = store_and_engine();
        engine.set_busy(is_busy);
        let put = put_of(&mut store, 1);
        let batch = store.machine.try_apply_batch(&put).unwrap();
        assert_eq!(batch.is_none(), is_busy);
        assert_eq!(store.list("k0", "", 0).is_empty(), is_busy);
    }
}

/// The quota check reads the cached size, so the non-blocking `try_apply_batch` must update that
/// size too.
#[test]
fn db_size_is_measured_after_a_few_kilobytes_have_been_written() {
    let (mut store, engine) = store_and_engine();
    let reads = store.machine.read_handle();
    let empty = reads.db_bytes();
    // If a batch can't be written at once, its bytes are counted only once, when it is finally
    // written.
    let put = put_of(&mut store, 2600);
    engine.set_busy(true);
    assert!(store.machine.try_apply_batch(&put).unwrap().is_none());
    engine.set_busy(false);
    store.machine.apply_batch(&put).unwrap();
    assert_eq!(reads.db_bytes(), empty);
    let put = put_of(&mut store, 2600);
    assert!(store.machine.try_apply_batch(&put).unwrap().is_some());
    let measured = reads.db_bytes();
    assert!(measured > empty + 5200);
    let put = put_of(&mut store, 4096);
    assert!(store.machine.try_apply_batch(&put).unwrap().is_some());
    assert!(reads.db_bytes() > measured + 4096);
}

#[test]
fn a_large_store_is_measured_less_often() {
    let mut store = Store::memory();
    let reads = store.machine.read_handle();
    store.put("large", &"x".repeat(8 << 20));
    let measured = reads.db_bytes();
    assert!(measured > 8 << 20);
    store.put("a", &"x".repeat(4 << 10));
    assert_eq!(reads.db_bytes(), measured);
    store.put("b", &"x".repeat(16 << 10));
    assert!(reads.db_bytes() > measured);
}

/// The files of a replaced store must not be deleted while a flush still writes to them.
#[test]
fn a_replaced_store_is_in_use_until_its_flush_ends() {
    let (store, engine) = store_and_engine();
    let (mut machine, (sender, receiver)) = (store.machine, std::sync::mpsc::channel());
    let flusher = machine.flusher();
    engine.while_flushing(move || {
        let old = machine.switch_to(StateMachine::in_memory());
        assert!(old.is_in_use());
        assert!(sender.send(old).is_ok());
    });
    drop(engine);
    flusher.flush().unwrap();
    assert!(!receiver.try_recv().unwrap().is_in_use());
}
