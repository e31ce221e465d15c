//! Compares each list with one that searches `ver` for every key, and counts what it reads.

use crate::{
    fixture::{Store, put_op, success},
    mvcc::{metered::Metered, source::Source, visit::Values},
    schema::Family,
    span::KeySpan,
};
use std::ops::ControlFlow;

const KEYS: usize = 100;
/// After this many rounds, the search for an earlier version takes a seek.
const ROUNDS: usize = 12;

fn key(number: usize) -> String {
    format!("k{number:03}")
}

/// Writes each key once. Returns the last revision.
fn round(store: &mut Store) -> i64 {
    let revisions = (0..KEYS).map(|number| store.put(&key(number), &store.index.to_string()));
    revisions.max().unwrap()
}

/// Replaces the current versions `rounds` times. Returns the revision before that.
fn age(store: &mut Store, rounds: usize) -> i64 {
    let revision = store.view().revision();
    (0..rounds).for_each(|_| _ = round(store));
    revision
}

/// Checks the list at `revision`. Returns its lookups of values, and the events that it has scanned.
fn list(store: &Store, revision: i64, values: Values) -> (u64, u64) {
    let view = store.view();
    let versions = |source: Source<'_>| {
        let mut all = Vec::new();
        let walked = source.walk(KeySpan::new(b"k", b"l"), revision, values, &mut |it| {
            all.push((it.key.to_vec(), it.header, it.value.to_vec()));
            Ok(ControlFlow::Continue(()))
        });
        walked.unwrap();
        all
    };
    let read = &Metered::new(view.snapshot());
    let metered = Source {
        read,
        ..view.source()
    };
    // Without the count table, the history is never scanned.
    let plain = Source {
        counts: None,
        ..view.source()
    };
    assert_eq!(versions(metered), versions(plain), "revision {revision}");
    let reads = read.reads(Family::Log);
    (reads.lookups, reads.rows)
}

#[test]
fn keys_that_are_written_in_turn_take_one_scan() {
    for mut store in Store::both() {
        age(&mut store, 2);
        let first = age(&mut store, ROUNDS + 1);
        for revision in first..first + KEYS as i64 {
            assert_eq!(list(&store, revision, Values::Load), (16, 128));
        }
    }
}

#[test]
fn keys_that_are_written_in_transactions_take_a_scan_too() {
    for width in [2, 5, 20, 50, 100] {
        let mut store = Store::memory();
        for first in (0..3 * KEYS).step_by(width) {
            let value = store.index.to_string();
            let puts = (first..first + width).map(|number| put_op(&key(number % KEYS), &value));
            store.txn(success(puts.collect())).unwrap();
        }
        let revision = age(&mut store, ROUNDS);
        let (lookups, rows) = list(&store, revision, Values::Load);
        assert_eq!(lookups, 16, "{width} keys in each transaction");
        assert!(rows <= 128, "{rows} events, {width} in each transaction");
    }
}

#[test]
fn a_deletion_hides_the_version_in_an_older_piece() {
    let mut store = Store::memory();
    round(&mut store);
    store.delete(&key(60), &key(63));
    let revision = age(&mut store, ROUNDS);
    assert_eq!(list(&store, revision, Values::Load).0, 16);
}

#[test]
fn older_versions_are_scanned_for_after_more_seeks() {
    let mut store = Store::memory();
    age(&mut store, 2);
    (0..100).for_each(|_| _ = store.put("other", ""));
    let revision = age(&mut store, ROUNDS);
    assert_eq!(list(&store, revision, Values::Load), (32, 256));
}

#[test]
fn leases_deletions_and_compactions_do_not_change_the_result() {
    let mut store = Store::memory();
    store.grant(7);
    round(&mut store);
    store.put_lease(&key(50), "leased", 7);
    store.delete(&key(60), &key(63));
    store.put(&key(61), "again");
    let puts = vec![put_op(&key(70), "first"), put_op(&key(71), "second")];
    store.txn(success(puts)).unwrap();
    let revision = age(&mut store, ROUNDS);
    store.compact(revision).unwrap();
    while !store.view().compaction_finished() {
        for values in [Values::Load, Values::LeaseOnly] {
            assert_eq!(list(&store, revision, values).0, 16);
        }
        store.machine.compaction_step(4).unwrap();
    }
    assert_eq!(list(&store, revision, Values::Load).0, 16);
}

#[test]
fn a_scan_that_reaches_its_limit_is_discarded() {
    let many = (0..1100).map(|number| put_op(&format!("other{number}"), ""));
    let large = vec![put_op("other", &"v".repeat(1 << 20))];
    for puts in [many.collect(), large] {
        let mut store = Store::memory();
        round(&mut store);
        store.txn(success(puts)).unwrap();
        store.put(&key(99), "newer");
        let revision = age(&mut store, ROUNDS);
        assert_eq!(list(&store, revision, Values::Load).0, 99);
    }
}

#[test]
fn the_history_is_not_scanned_if_that_would_not_pay() {
    let scanned = |write: &dyn Fn(&mut Store), rounds, values| {
        let mut store = Store::memory();
        write(&mut store);
        let revision = age(&mut store, rounds);
        list(&store, revision, values).1
    };
    let in_turn = |store: &mut Store| _ = round(store);
    assert_eq!(scanned(&in_turn, ROUNDS, Values::Load), 100);
    assert_eq!(scanned(&in_turn, ROUNDS, Values::Skip), 0);
    assert_eq!(scanned(&in_turn, 1, Values::Load), 0, "no seeks");

    let long_ago = |store: &mut Store| {
        round(store);
        (0..512).for_each(|_| _ = store.put("other", ""));
    };
    let large = |store: &mut Store| {
        (0..KEYS).for_each(|number| _ = store.put(&key(number), &"v".repeat(2048)));
    };
    assert_eq!(scanned(&long_ago, ROUNDS, Values::Load), 0);
    assert_eq!(scanned(&large, ROUNDS, Values::Load), 0);
}
