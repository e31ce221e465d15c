//! Runs seeds, each in a separate process. Some random values are drawn once per process, such as
//! the order of hash maps and tokio's first random numbers. In a fresh process these values depend
//! only on the seed, not on the seeds that ran before.

use crate::{histories, host, scenarios, trace::Verbosity, world::World};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    env,
    process::{Command, Stdio},
    thread,
};

/// If this environment variable is set, the events of a seed are printed as they happen. If its
/// value is `messages`, the network messages are printed as well.
const SHOW_VARIABLE: &str = "STERNPOST_TRACE";

/// The environment variable that names a scenario to run instead of random faults.
const SCENARIO_VARIABLE: &str = "SCENARIO";

/// The result of one seed.
#[derive(Clone, Debug)]
pub struct Run {
    pub seed: u64,
    pub scenario: Option<&'static str>,
    pub trace: String,
    pub messages: u64,
    pub answers: u64,
    pub violation: Option<String>,
}

impl Run {
    pub fn report(&self) -> String {
        let violation = self.violation.as_deref().unwrap_or_default();
        let seed = self.seed;
        let scenario = self
            .scenario
            .map(|name| format!(" {SCENARIO_VARIABLE}={name}"));
        let scenario = scenario.unwrap_or_default();
        format!("seed {seed} wrong: {violation}\n  again: make sim SEED={seed}{scenario}")
    }
}

fn verbosity() -> Verbosity {
    match env::var(SHOW_VARIABLE).as_deref() {
        Err(_) => Verbosity::Nothing,
        Ok("messages") => Verbosity::Messages,
        Ok(_) => Verbosity::Events,
    }
}

/// In a child process, runs the seed and prints the result. Does nothing in any other process.
pub fn child() {
    let Ok(seed) = env::var(host::SEED) else {
        return;
    };
    let seed: u64 = seed.parse().unwrap();
    host::seed_thread(seed);
    host::set_time(0);
    let scenario = env::var(SCENARIO_VARIABLE).ok();
    let outcome = match scenario.as_deref() {
        Some(histories::NAME) => histories::run(seed, verbosity()),
        name => World::new(seed, name.map(scenarios::named), verbosity()).run(),
    };
    let violation = outcome.violation.unwrap_or_default().replace('\n', " ");
    println!(
        "\noutcome {:016x} {} {} {} {} {violation}",
        outcome.trace, outcome.events, outcome.messages, outcome.answers, outcome.entries
    );
}

/// Runs all seeds, as many at a time as there are processors. Returns the results in the order of
/// `seeds`.
pub fn run_all(
    seeds: impl Iterator<Item = u64> + Send,
    scenario: Option<&'static str>,
) -> Vec<Run> {
    let (seeds, runs) = (Mutex::new(seeds.enumerate()), Mutex::new(BTreeMap::new()));
    let next = || seeds.lock().next();
    let lanes = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for _ in 0..lanes {
            scope.spawn(|| {
                while let Some((at, seed)) = next() {
                    let run = run(seed, scenario);
                    runs.lock().insert(at, run);
                }
            });
        }
    });
    runs.into_inner().into_values().collect()
}

fn run(seed: u64, scenario: Option<&'static str>) -> Run {
    let output = Command::new(env::current_exe().unwrap())
        .args(["one_seed", "--exact", "--nocapture", "--test-threads=1"])
        .env(host::SEED, seed.to_string())
        .envs(scenario.map(|name| (SCENARIO_VARIABLE, name)))
        .stdin(Stdio::null())
        .stderr(Stdio::piped())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if env::var_os(SHOW_VARIABLE).is_some() {
        println!("{text}");
    }
    let line = text.lines().find_map(|line| line.strip_prefix("outcome "));
    let fields: Vec<&str> = line.unwrap_or_default().splitn(6, ' ').collect();
    let [trace, _events, messages, answers, _entries, violation] = fields[..] else {
        let errors = String::from_utf8_lossy(&output.stderr);
        let last: Vec<&str> = errors
            .lines()
            .filter(|line| line.contains("panicked") || line.contains("fatal"))
            .collect();
        return Run {
            seed,
            scenario,
            trace: String::new(),
            messages: 0,
            answers: 0,
            violation: Some(format!(
                "the process ended with {}: {last:?}\n{errors}",
                output.status
            )),
        };
    };
    let violation = violation.trim();
    Run {
        seed,
        scenario,
        trace: trace.to_owned(),
        messages: messages.parse().unwrap(),
        answers: answers.parse().unwrap(),
        violation: (!violation.is_empty()).then(|| violation.to_owned()),
    }
}
