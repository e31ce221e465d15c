//! Takes a cluster of each server through the same environment and fault, at the same time.

use super::draw::{Dns, Fault, Trouble, Weather};
use super::history::{History, Outage};
use super::load::Load;
use super::site::{self, Site};
use std::path::Path;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};
use sternpost_conformance::network::links::Rule;
use sternpost_conformance::target::Kind;
use sternpost_proto::etcdserverpb as pb;

/// Dead or outdated DNS is repaired this long after the fault, plus four election timeouts. A server
/// that needs the repair where etcd doesn't therefore misses the bound.
const DNS_OUTAGE: Duration = Duration::from_secs(10);
/// A cluster that doesn't serve this long after that repair counts as down.
const RECOVERY_LIMIT: Duration = Duration::from_secs(30);
/// The load outlasts the recovery by this time and an election timeout, to show a relapse.
const AFTERMATH: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Keeps two trials in step, so that they send equally many requests on an equally busy machine.
struct Rendezvous(SyncSender<()>, Receiver<()>);

impl Rendezvous {
    fn pair() -> [Self; 2] {
        let (one, other) = (mpsc::sync_channel(1), mpsc::sync_channel(1));
        [Self(one.0, other.1), Self(other.0, one.1)]
    }

    /// Waits for the other trial, unless it has panicked.
    fn meet(&self) {
        let _ = self.0.send(());
        let _ = self.1.recv();
    }
}

/// Returns the outages of Sternpost and of etcd. A wrong answer, or a member that exits or stays
/// down in fair weather, is an error.
pub fn run_both(weather: &Weather, logs: &Path) -> [thread::Result<Outage>; 2] {
    let run_one = |kind: Kind, other: Rendezvous| {
        let requests = logs.join(format!("{}-requests.log", kind.name()));
        site::run(kind, weather.layout, weather.seed, logs, move |site| {
            run(site, weather, &other, &requests)
        })
    };
    let [ours, theirs] = Rendezvous::pair();
    thread::scope(|scope| {
        let ours = scope.spawn(|| run_one(Kind::Sternpost, ours));
        let theirs = scope.spawn(|| run_one(Kind::Etcd, theirs));
        [ours.join(), theirs.join()]
    })
}

fn run(site: &mut Site, weather: &Weather, other: &Rendezvous, requests: &Path) -> Outage {
    other.meet();
    let leader = site.wait_leader();
    worsen(site, weather, leader);
    let load = Load::start(site, leader, weather.large_value_bytes());
    sleep(weather.lead_time);

    // The environment alone may have changed the leader.
    let victim = (site.leader().unwrap_or(leader) + weather.victim) % site.members.len();
    load.avoid(victim);
    let fault = Instant::now();
    disturb(site, weather, leader);
    inject(site, &load, weather.fault, victim);
    wait_recovery(site, &load, weather, fault);
    other.meet();
    sleep(AFTERMATH + weather.layout.timeouts.election);

    let observed = fault..Instant::now();
    let history = load.finish(site);
    std::fs::write(requests, history.describe(fault, victim)).expect("the directory is writable");
    clear_up(site);
    check_answers(site, &history);
    history.outage(&observed, &site.running())
}

fn worsen(site: &mut Site, weather: &Weather, leader: usize) {
    let size = site.members.len();
    let role = |nth: usize| (nth + size - leader) % size;
    for (nth, member) in site.members.iter().enumerate() {
        member.disk.set_delay(weather.sync_time(role(nth)));
    }
    site.set_links(|from, to| weather.rule(role(from), role(to)));
    site.dns.set_delay(weather.dns.delay());
    site.cpu.start_neighbours();
}

/// Begins the trouble. Roles count from `leader`, as those of the links do.
fn disturb(site: &Site, weather: &Weather, leader: usize) {
    let Some((trouble, troubled)) = weather.trouble else {
        return;
    };
    let size = site.members.len();
    let (role, nth) = (
        |nth: usize| (nth + size - leader) % size,
        (leader + troubled) % size,
    );
    site.set_links(|from, to| Rule {
        refuses_dials: trouble.refuses_dial(nth, from, to),
        ..weather.rule(role(from), role(to))
    });
    match trouble {
        Trouble::Stall(time) => site.proxy(nth).stall(time),
        Trouble::Loss(time) => site.proxy(nth).lose(time),
        Trouble::Reset | Trouble::ClosedInbound => site.proxy(nth).reset(),
        Trouble::ClosedOutbound => (0..size).for_each(|it| site.proxy(it).reset()),
    }
}

fn inject(site: &mut Site, load: &Load, fault: Fault, victim: usize) {
    match fault {
        Fault::Kill => site.kill(victim),
        Fault::Freeze(time) => {
            site.process(victim).pause();
            // A former leader finds these reads when it wakes up.
            load.probe(site, victim);
            sleep(time);
            site.process(victim).resume();
        }
        Fault::Restart | Fault::Move => {
            site.stop(victim);
            if fault == Fault::Move {
                site.relocate(victim);
            }
            site.start(victim);
            load.probe(site, victim);
        }
    }
}

/// Waits until all running members serve, or the time is up.
fn wait_recovery(site: &Site, load: &Load, weather: &Weather, fault: Instant) {
    let running = site.running();
    let recovers_by = |deadline| {
        while Instant::now() < deadline {
            if load
                .history()
                .outage(&(fault..Instant::now()), &running)
                .has_ended()
            {
                return true;
            }
            sleep(POLL_INTERVAL);
        }
        false
    };
    let repair = fault + DNS_OUTAGE + weather.layout.timeouts.election * 4;
    if !recovers_by(repair) {
        site.publish_addresses();
        site.dns
            .set_delay(weather.dns.delay().or(Dns::Fast.delay()));
        recovers_by(repair + RECOVERY_LIMIT);
    }
}

fn clear_up(site: &Site) {
    for member in &site.members {
        member.disk.set_delay(Duration::ZERO);
    }
    site.set_links(|_, _| Rule::default());
    site.publish_addresses();
    site.dns.set_delay(Dns::Fast.delay());
}

fn check_answers(site: &Site, history: &History) {
    history.assert_nothing_stale();
    let all = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        keys_only: true,
        ..Default::default()
    };
    for nth in site.running() {
        let list = site.call(nth, "a list", async |mut it| it.kv.range(all.clone()).await);
        history.assert_nothing_lost(&list);
    }
}
