//! Tests that a revision which is too large for a turn arrives as any other, or ends its watch.

use super::*;
use crate::{
    error::ApiError,
    watch::{
        large::{LargeResponses, LargeRevision, Outcome},
        read_thread::ReadThread,
        registry::{Form, Selector},
    },
};
use sternpost_proto::internal::{Command, command::Verb};

const FRAGMENT_BYTES: usize = 1 << 20;

/// A store with these keys from `k00000` on, and a stream.
fn world(pool_bytes: u64, keys: usize, value_bytes: usize) -> (World, SessionKey) {
    let mut world = World::with_budget(Limits::new(FRAGMENT_BYTES), pool_bytes);
    world.previous_limits.bytes = 1 << 20;
    let put = |number| {
        let verb = Some(Verb::Put(pb::PutRequest {
            key: format!("k{number:05}").into(),
            value: vec![b'v'; value_bytes].into(),
            ..Default::default()
        }));
        EntryPayload::Command(Arc::new(Command { verb, header: None }))
    };
    world.apply((0..keys).map(put).collect());
    world.lag();
    let stream = world.delivery.open(false, Default::default());
    (world, stream)
}

fn watch(world: &mut World, stream: SessionKey, (key, end): (&str, &str), form: Form) {
    let request = CreateRequest {
        selector: Selector::parse(key.as_bytes(), end.as_bytes()),
        start_revision: 0,
        watch_id: 0,
        form,
        progress_notify: false,
        lost_until: None,
    };
    assert!(world.create(stream, request));
    assert!(world.receive(stream).unwrap().unwrap().created);
}

fn delete_all(world: &mut World) {
    let verb = Some(Verb::DeleteRange(pb::DeleteRangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        prev_kv: false,
    }));
    let command = Command { verb, header: None };
    world.apply(vec![EntryPayload::Command(Arc::new(command))]);
}

fn turn_limits(world: &World) -> TurnLimits {
    TurnLimits {
        revisions: 10,
        bytes: 1 << 20,
        previous: world.previous_limits,
    }
}

fn large(world: &World, revision: i64) -> LargeRevision {
    LargeRevision {
        view: world.reads.view(),
        revision,
        previous: world.previous_limits,
    }
}

/// Takes the next turn, which must be too large.
fn locate(world: &mut World) {
    let from = world.delivery.next_turn().unwrap();
    let mut turn = HistoryTurn::read(world.reads.view(), from, turn_limits(world)).unwrap();
    turn.read_previous(&world.delivery.previous_wanted(&turn));
    assert!(turn.is_too_large);
    let selectors = world.delivery.unlocated(from);
    let locations = large(world, from).locate(selectors).unwrap();
    world.delivery.locate(from, &locations);
}

/// Serves the located watchers. Returns the number of parts and of large responses.
async fn serve_located(world: &mut World) -> (usize, usize) {
    let responses = LargeResponses::new(world.memory.clone(), FRAGMENT_BYTES);
    let (mut reader, mut parts, mut built) = (ReadThread::default(), 0, 0);
    while let Some(share) = world.delivery.next_share() {
        let mut turn =
            HistoryTurn::read_part(world.reads.view(), &share, turn_limits(world)).unwrap();
        turn.read_previous(&world.delivery.previous_wanted(&turn));
        world.serve(&turn);
        parts += 1;
        if !turn.covers(&share) {
            let large = large(world, share.revision);
            let outcome = responses.get(&mut reader, &large, &share).await.unwrap();
            world.delivery.catch_up_large(&share, &outcome);
            built += 1;
        }
    }
    (parts, built)
}

async fn serve(world: &mut World) -> (usize, usize) {
    locate(world);
    assert!(!world.delivery.wants_history());
    serve_located(world).await
}

/// A stream with a watch for every `step`th key, after the deletion of all keys.
fn deleted_with_watches(keys: usize, value_bytes: usize, step: usize) -> (World, SessionKey) {
    let (mut world, stream) = world(1 << 30, keys, value_bytes);
    let form = Form {
        prev_kv: value_bytes > 0,
        ..Form::default()
    };
    for number in (0..keys).step_by(step) {
        watch(&mut world, stream, (&format!("k{number:05}"), ""), form);
    }
    delete_all(&mut world);
    world.lag();
    (world, stream)
}

fn received(world: &mut World, stream: SessionKey) -> Vec<pb::WatchResponse> {
    std::iter::from_fn(|| world.receive(stream).map(Result::unwrap)).collect()
}

#[tokio::test]
async fn each_watcher_gets_its_part_of_very_many_events() {
    let (mut world, stream) = world(1 << 30, 30_000, 0);
    let no_deletes = Form {
        skip_deletes: true,
        ..Form::default()
    };
    for span in [("k", "l"), ("k1", "k2"), ("k29999", ""), ("other", "")] {
        watch(&mut world, stream, span, Form::default());
    }
    watch(&mut world, stream, ("k", "l"), no_deletes);
    delete_all(&mut world);
    world.lag();
    serve(&mut world).await;
    let responses = received(&mut world, stream);
    let expected = [0..30_000, 10_000..20_000, 29_999..30_000];
    assert_eq!(responses.len(), expected.len());
    for response in responses {
        let numbers = expected[response.watch_id as usize].clone();
        let keys = response
            .events
            .iter()
            .map(|it| &it.kv.as_ref().unwrap().key);
        assert!(keys.eq(&Vec::from_iter(numbers.map(|it| format!("k{it:05}")))));
        assert_eq!(response.header.unwrap().revision, world.revision());
    }
    assert_eq!(world.delivery.counts().slow_watchers, 0);
}

#[tokio::test]
async fn large_previous_values_arrive_in_fragments_and_delay_no_other_watcher() {
    let (mut world, stream) = world(1 << 30, 60, 100_000);
    let form = Form {
        prev_kv: true,
        fragment: true,
        ..Form::default()
    };
    watch(&mut world, stream, ("k", "l"), Form::default());
    watch(&mut world, stream, ("k", "l"), form);
    delete_all(&mut world);
    assert!(world.publish());
    assert_eq!(received(&mut world, stream).len(), 1);
    serve(&mut world).await;
    let responses = received(&mut world, stream);
    let shapes = Vec::from_iter(responses.iter().map(|it| (it.events.len(), it.fragment)));
    assert_eq!(shapes, [vec![(10, true); 5], vec![(10, false)]].concat());
    let mut events = responses.iter().flat_map(|it| &it.events);
    assert!(events.all(|it| it.prev_kv.as_ref().unwrap().value.len() == 100_000));
}

#[tokio::test]
async fn hubs_share_a_response_while_it_is_in_memory() {
    let (mut world, stream) = world(1 << 30, 30_000, 0);
    watch(&mut world, stream, ("k", "l"), Form::default());
    delete_all(&mut world);
    world.lag();
    let responses = LargeResponses::new(world.memory.clone(), FRAGMENT_BYTES);
    locate(&mut world);
    let (mut reader, mut buffers) = (ReadThread::default(), Vec::new());
    for _ in 0..2 {
        let share = world.delivery.next_share().unwrap();
        let large = large(&world, share.revision);
        let Ok(Outcome::Ready(parts)) = responses.get(&mut reader, &large, &share).await else {
            panic!("the response fits");
        };
        buffers.push(parts[0].encoded.clone());
    }
    assert_eq!(buffers[0].as_ptr(), buffers[1].as_ptr());
}

#[test]
fn a_response_needs_a_second_pass_only_if_memory_is_tight() {
    let (mut world, stream) = world(1 << 30, 30_000, 0);
    watch(&mut world, stream, ("k", "l"), Form::default());
    delete_all(&mut world);
    world.lag();
    locate(&mut world);
    let share = world.delivery.next_share().unwrap();
    let pass = |world: &World, reserved| {
        let large = large(world, share.revision);
        let pass = large.encode(&share, usize::MAX, reserved, &world.memory);
        pass.map(|it| (it.bytes, it.encoded.is_some())).unwrap()
    };
    let (bytes, is_encoded) = pass(&world, 0);
    assert!(is_encoded);
    world.other_requests.set((256 << 20) - 100_000);
    assert_eq!(pass(&world, 0), (bytes, false));
    assert_eq!(pass(&world, bytes), (bytes, true));
}

#[tokio::test]
async fn only_a_watch_whose_response_can_never_fit_is_cancelled() {
    let (mut world, stream) = world(400_000, 30_000, 0);
    watch(&mut world, stream, ("k", "l"), Form::default());
    watch(&mut world, stream, ("k00", "k01"), Form::default());
    delete_all(&mut world);
    world.lag();
    serve(&mut world).await;
    let [served, cancelled] = &received(&mut world, stream)[..] else {
        panic!("each watch gets one response");
    };
    assert!(cancelled.canceled && cancelled.events.is_empty());
    assert_eq!(cancelled.cancel_reason, ApiError::ResponseTooLarge.text());
    assert_eq!((served.watch_id, served.events.len()), (1, 1000));
}

#[tokio::test(start_paused = true)]
async fn a_watch_outlasts_a_shortage_of_any_length() {
    let (mut world, stream) = world(10 << 20, 60, 100_000);
    let form = Form {
        prev_kv: true,
        ..Form::default()
    };
    let closed = world.delivery.open(false, Default::default());
    watch(&mut world, closed, ("k", "l"), form);
    watch(&mut world, stream, ("k", "l"), form);
    delete_all(&mut world);
    world.lag();
    world.other_requests.set(9 << 20);
    serve(&mut world).await;
    world.close(closed);

    let responses = LargeResponses::new(world.memory.clone(), FRAGMENT_BYTES);
    let demand = world.delivery.next_demand().unwrap().clone();
    let outcome = responses.get_postponed(&demand, || panic!("there is no memory"));
    assert!(outcome.await.is_none());
    world.delivery.resume_postponed(&demand.share);
    assert!(world.delivery.next_demand().is_none());
    assert_eq!(received(&mut world, stream), []);

    world.other_requests.set(0);
    serve_located(&mut world).await;
    assert_eq!(received(&mut world, stream)[0].events.len(), 60);
}

#[tokio::test]
async fn the_watchers_of_single_keys_share_their_reads() {
    // The second revision is large only because of its previous values.
    for (keys, value_bytes, step, parts) in [(30_000, 0, 7, 5), (100, 100_000, 1, 3)] {
        let (mut world, stream) = deleted_with_watches(keys, value_bytes, step);
        assert_eq!(serve(&mut world).await, (parts, 0));
        let responses = received(&mut world, stream);
        assert_eq!(responses.len(), keys.div_ceil(step));
        for response in responses {
            let [event] = &response.events[..] else {
                panic!("{} events", response.events.len());
            };
            let key = format!("k{:05}", response.watch_id as usize * step);
            assert_eq!(event.kv.as_ref().unwrap().key, key);
            let previous = event.prev_kv.as_ref().map_or(0, |it| it.value.len());
            assert_eq!(previous, value_bytes);
        }
        assert_eq!(world.delivery.counts().slow_watchers, 0);
    }
}

#[test]
fn an_unrelated_watcher_does_not_wait_for_the_parts() {
    let (mut world, stream) = world(1 << 30, 30_000, 0);
    for span in [("k", "l"), ("k00007", ""), ("other", "")] {
        watch(&mut world, stream, span, Form::default());
    }
    delete_all(&mut world);
    world.write("put other 1");
    world.lag();
    locate(&mut world);
    let turn = world.read_history(10).unwrap();
    world.serve(&turn);
    let responses = received(&mut world, stream);
    assert_eq!(Vec::from_iter(responses.iter().map(|it| it.watch_id)), [2]);
    assert!(world.delivery.wants_part() && !world.delivery.wants_history());
}

#[test]
fn a_watcher_outside_of_a_deletion_does_not_wait_for_the_search() {
    let (mut world, stream) = world(1 << 30, 30_000, 0);
    let touched = [
        ("k00000", ""),
        ("k29999", ""),
        ("a", "k000001"),
        ("k29999", "\0"),
    ];
    let outside = [("a", "k00000"), ("k299990", "\0"), ("other", "")];
    for span in touched.into_iter().chain(outside) {
        watch(&mut world, stream, span, Form::default());
    }
    delete_all(&mut world);
    world.lag();
    let revision = world.revision();
    let keys = world.reads.view().deleted_keys(revision).unwrap().unwrap();
    assert!(world.delivery.pass_outside(revision, &keys));
    assert_eq!(world.delivery.counts().slow_watchers, touched.len());
    assert!(!world.delivery.pass_outside(revision, &keys));
}

#[test]
fn no_part_is_read_for_watchers_that_have_left_or_are_compacted() {
    let (mut world, stream) = deleted_with_watches(30_000, 0, 10_000);
    locate(&mut world);
    world.delivery.cancel(stream, 0, 0);
    let share = world.delivery.next_share().unwrap();
    assert_eq!(share.subs, 10_000..=10_000);
    world.delivery.cancel_compacted(share.revision);
    assert!(world.delivery.wants_part());
    world.delivery.cancel_compacted(share.revision + 1);
    assert!(world.delivery.next_share().is_none());
    let responses = received(&mut world, stream);
    assert!(responses.len() == 3 && responses.iter().all(|it| it.canceled));
}

#[test]
fn located_watchers_are_selected_in_rotation() {
    let (mut world, _) = deleted_with_watches(30_000, 0, 10_000);
    locate(&mut world);
    let firsts = [(); 4].map(|()| *world.delivery.next_share().unwrap().subs.start());
    assert_eq!(firsts, [0, 10_000, 20_000, 0]);
}

#[tokio::test]
async fn a_slow_stream_needs_no_second_search() {
    let (mut world, stream) = deleted_with_watches(400, 100_000, 1);
    serve(&mut world).await;
    let first = received(&mut world, stream).len();
    assert!(first < 400, "the queue was full");
    assert!(!world.delivery.wants_history());
    serve_located(&mut world).await;
    assert_eq!(first + received(&mut world, stream).len(), 400);
}
