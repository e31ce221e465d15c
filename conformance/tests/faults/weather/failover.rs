//! A crashed leader is replaced without waiting for the election timeout, and a running one is not.

use super::draw::Trouble;
use super::scenarios::{PLAIN, SERVICE_MESH, close_firewall, run_on};
use super::site::{self, Layout, Site, Timeouts};
use std::time::{Duration, Instant};
use sternpost_conformance::cluster::START_LIMIT;
use sternpost_conformance::cluster::steady::SteadyLoad;
use sternpost_conformance::target::Kind;
use sternpost_conformance::{size, wait};

const PUT_EVERY: Duration = Duration::from_millis(5);
/// Each follower acknowledges this many puts before and after a kill.
const PUTS: usize = 60;

/// Even on a busy machine, only an early election ends within this election timeout.
const PATIENT: Timeouts = Timeouts {
    election: Duration::from_secs(15),
    ..Timeouts::DEFAULT
};

/// What clients of the followers have seen of a crash.
#[derive(Debug)]
struct Failover {
    /// The longest time without an acknowledgement, or that a put has taken.
    gap: Duration,
    failed: usize,
    terms: u64,
}

/// Kills the leader under load, and starts it again.
fn kill_leader(site: &mut Site) -> Failover {
    let leader = site.wait_leader();
    let followers: Vec<usize> = (0..site.members.len()).filter(|it| *it != leader).collect();
    let (term, mut load) = (
        site.status(leader).raft_term,
        SteadyLoad::new("failover", 256),
    );
    for nth in &followers {
        let client = site.client(*nth);
        let _on = site.runtime.enter();
        load.add(client, PUT_EVERY);
    }
    wait_for_puts(&load, followers.len(), Instant::now());
    let begun = Instant::now();
    site.kill(leader);
    wait_for_puts(&load, followers.len(), Instant::now());
    let gap = load.longest_gap(begun, usize::MAX);
    site.runtime.block_on(load.stop());
    let acks = load.acks().into_values().filter(|ack| ack.at > begun);
    let gap = acks.map(|ack| ack.took).fold(gap, Duration::max);
    let failed = load.writes().len() - load.acked();
    let terms = site.status(followers[0]).raft_term - term;
    site.start(leader);
    site.wait_serving();
    Failover { gap, failed, terms }
}

/// Waits until each client has got answers to puts that it has sent after `since`.
fn wait_for_puts(load: &SteadyLoad, clients: usize, since: Instant) {
    wait::until("puts through each follower", START_LIMIT, || {
        let writes = load.writes();
        let is_new = |through| {
            let own = writes.values().filter(|it| it.through == through);
            let acks = own.filter_map(|it| it.ack);
            acks.filter(|ack| ack.at - ack.took > since).count() >= PUTS
        };
        (0..clients).all(is_new).then_some(())
    });
}

#[test]
fn a_crashed_leader_is_replaced_early_and_no_request_fails() {
    for layout in [PLAIN, SERVICE_MESH] {
        let timeouts = PATIENT;
        run_on(Layout { timeouts, ..layout }, |site| {
            let failover = kill_leader(site);
            assert!(failover.gap < PATIENT.election / 2, "{failover:?}");
            assert_eq!((failover.failed, failover.terms), (0, 1));
        });
    }
}

#[test]
fn resets_and_a_firewall_in_one_direction_cause_no_election() {
    let layout = Layout {
        timeouts: PATIENT,
        ..SERVICE_MESH
    };
    run_on(layout, |site| {
        let leader = site.wait_leader();
        let term = site.status(leader).raft_term;
        for trouble in [
            None,
            Some(Trouble::ClosedInbound),
            Some(Trouble::ClosedOutbound),
        ] {
            if let Some(trouble) = trouble {
                close_firewall(site, trouble, leader);
            }
            let resets = if trouble.is_none() { size(3, 30) } else { 1 };
            for _ in 0..resets {
                // After resets in all directions, no connection would be left to ask for a callback.
                let is_reset = |nth: &usize| trouble.is_none() || *nth != leader;
                (0..layout.members)
                    .filter(is_reset)
                    .for_each(|nth| site.proxy(nth).reset());
                site.wait_serving();
                assert_eq!(site.status(leader).raft_term, term, "{trouble:?}");
            }
        }
    });
}

/// The gaps of a cluster's failovers, shortest first.
fn gaps(kind: Kind, layout: Layout, kills: usize) -> Vec<Duration> {
    let logs = tempfile::tempdir().expect("the temporary directory is writable");
    let kill_all = |site: &mut Site| (0..kills).map(|_| kill_leader(site)).collect();
    let all: Vec<Failover> = site::run(kind, layout, 0, logs.path(), kill_all);
    let mut gaps: Vec<Duration> = all.iter().map(|it| it.gap).collect();
    gaps.sort_unstable();
    println!(
        "{kind:?}, {} members, TLS {}, proxies {}: {kills} kills, gaps of {:.2?} to {:.2?}, median {:.2?}",
        layout.members,
        layout.has_tls,
        layout.has_proxies,
        gaps[0],
        gaps[kills - 1],
        gaps[kills / 2]
    );
    let is_clean = |it: &Failover| (it.failed, it.terms) == (0, 1);
    assert!(kind == Kind::Etcd || all.iter().all(is_clean), "{all:?}");
    gaps
}

#[test]
#[ignore = "long: make conformance"]
fn a_crash_pauses_writes_for_an_eighth_of_etcds_time() {
    const ETCD_KILLS: usize = 7;
    if !site::is_supported() {
        return;
    }
    let etcd = gaps(Kind::Etcd, PLAIN, ETCD_KILLS)[ETCD_KILLS / 2];
    let five = Layout {
        members: 5,
        has_tls: true,
        ..PLAIN
    };
    for layout in [PLAIN, five, SERVICE_MESH] {
        let kills = size(5, 50);
        let ours = gaps(Kind::Sternpost, layout, kills);
        assert!(ours[kills / 2] < etcd / 8 && ours[kills - 1] < etcd);
    }
}
