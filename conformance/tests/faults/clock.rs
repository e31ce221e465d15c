//! Lease expiry doesn't depend on the wall clock: leases last as long as granted, even if the
//! server's clock jumps by years.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use sternpost_conformance::client::Client;
use sternpost_conformance::preload;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::wait;
use sternpost_proto::etcdserverpb as pb;
use tempfile::TempDir;

const TEN_YEARS_SECS: i64 = 10 * 365 * 24 * 3600;
const LONG_SECS: i64 = 3600;
const SHORT_SECS: i64 = 3;
/// How long to wait for a lease to expire. Expiry is normally half a second late; the rest is a
/// margin for a busy machine.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn lease_expiry_ignores_wall_clock_jumps() {
    let clock = Clock::new();
    let server = Plan::new(Kind::Sternpost)
        .under(&clock.environment())
        .start();
    let mut client = server.client().await;
    put_with_lease(&mut client, 1, LONG_SECS).await;

    let started = Instant::now();
    put_with_lease(&mut client, 2, SHORT_SECS).await;
    let year = year(&server);
    clock.set_offset(TEN_YEARS_SECS);
    wait_expired(&mut client, 2).await;
    let lived = started.elapsed();
    assert!(
        lived >= Duration::from_secs(SHORT_SECS as u64),
        "gone after {lived:?}"
    );
    assert!(has(&mut client, 1).await, "an hour is not over yet");
    trigger_log_line(&mut client).await;
    assert!(year_is(&server, year + 9), "the clock did not jump");

    put_with_lease(&mut client, 3, SHORT_SECS).await;
    clock.set_offset(-TEN_YEARS_SECS);
    wait_expired(&mut client, 3).await;
    assert!(has(&mut client, 1).await, "an hour is not over yet");
}

async fn put_with_lease(client: &mut Client, id: i64, ttl: i64) {
    let grant = pb::LeaseGrantRequest { ttl, id };
    client.lease.lease_grant(grant).await.expect("granted");
    let put = pb::PutRequest {
        key: key(id),
        lease: id,
        ..Default::default()
    };
    client.kv.put(put).await.expect("put");
}

fn key(id: i64) -> bytes::Bytes {
    format!("lease {id}").into()
}

async fn has(client: &mut Client, id: i64) -> bool {
    let range = pb::RangeRequest {
        key: key(id),
        ..Default::default()
    };
    let answer = client.kv.range(range).await.expect("answered");
    answer.into_inner().count == 1
}

/// Waits until the expiry of a lease has deleted its key.
async fn wait_expired(client: &mut Client, id: i64) {
    let client = client.clone();
    wait::until_async("the end of a lease", EXPIRY_TIMEOUT, || {
        let mut client = client.clone();
        async move { (!has(&mut client, id).await).then_some(()) }
    })
    .await;
}

/// Makes the server write a log line.
async fn trigger_log_line(client: &mut Client) {
    let request = pb::DefragmentRequest {};
    client
        .maintenance
        .defragment(request)
        .await
        .expect("defragmented");
}

/// The year in the server's latest log line.
fn year(server: &Target) -> i32 {
    let log = server.log_text();
    let last = log.rsplit("\"ts\":\"").next().expect("a line has its time");
    last[..4].parse().expect("the time begins with the year")
}

fn year_is(server: &Target, at_least: i32) -> bool {
    wait::until("a line of the log", EXPIRY_TIMEOUT, || {
        (year(server) >= at_least).then_some(true)
    })
}

/// The server's wall clock, which the test can shift.
struct Clock {
    dir: TempDir,
    library: PathBuf,
}

impl Clock {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("the temporary directory is writable");
        let library = preload::library("harness/clock.c", &[], dir.path());
        let clock = Self { dir, library };
        clock.set_offset(0);
        clock
    }

    /// The `env` command that goes before the server's path. It preloads the library that shifts
    /// the clock.
    fn environment(&self) -> [String; 3] {
        [
            "env".to_owned(),
            format!("LD_PRELOAD={}", self.library.display()),
            format!(
                "STERNPOST_CLOCK={}",
                self.dir.path().join("shift").display()
            ),
        ]
    }

    /// Sets the offset from the real time, in seconds.
    fn set_offset(&self, seconds: i64) {
        let next = self.dir.path().join("next");
        fs::write(&next, seconds.to_string()).expect("the temporary directory is writable");
        fs::rename(next, self.dir.path().join("shift")).expect("the same directory");
    }
}
