//! Tests how much work it takes to catch up. If watchers catch up more slowly than new events
//! arrive, one short delay makes them fall behind for good.

use super::*;
use crate::watch::registry::{Form, Selector};

const KEYS: usize = 100;
const VALUE_BYTES: usize = 1000;
const TURN_REVISIONS: usize = 10;

/// As in production, the values of a turn are as large as a full queue.
const LIMITS: Limits = Limits {
    queue_bytes: TURN_REVISIONS * VALUE_BYTES,
    long_queue_bytes: 0,
    long_queue_revisions: 0,
    ..Limits::new(1 << 20)
};

/// One stream that has a watch with `prev_kv` for each key, and one for all keys.
struct Stream {
    world: World,
    key: SessionKey,
}

impl Stream {
    /// The watchers are synced, and each key has a value.
    fn new() -> Self {
        Self::with(LIMITS)
    }

    fn with(limits: Limits) -> Self {
        let mut world = World::new(limits);
        let key = world.delivery.open(false, Default::default());
        let mut stream = Self { world, key };
        stream.put_all(1);
        stream.world.lag();
        for number in 0..KEYS {
            stream.watch(&format!("k{number}"), "");
        }
        stream.watch("k", "l");
        stream
    }

    fn watch(&mut self, key: &str, range_end: &str) {
        let request = CreateRequest {
            selector: Selector::parse(key.as_bytes(), range_end.as_bytes()),
            start_revision: 0,
            watch_id: 0,
            form: Form {
                prev_kv: true,
                ..Form::default()
            },
            progress_notify: false,
            lost_until: None,
        };
        assert!(self.world.create(self.key, request));
        assert_eq!(self.read(), 0);
    }

    fn put(&mut self, key: &str) {
        self.world
            .write(&format!("put {key} {}", "v".repeat(VALUE_BYTES)));
    }

    fn put_all(&mut self, rounds: usize) {
        for number in 0..rounds * KEYS {
            self.put(&format!("k{}", number % KEYS));
        }
    }

    /// Takes turns until the hub has to wait for the client. Returns how many revisions were read.
    fn take_turns(&mut self) -> usize {
        let mut revisions = 0;
        while let Some(turn) = self.world.read_history(TURN_REVISIONS) {
            self.world.serve(&turn);
            revisions += usize::try_from(turn.to + 1 - turn.from).expect("a count");
        }
        revisions
    }

    /// Empties the queue. Returns the number of events.
    fn read(&mut self) -> usize {
        std::iter::from_fn(|| self.world.receive(self.key))
            .map(|response| response.expect("the stream stays open").events.len())
            .sum()
    }

    /// Catches up. Returns how many revisions the hub has read and how many events it has sent.
    fn catch_up(&mut self) -> (usize, usize) {
        let (mut revisions, mut events) = (0, 0);
        while self.slow_watchers() > 0 {
            revisions += self.take_turns();
            events += self.read();
        }
        (revisions, events)
    }

    fn slow_watchers(&self) -> usize {
        self.world.delivery.counts().slow_watchers
    }
}

#[test]
fn watchers_that_fell_behind_together_read_the_history_once() {
    let mut stream = Stream::new();
    stream.put_all(5);
    stream.world.lag();
    assert_eq!(stream.catch_up(), (5 * KEYS, 10 * KEYS));
}

#[test]
fn watchers_that_stalled_one_by_one_read_the_history_at_most_twice() {
    let mut stream = Stream::new();
    stream.put_all(5);
    while stream.world.publish() {}
    assert_eq!(stream.slow_watchers(), KEYS + 1);
    let (revisions, events) = stream.catch_up();
    assert_eq!(events, 10 * KEYS);
    assert!(revisions <= 2 * 5 * KEYS, "{revisions}");
}

#[test]
fn a_burst_stalls_no_watcher_while_it_fits_into_a_long_queue() {
    for (factor, stalls) in [(8, false), (2, true)] {
        let mut stream = Stream::with(Limits {
            long_queue_bytes: factor * LIMITS.queue_bytes,
            ..LIMITS
        });
        for number in 0..2 * TURN_REVISIONS {
            stream.put(&format!("k{number}"));
        }
        while stream.world.publish() {}
        assert_eq!(stream.slow_watchers() > 0, stalls);
        // A client that stops reading is still limited.
        stream.put_all(1);
        while stream.world.publish() {}
        assert!(stream.slow_watchers() > 0);
    }
}

#[test]
fn events_from_the_history_do_not_stall_synced_watchers() {
    let mut stream = Stream::new();
    stream.put_all(1);
    stream.world.lag();
    stream.watch("new", "");
    stream.take_turns();
    let slow_watchers = stream.slow_watchers();
    stream.put("new");
    assert!(stream.world.publish());
    assert_eq!(stream.slow_watchers(), slow_watchers);
}

#[test]
fn large_previous_values_shorten_a_turn() {
    let mut stream = Stream::new();
    stream.world.previous_limits.bytes = 3 * VALUE_BYTES;
    for number in 0..KEYS {
        stream.world.write(&format!("delete k{number}"));
    }
    stream.world.lag();
    let turn = stream
        .world
        .read_history(KEYS)
        .expect("watchers are behind");
    assert_eq!(turn.to + 1 - turn.from, 3);
    assert_eq!(stream.catch_up(), (KEYS, 2 * KEYS));
}

#[test]
fn threads_that_share_a_turn_keep_its_limit_and_each_previous_value() {
    let mut stream = Stream::with(Limits::new(1 << 20));
    stream.world.previous_limits = PreviousLimits {
        bytes: 40 * VALUE_BYTES,
        threads: 3,
    };
    for number in 0..KEYS {
        stream.world.write(&format!("delete k{number}"));
    }
    stream.world.lag();
    let turn = stream.world.read_history(KEYS).expect("a turn");
    let revisions = usize::try_from(turn.to + 1 - turn.from).expect("a count");
    assert!((38..=42).contains(&revisions), "{revisions}");
    stream.world.serve(&turn);
    let events: Vec<_> = std::iter::from_fn(|| stream.world.receive(stream.key))
        .flat_map(|response| response.expect("the stream stays open").events)
        .collect();
    assert_eq!(events.len(), 2 * revisions);
    for event in events {
        assert_eq!(event.prev_kv.map(|kv| kv.key), event.kv.map(|kv| kv.key));
    }
}

#[test]
fn many_overlapping_watches_do_not_fill_a_queue_without_limit() {
    let mut stream = Stream::new();
    for number in 0..KEYS {
        stream.watch(&format!("k{number}"), "l");
    }
    stream.put_all(1);
    stream.world.lag();
    stream.take_turns();
    // The first turn has more than 500 events for these watchers.
    let events = stream.read();
    assert!((1..100).contains(&events), "{events}");
}

#[test]
fn a_range_without_an_end_gets_its_events_from_the_history() {
    let mut stream = Stream::new();
    stream.watch("x", "\0");
    for key in ["z", "w", "x"] {
        stream.put(key);
    }
    stream.world.lag();
    assert_eq!(stream.catch_up(), (3, 2));
}

/// A stream with one watch for each of this many keys. All need the revisions from 2 on.
fn behind(watchers: usize) -> Stream {
    let mut world = World::new(LIMITS);
    let key = world.delivery.open(false, Default::default());
    let mut stream = Stream { world, key };
    (0..watchers).for_each(|number| stream.watch(&format!("k{number}"), ""));
    (0..10).for_each(|_| stream.put("other"));
    stream.world.lag();
    stream
}

#[test]
fn many_watchers_share_their_turns_instead_of_skipping() {
    let may_skip = |watchers| behind(watchers).world.delivery.may_skip(2).is_some();
    assert_eq!([1, 16, 17].map(may_skip), [true, true, false]);
}

#[test]
fn a_skip_moves_only_the_watchers_of_its_keys_within_its_stretch() {
    let delivery = &mut behind(1).world.delivery;
    for (key, quiet, expected) in [
        ("k1", 2..6, 2),
        ("k0", 3..6, 2),
        ("k0", 2..6, 6),
        ("k0", 2..5, 6),
    ] {
        let selector = Selector::parse(key.as_bytes(), b"").expect("a valid key");
        delivery.skip(&selector, quiet.clone());
        assert_eq!(delivery.next_turn(), Some(expected), "{key}, {quiet:?}");
    }
}
