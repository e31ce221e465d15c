//! Sends the same random operations to Sternpost and to etcd, and compares the results.

use prost::Message as _;
use std::collections::BTreeMap;
use std::sync::Arc;
use sternpost_conformance::differential::counters::{self, Abandon, Counters};
use sternpost_conformance::differential::generate::users::USERS;
use sternpost_conformance::differential::users::ANONYMOUS;
use sternpost_conformance::differential::{self, RunOptions, coverage::Coverage, readers};
use sternpost_conformance::environment::security::Security;
use sternpost_conformance::history::event::revision;
use sternpost_conformance::target::{Kind, Plan};
use sternpost_conformance::tls::credentials::Credentials;
use sternpost_conformance::tls::pki::Pki;
use sternpost_conformance::{Seeds, seeds, size};
use sternpost_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};

/// Number of seeds that run concurrently. Concurrency helps because many operations only wait for a
/// timer in a server.
const WORKERS: usize = 2;
/// In a run with at least this many operations, every case that `Coverage` counts must occur at
/// least once.
const ONCE_FROM: u64 = 100_000;
/// In a run with at least this many operations, every case must occur `OFTEN` times.
const OFTEN_FROM: u64 = 1_000_000;
const OFTEN: u64 = 100;
/// The operations of a seed at full size.
const FULL_OPS: usize = 10_000;

/// The servers to compare, and the number of operations.
struct Comparison {
    kind: Kind,
    test: &'static str,
    seeds: Seeds,
    ops: usize,
    users: bool,
}

#[test]
#[ignore = "tests only etcd: make conformance"]
fn the_reference_does_not_differ_from_itself() {
    compare(&Comparison {
        kind: Kind::Etcd,
        test: "differential::the_reference",
        seeds: seeds("99", "99"),
        ops: 1500,
        users: false,
    });
}

#[test]
fn sternpost_does_not_differ_from_the_reference() {
    compare(&Comparison {
        kind: Kind::Sternpost,
        test: "differential::sternpost_does",
        seeds: seeds("1-2", "1-100").at_least(ONCE_FROM / FULL_OPS as u64),
        ops: size(2500, FULL_OPS),
        users: false,
    });
}

/// Runs the comparison with authentication. Odd seeds use mutual TLS with client certificates, and
/// JWTs, which contain the auth revision. Even seeds use passwords.
#[test]
fn users_of_sternpost_see_no_difference() {
    compare(&Comparison {
        kind: Kind::Sternpost,
        test: "differential::users_of",
        seeds: seeds("1-2", "1-100").at_least(ONCE_FROM / FULL_OPS as u64),
        ops: size(1500, FULL_OPS),
        users: true,
    });
}

/// A run moves hundreds of megabytes, so there are few seeds.
#[tokio::test]
async fn clients_that_pause_cancel_and_resume_get_the_same_events() {
    let mut differences = Vec::new();
    for seed in seeds("1", "1,21,41,61,81") {
        let [ours, theirs] =
            [Kind::Sternpost, Kind::Etcd].map(|kind| Plan::new(kind).without_fsync().start());
        let expected = readers::run(&theirs, seed).await.expect("etcd serves");
        for (client, received) in readers::run(&ours, seed).await.expect("Sternpost serves") {
            let expected = expected[client].as_ref().expect(client);
            if received.as_ref().ok() != Some(expected) {
                let revisions = |events: &Vec<_>| events.iter().map(revision).collect::<Vec<_>>();
                let (received, expected) = (received.as_ref().map(revisions), revisions(expected));
                differences.push(format!(
                    "seed {seed}, a client that {client}: {received:?}, etcd {expected:?}"
                ));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn abandoned_streams_are_counted_under_the_same_codes() {
    let targets = [Kind::Sternpost, Kind::Etcd].map(|kind| Plan::new(kind).without_fsync().start());
    let request_union = Some(RequestUnion::CreateRequest(
        pb::WatchCreateRequest::default(),
    ));
    let watch = (
        "/etcdserverpb.Watch/Watch",
        pb::WatchRequest { request_union }.encode_to_vec(),
    );
    let keep_alive = (
        "/etcdserverpb.Lease/LeaseKeepAlive",
        pb::LeaseKeepAliveRequest { id: 1 }.encode_to_vec(),
    );
    let mut differences = Vec::new();
    for ((path, request), how) in [
        (&watch, Abandon::Cancel),
        (&watch, Abandon::CloseAndCancel),
        (&watch, Abandon::Disconnect),
        (&keep_alive, Abandon::Cancel),
        (&keep_alive, Abandon::Disconnect),
    ] {
        let counters = Counters::start(targets.each_ref());
        let abandon = |target| counters::abandon(target, path, request, how).expect("a stream");
        let _connections = targets.each_ref().map(abandon);
        if let Err(report) = counters.agree().await {
            differences.push(format!("{how:?}: {report}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

fn compare(comparison: &Comparison) {
    let mut coverage = coverage(comparison);
    let mut reports = Vec::new();
    std::thread::scope(|scope| {
        let workers = [(); WORKERS].map(|()| scope.spawn(|| worker(comparison)));
        for worker in workers {
            let (counted, differences) = worker.join().expect("a lane does not panic");
            coverage.add(counted);
            reports.extend(differences);
        }
    });
    println!("{coverage}");
    assert!(reports.is_empty(), "{}", reports.join("\n\n"));
    let times = match coverage.operations() {
        OFTEN_FROM.. => OFTEN,
        ONCE_FROM.. => 1,
        _ => 0,
    };
    let missing = coverage.missing(times);
    assert!(
        missing.is_empty(),
        "occurred fewer than {times} times:\n{}",
        missing.join("\n")
    );
}

fn coverage(comparison: &Comparison) -> Coverage {
    if comparison.users {
        Coverage::with_users()
    } else {
        Coverage::default()
    }
}

/// Runs one seed after another. Each worker is a dedicated thread, because a server process is
/// killed when the thread that started it exits.
fn worker(comparison: &Comparison) -> (Coverage, Vec<String>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime needs a few file descriptors");
    let mut coverage = coverage(comparison);
    let mut reports = Vec::new();
    for seed in &comparison.seeds {
        let (security, credentials) = security(comparison.users, seed);
        let start = |kind| {
            let plan = Plan::new(kind).without_fsync();
            plan.secured(&security).start()
        };
        let (one, other) = (start(comparison.kind), start(Kind::Etcd));
        one.wait_versions_of(&other);
        let options = RunOptions {
            seed,
            count: comparison.ops,
            test: comparison.test,
            minor: differential::versions::NEWEST,
            users: comparison.users.then_some(&credentials),
        };
        let counters = Counters::start([&one, &other]);
        let run = async {
            let result = differential::run(&options, [&one, &other], &mut coverage).await;
            let _sessions = result.map_err(|difference| difference.report())?;
            counters
                .agree()
                .await
                .map_err(|report| format!("seed {seed}: {report}"))
        };
        if let Err(report) = runtime.block_on(run) {
            reports.push(report);
            for target in [&one, &other] {
                reports.push(format!("{} logged:\n{}", target.name(), target.log_tail()));
            }
            // One difference is enough to start debugging.
            break;
        }
    }
    (coverage, reports)
}

/// The settings of a seed's servers, and the credentials of its callers.
pub(super) fn security(has_users: bool, seed: u64) -> (Security, BTreeMap<String, Credentials>) {
    match (has_users, seed % 2) {
        (false, _) => (Security::default(), BTreeMap::new()),
        (true, 0) => by_passwords(),
        (true, _) => by_certificates(),
    }
}

/// Servers without TLS: only the token identifies a user.
fn by_passwords() -> (Security, BTreeMap<String, Credentials>) {
    let anonymous = (ANONYMOUS.to_owned(), Credentials::default());
    (Security::by_passwords(), BTreeMap::from([anonymous]))
}

/// Servers with mutual TLS: every user has a certificate.
fn by_certificates() -> (Security, BTreeMap<String, Credentials>) {
    let files = Arc::new(Pki::new());
    let mut flags = files.mutual([]);
    flags.extend([files.tokens("1h"), "--bcrypt-cost=4".to_owned()]);
    let security = Security::by(&files, flags, files.client("root"));
    let names = [ANONYMOUS].into_iter().chain(USERS);
    let credentials = names.map(|name| (name.to_owned(), files.client(name)));
    (security, credentials.collect())
}
