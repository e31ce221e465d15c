//! Wherever etcd stays up, Sternpost stays up: on slow disks, slow links, bad DNS and busy hosts, and
//! behind proxies and firewalls.
//!
//! A seed draws an environment and a fault. A cluster of each server goes through them at the same
//! time, under the same load. Where etcd serves again, Sternpost must do so within 1.5 times etcd's
//! gap plus [`EXCESS_MAX`] election timeouts. No read may be stale, and no write may be lost.
//!
//! A failed seed prints a directory with the members' logs and all requests.

mod cpu;
mod draw;
mod failover;
mod history;
mod load;
mod proxy;
mod scenarios;
mod site;
mod trial;

use cpu::Cpu;
use draw::Weather;
use history::Outage;
use std::sync::Mutex;
use std::time::Duration;
use sternpost_conformance::seeds;

/// Short seeds that need little CPU time and no cgroups.
const QUICK_SEEDS: &str = "6,12,15";

/// Two idle cores are enough for this many seeds.
const SEEDS_AT_ONCE: usize = 3;

/// A gap may exceed 1.5 times etcd's by this many election timeouts, because those are drawn at random.
/// Of the seeds 1 to 60 on two busy cores, five have an excess: 0.2, 0.6, 1.4, 1.5 and 2.6. If that tail
/// is exponential, chance fails one run of 60 seeds in 20.
const EXCESS_MAX: f64 = 6.0;

/// Chance decides the sums of fewer seeds.
const SUMMED_SEEDS_MIN: u64 = 20;

/// In most environments, the timeouts give both servers the same gaps. Sternpost's sum is lower
/// because of the few in which etcd stalls. Fewer seeds than this may include none of them.
const STRICT_SEEDS_MIN: u64 = 60;

/// With fewer seeds, Sternpost's gaps may add up to this multiple of etcd's.
const EQUAL_GAPS_MARGIN: f64 = 1.25;

/// The sums of one server over all seeds.
#[derive(Debug, Default)]
struct Sums {
    gaps: Duration,
    failed_requests: usize,
}

impl Sums {
    fn add(&mut self, outage: &Outage) {
        self.gaps += outage.puts.length + outage.gets.length;
        self.failed_requests += outage.failed_requests;
    }
}

#[test]
fn sternpost_serves_wherever_etcd_serves() {
    if !site::is_supported() {
        return;
    }
    let seeds = seeds(QUICK_SEEDS, "1-60").at_least(SUMMED_SEEDS_MIN);
    let (busy_core, sums) = (Mutex::new(()), Mutex::default());
    seeds.run_each(SEEDS_AT_ONCE, |seed| {
        let weather = Weather::draw(seed);
        // Busy neighbours fill most of one core, so only one seed at a time may have them.
        let _turn = (weather.layout.cpu == Cpu::BusyNeighbours).then(|| busy_core.lock());
        compare(&weather, &sums);
    });
    let [ours, theirs] = sums.into_inner().unwrap();
    println!("Sternpost: {ours:.1?}\netcd: {theirs:.1?}");
    if seeds.taken() >= SUMMED_SEEDS_MIN {
        assert!(ours.gaps < theirs.gaps.mul_f64(EQUAL_GAPS_MARGIN));
        assert!(ours.failed_requests < theirs.failed_requests);
    }
    if seeds.taken() >= STRICT_SEEDS_MIN {
        assert!(ours.gaps < theirs.gaps);
    }
}

/// Runs a seed once, and prints a line for it.
fn compare(weather: &Weather, sums: &Mutex<[Sums; 2]>) {
    let seed = weather.seed;
    let logs = tempfile::TempDir::with_prefix(format!("weather-{seed}-"));
    let logs = logs.expect("the temporary directory is writable");
    let [ours, theirs] = trial::run_both(weather, logs.path());
    let Ok(ours) = ours else {
        panic!("seed {seed}: FAILED | {weather} | {:?}", logs.keep());
    };
    let Ok(theirs) = theirs else {
        let line = format!("{weather} | Sternpost: {ours} | {:?}", logs.keep());
        assert!(ours.has_ended(), "seed {seed}: BOTH FAILED | {line}");
        return println!("seed {seed}: only etcd failed | {line}");
    };
    {
        let mut sums = sums.lock().expect("no holder panics");
        sums[0].add(&ours);
        sums[1].add(&theirs);
    }
    let excess = ours.excess_over(&theirs, weather.layout.timeouts.election);
    let line = format!("excess {excess:.2} | {weather} | Sternpost: {ours} | etcd: {theirs}");
    assert!(
        excess <= EXCESS_MAX,
        "seed {seed}: FAILED | {line} | {:?}",
        logs.keep()
    );
    println!("seed {seed}: ok | {line}");
}
