//! Many leases with one key each expire in the same second, as after an outage of their clients.

use crate::budget::{Check, Limit};
use crate::cost::Cost;
use crate::load;
use crate::options::Options;
use crate::report::Section;
use std::time::Duration;
use sternpost_conformance::client::Client;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_proto::etcdserverpb as pb;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const LEASES: u64 = 100_000;
/// The time that is allowed for granting one lease and writing its key.
const GRANT_MICROS: u64 = 500;
const EXPIRY_MAX: Duration = Duration::from_secs(1200);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Measures the servers in turn.
pub async fn section(options: &Options) -> Section {
    let leases = options.keys.unwrap_or(LEASES);
    let etcd = match options.reference {
        true => measure(Kind::Etcd, leases).await,
        false => Cost::UNMEASURED,
    };
    let ours = measure(Kind::Sternpost, leases).await;
    let title = format!("{leases} leases expire together");
    let check = Check::ratio(&title, ours.cpu_secs, etcd.cpu_secs, Limit::AtMost(1.0));
    let rows = vec![ours.row(etcd, "lease-expiry", &title)];
    Section::of_rows(
        title,
        rows,
        Vec::from_iter(options.reference.then_some(check)),
    )
}

async fn measure(kind: Kind, leases: u64) -> Cost {
    let target = Plan::new(kind).start();
    let mut client = target.client().await;
    let expiry = Instant::now() + Duration::from_micros(GRANT_MICROS * leases.max(10_000));
    load::each(leases as usize, 200, |number| {
        grant(client.clone(), number, expiry)
    })
    .await;
    assert!(Instant::now() < expiry, "granting the leases took too long");
    sleep_until(expiry).await;
    let all = pb::RangeRequest {
        key: "/".into(),
        range_end: "0".into(),
        count_only: true,
        ..Default::default()
    };
    let expired = async {
        loop {
            let answer = client.kv.range(all.clone()).await;
            if answer.expect("it is answered").into_inner().count == 0 {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let cost = timeout(EXPIRY_MAX, Cost::of(&target, expired)).await;
    cost.expect("all leases expire")
}

async fn grant(mut client: Client, number: usize, expiry: Instant) {
    let id = number as i64 + 1;
    let ttl = (expiry - Instant::now()).as_secs().cast_signed() + 1;
    let granted = client.lease.lease_grant(pb::LeaseGrantRequest { id, ttl });
    granted.await.expect("it is answered");
    let put = pb::PutRequest {
        key: format!("/sessions/{number:08}").into(),
        lease: id,
        ..Default::default()
    };
    client.kv.put(put).await.expect("it is answered");
}
