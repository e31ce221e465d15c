//! Sternpost serves every ordinary load that etcd serves in a container of the same size, and is
//! never killed for its memory.
//!
//! A seed draws a container, a disk and one or two loads, and a single member of each server gets
//! them in turn.

mod client;
mod draw;
mod load;
mod scenarios;
mod trial;

use draw::Case;
use sternpost_conformance::target::Kind;
use sternpost_conformance::{repeat_with, seeds};

/// Seeds that need little time.
const QUICK_SEEDS: &str = "6,28,30";

/// A busy machine can make any server time out, so a timeout fails a seed only if it occurs in each
/// attempt. Any other error fails it at once.
const ATTEMPTS: usize = 3;

/// Among this many seeds, etcd must serve half, or the comparison says too little.
const COUNTED_SEEDS_MIN: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Verdict {
    BothServe,
    TooMuchForEtcd,
    TimedOut,
    Failed,
}

#[test]
fn sternpost_serves_whatever_etcd_serves() {
    if !trial::has_slow_disks() {
        return;
    }
    let seeds = seeds(QUICK_SEEDS, "1-30");
    let (mut served, mut failed) = (0, Vec::new());
    for seed in &seeds {
        let mut verdicts = (0..ATTEMPTS).map(|_| compare(*seed));
        match verdicts.find(|it| *it != Verdict::TimedOut) {
            Some(Verdict::BothServe) => served += 1,
            Some(Verdict::TooMuchForEtcd) => {}
            _ => failed.push(*seed),
        }
    }
    println!("both serve {served} of {} seeds", seeds.len());
    assert!(failed.is_empty(), "{}", repeat_with(&failed));
    assert!(seeds.len() < COUNTED_SEEDS_MIN || 2 * served >= seeds.len());
}

fn compare(seed: u64) -> Verdict {
    let case = Case::draw(seed);
    let [ours, theirs] = [Kind::Sternpost, Kind::Etcd].map(|kind| trial::run(kind, &case));
    let verdict = match (&ours.result, &theirs.result) {
        _ if ours.has_died => Verdict::Failed,
        (_, Err(_)) => Verdict::TooMuchForEtcd,
        (Ok(()), _) => Verdict::BothServe,
        (Err(error), _) if error.contains("timed out") => Verdict::TimedOut,
        (Err(_), _) => Verdict::Failed,
    };
    println!("seed {seed}: {verdict:?}: {case:?}\n  Sternpost: {ours}\n  etcd: {theirs}");
    if verdict == Verdict::Failed {
        println!("{}", ours.log_tail);
    }
    verdict
}
