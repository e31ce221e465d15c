//! The transactions of a Kubernetes API server: clients on one connection create, update and delete
//! objects. Each transaction compares the object's revision first.

use crate::budget::{Check, Limit, number};
use crate::options::Options;
use crate::report::{Row, Section, compare};
use crate::stats::{self, Latencies, ReadValue};
use bytes::Bytes;
use std::fmt::Write as _;
use std::time::Instant;
use sternpost_conformance::client::Client;
use sternpost_conformance::target::{Kind, Plan, Target};
use sternpost_conformance::usage;
use sternpost_proto::etcdserverpb::{self as pb, compare as condition, request_op::Request};
use tokio::task::JoinSet;

/// Requests that an API server has in flight at a time.
const CLIENTS: usize = 20;
/// The number of objects that each client writes.
const OBJECTS: usize = 500;
/// The size of a pod in protobuf.
const OBJECT_BYTES: usize = 1500;

/// The kinds of transactions. They are measured in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Create,
    Update,
    Delete,
}

const STEPS: [(Step, &str); 3] = [
    (Step::Create, "creates"),
    (Step::Update, "updates"),
    (Step::Delete, "deletions"),
];

/// Measurements of one step.
#[derive(Clone, Copy, Debug, Default)]
struct Figures {
    per_sec: f64,
    cpu_us: f64,
    p99: f64,
}

/// Measures both servers in turn.
pub async fn section(options: &Options) -> Section {
    let rounds = options.rounds.unwrap_or(3);
    let objects = options.keys.map_or(OBJECTS, |keys| {
        usize::try_from(keys).expect("it fits into memory") / CLIENTS
    });
    let mut samples = STEPS.map(|_| [Vec::new(), Vec::new()]);
    for round in 1..=rounds {
        for (side, kind) in [Kind::Etcd, Kind::Sternpost].into_iter().enumerate() {
            if kind == Kind::Etcd && !options.reference {
                continue;
            }
            let target = Plan::new(kind).start();
            let mut revisions = vec![vec![0; objects]; CLIENTS];
            for ((step, name), samples) in STEPS.iter().zip(&mut samples) {
                let figures = run(&target, *step, &mut revisions).await;
                println!("{name} round {round} {}: {figures:.2?}", kind.name());
                samples[side].push(figures);
            }
        }
    }
    let medians = samples.map(|sides| sides.map(|samples| median_of(&samples)));
    report(&medians, rounds)
}

/// Runs one step with all clients. `revisions` holds the revision of each object, by client.
async fn run(target: &Target, step: Step, revisions: &mut [Vec<i64>]) -> Figures {
    let client = target.client().await;
    let cpu = usage::cpu_secs(target.pid());
    let start = Instant::now();
    let mut clients = JoinSet::new();
    for (number, revisions) in revisions.iter_mut().enumerate() {
        let (client, own) = (client.clone(), std::mem::take(revisions));
        clients.spawn(async move { (number, write_all(client, step, number, own).await) });
    }
    let mut latencies = Latencies::default();
    while let Some(ended) = clients.join_next().await {
        let (number, (own, measured)) = ended.expect("no transaction fails");
        revisions[number] = own;
        latencies.merge(&measured);
    }
    #[allow(clippy::cast_precision_loss)]
    let writes = latencies.len() as f64;
    Figures {
        per_sec: writes / start.elapsed().as_secs_f64(),
        cpu_us: (usage::cpu_secs(target.pid()) - cpu) * 1e6 / writes,
        p99: latencies.quantile_ms(0.99),
    }
}

/// Writes the objects of one client, and returns their new revisions.
async fn write_all(
    mut client: Client,
    step: Step,
    number: usize,
    mut revisions: Vec<i64>,
) -> (Vec<i64>, Latencies) {
    let mut latencies = Latencies::default();
    for (object, revision) in revisions.iter_mut().enumerate() {
        let key = format!("/registry/pods/namespace-{number}/pod-{object:06}");
        let request = transaction(step, key.into(), *revision);
        let sent = Instant::now();
        let answer = client.kv.txn(request).await;
        latencies.push(sent.elapsed());
        let answer = answer.expect("the server accepts it").into_inner();
        assert!(answer.succeeded, "each object has only one writer");
        *revision = answer.header.expect("it has a header").revision;
    }
    (revisions, latencies)
}

/// The transaction that the API server sends.
fn transaction(step: Step, key: Bytes, revision: i64) -> pb::TxnRequest {
    let unchanged = pb::Compare {
        result: condition::CompareResult::Equal.into(),
        target: condition::CompareTarget::Mod.into(),
        key: key.clone(),
        target_union: Some(condition::TargetUnion::ModRevision(revision)),
        ..Default::default()
    };
    let write = match step {
        Step::Delete => Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: key.clone(),
            ..Default::default()
        }),
        Step::Create | Step::Update => Request::RequestPut(pb::PutRequest {
            key: key.clone(),
            value: object(revision),
            ..Default::default()
        }),
    };
    let current = Request::RequestRange(pb::RangeRequest {
        key,
        ..Default::default()
    });
    let operation = |request| pb::RequestOp {
        request: Some(request),
    };
    pb::TxnRequest {
        compare: vec![unchanged],
        success: vec![operation(write)],
        failure: match step {
            Step::Create => Vec::new(),
            Step::Update | Step::Delete => vec![operation(current)],
        },
    }
}

/// Bytes that compress about as well as a real Kubernetes object.
fn object(revision: i64) -> Bytes {
    let mut text = String::with_capacity(OBJECT_BYTES + 64);
    for field in 0_i64.. {
        if text.len() >= OBJECT_BYTES {
            break;
        }
        let value = (revision + 1).wrapping_mul(field + 7_919) % 99_991;
        let _ = write!(text, "field{field}: value-{value};");
    }
    text.into()
}

fn median_of(samples: &[Figures]) -> Option<Figures> {
    let median_of = |of: ReadValue<Figures>| stats::median_of(samples, of);
    (!samples.is_empty()).then(|| Figures {
        per_sec: median_of(|figures| figures.per_sec),
        cpu_us: median_of(|figures| figures.cpu_us),
        p99: median_of(|figures| figures.p99),
    })
}

fn report(medians: &[[Option<Figures>; 2]], rounds: usize) -> Section {
    let mut text = format!(
        "{CLIENTS} clients on one connection, objects of {OBJECT_BYTES} bytes, medians of {rounds} rounds.\n\n\
         | transactions | server | ops/s | CPU us/op | p99 ms |\n|---|---|---:|---:|---:|\n"
    );
    let (mut rows, mut checks) = (Vec::new(), Vec::new());
    for ((_, name), [etcd, ours]) in STEPS.iter().zip(medians) {
        for (server, figures) in [("etcd", etcd), ("Sternpost", ours)] {
            let Some(figures) = figures else { continue };
            let _ = writeln!(
                text,
                "| {name} | {server} | {} | {} | {} |",
                number(figures.per_sec),
                number(figures.cpu_us),
                number(figures.p99)
            );
        }
        let ours = ours.expect("it is always measured");
        let theirs = |of: ReadValue<Figures>| etcd.as_ref().map_or(f64::NAN, of);
        rows.push(Row {
            name: "objects",
            load: format!("Kubernetes objects, {CLIENTS} clients: {name}"),
            cpu: compare(theirs(|figures| figures.cpu_us), ours.cpu_us, " µs"),
            throughput: compare(theirs(|figures| figures.per_sec), ours.per_sec, "/s"),
            p99: compare(theirs(|figures| figures.p99), ours.p99, " ms"),
            ..Row::default()
        });
        if let Some(etcd) = etcd {
            let ratio = |what: &str, ours, etcd, limit| {
                Check::ratio(&format!("objects, {name}: {what}"), ours, etcd, limit)
            };
            let cpu = ratio("CPU", ours.cpu_us, etcd.cpu_us, Limit::AtMost(0.4));
            let rate = ratio("ops/s", ours.per_sec, etcd.per_sec, Limit::AtLeast(1.2));
            checks.extend([cpu, rate]);
        }
    }
    Section {
        title: "Writes of a Kubernetes API server".to_owned(),
        text,
        rows,
        checks,
    }
}
