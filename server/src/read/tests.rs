//! Tests which reads may begin on an RPC thread.

use super::*;
use sternpost_storage::{
    Entry, LogMark, StateMachine,
    testing::script::{Step, parse},
};

fn view_of(keys: u64) -> Arc<ReadView> {
    let put = |index| match parse(&format!("put k{index} v")).unwrap().remove(0) {
        Step::Apply(mut payloads) => Entry {
            mark: LogMark { term: 1, index },
            payload: payloads.remove(0),
            is_awaited: false,
        },
        other => panic!("{other:?}"),
    };
    let puts: Vec<_> = (1..=keys).map(put).collect();
    StateMachine::in_memory().apply_batch(&puts).unwrap().view
}

fn page(limit: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        limit,
        ..Default::default()
    }
}

fn inline(keys: u64, rows: u64) -> Weight {
    let bytes = INLINE_BYTES_MAX;
    Weight::TryInline(keys, ReadBudget { rows, bytes })
}

#[test]
fn only_a_short_page_in_key_order_makes_a_large_range_light() {
    let view = view_of(2000);
    let descending = pb::RangeRequest {
        sort_order: pb::range_request::SortOrder::Descend.into(),
        ..page(10)
    };
    for (request, expected) in [
        (page(128), inline(128, INLINE_ROWS_MAX + INLINE_COUNT_ROWS)),
        (page(129), Weight::Long(129)),
        (page(0), Weight::Long(2000)),
        (descending, Weight::Long(2000)),
    ] {
        assert_eq!(range_weight(&view, &request), expected, "{request:?}");
    }
}

#[test]
fn a_long_page_that_holds_the_whole_range_is_tried_inline() {
    let weight = range_weight(&view_of(200), &page(200));
    assert_eq!(weight, inline(200, INLINE_ROWS_MAX));
}

#[test]
fn a_transaction_without_ranges_has_the_budget_of_a_short_page() {
    let weight = txn_weight(&view_of(1), &pb::TxnRequest::default());
    assert_eq!(weight, inline(0, INLINE_ROWS_MAX + INLINE_COUNT_ROWS));
}
