//! Runs random scripts on the model and on several stores, which differ in engine (in-memory or
//! RocksDB) and in batch size. The model and the stores must give the same results, and all stores
//! must have the same digest.
//!
//! A failure prints a short script. Save it under `testscripts/`, with `---` as the last line, to
//! add it to the golden tests.

mod auth;
mod crowd;
mod generate;
mod thresholds;

use generate::Plan;

use proptest::{
    strategy::Strategy,
    test_runner::{Config, TestCaseError, TestError, TestRunner},
};
use std::{
    env,
    panic::{AssertUnwindSafe, catch_unwind},
};
use sternpost_storage::testing::{
    Engine, Machine, Model,
    fuzz::{commands_input, fuzz_commands},
    script::{Session, Step, parse, print},
};
use tempfile::TempDir;

/// RocksDB gets fewer cases, because opening a database takes as long as a whole run in memory.
const CASES_PER_ROCKSDB_CASE: u32 = 10;
/// Large cases are rarer, because a run with thousands of keys takes a hundred times as long as a
/// run with a dozen keys.
const CASES_PER_LARGE_CASE: u32 = 40;
const CASES_PER_LARGE_ROCKSDB_CASE: u32 = 130;

/// A store under test. A session numbers the log entries of a script. Each store has a separate
/// session, so all stores get the same entries.
struct Candidate {
    name: &'static str,
    engine: Machine,
    session: Session,
    /// Dropped after the engine.
    _directory: Option<TempDir>,
}

impl Candidate {
    fn in_memory(name: &'static str, chunk_max: usize) -> Self {
        let engine = Machine::in_memory(chunk_max);
        Self {
            name,
            engine,
            session: Session::default(),
            _directory: None,
        }
    }

    fn on_rocksdb(name: &'static str, chunk_max: usize) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let engine = Machine::in_directory(directory.path(), chunk_max);
        Self {
            name,
            engine,
            session: Session::default(),
            _directory: Some(directory),
        }
    }
}

/// A run on the model and on all candidates.
struct Run {
    model: Model,
    session: Session,
    candidates: Vec<Candidate>,
}

impl Run {
    fn step(&mut self, step: &Step) -> Result<(), String> {
        let expected = self.session.step(&mut self.model, step);
        let mut digest = None;
        for candidate in &mut self.candidates {
            let actual = candidate.session.step(&mut candidate.engine, step);
            same(&expected, &actual).map_err(|detail| format!("{}: {detail}", candidate.name))?;
            let own = candidate.engine.digest();
            if *digest.get_or_insert(own) != own {
                return Err(format!("{}: the digest differs", candidate.name));
            }
        }
        Ok(())
    }
}

/// Runs plans on the model and on the candidates, and records each executed step in `script`.
fn compare(
    plans: &[Plan],
    candidates: Vec<Candidate>,
    script: &mut Vec<Step>,
) -> Result<(), String> {
    let mut run = Run {
        model: Model::new(),
        session: Session::default(),
        candidates,
    };
    for plan in plans {
        script.push(plan.resolve(&run.model));
        run.step(&script[script.len() - 1])?;
    }
    Ok(())
}

fn same(expected: &str, actual: &str) -> Result<(), String> {
    if expected == actual {
        return Ok(());
    }
    let mut expected = expected.lines();
    let mut actual = actual.lines();
    loop {
        let pair = (expected.next(), actual.next());
        if pair.0 != pair.1 {
            let (expected, actual) = (pair.0.unwrap_or("nothing"), pair.1.unwrap_or("nothing"));
            return Err(format!(
                "the last step returned\n  {actual}\nbut the model returned\n  {expected}"
            ));
        }
    }
}

/// Runs random plans until one fails, then reduces it to a short script.
fn explore(
    cases: u32,
    plans: impl Strategy<Value = Vec<Plan>>,
    candidates: impl Fn() -> Vec<Candidate>,
) {
    let config = Config {
        cases: cases.max(1),
        failure_persistence: None,
        max_shrink_iters: 4000,
        max_shrink_time: 60_000,
        ..Config::default()
    };
    let outcome = TestRunner::new(config).run(&plans, |plans| {
        let mut steps = Vec::new();
        compare(&plans, candidates(), &mut steps).map_err(TestCaseError::fail)?;
        let text = print(&steps);
        let again = parse(&text).map_err(|error| TestCaseError::fail(error.to_string()))?;
        if print(&again) != text {
            return Err(TestCaseError::fail(
                "the script changes when it is printed and parsed again",
            ));
        }
        Ok(())
    });
    if let Err(TestError::Fail(reason, plans)) = outcome {
        let mut steps = Vec::new();
        // If the store panics, `steps` still contains the script up to the panic.
        let run = AssertUnwindSafe(|| compare(&plans, candidates(), &mut steps).is_err());
        let failed_again = catch_unwind(run).unwrap_or(true);
        assert!(!failed_again, "{reason}\n\n{}", print(&steps));
        panic!(
            "{reason}\nthe failure is intermittent, so the store is not deterministic:\n\n{}",
            print(&steps)
        );
    }
}

/// The number of runs. `scripts/mutants.sh` lowers it with proptest's own variable.
fn cases() -> u32 {
    match env::var("PROPTEST_CASES") {
        Ok(cases) => cases.parse().expect("PROPTEST_CASES is a number"),
        Err(_) => sternpost_size::size(160, 2000),
    }
}

fn in_memory() -> Vec<Candidate> {
    vec![
        Candidate::in_memory("in memory", usize::MAX),
        Candidate::in_memory("in memory, one by one", 1),
    ]
}

#[test]
fn memory_backend_matches_model() {
    explore(cases(), generate::plans(), in_memory);
}

#[test]
fn rocksdb_backend_matches_model() {
    explore(cases() / CASES_PER_ROCKSDB_CASE, generate::plans(), || {
        let mut candidates = in_memory();
        candidates.push(Candidate::on_rocksdb("RocksDB", usize::MAX));
        candidates.push(Candidate::on_rocksdb("RocksDB, two by two", 2));
        candidates
    });
}

/// Tests users, roles and permissions, with one batch or many, with and without restarts.
#[test]
fn memory_permissions_match_model() {
    explore(cases(), auth::plans(), in_memory);
}

#[test]
fn rocksdb_permissions_match_model() {
    explore(
        cases() / CASES_PER_ROCKSDB_CASE,
        auth::plans(),
        on_both_engines,
    );
}

/// Tests thousands of keys, with all entries of a step in one batch.
#[test]
fn memory_counts_match_model() {
    explore(cases() / CASES_PER_LARGE_CASE, crowd::plans(), || {
        vec![Candidate::in_memory("in memory", usize::MAX)]
    });
}

#[test]
fn rocksdb_counts_match_model() {
    explore(
        cases() / CASES_PER_LARGE_ROCKSDB_CASE,
        crowd::plans(),
        || {
            vec![
                Candidate::on_rocksdb("RocksDB", usize::MAX),
                Candidate::in_memory("in memory, by tens", 10),
            ]
        },
    );
}

fn on_both_engines() -> Vec<Candidate> {
    vec![
        Candidate::on_rocksdb("RocksDB", usize::MAX),
        Candidate::in_memory("in memory, one by one", 1),
    ]
}

#[test]
fn prefetching_transactions_match_model() {
    explore(
        cases() / CASES_PER_ROCKSDB_CASE,
        thresholds::padded_writes(),
        in_memory,
    );
}

#[test]
fn large_transactions_match_model() {
    explore(
        cases() / CASES_PER_LARGE_ROCKSDB_CASE,
        thresholds::large_transactions(),
        on_both_engines,
    );
}

#[test]
fn long_keys_match_model() {
    explore(
        cases() / CASES_PER_ROCKSDB_CASE,
        thresholds::long_keys(),
        in_memory,
    );
}

#[test]
fn split_batches_match_model() {
    explore(
        cases() / CASES_PER_LARGE_ROCKSDB_CASE,
        thresholds::split_batches(),
        on_both_engines,
    );
}

#[test]
fn a_revision_that_is_read_in_parts_has_all_its_events() {
    let value = "v".repeat(5 << 20);
    let script = format!("txn {{ put a {value}; put b 1 }} {{ }}");
    let [Step::Apply(payloads)] = &parse(&script).unwrap()[..] else {
        panic!("the script is one batch");
    };
    let mut store = Machine::in_memory(4);
    store.apply(&Session::default().entries(payloads));
    assert_eq!(store.history(2, 1).unwrap()[0].events.len(), 2);
}

/// This test doesn't use the model, which would be too slow for so many keys. It computes the
/// expected counts from the key numbers instead.
#[test]
fn counts_span_many_runs_of_blocks() {
    const KEYS: u32 = 90_000;
    // The store keeps key counts for blocks of adjacent keys, and groups the blocks into runs. It
    // splits blocks only after a batch, so one large batch would create few runs. Use small batches
    // instead.
    let mut store = Machine::in_memory(4);
    let entries = Session::default().entries(&crowd::all_puts(KEYS));
    store.apply(&entries);
    for first in (0..KEYS).step_by(7_919) {
        for last in (first..KEYS).step_by(4_987) {
            let count = store.count(&crowd::key(first), &crowd::key(last));
            assert_eq!(
                count,
                i64::from(last - first),
                "keys from {first} to {last}"
            );
        }
    }
    assert_eq!(store.summary().keys_total, i64::from(KEYS));
}

/// The server rejects transactions that write a key twice. If such a
/// transaction is applied anyway, no member may stop, and all members must get
/// the same result.
#[test]
fn invalid_transactions_do_not_crash_or_diverge() {
    let config = Config {
        cases: cases(),
        failure_persistence: None,
        ..Config::default()
    };
    let outcome = TestRunner::new(config).run(&generate::unchecked_payloads(), |payloads| {
        fuzz_commands(&commands_input(&payloads));
        Ok(())
    });
    if let Err(TestError::Fail(reason, payloads)) = outcome {
        panic!("{reason}\n\n{}", print(&[Step::Apply(payloads)]));
    }
}
