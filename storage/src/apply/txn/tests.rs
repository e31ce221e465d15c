//! Tests how much a transaction reads and writes in the engine.

use super::*;
use crate::{
    Entry, StateMachine,
    backend::Instrumented,
    fixture::{Store, delete_op, op, put_op, put_request, range_request, success},
};
use std::sync::{Arc, atomic::Ordering};
use sternpost_proto::internal::command::Verb;

fn counted_store() -> (Store, Arc<Instrumented>) {
    let backend = Arc::new(Instrumented::default());
    let store = Store {
        machine: StateMachine::on(backend.clone()).unwrap(),
        ..Store::memory()
    };
    (store, backend)
}

/// Applies a transaction to an empty store. Returns the number of keys that it looked up.
fn lookups(operations: Vec<pb::RequestOp>) -> u64 {
    let (mut store, backend) = counted_store();
    store.txn(success(operations)).unwrap();
    backend.lookups.load(Ordering::Relaxed)
}

/// Returns puts and deletes of `count` different keys.
fn single_key_writes(count: u64) -> Vec<pb::RequestOp> {
    let write = |number: u64| match number % 2 {
        0 => put_op(&format!("key-{number}"), ""),
        _ => delete_op(&format!("key-{number}"), ""),
    };
    (0..count).map(write).collect()
}

#[test]
fn a_large_txn_does_not_look_up_missing_keys() {
    assert_eq!(lookups(single_key_writes(PREFETCH_KEYS_MIN)), 0);
}

/// The prefetched list lacks keys that earlier entries of the batch have created.
#[test]
fn a_large_txn_deletes_a_key_of_the_same_batch() {
    let (mut store, _) = counted_store();
    let put = Verb::Put(put_request("key-1", "1", 0));
    let txn = Verb::Txn(success(single_key_writes(2 * PREFETCH_KEYS_MIN)));
    let entries = [put, txn].map(|verb| store.command(verb));
    let batch = store.machine.apply_batch(&entries).unwrap();
    let events = batch.outcomes[1].events.as_ref().unwrap();
    assert_eq!(events.events.len() as u64, PREFETCH_KEYS_MIN + 1);
}

/// A range delete scans its range, so it doesn't count towards the threshold for prefetching.
#[test]
fn a_txn_with_fewer_keys_looks_up_each_key() {
    let keys = PREFETCH_KEYS_MIN - 1;
    let mut operations = single_key_writes(keys);
    operations.push(delete_op("x", "z"));
    assert_eq!(lookups(operations), keys);
}

#[test]
fn a_batch_is_split_only_if_an_old_revision_is_read_after_a_change() {
    let put = || Verb::Put(put_request("a", "1", 0));
    let read = |revision| {
        Verb::Txn(success(vec![op(Request::RequestRange(pb::RangeRequest {
            revision,
            ..range_request("a", "")
        }))]))
    };
    for (verbs, writes) in [
        ([put(), read(0)], 1),
        ([read(1), put()], 1),
        ([put(), read(1)], 2),
    ] {
        let (mut store, backend) = counted_store();
        let entries = verbs.map(|verb| store.command(verb));
        backend.writes.store(0, Ordering::Relaxed);
        store.machine.apply_batch(&entries).unwrap();
        let found = backend.writes.load(Ordering::Relaxed);
        assert_eq!(found, writes, "{entries:?}");
    }
}

#[test]
fn a_write_that_no_client_awaits_has_the_same_effect_but_returns_no_values() {
    let apply = |is_awaited| {
        let mut store = Store::memory();
        store.put("a", "old value");
        store.put("b", "old value");
        let put = pb::PutRequest {
            prev_kv: true,
            ignore_value: true,
            ..put_request("a", "", 0)
        };
        let delete = pb::DeleteRangeRequest {
            key: "b".into(),
            prev_kv: true,
            ..Default::default()
        };
        let requests = [
            Request::RequestRange(range_request("a", "z")),
            Request::RequestPut(put),
            Request::RequestDeleteRange(delete),
        ];
        let txn = success(requests.map(op).into());
        let entry = Entry {
            is_awaited,
            ..store.command(Verb::Txn(txn))
        };
        let response = format!("{:?}", store.apply(entry).response.unwrap());
        (response.matches("KeyValue").count(), store.view().point())
    };
    let (returned, state) = apply(true);
    assert_eq!((returned, apply(false)), (4, (0, state)));
}

#[test]
fn responses_share_a_large_value_within_and_between_batches() {
    let mut store = Store::memory();
    store.put("a", &"v".repeat(20_000));
    let txn = success(vec![op(Request::RequestRange(range_request("a", "")))]);
    let entries = [(); 3].map(|()| store.command(Verb::Txn(txn.clone())));
    let mut outcomes = store.machine.apply_batch(&entries[..2]).unwrap().outcomes;
    outcomes.extend(store.machine.apply_batch(&entries[2..]).unwrap().outcomes);
    let address = |nth: usize| match &outcomes[nth].response {
        Ok(Response::Txn(txn)) => match &txn.responses[0].response {
            Some(pb::response_op::Response::ResponseRange(range)) => {
                assert!(
                    range.kvs[0].key.is_unique(),
                    "the key keeps a value's buffer"
                );
                range.kvs[0].value.as_ptr()
            }
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    };
    assert_eq!([address(1), address(2)], [address(0); 2]);
}
