//! Tests that a revision which is too large for a turn arrives as any other, or ends its watch.

use super::*;
use crate::{
    error::ApiError,
    watch::{
        large::{LargeResponses, LargeRevision, Outcome, Outcomes},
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

/// Builds the responses for the next turn, which must be too large.
async fn outcomes(world: &mut World, responses: &LargeResponses) -> (i64, Outcomes) {
    let from = world.delivery.next_turn().unwrap();
    let limits = TurnLimits {
        revisions: 10,
        bytes: 1 << 20,
        previous: world.previous_limits,
    };
    let mut turn = HistoryTurn::read(world.reads.view(), from, limits).unwrap();
    turn.read_previous(&world.delivery.previous_wanted(&turn));
    assert!(turn.is_too_large);
    let large = LargeRevision {
        view: turn.view,
        revision: from,
        previous: world.previous_limits,
    };
    let (mut outcomes, mut reader) = (Outcomes::new(), ReadThread::default());
    for (audience, subs) in large.locate(world.delivery.audiences(from)).unwrap() {
        let outcome = match subs {
            Some(subs) => responses.get(&mut reader, &large, &audience, subs).await,
            None => Ok(Outcome::Ready(Vec::new())),
        };
        outcomes.insert(audience, outcome.unwrap());
    }
    (from, outcomes)
}

async fn serve(world: &mut World) {
    let responses = LargeResponses::new(world.memory.clone(), FRAGMENT_BYTES);
    let (revision, outcomes) = outcomes(world, &responses).await;
    world.delivery.catch_up_large(revision, &outcomes);
    assert!(!world.delivery.wants_history());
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
    let mut buffers = Vec::new();
    for _ in 0..2 {
        let (_, outcomes) = outcomes(&mut world, &responses).await;
        let Some(Outcome::Ready(parts)) = outcomes.into_values().next() else {
            panic!("the response fits");
        };
        buffers.push(parts[0].encoded.clone());
    }
    assert_eq!(buffers[0].as_ptr(), buffers[1].as_ptr());
}

#[tokio::test]
async fn only_a_watch_whose_response_can_never_fit_is_cancelled() {
    let (mut world, stream) = world(400_000, 30_000, 0);
    watch(&mut world, stream, ("k", "l"), Form::default());
    watch(&mut world, stream, ("k00", "k01"), Form::default());
    delete_all(&mut world);
    world.lag();
    serve(&mut world).await;
    let [cancelled, served] = &received(&mut world, stream)[..] else {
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
    world.delivery.resume_postponed(&demand);
    assert!(world.delivery.next_demand().is_none());
    assert_eq!(received(&mut world, stream), []);

    world.other_requests.set(0);
    serve(&mut world).await;
    assert_eq!(received(&mut world, stream)[0].events.len(), 60);
}
