//! Tests how much memory the queues hold, and that clients get their events when it runs short.

use super::*;
use crate::watch::registry::{Form, Selector};
use prost::Message as _;

const BUDGET_BYTES: u64 = 800_000;
const VALUE_BYTES: usize = 10_000;

const LIMITS: Limits = Limits {
    queue_bytes: 2 * VALUE_BYTES,
    long_queue_bytes: 5 * VALUE_BYTES,
    long_queue_revisions: 20,
    merged_bytes: 3 * VALUE_BYTES,
    fragment_bytes: 1 << 20,
};

fn world() -> World {
    World::with_budget(LIMITS, BUDGET_BYTES)
}

/// Opens a stream with one watch.
fn watch(world: &mut World, key: &str, start_revision: i64) -> SessionKey {
    let stream = world.delivery.open(false, Default::default());
    let request = CreateRequest {
        selector: Selector::parse(key.as_bytes(), b""),
        start_revision,
        watch_id: 0,
        form: Form::default(),
        progress_notify: false,
        lost_until: None,
    };
    assert!(world.create(stream, request));
    assert!(world.receive(stream).unwrap().unwrap().created);
    stream
}

fn put(world: &mut World, key: &str, count: usize) {
    for _ in 0..count {
        world.write(&format!("put {key} {}", "v".repeat(VALUE_BYTES)));
        run_hub(world);
    }
}

/// Does everything that the hub can do without its clients, and checks the memory.
fn run_hub(world: &mut World) {
    while world.publish() {}
    while let Some(turn) = world.read_history(5) {
        world.serve(&turn);
    }
    let bytes = world.memory.bytes();
    assert!(bytes < BUDGET_BYTES, "{bytes}");
    world.delivery.evict();
    world.delivery.unblock();
}

/// Reads until `wanted` events have arrived, or the watch has ended. Returns the number of events.
fn read(world: &mut World, stream: SessionKey, wanted: usize) -> usize {
    let (mut events, mut last) = (0, 0);
    for _ in 0..1000 {
        while let Some(response) = world.receive(stream).map(Result::unwrap) {
            assert!(response.encoded_len() < LIMITS.merged_bytes);
            for kv in response.events.into_iter().filter_map(|event| event.kv) {
                assert!(kv.mod_revision > last);
                events += 1;
            }
            last = response.header.unwrap().revision;
            if response.canceled || events == wanted {
                return events;
            }
        }
        run_hub(world);
    }
    panic!("stuck after {events} events");
}

fn compact(world: &mut World) {
    world.write(&format!("compact {}", world.revision()));
}

#[test]
fn a_paused_watch_survives_a_compaction_up_to_the_limit_of_its_queue() {
    for puts in [20, 25] {
        let mut world = world();
        let stream = watch(&mut world, "k", 0);
        put(&mut world, "k", puts);
        compact(&mut world);
        assert_eq!(read(&mut world, stream, puts), 20);
    }
}

#[test]
fn a_paused_watch_of_the_history_survives_a_compaction() {
    let mut world = world();
    put(&mut world, "k", 20);
    let stream = watch(&mut world, "k", 1);
    run_hub(&mut world);
    compact(&mut world);
    assert_eq!(read(&mut world, stream, 20), 20);
}

#[test]
fn shared_events_are_charged_once_and_their_items_for_each_stream() {
    let mut world = world();
    let streams: Vec<_> = (0..100).map(|_| watch(&mut world, "k", 0)).collect();
    put(&mut world, "k", 10);
    let bytes = world.memory.bytes();
    assert!((180_000..220_000).contains(&bytes), "{bytes}");
    streams.into_iter().for_each(|stream| world.close(stream));
    assert_eq!(world.memory.bytes(), 0);
}

#[test]
fn many_paused_streams_block_no_other_stream_and_lose_no_event() {
    let mut world = world();
    let keys: Vec<_> = (0..100).map(|number| format!("k{number}")).collect();
    let streams: Vec<_> = keys.iter().map(|key| watch(&mut world, key, 0)).collect();
    keys.iter().for_each(|key| put(&mut world, key, 2));
    for stream in streams.into_iter().rev() {
        assert_eq!(read(&mut world, stream, 2), 2);
    }
}

#[test]
fn an_exceeded_budget_empties_the_queues_without_stopping_streams() {
    let mut world = world();
    let stream = watch(&mut world, "k", 0);
    put(&mut world, "k", 20);
    world.other_requests.set(1 << 30);
    run_hub(&mut world);
    assert!(world.memory.bytes() < BUDGET_BYTES / 8);
    assert_eq!(read(&mut world, stream, 20), 20);
}

#[test]
fn a_revision_that_is_larger_than_the_budget_is_delivered() {
    let mut world = World::with_budget(LIMITS, 1000);
    let stream = watch(&mut world, "k", 0);
    put(&mut world, "k", 3);
    assert_eq!(read(&mut world, stream, 3), 3);
}

#[test]
fn a_large_response_waits_until_another_one_has_been_sent() {
    let mut world = world();
    let [slow, other, small] = ["a", "b", "c"].map(|key| watch(&mut world, key, 0));
    world.write(&format!("put a {}", "v".repeat(3 << 20)));
    assert!(world.publish());
    let unsent = world.delivery.poll(slow, std::task::Waker::noop());
    assert!(unsent.is_some());
    world.write(&format!("put b {}", "v".repeat(40_000)));
    world.write("put c v");
    assert_eq!(read(&mut world, small, 1), 1);
    assert!(world.receive(other).is_none() && world.delivery.has_blocked());
    world.delivery.unblock();
    assert!(world.delivery.has_blocked());
    drop(unsent);
    world.delivery.unblock();
    assert!(!world.delivery.has_blocked());
    assert_eq!(world.receive(other).unwrap().unwrap().events.len(), 1);
}

#[test]
fn the_key_of_a_watch_is_charged_until_it_is_canceled() {
    let mut world = world();
    let stream = watch(&mut world, &"k".repeat(50_000), 0);
    assert!(world.delivery.request_bytes(stream) > 50_000);
    world.delivery.cancel(stream, 0, 1);
    assert!(world.receive(stream).unwrap().unwrap().canceled);
    assert_eq!(world.delivery.request_bytes(stream), 0);
}

#[test]
fn the_fragments_of_a_response_do_not_wait_for_each_other() {
    let mut world = world();
    let stream = world.delivery.open(false, Default::default());
    let request = CreateRequest {
        selector: Selector::parse(b"a", b"z"),
        start_revision: 0,
        watch_id: 0,
        form: Form {
            fragment: true,
            ..Form::default()
        },
        progress_notify: false,
        lost_until: None,
    };
    assert!(world.create(stream, request));
    assert!(world.receive(stream).unwrap().unwrap().created);
    let value = "v".repeat(LIMITS.fragment_bytes);
    world.write(&format!("txn {{ put a {value}; put b {value} }}"));
    assert!(world.publish());
    let _unsent = world.delivery.poll(stream, Waker::noop()).unwrap();
    assert!(world.delivery.is_between_fragments(stream));
    assert_eq!(world.receive(stream).unwrap().unwrap().events.len(), 1);
    assert!(!world.delivery.has_blocked());
}
