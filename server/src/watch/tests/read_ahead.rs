//! Tests which previous values of new events are read ahead. `interleavings` tests that watchers
//! get the right ones.

use super::*;
use crate::watch::registry::{Form, Selector};

/// A store with the keys `a` to `d`, and a stream without watches.
fn world() -> (World, SessionKey) {
    let mut world = World::new(Limits::new(1 << 20));
    world.write("txn { put a 0; put b 0; put c 0; put d 0 } { }");
    world.lag();
    let stream = world.delivery.open(false, Default::default());
    (world, stream)
}

fn request(watch_id: i64, (key, range_end): (&str, &str), prev_kv: bool) -> CreateRequest {
    CreateRequest {
        selector: Selector::parse(key.as_bytes(), range_end.as_bytes()),
        start_revision: 0,
        watch_id,
        form: Form {
            prev_kv,
            ..Form::default()
        },
        progress_notify: false,
        lost_until: None,
    }
}

/// Puts each key and delivers the events. Returns the keys whose previous values were read ahead.
fn read_ahead_for<'a>(world: &mut World, keys: &[&'a str]) -> Vec<&'a str> {
    let first = world.revision() + 1;
    for key in keys {
        world.write(&format!("put {key} 1"));
    }
    world.read_ahead();
    let revisions = world.backlog.read_ahead.keys();
    let read = revisions.map(|it| keys[usize::try_from(it.main - first).expect("a new revision")]);
    let read = read.collect();
    keys.iter().for_each(|_| assert!(world.publish()));
    assert!(
        world.backlog.read_ahead.is_empty(),
        "delivery uses them all"
    );
    read
}

#[test]
fn only_values_that_a_watcher_needs_are_read_ahead() {
    let (mut world, stream) = world();
    assert!(world.create(stream, request(1, ("a", ""), true)));
    assert!(world.create(stream, request(2, ("a", ""), false)));
    assert!(world.create(stream, request(3, ("b", ""), false)));
    assert!(world.create(stream, request(4, ("c", "d"), true)));
    let keys = ["a", "b", "c", "c-new", "d"];
    assert_eq!(read_ahead_for(&mut world, &keys), ["a", "c"]);
    world.delivery.cancel(stream, 1, world.revision());
    assert_eq!(read_ahead_for(&mut world, &keys), ["c", "c-new"]);
}

#[test]
fn reading_ahead_is_limited_in_bytes_and_in_events() {
    let (mut world, stream) = world();
    assert!(world.create(stream, request(1, ("a", "z"), true)));
    world.previous_limits.bytes = 1;
    assert_eq!(read_ahead_for(&mut world, &["a", "b", "c"]), ["a"]);
    for _ in 0..300 {
        world.write("put a 1");
    }
    world.read_ahead();
    assert_eq!(world.backlog.events().count(), 256);
}

#[test]
fn delivery_waits_for_values_beyond_the_limit() {
    let (mut world, stream) = world();
    assert!(world.create(stream, request(1, ("a", "z"), true)));
    world
        .receive(stream)
        .expect("the watch is created")
        .unwrap();
    world.previous_limits.bytes = 1;
    let puts = ["a", "b", "c"].map(|key| parse(&format!("put {key} 1")).unwrap());
    let payloads = puts.into_iter().flatten().flat_map(|step| match step {
        Step::Apply(payloads) => payloads,
        other => panic!("{other:?}"),
    });
    world.apply(payloads.collect());
    for key in ["a", "b", "c"] {
        world.read_ahead();
        assert_eq!(world.try_publish(), key == "c");
        let events = world.receive(stream).expect("an event").unwrap().events;
        assert_eq!(events[0].prev_kv.as_ref().unwrap().key, key);
        assert!(events.len() == 1 && world.receive(stream).is_none());
    }
}

#[test]
fn a_watcher_that_arrives_during_a_turn_gets_previous_values_in_its_own_turn() {
    let (mut world, stream) = world();
    world.write("put a 1");
    world.lag();
    let start_revision = world.revision();
    let from_history = |watch_id, prev_kv| CreateRequest {
        start_revision,
        ..request(watch_id, ("a", ""), prev_kv)
    };
    assert!(world.create(stream, from_history(1, false)));
    let mut turn = world.read_history(10);
    assert!(world.create(stream, from_history(2, true)));
    for expected in [(1, false), (2, true)] {
        world.serve(&turn.expect("a watcher is behind"));
        let responses = std::iter::from_fn(|| world.receive(stream)).map(Result::unwrap);
        let served: Vec<_> = responses
            .filter_map(|it| Some((it.watch_id, it.events.first()?.prev_kv.is_some())))
            .collect();
        assert_eq!(served, [expected]);
        turn = world.read_history(10);
    }
}

#[test]
fn a_backlog_is_limited_in_bytes() {
    let (mut world, _) = world();
    for _ in 0..6 {
        world.write(&format!("put a {}", "v".repeat(512 << 10)));
    }
    world.read_ahead();
    assert_eq!(world.backlog.events().count(), 4);
}
