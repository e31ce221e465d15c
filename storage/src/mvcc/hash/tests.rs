//! Compares HashKV with the hashes that etcd 3.7.1 returns for the same
//! history. Each case runs before and after the compacted rows are deleted,
//! because that must not change the hash.

use super::{HashScope, Hasher};
use crate::{
    fixture::{Store, put_op, success},
    ids::Revision,
    mvcc::metered::Metered,
    schema::Family,
};
use sternpost_proto::internal::{LeaseRevoke, command::Verb};

/// The hash of an empty store, which covers only the name of etcd's bbolt bucket, `key`.
const EMPTY_HASH: u32 = 1_084_519_789;

/// Runs `steps` on both engines, with and without deleting the obsolete rows after each compaction.
/// Then checks the hashes against `expected`, whose tuples hold the requested revision, the hash
/// and the compact revision.
fn check(steps: &dyn Fn(&mut Scenario), expected: &[(i64, u32, i64)]) {
    for compacts in [false, true] {
        for store in Store::both() {
            let mut scenario = Scenario { store, compacts };
            steps(&mut scenario);
            for &(revision, hash, compact_revision) in expected {
                assert_eq!(
                    scenario.store.hash(revision),
                    (hash, compact_revision),
                    "revision {revision}, compacted rows deleted: {compacts}"
                );
            }
        }
    }
}

struct Scenario {
    store: Store,
    compacts: bool,
}

impl Scenario {
    fn put(&mut self, key: &str, value: &str) {
        self.store.put(key, value);
    }

    fn delete(&mut self, key: &str) {
        assert_eq!(self.store.delete(key, ""), 1);
    }

    fn compact(&mut self, revision: i64) {
        self.store.compact(revision).unwrap();
        if self.compacts {
            self.store.run_compaction();
        }
    }
}

#[test]
fn case_1_empty_store() {
    check(
        &|_| {},
        &[
            (0, EMPTY_HASH, -1),
            (1, EMPTY_HASH, -1),
            (-5, EMPTY_HASH, -1),
        ],
    );
}

#[test]
fn case_2_one_put() {
    check(
        &|s| s.put("a", "1"),
        &[(2, 2_587_454_935, -1), (0, 2_587_454_935, -1)],
    );
    check(&|s| s.put("a", ""), &[(2, 1_436_260_321, -1)]);
}

#[test]
fn case_3_tombstone() {
    let steps = |s: &mut Scenario| {
        s.put("a", "1");
        s.delete("a");
    };
    check(&steps, &[(3, 3_520_211_144, -1), (2, 2_587_454_935, -1)]);
}

#[test]
fn case_4_created_again() {
    let steps = |s: &mut Scenario| {
        s.put("a", "1");
        s.delete("a");
        s.put("a", "2");
    };
    check(&steps, &[(4, 957_593_145, -1)]);
}

#[test]
fn case_5_sub_revisions() {
    let steps = |s: &mut Scenario| {
        s.store
            .txn(success(vec![put_op("a", "1"), put_op("b", "2")]))
            .unwrap();
        assert_eq!(s.store.delete("a", "c"), 2);
    };
    check(&steps, &[(2, 2_787_448_889, -1), (3, 2_867_864_036, -1)]);
}

#[test]
fn case_6_leases() {
    let steps = |s: &mut Scenario| {
        s.store.grant(7);
        s.store.put_lease("a", "1", 7);
        s.put("a", "1");
    };
    check(&steps, &[(2, 4_202_119_179, -1), (3, 2_115_297_375, -1)]);
    let steps = |s: &mut Scenario| {
        s.store.grant(7);
        s.store.put_lease("a", "1", 7);
        s.store.put_lease("b", "2", 7);
        s.store
            .run(Verb::LeaseRevoke(LeaseRevoke {
                id: 7,
                expired_in_term: 0,
            }))
            .response
            .unwrap();
    };
    check(&steps, &[(4, 636_500_618, -1)]);
}

#[test]
fn case_7_superseded_at_the_hashed_revision() {
    let steps = |s: &mut Scenario| {
        for value in ["1", "2", "3"] {
            s.put("a", value);
        }
        s.compact(3);
    };
    check(&steps, &[(4, 1_619_834_972, 3), (3, 1_483_641_527, 3)]);
}

#[test]
fn case_8_live_at_the_compaction_superseded_later() {
    let steps = |s: &mut Scenario| {
        s.put("a", "1");
        s.compact(2);
        s.put("a", "2");
    };
    check(&steps, &[(3, 1_483_641_527, 2), (2, 2_587_454_935, 2)]);
}

#[test]
fn case_9_superseded_next_to_an_unchanged_key() {
    let steps = |s: &mut Scenario| {
        s.put("a", "1");
        s.put("b", "2");
        s.compact(3);
        s.put("a", "3");
    };
    check(&steps, &[(4, 1_107_643_163, 3), (3, 1_827_592_406, 3)]);
}

#[test]
fn case_10_compaction_on_a_tombstone() {
    let steps = |s: &mut Scenario| {
        s.put("a", "1");
        s.put("b", "2");
        s.delete("a");
        s.compact(4);
        s.put("c", "3");
    };
    check(&steps, &[(5, 4_196_123_440, 4), (4, 728_145_079, 4)]);
    let further = |s: &mut Scenario| {
        steps(s);
        s.compact(5);
    };
    check(&further, &[(5, 4_196_123_440, 5)]);
}

#[test]
fn case_11_no_live_key_remains() {
    let steps = |s: &mut Scenario| {
        s.put("a", "1");
        s.put("b", "2");
        s.compact(3);
        s.delete("a");
        s.delete("b");
    };
    check(&steps, &[(4, 776_148_148, 3), (5, 3_647_447_639, 3)]);
}

#[test]
fn case_12_the_only_key_deleted_after_the_compaction() {
    let steps = |s: &mut Scenario| {
        s.put("a", "1");
        s.compact(2);
        s.delete("a");
    };
    check(&steps, &[(3, 3_520_211_144, 2)]);
    let further = |s: &mut Scenario| {
        steps(s);
        s.compact(3);
    };
    check(&further, &[(3, EMPTY_HASH, 3)]);
}

#[test]
fn case_13_all_deleted_then_compacted() {
    let steps = |s: &mut Scenario| {
        s.put("a", "1");
        s.delete("a");
        s.compact(3);
        s.put("b", "2");
    };
    check(&steps, &[(3, EMPTY_HASH, 3), (4, 3_337_853_667, 3)]);
}

#[test]
fn an_unfinished_compaction_does_not_affect_the_hash() {
    let mut compacted = Store::memory();
    let mut halfway = Store::memory();
    for store in [&mut compacted, &mut halfway] {
        for round in 0..30 {
            let deletes = success(vec![
                crate::fixture::delete_op("a", ""),
                crate::fixture::delete_op("b", ""),
                crate::fixture::delete_op("c", ""),
            ]);
            store
                .txn(success(vec![
                    put_op("a", "1"),
                    put_op("b", "2"),
                    put_op("c", "3"),
                ]))
                .unwrap();
            store.put("stays", &round.to_string());
            store.txn(deletes).unwrap();
        }
        store.compact(40).unwrap();
    }
    // Interrupt the compaction at various positions, including in the middle of a revision. Then
    // raise the compact revision.
    for steps in 1..9 {
        halfway.machine.compaction_step(4).unwrap();
        assert!(!halfway.view().compaction_finished(), "{steps}");
        compacted.run_compaction();
        for revision in [40, 41, 60, 0] {
            assert_eq!(
                halfway.hash(revision),
                compacted.hash(revision),
                "after {steps} steps at {revision}"
            );
        }
    }
    for target in [42, 43, 46, 91] {
        for store in [&mut compacted, &mut halfway] {
            store.compact(target).unwrap();
        }
        halfway.machine.compaction_step(20).unwrap();
        compacted.run_compaction();
        assert_eq!(halfway.hash(0), compacted.hash(0), "compacted at {target}");
    }
    halfway.run_compaction();
    let rows = |store: &Store| {
        let view = store.view();
        let mut scan = view.snapshot().scan(Family::Log, b"", None).unwrap();
        let mut rows = 0;
        while scan.item().is_some() {
            rows += 1;
            scan.advance().unwrap();
        }
        rows
    };
    assert_eq!(
        rows(&halfway),
        rows(&compacted),
        "in the end the same rows are left"
    );
}

#[test]
fn compacted_and_future_revisions_are_rejected() {
    use crate::{ReadError, Rejection};
    let mut store = Store::memory();
    for value in ["1", "2", "3"] {
        store.put("a", value);
    }
    store.compact(3).unwrap();
    let rejection = |revision| match store.view().hash_kv(revision) {
        Err(ReadError::Rejected(rejection)) => Some(rejection),
        _ => None,
    };
    assert_eq!(rejection(2), Some(Rejection::Compacted));
    assert_eq!(rejection(5), Some(Rejection::FutureRevision));
    assert_eq!(rejection(3), None);
    assert_eq!(rejection(-1), None);
}

#[test]
fn a_step_reads_a_limited_number_of_rows() {
    let mut store = Store::memory();
    for _ in 0..10 {
        store.put("a", "1");
    }
    let mut task = store.view().hash_kv(0).unwrap();
    let done = [4, 4, 4].map(|rows_max| task.step(rows_max).unwrap().is_some());
    assert_eq!(done, [false, false, true]);
}

#[test]
fn the_rows_after_the_compaction_are_read_once() {
    let mut store = Store::memory();
    for _ in 0..101 {
        store.put("a", "1");
    }
    store.compact(2).unwrap();
    store.run_compaction();
    let view = store.view();
    let read = Metered::new(view.snapshot());
    let mut hasher = Hasher::new(HashScope {
        revision: view.revision(),
        compact_revision: 2,
        compaction_position: Revision::new(2, 0),
    });
    let hash = hasher.step(&read, usize::MAX).unwrap();
    assert_eq!(hash, Some(store.hash(0).0));
    // The row at the compact revision is also searched for what it makes obsolete.
    assert_eq!(read.reads(Family::Log).rows, 100 + 2);
}
