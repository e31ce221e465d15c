//! During a partition, each member shows clients and probes the same signals as etcd does.
//!
//! The full size runs all partitions. `STERNPOST_FAULTS` selects some by name, separated by commas.

mod shapes;
mod signals;

use shapes::Partition;
use signals::Shown;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};
use sternpost_conformance::cluster::{Addresses, Plan};
use sternpost_conformance::network::{Network, Protocol, links::Rule};
use sternpost_conformance::target::Kind;
use sternpost_conformance::{repeat, size, wait};

/// The default of both servers.
const ELECTION: Duration = Duration::from_secs(1);

/// Streams end this many election timeouts after the leader is lost. The signals are watched for as
/// long.
const WATCHED_ELECTIONS: u32 = 3;

/// A stalled process or a split vote can change etcd's signals. Sternpost runs once, and must show
/// what etcd shows in one of this many runs.
const RUNS_OF_ETCD: usize = 3;

/// The members mostly wait, so several clusters fit on two cores.
const PARTITIONS_AT_ONCE: usize = 3;

#[test]
fn three_members_show_what_etcd_shows() {
    compare_all(3, "0|12,0<1,0>1>2");
}

#[test]
fn five_members_show_what_etcd_shows() {
    compare_all(5, "01|234,01>2>3>4,0|23 1|34 2|4");
}

fn compare_all(members: usize, quick: &str) {
    if let Err(why) = Network::run(Protocol::Ipv4, 1, 0, |_| ()) {
        return Network::missing(&why);
    }
    let selected =
        std::env::var("STERNPOST_FAULTS").unwrap_or_else(|_| size(quick, "all").to_owned());
    let mut partitions = shapes::selected(&selected);
    partitions.retain(|partition| partition.size() == members);
    let mut names = Vec::new();
    for group in partitions.chunks(size(1, PARTITIONS_AT_ONCE)) {
        thread::scope(|scope| {
            let runs = Vec::from_iter(group.iter().map(|it| scope.spawn(|| matches_etcd(it))));
            for (partition, run) in group.iter().zip(runs) {
                let matches = run.join().expect("both servers run");
                names.extend((!matches).then_some(&partition.name));
            }
        });
    }
    assert!(names.is_empty(), "the signals differ in {names:?}");
}

fn matches_etcd(partition: &Partition) -> bool {
    let (ours, theirs) = thread::scope(|scope| {
        let theirs = scope.spawn(|| run(Kind::Etcd, partition));
        let ours = run(Kind::Sternpost, partition);
        (ours, theirs.join().expect("etcd runs"))
    });
    let repeated = (1..RUNS_OF_ETCD).map(|_| {
        repeat(&format!("{}: only etcd's run", partition.name));
        run(Kind::Etcd, partition)
    });
    let mut runs = std::iter::once(theirs).chain(repeated);
    runs.any(|theirs| is_equal(partition, &ours, &theirs))
}

/// Prints the differences.
fn is_equal(partition: &Partition, ours: &[Shown], theirs: &[Shown]) -> bool {
    let (name, mut is_equal) = (&partition.name, true);
    for (role, (ours, theirs)) in ours.iter().zip(theirs).enumerate() {
        let Some(expected) = partition.has_leader(role) else {
            continue;
        };
        if ours != theirs || !theirs.contains(&signals::has_leader(expected)) {
            println!("{name}: member {role}, expected to have a leader: {expected}");
            println!("  only Sternpost: {:?}", ours - theirs);
            println!("  only etcd: {:?}", theirs - ours);
            is_equal = false;
        }
    }
    println!("{name}: {}", if is_equal { "equal" } else { "different" });
    is_equal
}

/// The time after the cut from which the signals must be final. etcd's leader takes up to two
/// election timeouts to step down, and its followers then take up to two to campaign. Sternpost
/// takes one and a half for each step.
fn settling_time(kind: Kind) -> Duration {
    ELECTION * if kind == Kind::Etcd { 5 } else { 4 }
}

/// Partitions a new cluster, and returns the signals of each member, beginning with the leader. The
/// cluster must recover afterwards.
fn run(kind: Kind, partition: &Partition) -> Vec<Shown> {
    let size = partition.size();
    let number = |count: usize| u8::try_from(count).expect("members are few");
    let ran = Network::run(Protocol::Ipv4, number(size), 1, |network| {
        let addresses = Addresses::Network(Arc::clone(network));
        let mut cluster = Plan::new(kind, size).on(&addresses).without_fsync().start();
        let shown = wait::block_on(|| async {
            let leader = cluster.wait_leader().await;
            let nth = |role: usize| (leader + role) % size;
            let mut observers = Vec::new();
            for role in 0..size {
                observers.push(signals::Observer::new(&cluster, nth(role)).await);
            }
            for (from, to) in partition.cuts() {
                let links = network.links();
                links.set(number(nth(from) + 1), number(nth(to) + 1), Rule::CUT);
            }
            let from = Instant::now() + settling_time(kind);
            let period = from..from + ELECTION * WATCHED_ELECTIONS;
            let observed = observers.into_iter().map(|it| it.observe(period.clone()));
            futures_util::future::join_all(observed).await
        });
        if kind == Kind::Sternpost {
            network.links().heal();
            cluster.wait_healthy_all();
        }
        cluster.kill_all();
        shown
    });
    ran.expect("there is a test network")
}
