use super::*;
use crate::error::Rejection;
use crate::fixture::{Store, delete_op, put_op, range_request, success, text};
use crate::mvcc::metered::{Metered, Reads};
use crate::read::{EncodedResponse, Growth};
use crate::schema::{Family, rows::LARGE_VALUE_BYTES};
use prost::Message as _;

/// Writes `a` at revisions 2 and 5, `b` at 3, `c` at 4 (deleted at 6), and `a\0` at 7.
fn store() -> Store {
    let mut store = Store::rocks();
    for (key, value) in [("a", "z"), ("b", "y"), ("c", "x"), ("a", "w")] {
        store.put(key, value);
    }
    store.delete("c", "");
    store.put("a\0", "v");
    store
}

fn keys(answer: &pb::RangeResponse) -> String {
    answer
        .kvs
        .iter()
        .map(|kv| text(&kv.key).replace('\0', "0"))
        .collect::<Vec<_>>()
        .join(" ")
}

fn query(store: &Store, change: impl FnOnce(&mut pb::RangeRequest)) -> pb::RangeResponse {
    let mut request = range_request("a", "z");
    change(&mut request);
    store.view().range(&request).unwrap()
}

#[test]
fn old_revisions_are_readable() {
    let store = store();
    for (revision, expected) in [
        (1, ""),
        (2, "a"),
        (3, "a b"),
        (4, "a b c"),
        (5, "a b c"),
        (6, "a b"),
        (7, "a a0 b"),
        (0, "a a0 b"),
        (-3, "a a0 b"),
    ] {
        let answer = query(&store, |request| request.revision = revision);
        assert_eq!(
            (keys(&answer).as_str(), answer.count),
            (expected, answer.kvs.len() as i64),
            "at {revision}"
        );
        let counted = query(&store, |request| {
            request.revision = revision;
            request.count_only = true;
        });
        assert_eq!(
            (counted.kvs.len(), counted.more, counted.count),
            (0, false, answer.count)
        );
    }
    let old = query(&store, |request| {
        request.revision = 4;
        request.range_end = Bytes::new();
    });
    assert_eq!(
        (
            text(&old.kvs[0].value).as_str(),
            old.kvs[0].mod_revision,
            old.count
        ),
        ("z", 2, 1)
    );
    let empty = query(&store, |request| {
        request.range_end = Bytes::from_static(b"a")
    });
    assert_eq!(empty, pb::RangeResponse::default());
}

#[test]
fn compacted_and_future_revisions_are_rejected() {
    let mut store = store();
    store.compact(5).unwrap();
    let query = |revision| {
        store.view().range(&pb::RangeRequest {
            revision,
            ..range_request("a", "")
        })
    };
    assert!(matches!(
        query(8),
        Err(ReadError::Rejected(Rejection::FutureRevision))
    ));
    assert!(matches!(
        query(4),
        Err(ReadError::Rejected(Rejection::Compacted))
    ));
    assert!(query(5).is_ok());
}

#[test]
fn a_limit_truncates_the_keys_but_not_the_count() {
    let store = store();
    for revision in [0, 4] {
        for (limit, more) in [
            (1, true),
            (2, true),
            (3, false),
            (4, false),
            (0, false),
            (-1, false),
        ] {
            let answer = query(&store, |request| {
                request.limit = limit;
                request.revision = revision;
            });
            let expected = if limit > 0 { limit.min(3) as usize } else { 3 };
            assert_eq!(
                (answer.kvs.len(), answer.more, answer.count),
                (expected, more, 3),
                "limit {limit}"
            );
        }
    }
}

#[test]
fn sorts_as_etcd_does() {
    let store = store();
    let sorted = |target: SortTarget, order: SortOrder, limit| {
        let answer = query(&store, |request| {
            request.set_sort_target(target);
            request.set_sort_order(order);
            request.limit = limit;
        });
        assert_eq!((answer.count, answer.more), (3, limit > 0 && limit < 3));
        keys(&answer)
    };
    // The mod revisions of `a`, `a0` and `b` are 5, 7 and 3, and their values are w, v and y. `a`
    // was created at revision 2 and has version 2.
    assert_eq!(sorted(SortTarget::Key, SortOrder::Descend, 0), "b a0 a");
    assert_eq!(sorted(SortTarget::Key, SortOrder::Descend, 1), "b");
    assert_eq!(sorted(SortTarget::Key, SortOrder::Ascend, 2), "a a0");
    assert_eq!(sorted(SortTarget::Mod, SortOrder::Ascend, 0), "b a a0");
    assert_eq!(sorted(SortTarget::Mod, SortOrder::Ascend, 1), "b");
    assert_eq!(sorted(SortTarget::Create, SortOrder::Descend, 1), "a0");
    assert_eq!(sorted(SortTarget::Version, SortOrder::Descend, 0), "a a0 b");
    assert_eq!(sorted(SortTarget::Value, SortOrder::Ascend, 0), "a0 a b");
    // Without a sort order, the scan stops one key past the limit, so only the first two keys are
    // sorted.
    assert_eq!(sorted(SortTarget::Mod, SortOrder::None, 1), "a");
    assert_eq!(sorted(SortTarget::Mod, SortOrder::None, 0), "b a a0");
}

#[test]
fn filters_come_after_the_count() {
    let store = store();
    let filtered = query(&store, |request| {
        request.min_mod_revision = 4;
        request.max_mod_revision = 6;
        request.limit = 1;
    });
    assert_eq!(
        (keys(&filtered).as_str(), filtered.count, filtered.more),
        ("a", 3, false)
    );
    let created = query(&store, |request| {
        request.max_create_revision = 3;
        request.limit = 1;
    });
    assert_eq!(
        (keys(&created).as_str(), created.count, created.more),
        ("a", 3, true)
    );
    let point = query(&store, |request| {
        request.range_end = Bytes::new();
        request.min_create_revision = 3;
    });
    assert_eq!((point.kvs.len(), point.count), (0, 1));
}

#[test]
fn keys_only_keeps_the_lease() {
    let mut store = Store::memory();
    store.grant(7);
    store.put_lease("a", "1", 7);
    store.put_lease("b", "1", 7);
    store.put("b", "2");
    for (range_end, revision) in [("", 0), ("z", 0), ("", 3), ("z", 3)] {
        let mut request = pb::RangeRequest {
            keys_only: true,
            revision,
            ..range_request("a", range_end)
        };
        let kv = store.view().range(&request).unwrap().kvs.remove(0);
        assert_eq!((kv.value.len(), kv.lease, kv.version), (0, 7, 1));
        request.set_sort_target(SortTarget::Value);
        let kv = store.view().range(&request).unwrap().kvs.remove(0);
        assert_eq!((kv.value.len(), kv.lease), (0, 7));
    }
}

#[test]
fn many_versions_of_one_key_are_skipped() {
    let mut store = Store::rocks();
    store.put("k1", "first");
    for round in 0..60 {
        store.put("k0", &round.to_string());
        if round % 5 == 0 {
            store.delete("k0", "");
        }
    }
    for revision in 2..store.view().revision() {
        let listed = store.list("k", "l", revision);
        assert_eq!(
            listed.last(),
            Some(&("k1".to_owned(), "first".to_owned())),
            "at {revision}"
        );
        let point = store.list("k0", "", revision);
        assert_eq!(listed[..listed.len() - 1], point[..], "at {revision}");
    }
}

#[test]
fn cursors_return_the_same_keys_as_a_range() {
    let store = store();
    for revision in [0, 4] {
        for limit in [0, 1, 2, 3, 5] {
            for keys_only in [false, true] {
                let request = pb::RangeRequest {
                    revision,
                    limit,
                    keys_only,
                    ..range_request("a", "z")
                };
                let whole = store.view().range(&request).unwrap();
                let mut cursor = store.view().cursor(&request).unwrap();
                let mut kvs = Vec::new();
                loop {
                    let chunk = cursor.next_chunk(2, 1 << 20).unwrap();
                    if chunk.is_empty() {
                        break;
                    }
                    kvs.extend(chunk);
                }
                assert_eq!(
                    (kvs, cursor.more(), cursor.count()),
                    (whole.kvs, whole.more, whole.count)
                );
            }
        }
    }
    let mut point = store.view().cursor(&range_request("a", "")).unwrap();
    assert_eq!(point.next_chunk(10, 1).unwrap().len(), 1);
    assert!(point.next_chunk(10, 1).unwrap().is_empty());
}

#[test]
fn previous_versions_are_readable_until_compacted() {
    let mut store = store();
    let history = store.view().history(2, 100, 1 << 20).unwrap();
    assert_eq!(history.len(), 6);
    let rewritten = history[3].events[0].clone();
    let previous = store.view().previous(&rewritten).unwrap().unwrap();
    assert_eq!(
        (text(&previous.value).as_str(), previous.mod_revision),
        ("z", 2)
    );
    assert_eq!(store.view().previous(&history[0].events[0]).unwrap(), None);
    store.compact(4).unwrap();
    assert!(
        store.view().previous(&rewritten).unwrap().is_some(),
        "4 is still readable"
    );
    store.compact(5).unwrap();
    assert_eq!(
        store.view().previous(&rewritten).unwrap(),
        None,
        "before rows are removed"
    );
    assert!(matches!(
        store.view().history(4, 1, 1),
        Err(ReadError::Rejected(Rejection::Compacted))
    ));
    store.run_compaction();
    let rest = store.view().history(5, 1, 1).unwrap();
    assert_eq!((rest.len(), rest[0].revision), (1, 5));
    assert!(store.view().history(8, 10, 10).unwrap().is_empty());
    assert_eq!(
        store.view().history(5, 100, 2).unwrap().len(),
        1,
        "stops once the bytes are passed"
    );
}

#[test]
fn old_revisions_are_counted_from_history_or_by_scanning() {
    let mut store = Store::memory();
    let mut counts = vec![0, 0];
    for round in 0..400 {
        let revision = store.put(&format!("k{}", round % 70), "");
        if round % 3 == 0 {
            store.delete(&format!("k{}", (round * 7) % 70), "");
        }
        if round % 11 == 0 {
            store.put("other", "");
        }
        for at in counts.len() as i64..=store.view().revision() {
            assert!(at >= revision);
            counts.push(store.list("k", "l", at).len() as i64);
        }
    }
    let view = store.view();
    for (revision, count) in counts.iter().enumerate().skip(1) {
        let request = pb::RangeRequest {
            revision: revision as i64,
            ..range_request("k", "l")
        };
        let counted = pb::RangeRequest {
            count_only: true,
            ..request.clone()
        };
        assert_eq!(view.range(&counted).unwrap().count, *count, "at {revision}");
        let page = view
            .range(&pb::RangeRequest {
                limit: 1,
                ..request
            })
            .unwrap();
        assert_eq!(
            (page.count, page.more),
            (*count, *count > 1),
            "at {revision}"
        );
    }
}

#[test]
fn pages_of_many_keys_report_the_exact_count() {
    let mut store = Store::memory();
    for number in 0..3000 {
        store.put(&format!("k{number:04}"), "");
    }
    for number in (0..3000).step_by(7) {
        store.delete(&format!("k{number:04}"), "");
    }
    let now = store.view().revision();
    for (first, end) in [(0, 3000), (1, 2999), (255, 1800), (700, 701), (2100, 2700)] {
        let all = store.list(&format!("k{first:04}"), &format!("k{end:04}"), 0);
        for (limit, revision, keys_only) in [
            (1, 0, false),
            (300, 0, true),
            (500, now, false),
            (600, 0, false),
        ] {
            let request = pb::RangeRequest {
                limit,
                revision,
                keys_only,
                ..range_request(&format!("k{first:04}"), &format!("k{end:04}"))
            };
            let page = store.view().range(&request).unwrap();
            assert_eq!(page.count, all.len() as i64, "{first} to {end}, {limit}");
            let at_most = store.view().count_at_most(&request.key, &request.range_end);
            assert!((0..=1024).contains(&(at_most as i64 - page.count)));
        }
    }
}

#[test]
fn a_response_encoded_in_many_buffers_equals_the_message() {
    let mut store = Store::memory();
    for number in 0..700 {
        let value = "v".repeat((number * number) % 3000);
        store.put(&format!("k{number:04}"), &value);
    }
    store.put("k0300", &"large".repeat(100_000));
    for limit in [0, 1, 20, 300, 699] {
        let request = pb::RangeRequest {
            limit,
            ..range_request("k", "l")
        };
        let answered = store.view().range(&request).unwrap();
        let header = pb::RangeResponse {
            header: Some(revision_header(7)),
            ..Default::default()
        };
        let mut wire = EncodedResponse::new(&header);
        store
            .view()
            .encode_range(&request, &mut wire, &mut |_| Growth::Keep)
            .unwrap();
        let bytes = wire.bytes();
        let pieces = wire.into_buffers();
        assert!(limit != 0 || pieces.len() > 3, "{}", pieces.len());
        let all: Vec<u8> = pieces.into_iter().flatten().collect();
        assert_eq!(all.len(), bytes);
        let decoded = pb::RangeResponse::decode(&all[..]).unwrap();
        assert_eq!(
            (decoded.kvs, decoded.more, decoded.count),
            (answered.kvs, answered.more, answered.count)
        );
        assert_eq!(decoded.header, header.header);
    }
}

#[test]
fn a_sorted_range_with_a_small_limit_returns_the_right_keys() {
    let mut store = Store::memory();
    for number in 0..1000 {
        store.put(
            &format!("k{:04}", (number * 617) % 1000),
            &(number % 10).to_string(),
        );
    }
    for (target, order) in [
        (SortTarget::Key, SortOrder::Descend),
        (SortTarget::Create, SortOrder::Ascend),
        (SortTarget::Mod, SortOrder::Descend),
        (SortTarget::Value, SortOrder::Descend),
    ] {
        let mut request = range_request("k", "l");
        request.set_sort_target(target);
        request.set_sort_order(order);
        let all = store.view().range(&request).unwrap();
        for limit in [1, 7, 300, 1000] {
            request.limit = limit;
            let few = store.view().range(&request).unwrap();
            assert_eq!(
                few.kvs,
                all.kvs[..limit as usize],
                "{target:?} {order:?} {limit}"
            );
            assert_eq!((few.more, few.count), (limit < 1000, 1000));
        }
    }
}

#[test]
fn with_a_filter_all_keys_are_sorted_even_without_an_order() {
    let store = store();
    for (min_mod_revision, min_create_revision) in [(1, 0), (0, 1)] {
        let answer = query(&store, |request| {
            request.set_sort_target(SortTarget::Mod);
            request.limit = 1;
            request.min_mod_revision = min_mod_revision;
            request.min_create_revision = min_create_revision;
        });
        assert_eq!(keys(&answer), "b");
    }
}

#[test]
fn a_single_key_is_returned_with_its_large_value() {
    let mut store = Store::memory();
    let value = "v".repeat(2 * LARGE_VALUE_BYTES);
    store.put("k", &value);
    assert_eq!(store.list("k", "", 0), [("k".to_owned(), value)]);
}

/// Answers a request. Also returns statistics on its reads of the column families `cur`, `ver` and
/// `log`, in that order.
fn metered(store: &Store, request: &pb::RangeRequest) -> (pb::RangeResponse, [Reads; 3]) {
    let view = store.view();
    let read = Metered::new(view.snapshot());
    let source = Source {
        read: &read,
        ..view.source()
    };
    let answer = source.range(request).unwrap();
    let families = [Family::Cur, Family::Ver, Family::Log];
    (answer, families.map(|family| read.reads(family)))
}

/// Creates `count` keys, starting at `k0000`, in revision 2.
fn numbered(count: usize) -> Store {
    let mut store = Store::memory();
    let puts = (0..count).map(|number| put_op(&format!("k{number:04}"), ""));
    store.txn(success(puts.collect())).unwrap();
    store
}

fn count_at(revision: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        revision,
        count_only: true,
        ..range_request("k", "l")
    }
}

#[test]
fn a_count_reads_the_history_only_for_a_recent_revision() {
    let mut store = numbered(10);
    for _ in 0..150 {
        store.put("other", "");
    }
    let now = store.put("k-new", "");
    let (recent, [_, ver, log]) = metered(&store, &count_at(now - 5));
    assert_eq!((recent.count, ver.scans, log.rows), (10, 0, 5));
    let (old, [_, ver, log]) = metered(&store, &count_at(now - 100));
    assert_eq!((old.count, ver.scans, log.rows), (10, 1, 0));
}

#[test]
fn a_count_stops_reading_the_history_in_a_revision_with_many_events() {
    let mut store = numbered(10);
    let mut operations: Vec<_> = (0..200)
        .map(|number| put_op(&format!("other{number}"), ""))
        .collect();
    operations.push(delete_op("k0000", ""));
    store.txn(success(operations)).unwrap();
    let (answer, [_, _, log]) = metered(&store, &count_at(2));
    assert_eq!(answer.count, 10);
    assert!(log.rows <= counting::GROWTH_EVENTS_MIN as u64, "{log:?}");
}

#[test]
fn a_page_in_key_order_reads_its_keys_once_and_stops_at_the_limit() {
    // The count table divides these keys into four blocks. The requested page starts in the first
    // block and ends in the second.
    let store = numbered(1024);
    for order in [SortOrder::None, SortOrder::Ascend] {
        let mut request = pb::RangeRequest {
            limit: 200,
            ..range_request("k0100", "\0")
        };
        request.set_sort_order(order);
        let (page, [cur, ..]) = metered(&store, &request);
        assert_eq!((page.kvs.len(), page.count, cur.scans), (200, 924, 1));
        assert!(cur.rows <= 202, "{cur:?}");
    }
}

#[test]
fn an_empty_span_opens_no_scan() {
    let mut store = numbered(3);
    let now = store.put("other", "");
    let view = store.view();
    let read = Metered::new(view.snapshot());
    let source = Source {
        read: &read,
        counts: None,
        ..view.source()
    };
    for revision in [now, now - 1] {
        assert_eq!(source.count(KeySpan::new(b"l", b"k"), revision).unwrap(), 0);
    }
    assert_eq!(Family::ALL.map(|family| read.reads(family).scans), [0; 4]);
}

#[test]
fn a_sorted_range_drops_keys_beyond_the_limit_once_it_has_buffered_many() {
    let mut request = pb::RangeRequest {
        limit: 2,
        ..range_request("k", "l")
    };
    request.set_sort_order(SortOrder::Descend);
    let plan = Plan::of(&request);
    let mut buffered = numbered(200)
        .view()
        .range(&range_request("k", "l"))
        .unwrap();
    let mut few = buffered.kvs[..10].to_vec();
    plan.prune(&mut few, &mut 0);
    assert_eq!(few, buffered.kvs[..10]);
    plan.prune(&mut buffered.kvs, &mut 0);
    assert_eq!(keys(&buffered), "k0199 k0198");
}

#[test]
fn small_rows_are_copied_into_a_few_shared_buffers() {
    let version = Version {
        key: &[1; 30],
        header: Default::default(),
        value: &[2; 70],
    };
    for values in [Values::Load, Values::Skip] {
        let mut copier = Copier::default();
        let kvs: Vec<_> = (0..1000).map(|_| copier.copy(&version, values)).collect();
        // Within a shared buffer, each key directly follows the previous key and its value.
        let gaps = kvs.windows(2).filter(|pair| {
            let end = pair[0].key.as_ptr_range().end.addr() + pair[0].value.len();
            pair[1].key.as_ptr().addr() != end
        });
        assert!(gaps.count() < 10, "{values:?}");
    }
}

#[test]
fn rows_share_a_buffer_after_a_first_row_that_filled_its_own() {
    let version = Version {
        key: b"key",
        header: Default::default(),
        value: &[2; 1000],
    };
    let mut copier = Copier::default();
    let [_, second, third] = [(); 3].map(|()| copier.copy(&version, Values::Load));
    assert_eq!(second.value.as_ptr_range().end, third.key.as_ptr());
}
