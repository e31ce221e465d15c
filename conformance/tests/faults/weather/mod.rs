//! Wherever etcd stays up, Sternpost stays up: on slow disks, slow links, bad DNS and busy hosts.
//!
//! A seed draws an environment and a fault. A cluster of each server goes through them at the same
//! time, under the same load. Where etcd serves again, Sternpost must do so within 1.5 times etcd's
//! gap plus two election timeouts. No read may be stale, and no write may be lost.
//!
//! A failed attempt prints a directory with the members' logs and all requests.

mod cpu;
mod draw;
mod history;
mod load;
mod scenarios;
mod site;
mod trial;

use cpu::Cpu;
use draw::Weather;
use history::Outage;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;
use sternpost_conformance::{repeat_with, seeds};

/// Short seeds that need little CPU time and no cgroups.
const QUICK_SEEDS: &str = "6,12,15";

/// Two idle cores are enough for this many seeds.
const SEEDS_AT_ONCE: usize = 3;

/// A split vote or a stalled process can double a gap of either server. A gap fails a seed if it is
/// too long in each attempt.
const ATTEMPTS: usize = 3;

/// Chance decides the sums of fewer seeds.
const SUMMED_SEEDS_MIN: usize = 20;

/// The sums of one server over all attempts, including the failed ones.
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
    let seeds = seeds(QUICK_SEEDS, "1-60");
    // Busy neighbours fill most of one core, so the first job gets all seeds that have them.
    let is_busy = |seed: &u64| Weather::draw(*seed).layout.cpu == Cpu::BusyNeighbours;
    let (mut busy, rest): (Vec<u64>, Vec<u64>) = seeds.iter().copied().partition(is_busy);
    let (queue, sums) = (Mutex::new(rest.into_iter()), Mutex::default());
    let job = |own: Vec<u64>| -> Vec<u64> {
        let shared = std::iter::from_fn(|| queue.lock().unwrap().next());
        let seeds = own.into_iter().chain(shared);
        seeds.filter(|seed| !passes(*seed, &sums)).collect()
    };
    let failed: Vec<u64> = thread::scope(|scope| {
        let jobs = (0..SEEDS_AT_ONCE).map(|_| std::mem::take(&mut busy));
        let jobs: Vec<_> = jobs.map(|own| scope.spawn(move || job(own))).collect();
        jobs.into_iter().flat_map(|it| it.join().unwrap()).collect()
    });
    let [ours, theirs] = sums.into_inner().unwrap();
    println!("Sternpost: {ours:.1?}\netcd: {theirs:.1?}");
    assert!(failed.is_empty(), "{}", repeat_with(&failed));
    if seeds.len() >= SUMMED_SEEDS_MIN {
        assert!(ours.gaps < theirs.gaps);
        assert!(ours.failed_requests < theirs.failed_requests);
    }
}

/// Runs a seed, and prints a line for each attempt.
fn passes(seed: u64, sums: &Mutex<[Sums; 2]>) -> bool {
    let weather = Weather::draw(seed);
    for _ in 0..ATTEMPTS {
        let logs = tempfile::TempDir::with_prefix(format!("weather-{seed}-"));
        let logs = logs.expect("the temporary directory is writable");
        let [ours, theirs] = trial::run_both(&weather, logs.path());
        let Ok(ours) = ours else {
            println!("seed {seed}: FAILED | {weather} | {:?}", logs.keep());
            return false;
        };
        let Ok(theirs) = theirs else {
            println!("seed {seed}: ETCD FAILED | {weather} | {:?}", logs.keep());
            continue;
        };
        let mut sums = sums.lock().expect("no holder panics");
        sums[0].add(&ours);
        sums[1].add(&theirs);
        let line = format!("{weather} | Sternpost: {ours} | etcd: {theirs}");
        if ours.keeps_up_with(&theirs, weather.layout.timeouts.election) {
            println!("seed {seed}: ok | {line}");
            return true;
        }
        println!("seed {seed}: TOO SLOW | {line} | {:?}", logs.keep());
    }
    false
}
