//! Tests of whole paged lists, and of prefixes whose keys come and go.

use super::*;
use crate::{
    ReadBudget,
    fixture::{Store, delete_op, put_op, put_request, range_request, success, text},
    mvcc::metered::Metered,
    schema::Family,
};
use std::collections::BTreeSet;

fn key(number: usize) -> String {
    format!("k{number:06}")
}

fn page(from: &str, limit: usize, revision: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        limit: limit as i64,
        revision,
        ..range_request(from, "l")
    }
}

/// A store that had `keys` keys at revision 2. Then one key in `step` was changed.
fn changed_store(keys: usize, step: usize) -> Store {
    let mut store = Store::memory();
    let puts = (0..keys).map(|number| put_op(&key(number), "old"));
    store.txn(success(puts.collect())).unwrap();
    let changes = (0..keys).step_by(step).map(|number| match number % 3 {
        0 => put_op(&key(number), "new"),
        1 => put_op(&(key(number) + "+"), "new"),
        _ => delete_op(&key(number), ""),
    });
    store.txn(success(changes.collect())).unwrap();
    store
}

/// The rows that one of `members` members reads for its share of the pages at revision 2.
fn rows_of_a_list(keys: usize, step: usize, members: usize) -> u64 {
    let view = changed_store(keys, step).view();
    let read = Metered::new(view.snapshot());
    let source = Source {
        read: &read,
        ..view.source()
    };
    for first in (1..keys).step_by(100 * members) {
        let answer = source
            .range(&page(&(key(first - 1) + "\0"), 100, 2))
            .unwrap();
        assert_eq!(answer.count, (keys - first) as i64);
        assert_eq!(answer.kvs[0].key, key(first));
    }
    let reads = Family::ALL.map(|family| read.reads(family));
    reads.iter().map(|it| it.rows + it.lookups).sum()
}

#[test]
fn a_paged_list_reads_rows_in_proportion_to_its_keys_and_changes() {
    for (step, members) in [(1, 1), (2, 3), (20, 1), (20, 3), (500, 1)] {
        let [small, large] = [3000, 30_000].map(|keys| rows_of_a_list(keys, step, members));
        assert!(large <= 13 * small, "{step}, {members}: {small}, {large}");
    }
}

#[test]
fn a_page_that_exceeds_its_budget_leaves_no_wrong_count() {
    let view = changed_store(2000, 2).view();
    let budget = ReadBudget {
        rows: 1500,
        bytes: u64::MAX,
    };
    let bounded = view.with_budget(budget);
    let _incomplete = bounded.range(&page("k", 10, 2));
    assert!(bounded.budget_exceeded());
    assert_eq!(view.range(&page(&key(10), 10, 2)).unwrap().count, 1990);
}

#[test]
fn the_head_of_a_queue_is_read_without_passing_its_deleted_keys() {
    let mut store = Store::rocks();
    store.put("z", "");
    for number in 0..3000 {
        store.put(&key(number + 3), "");
        store.delete(&key(number), "");
        let bounded = store.view().with_budget(ReadBudget {
            rows: 64,
            bytes: u64::MAX,
        });
        let head = bounded.range(&page("k", 1, 0)).unwrap();
        assert!(!bounded.budget_exceeded(), "{number}");
        assert_eq!(head.count, (number as i64 + 1).min(3));
    }
}

#[test]
fn pages_match_a_model_while_runs_of_keys_come_and_go() {
    let mut seed = 11_u32;
    let mut random = |below: usize| {
        seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (seed >> 8) as usize % below
    };
    let mut store = Store::rocks();
    let (mut live, mut past) = (BTreeSet::new(), Vec::new());
    for _ in 0..600 {
        let (first, is_put) = (random(3000), random(2) == 0);
        let run = (first..=first + random(2) * random(150)).map(|number| {
            if is_put {
                live.insert(number);
                return put_op(&key(number), "");
            }
            live.remove(&number);
            delete_op(&key(number), "")
        });
        store.txn(success(run.collect())).unwrap();
        past.push((store.view().revision(), live.clone()));
        for (revision, keys) in past.iter().rev().take(4) {
            let (from, limit) = (random(3000), 1 + random(300));
            let mut request = page(&key(from), limit, *revision);
            let until = [3000, 4000][random(2)];
            request.range_end = key(until).into();
            let answer = store.view().range(&request).unwrap();
            let expected = keys.range(from..until).copied().map(key);
            assert_eq!(answer.count, keys.range(from..until).count() as i64);
            let found = answer.kvs.iter().map(|kv| text(&kv.key));
            assert!(found.eq(expected.take(limit)), "{request:?}");
        }
    }
}

#[test]
fn a_page_of_keys_that_were_deleted_since_does_not_pass_all_their_tombstones() {
    let mut store = Store::rocks();
    let puts = (0..5000).map(|number| put_op(&key(number), ""));
    store.txn(success(puts.collect())).unwrap();
    store.delete("k", "l");
    let budget = ReadBudget {
        rows: u64::MAX,
        bytes: u64::MAX,
    };
    let bounded = store.view().with_budget(budget);
    let first = bounded.range(&page("k", 10, 2)).unwrap();
    assert!(!bounded.budget_exceeded());
    assert_eq!((first.kvs.len(), first.count), (10, 5000));
}

#[test]
fn a_page_takes_its_count_from_an_earlier_one_unless_the_end_is_closer() {
    let view = changed_store(3000, 2).view();
    let rows_of_page = |first: usize| {
        let read = &Metered::new(view.snapshot());
        let source = Source {
            read,
            ..view.source()
        };
        let answer = source.range(&page(&key(first), 10, 2)).unwrap();
        assert_eq!(answer.count, 3000 - first as i64);
        read.reads(Family::Cur).rows
    };
    let rows = [0, 10, 2900].map(rows_of_page);
    assert!(rows[0] > 2000 && rows[1] < 50 && rows[2] < 1000, "{rows:?}");
}

#[test]
fn a_count_before_large_deletions_does_not_read_their_keys() {
    let mut store = Store::memory();
    store.grant(7);
    let put = |number: usize| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(put_request(
            &key(number),
            "",
            if number >= 8000 && number.is_multiple_of(2) {
                7
            } else {
                0
            },
        ))),
    };
    store.txn(success((0..10_000).map(put).collect())).unwrap();
    let changes = vec![
        put_op("k+", ""),
        delete_op(&key(4000), &key(7000)),
        delete_op(&key(7500), ""),
        delete_op(&key(100), &key(4000)),
    ];
    store.txn(success(changes)).unwrap();
    store.put(&key(5000), "");
    store.revoke(7);
    let view = store.view();
    for revision in 2..view.revision() {
        for (from, until) in [(0, 10_000), (100, 6999), (3999, 8002), (5000, 9001)] {
            let (from, until) = (key(from), key(until));
            let read = &Metered::new(view.snapshot());
            let source = Source {
                read,
                ..view.source()
            };
            let count = source.count(KeySpan::new(from.as_bytes(), until.as_bytes()), revision);
            let listed = store.list(&from, &until, revision).len();
            assert_eq!(
                count.unwrap(),
                listed as i64,
                "{from}..{until} at {revision}"
            );
            let reads = [Family::Log, Family::Ver].map(|family| read.reads(family));
            let rows: u64 = reads.iter().map(|it| it.rows + it.lookups).sum();
            assert!(rows < 60, "{rows} rows for {from}..{until} at {revision}");
        }
    }
}
