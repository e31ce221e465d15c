//! A store that spills its changes after a few keys, against one that never does.

use crate::{
    Applied, Fault, StateMachine,
    backend::Rocks,
    fixture::{
        Store, crash_image, delete_op, delete_request, op, options, put_op, put_request, range_op,
        success,
    },
    mvcc::{write_txn::WriteTxn, writer::Writer},
    testing::audit::audit,
};
use proptest::prelude::*;
use std::{path::Path, sync::Arc};
use sternpost_proto::{
    etcdserverpb::{self as pb, request_op::Request},
    internal::{LeaseGrant, LeaseRevoke, command::Verb},
};

/// The memory for the deletion of a short key.
const KEY_BYTES: usize = 340;

fn key(number: u32) -> String {
    format!("k{number:04}")
}

fn put(number: u32, value_bytes: usize, lease: i64) -> pb::RequestOp {
    let request = put_request(&key(number), &"v".repeat(value_bytes), lease);
    op(Request::RequestPut(request))
}

fn copy(number: u32, lease: i64) -> pb::RequestOp {
    op(Request::RequestPut(pb::PutRequest {
        ignore_value: true,
        ..put_request(&key(number), "", lease)
    }))
}

fn grant(id: i64) -> Verb {
    Verb::LeaseGrant(LeaseGrant { id, ttl_secs: 60 })
}

fn revoke(id: i64) -> Verb {
    Verb::LeaseRevoke(LeaseRevoke {
        id,
        ..Default::default()
    })
}

fn txn(operations: impl IntoIterator<Item = pb::RequestOp>) -> Verb {
    Verb::Txn(success(operations.into_iter().collect()))
}

fn apply(store: &mut Store, verbs: &[Verb]) -> Vec<Applied> {
    let entries = Vec::from_iter(verbs.iter().map(|verb| store.command(verb.clone())));
    store.machine.apply_batch(&entries).unwrap().outcomes
}

/// Everything that clients and other members can see of a store.
fn state(store: &Store) -> impl PartialEq + std::fmt::Debug + use<> {
    let view = store.view();
    audit(&view);
    let history = view.history(1, usize::MAX, usize::MAX).unwrap();
    let (keys, leases) = (store.list("\0", "\0", 0), view.leases().unwrap());
    (view.point(), view.keys_total(), keys, leases, history)
}

/// Applies the batches to both stores. Returns the spilling one, and how many entries it has spilled.
fn compare(spilled_keys: usize, batches: &[Vec<Verb>]) -> (Store, usize) {
    let ([mut plain, mut spilling], mut spilled) = (Store::both(), 0);
    spilling.machine.spill_at(spilled_keys * KEY_BYTES);
    for verbs in batches {
        let expected = apply(&mut plain, verbs);
        for (found, expected) in apply(&mut spilling, verbs).iter().zip(&expected) {
            let result = |it: &Applied| format!("{:?}", (&it.response, &it.changes, it.revision));
            assert_eq!(result(found), result(expected));
            assert_eq!(found.event_count(), expected.event_count());
            match found.omitted_events {
                0 => assert_eq!(found.events, expected.events),
                _ => assert_eq!(found.events, None),
            }
            spilled += usize::from(found.omitted_events > 0);
        }
        assert_eq!(state(&spilling), state(&plain));
    }
    (spilling, spilled)
}

fn operation() -> impl Strategy<Value = pb::RequestOp> {
    let (number, span) = (|| 0..40u32, || (0..40u32, 1..30u32));
    prop_oneof![
        3 => (number(), any::<bool>(), 0..3i64)
            .prop_map(|(number, is_large, lease)| put(number, 600 * usize::from(is_large), lease)),
        1 => number().prop_map(|number| delete_op(&key(number), "")),
        3 => (span(), any::<bool>()).prop_map(|((from, count), prev_kv)| {
            let request = delete_request(&key(from), &key(from + count));
            op(Request::RequestDeleteRange(pb::DeleteRangeRequest { prev_kv, ..request }))
        }),
        2 => span().prop_map(|(from, count)| range_op(&key(from), &key(from + count))),
    ]
}

fn verb() -> impl Strategy<Value = Verb> {
    prop_oneof![
        4 => prop::collection::vec(operation(), 1..10).prop_map(txn),
        2 => (1..3i64).prop_map(|lease| txn((0..40).map(|it| put(it, 1, lease * i64::from(it % 2))))),
        2 => (prop::collection::vec(0..40u32, 1..10), operation()).prop_map(|(numbers, last)| {
            txn(numbers.into_iter().map(|it| copy(it, 0)).chain([last, range_op("k", "l")]))
        }),
        1 => (1..3i64).prop_map(grant),
        1 => (1..3i64).prop_map(revoke),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sternpost_size::size(24, 1000)))]

    #[test]
    fn spilling_changes_no_result(
        spilled_keys in 1..12usize,
        batches in prop::collection::vec(prop::collection::vec(verb(), 1..4), 1..5),
    ) {
        let first = vec![grant(1), grant(2), txn((0..40).map(|it| put(it, 150 * it as usize, i64::from(it % 3))))];
        compare(spilled_keys, &[vec![first], batches].concat());
    }
}

#[test]
fn a_spilled_entry_survives_a_crash_together_with_all_earlier_ones() {
    let fill = vec![grant(1), txn((0..40).map(|it| put(it, 1, 0)))];
    let delete = vec![txn([delete_op(&key(5), &key(30))])];
    let (store, spilled) = compare(4, &[fill, delete]);
    assert_eq!(spilled, 1);
    let before = state(&store);
    assert_eq!(state(&store.crash()), before);
}

#[test]
fn a_crash_between_two_parts_leaves_no_trace_of_the_entry() {
    let (store, _) = compare(4, &[vec![txn((0..40).map(|it| put(it, 1, 0)))]]);
    store.machine.flusher().flush().unwrap();
    let before = state(&store);
    let directory = store.crash().directory.unwrap();
    let staged = |path: &Path| {
        let files = std::fs::read_dir(path).unwrap().flatten();
        files
            .filter(|it| it.path().extension() == Some("staged".as_ref()))
            .count()
    };

    let rocks = Rocks::open(&options(directory.path())).unwrap();
    let mut writer = Writer::open(Arc::new(rocks)).unwrap();
    writer.spill_bytes = 4 * KEY_BYTES;
    let values = crate::mvcc::visit::Values::Skip;
    let deleted: Result<_, Fault> =
        WriteTxn::begin(&mut writer).delete_range(&"k".into(), b"l", values, |_, _| {});
    assert_eq!(deleted.unwrap(), 40);
    writer.backend.flush().unwrap();
    let image = crash_image(directory.path());
    assert_eq!(staged(image.path()), 3);

    let mut reopened = Store::memory();
    reopened.machine = StateMachine::open(&options(image.path())).unwrap();
    assert_eq!((state(&reopened), staged(image.path())), (before, 0));
}

/// The puts overfill a count block, and the revocation leaves it overfull.
#[test]
fn a_revocation_is_spilled_after_puts_of_the_same_batch() {
    let puts = (0..1500).map(|it| put(it, 1, i64::from(it % 10 == 0)));
    let (_, spilled) = compare(50, &[vec![grant(1), txn(puts), revoke(1)]]);
    assert_eq!(spilled, 1);
}

/// With so many puts, the transaction first lists which of their keys exist.
#[test]
fn a_transaction_reads_its_own_puts_after_a_spill() {
    let fill = txn((0..20).map(|it| put_op(&format!("a{it}"), "")));
    let last = [delete_op("a", "b"), range_op(&key(7), ""), put(8, 2, 0)];
    let large = txn((0..1500).map(|it| put(it, 600, 0)).chain(last));
    let (_, spilled) = compare(4, &[vec![fill], vec![large]]);
    assert_eq!(spilled, 1);
}

/// The originals are in the engine, in an earlier entry of the batch, and in the same entry.
#[test]
fn a_transaction_reads_its_copied_values_after_a_spill() {
    let fill = |from| txn((from..from + 10).map(|it| put(it, 600 + it as usize, 0)));
    let copies = (0..20).chain(0..20).map(|it| copy(it, 1));
    let large = txn(copies.chain([range_op("k", "l")]));
    let (_, spilled) = compare(4, &[vec![grant(1), fill(0)], vec![fill(10), large]]);
    assert_eq!(spilled, 1);
}

#[test]
fn a_batch_omits_the_events_that_exceed_its_memory() {
    let mut store = Store::memory();
    apply(&mut store, &[txn([put(0, 1 << 20, 0)])]);
    let outcomes = apply(&mut store, &vec![txn([copy(0, 0)]); 20]);
    let omitted = outcomes
        .iter()
        .map(|it| (it.events.is_none(), it.omitted_events));
    let expected = [vec![(false, 0); 16], vec![(true, 1); 4]].concat();
    assert_eq!(Vec::from_iter(omitted), expected);
}
