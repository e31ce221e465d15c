//! Clients that request too much must not slow down others.

use std::time::{Duration, Instant};
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::work::greedy::{fill, huge_txn, small, unread};

/// Time limit for other clients' requests; long enough for a busy machine. If the server didn't
/// restrict the greedy client, those requests would take 2 to 10 s.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);

/// A client that doesn't read its long response occupies the memory that the server sets aside for
/// long reads. Short range requests from other clients must not wait for that memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_list_that_is_not_read_delays_no_short_one() {
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    fill(&target).await;
    let _unread = unread(&target).await;
    let mut kv = target.client().await.kv;
    for _ in 0..5 {
        let started = Instant::now();
        let list = kv.range(small()).await.expect("a list is answered");
        assert_eq!(list.into_inner().count, 100);
        let took = started.elapsed();
        assert!(took < ANSWER_LIMIT, "a list of 100 keys took {took:?}");
    }
}

/// Transactions are validated on an RPC thread that also serves other clients. A deeply nested
/// transaction could keep that thread busy for seconds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_huge_transaction_delays_no_read() {
    let target = Plan::new(Kind::Sternpost).without_fsync().start();
    let mut client = target.client().await;
    let huge = tokio::spawn(async move { client.kv.txn(huge_txn()).await });
    // Open enough connections that some of them share an RPC thread with the transaction.
    let mut others = Vec::new();
    for _ in 0..8 {
        others.push(target.client().await.kv);
    }
    let mut longest = Duration::ZERO;
    while !huge.is_finished() {
        for kv in &mut others {
            let started = Instant::now();
            let get = sternpost_proto::etcdserverpb::RangeRequest {
                serializable: true,
                ..small()
            };
            kv.range(get).await.expect("a list is answered");
            longest = longest.max(started.elapsed());
        }
    }
    let answer = huge.await.expect("no panic").expect("it is answered");
    assert!(answer.into_inner().succeeded);
    assert!(longest < ANSWER_LIMIT, "a list took {longest:?}");
}
