//! Loads a store with puts from many concurrent clients.

use crate::requests::put;
use futures_util::{StreamExt as _, stream};
use std::ops::Range;
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::target::Target;
use sternpost_conformance::usage;
use sternpost_conformance::work::content::Content;
use sternpost_proto::etcdserverpb::{self as pb, request_op::Request};
use tokio::task::JoinSet;

/// The largest quota that etcd recommends, and a common one.
pub const QUOTA_FLAG: &str = "--quota-backend-bytes=8589934592";
/// Enough concurrent clients to load a store quickly.
const CLIENTS: usize = 500;
/// The number of puts in each transaction of [`in_transactions`], and of concurrent transactions.
const TXN_PUTS: u64 = 50;
const TXNS_AT_ONCE: usize = 8;

/// Puts each of these keys once, in a revision of its own.
///
/// # Panics
/// When a put fails.
pub async fn fill(target: &Target, content: Content, keys: Range<u64>) {
    let client = target.client().await;
    let puts = stream::iter(keys).for_each_concurrent(CLIENTS, |number| {
        let (mut kv, put) = (
            client.kv.clone(),
            put(content.key(number), content.value(number)),
        );
        async move { drop(kv.put(put).await.expect("the quota is large enough")) }
    });
    puts.await;
}

/// Sends the puts that `make` builds from the numbers below `count`. This is the quickest way to
/// prepare a store. Returns the total size of the keys and values in bytes.
///
/// # Panics
/// When a transaction fails.
pub async fn in_transactions(
    client: &Client,
    count: u64,
    make: impl Fn(u64) -> pb::PutRequest + Copy + Send + 'static,
) -> usize {
    let (mut running, mut bytes) = (JoinSet::new(), 0);
    for first in (0..count).step_by(TXN_PUTS as usize) {
        let mut kv = client.kv.clone();
        running.spawn(async move {
            let (mut txn, mut bytes) = (pb::TxnRequest::default(), 0);
            for put in (first..count.min(first + TXN_PUTS)).map(make) {
                bytes += put.key.len() + put.value.len();
                let request = Some(Request::RequestPut(put));
                txn.success.push(pb::RequestOp { request });
            }
            kv.txn(txn).await.expect("the quota is large enough");
            bytes
        });
        while running.len() >= TXNS_AT_ONCE
            && let Some(written) = running.join_next().await
        {
            bytes += written.expect("no transaction fails");
        }
        if first > 0 && first.is_multiple_of(1_000_000) {
            println!("{first} of {count} puts");
        }
    }
    bytes + running.join_all().await.iter().sum::<usize>()
}

/// Writes `puts` values with [`in_transactions`], cycling through `keys` keys.
pub async fn prepare(target: &Target, content: Content, keys: u64, puts: u64) {
    let make = move |number| pb::PutRequest {
        key: content.key(number % keys).into(),
        value: content.value(number).into(),
        ..Default::default()
    };
    in_transactions(&target.client().await, puts, make).await;
}

/// Makes the calls `0..count`, with `clients` of them in flight.
pub async fn each<F: Future<Output = ()>>(
    count: usize,
    clients: usize,
    call: impl FnMut(usize) -> F,
) {
    stream::iter(0..count)
        .for_each_concurrent(clients, call)
        .await;
}

/// Waits until the server is idle: no CPU time used, and no change in the size of its data.
pub async fn settle(target: &Target) {
    const POLL_INTERVAL: Duration = Duration::from_secs(1);
    const IDLE_POLLS: u32 = 3;
    const LIMIT: Duration = Duration::from_secs(120);
    let start = Instant::now();
    let sample = || {
        (
            usage::cpu_secs(target.pid()),
            usage::disk_mib(target.data_dir()),
        )
    };
    let (mut last, mut quiet) = (sample(), 0);
    while quiet < IDLE_POLLS && start.elapsed() < LIMIT {
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = sample();
        let is_idle = now.0 - last.0 < 0.05 && (now.1 - last.1).abs() < 1.0;
        quiet = if is_idle { quiet + 1 } else { 0 };
        last = now;
    }
}

/// The server's current revision.
///
/// # Panics
/// When the server does not respond.
pub async fn revision(client: &mut Client) -> i64 {
    let status = client.maintenance.status(pb::StatusRequest {}).await;
    let header = status.expect("status is answered").into_inner().header;
    header.expect("an answer has a header").revision
}
