//! Tests who passes, who waits and who is refused.

use super::*;
use crate::error::ApiError;
use bytes::Bytes;
use futures_util::{FutureExt as _, poll};
use std::{future::poll_fn, pin::pin, time::Duration};
use sternpost_metrics::AdmissionEvent;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

const MIB: usize = 1 << 20;

/// 96 MiB fit, and a response may have 112 MiB.
fn pool() -> Arc<MemoryPool> {
    MemoryPool::new(128 << 20)
}

async fn reserve(account: &ConnectionMemory, mib: usize) -> Result<ResponseMemory, ApiError> {
    account
        .reserve(mib * MIB, AdmissionEvent::MemoryAwaited)
        .await
}

fn response(account: &ConnectionMemory, mib: usize) -> Vec<Bytes> {
    let mut buffers = vec![Bytes::from(vec![0; MIB]); mib];
    let memory = reserve(account, mib).now_or_never().expect("no wait");
    memory.unwrap().attach(&mut buffers);
    buffers
}

#[test]
fn small_changes_reach_the_pool_at_the_latest_with_the_last_release() {
    let pool = pool();
    let account = pool.account();
    let mut charge = account.charge(Use::Request, 100_000);
    let _counted_elsewhere = account.charge(Use::Pinned, MIB);
    charge.set(10_000);
    charge.set(9_999);
    assert_eq!((pool.used(), account.bytes(Use::Request)), (10_000, 9_999));
    drop(charge);
    assert_eq!(pool.used(), 0);
}

#[test]
fn a_buffer_is_charged_until_its_last_slice_is_dropped() {
    let account = pool().account();
    let slice = account.attach(vec![7; 1000].into()).slice(..1);
    assert_eq!(account.bytes(Use::Unsent), 1000);
    drop(slice);
    assert_eq!(account.bytes(Use::Unsent), 0);
}

#[test]
fn heavy_connections_are_refused_while_there_is_room_for_others() {
    for heavy in [1, 2, 8] {
        let pool = pool();
        let (accounts, mut held) = (Vec::from_iter((0..heavy).map(|_| pool.account())), vec![]);
        for account in accounts.iter().cycle().take_while(|it| !it.refuses(0)) {
            held.push(account.charge(Use::Request, 100_000));
        }
        assert!((112 * MIB..128 * MIB).contains(&pool.used()), "{heavy}");
        assert!(!pool.account().refuses(MIB) && !accounts[0].refuses_vital(Use::Request));
    }
}

#[test]
fn responses_that_share_a_value_get_no_other_client_refused() {
    let pool = pool();
    let _being_built = pool.account().response(90 * MIB);
    let _counted_for_each = pool.account().charge(Use::Unsent, 2000 * MIB);
    assert!(!pool.account().refuses(MIB));
}

#[test]
fn watches_and_their_unsent_events_leave_room_for_requests_but_not_for_more_watches() {
    let pool = pool();
    let (watcher, writer) = (pool.account(), pool.account());
    let watches = watcher.charge(Use::Standing, 24 * MIB);
    let _events = watcher.charge(Use::Unsent, 500 * MIB);
    assert!(!writer.refuses(8 * MIB) && !watcher.refuses(0));
    assert!(writer.refuses(16 * MIB) && watcher.refuses_more(Use::Standing));
    drop(watches);
    assert_eq!(pool.used(), 500 * MIB);
}

#[test]
fn only_small_requests_of_light_connections_pass_beyond_the_pool() {
    let pool = pool();
    let heavy = pool.account().charge(Use::Request, 130 * MIB);
    assert!(heavy.account.refuses_vital(Use::Request));
    assert!(!pool.account().refuses(SMALL_MESSAGE_BYTES));
    assert!(pool.account().refuses(SMALL_MESSAGE_BYTES + 1));
}

#[test]
fn light_connections_use_up_the_reserve_for_streams_first_and_for_operators_last() {
    let pool = pool();
    let (light, mut others) = (pool.account(), pool.account().charge(Use::Standing, 0));
    for (eighths, refused) in [(1, 0), (2, 1), (3, 2), (4, 2), (5, 3), (6, 4)] {
        others.set((128 + eighths) * MIB);
        let refusals = [
            light.refuses_more(Use::Standing),
            light.refuses_vital(Use::Standing),
            light.refuses_more(Use::Request),
            light.refuses_vital(Use::Request),
        ];
        assert_eq!(refusals, [0, 1, 2, 3].map(|nth| nth < refused), "{eighths}");
    }
}

#[test]
fn requests_of_others_keep_out_a_stream_of_keep_alives_no_sooner_than_an_ordinary_call() {
    let pool = pool();
    let (light, mut others) = (pool.account(), pool.account().charge(Use::Request, 0));
    for eighths in 1..=6 {
        others.set((128 + eighths) * MIB);
        let is_refused = light.refuses_vital(Use::Standing);
        assert_eq!(is_refused, eighths >= 5, "{eighths}");
        assert_eq!(light.refuses_reading_ahead(), eighths >= 3, "{eighths}");
        assert_eq!(is_refused, light.refuses_more(Use::Request), "{eighths}");
    }
}

#[test]
fn a_pool_that_shrinks_until_it_refuses_keep_alives_closes_connections() {
    let pool = MemoryPool::new(64 << 20);
    let streams = pool.account().charge(Use::Standing, 64 * MIB);
    pool.resize(62 << 20);
    assert!(!pool.account().refuses_vital(Use::Standing));
    assert_eq!(pool.excess(), 0);
    pool.resize(123 << 19);
    assert!(pool.account().refuses_vital(Use::Standing));
    assert_eq!(pool.excess(), 5 * MIB / 2);

    // Keep-alives that fill their own share close nothing.
    drop(streams);
    let _keep_alives = pool.account().charge(Use::Standing, 64 * MIB);
    pool.resize(123 << 19);
    assert_eq!(pool.excess(), 0);
}

#[test]
fn responses_beyond_the_pool_refuse_light_connections_only_if_there_are_very_many() {
    let (pool, cut) = (pool(), CancellationToken::new());
    let _writes = pool.account().charge(Use::Request, 60 * MIB);
    let _responses = pool.account().charge(Use::Unsent, 100 * MIB);
    let calm = pool.connect(&cut);
    assert!(!calm.account.refuses(40_000) && !calm.account.refuses_unread(40_000));
    let _open = Vec::from_iter((0..2000).map(|_| pool.connect(&cut)));
    assert!(calm.account.refuses(40_000) && calm.account.refuses_unread(40_000));
    assert!(!calm.account.refuses(2 * CALL_BYTES));
}

#[test]
fn connections_beyond_their_share_displace_each_other_and_get_free_places() {
    let pool = MemoryPool::new(8 << 20);
    let cuts = Vec::from_iter((0..1000).map(|_| CancellationToken::new()));
    let mut open = Vec::from_iter(cuts.iter().map(|cut| pool.connect(cut)));
    let placed = 7 * MIB / places::CONNECTION_BYTES;
    for (nth, (connection, cut)) in open.iter().zip(&cuts).enumerate() {
        assert_eq!(connection.account.takes_place(), nth < placed, "{nth}");
        assert_eq!(cut.is_cancelled(), (placed..936).contains(&nth), "{nth}");
    }
    open.remove(0);
    assert!(!open[placed].account.takes_place(), "it is being closed");
    assert!(open[997].account.takes_place() && !open[998].account.takes_place());
    drop(open);
    assert_eq!(pool.used(), 0);
}

#[test]
fn a_call_without_a_place_outlasts_streams_and_idle_connections() {
    let pool = MemoryPool::new(8 << 20);
    let _full = pool.account().charge(Use::Standing, 10 * MIB);
    let connect = |used_for| {
        let cut = CancellationToken::new();
        let connection = pool.connect(&cut);
        let charge = connection.account.charge(used_for, CALL_BYTES);
        (cut, connection, charge)
    };
    let (call, stream) = (connect(Use::Request), connect(Use::Standing));
    let _idle = Vec::from_iter((0..1000).map(|_| connect(Use::Kept)));
    assert!(!call.0.is_cancelled() && !stream.0.is_cancelled());
    let _streams = Vec::from_iter((0..1000).map(|_| connect(Use::Standing)));
    assert!(!call.0.is_cancelled() && stream.0.is_cancelled());

    let _calls = Vec::from_iter((0..1000).map(|_| connect(Use::Request)));
    let newcomer = connect(Use::Kept);
    let _later = Vec::from_iter((0..30).map(|_| connect(Use::Request)));
    assert!(call.0.is_cancelled() && !newcomer.0.is_cancelled());
}

#[test]
fn kept_buffers_take_places_but_leave_their_connection_light() {
    let (pool, cut) = (pool(), CancellationToken::new());
    let connection = pool.connect(&cut);
    let _kept = connection.account.charge(Use::Kept, 130 * MIB);
    assert!(connection.account.is_idle() && !connection.account.refuses(CALL_BYTES));
    assert!(!pool.connect(&cut).account.takes_place());
}

#[test]
fn connections_with_tls_take_more_memory_but_are_as_light() {
    let (pool, cut) = (MemoryPool::new(8 << 20), CancellationToken::new());
    let connect = || Some(pool.connect_tls(&cut)).filter(|it| it.account.takes_place());
    let open = Vec::from_iter(std::iter::from_fn(connect));
    assert_eq!(open.len(), 7 * MIB / (50 << 10));
    let _others = pool.account().charge(Use::Request, MIB);
    assert!(!open[0].account.refuses(8 * CALL_BYTES));
}

#[test]
fn watches_take_the_places_of_connections() {
    let (pool, cut) = (pool(), CancellationToken::new());
    let mut watches = pool.account().charge(Use::Standing, 128 * MIB);
    assert!(pool.connect(&cut).account.takes_place());
    watches.set(130 * MIB);
    assert!(!pool.connect(&cut).account.takes_place());
}

#[test]
fn the_calls_of_very_many_connections_are_counted() {
    let (pool, cut) = (pool(), CancellationToken::new());
    let open = Vec::from_iter((0..4000).map(|_| pool.connect(&cut)));
    let before = pool.used();
    let call = |it: &CountedConnection| it.account.charge(Use::Request, CALL_BYTES);
    let calls = Vec::from_iter(open.iter().map(call));
    assert_eq!(pool.used() - before, calls.len() * CALL_BYTES);
}

#[test]
fn streams_are_in_excess_only_after_the_pool_has_shrunk() {
    let pool = pool();
    let _streams = pool.account().charge(Use::Standing, 131 * MIB);
    assert_eq!(pool.excess(), 0);
    pool.resize(100 << 20);
    assert_eq!(pool.excess(), 31 * MIB);
}

#[tokio::test]
async fn the_largest_response_leaves_room_for_the_requests_of_its_connection() {
    let account = pool().account();
    assert!(!account.needs_reservation(10_000));
    let _unread = response(&account, account.response_max() / MIB);
    let _events = account.charge(Use::Unsent, 16 * MIB);
    assert!(!account.refuses(8 * MIB) && account.needs_reservation(10_000));
}

#[tokio::test]
async fn a_socket_pauses_only_for_its_own_queued_writes() {
    let pool = pool();
    let (writer, reader) = (pool.account(), pool.account());
    let readable = |it: ConnectionMemory| poll_fn(move |cx| it.poll_readable(cx));
    let queued = writer.charge(Use::Queued, 10 * MIB);
    assert!(poll!(readable(writer.clone())).is_ready());
    let _unread = response(&reader, 100);
    assert!(poll!(readable(reader)).is_ready());
    let paused = tokio::spawn(readable(writer));
    tokio::task::yield_now().await;
    assert!(!paused.is_finished());
    drop(queued);
    timeout(Duration::from_secs(10), paused)
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test]
async fn memory_is_released_as_the_buffers_are_sent() {
    let pool = pool();
    let account = pool.account();
    let mut buffers = response(&account, 110);
    let mut next = pin!(reserve(&account, 10));
    while buffers.len() + 10 > 96 {
        assert!(poll!(&mut next).is_pending() && pool.is_short());
        assert_eq!(pool.used(), buffers.len() * MIB);
        buffers.remove(0);
    }
    assert!(poll!(&mut next).is_ready() && !pool.is_short());
}

#[tokio::test]
async fn only_a_few_short_responses_overtake_the_line() {
    let pool = pool();
    let [heavy, one, other] = [(); 3].map(|()| pool.account());
    let _unread = response(&heavy, 60);
    let mut long = pin!(reserve(&heavy, 60));
    assert!(poll!(&mut long).is_pending());
    let short = response(&heavy, 4);
    assert!(!heavy.response(0).try_grow(1));
    let _short = response(&one, 4);
    let mut third = pin!(reserve(&other, 4));
    assert!(poll!(&mut third).is_pending());
    assert!(pool.account().response(0).try_grow(SMALL_MESSAGE_BYTES));
    drop(short);
    assert!(poll!(&mut third).is_ready());
}

#[tokio::test]
async fn a_light_connection_passes_the_line_with_what_fits_and_starves_nobody() {
    let pool = pool();
    let [heavy, waiting, light, other] = [(); 4].map(|()| pool.account());
    let unread = response(&heavy, 60);
    let mut long = pin!(reserve(&waiting, 80));
    assert!(poll!(&mut long).is_pending());
    assert!(!heavy.response(0).try_grow(6 * MIB));
    let requests = other.charge(Use::Request, 31 * MIB);
    assert!(!light.response(0).try_grow(6 * MIB), "it doesn't fit");
    drop(requests);
    let _list = response(&light, 20);
    assert!(!other.response(0).try_grow(6 * MIB), "too much has passed");
    drop(unread);
    assert!(poll!(&mut long).is_ready());
}

#[tokio::test]
async fn connections_take_turns() {
    let pool = pool();
    let (busy, other) = (pool.account(), pool.account());
    let unread = response(&busy, 64);
    let mut reads = [&busy, &busy, &other].map(|it| Box::pin(reserve(it, 64)));
    for read in &mut reads {
        assert!(poll!(read).is_pending());
    }
    drop(unread);
    assert!(poll!(&mut reads[0]).is_ready());
    assert!(poll!(&mut reads[1]).is_pending());
    assert!(poll!(&mut reads[2]).is_ready());
}

#[tokio::test(start_paused = true)]
async fn a_response_waits_long_for_responses_but_not_for_watches() {
    for (held_for, seconds) in [(Use::Unsent, 300), (Use::Request, 10)] {
        let (pool, began) = (pool(), Instant::now());
        let _held = pool.account().charge(held_for, 100 * MIB);
        let refusal = reserve(&pool.account(), 30).await.err();
        assert_eq!(refusal, Some(ApiError::RequestTooManyRequests));
        assert_eq!(began.elapsed().as_secs(), seconds);
    }
}

#[test]
fn guesses_take_at_most_a_quarter_of_the_pool() {
    let account = pool().account();
    assert_eq!(
        Vec::from_iter(std::iter::from_fn(|| account.spare(MIB))).len(),
        32
    );
}
