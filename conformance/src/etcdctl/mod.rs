//! Runs scripts of etcdctl commands against two servers and compares the output. Only the
//! differences in [`mask::MASKS`] are permitted.
//!
//! Each line of a script contains the arguments of an etcdctl command:
//!
//! ```text
//! lease grant 1000 => LEASE
//! put key value --lease LEASE
//! get key -w *
//! watch key until 3 lines
//! ```
//!
//! * `=> NAME` stores the first id in the command's output. In later commands, `NAME` stands for
//!   that id.
//! * `-w *` runs the command once for each output format.
//! * `until N lines` stops etcdctl after that many lines of output.
//! * Indented lines after a command are its standard input.

pub mod cluster;
pub mod mask;
pub mod run;
pub mod script;

use crate::target::Target;
use run::Output;
use script::Step;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// Runs a script on both servers, and returns a report for each command whose output differs.
///
/// # Panics
/// When the script is invalid.
#[must_use]
pub fn differences(script: &str, targets: [&Target; 2]) -> Vec<String> {
    let [one, other] = targets;
    let mut sides = [Side::new(one), Side::new(other)];
    let mut reports = Vec::new();
    for step in script::parse(script) {
        let [left, right] = &mut sides;
        let (left_out, right_out) = std::thread::scope(|scope| {
            let other = scope.spawn(|| right.run(&step));
            let one = left.run(&step);
            (one, other.join().expect("running a command never panics"))
        });
        if left_out != right_out {
            let mut report = format!("line {}: etcdctl {}\n", step.line, step.words.join(" "));
            let _ = writeln!(report, "--- {}:\n{left_out}", one.name());
            let _ = writeln!(report, "--- {}:\n{right_out}", other.name());
            reports.push(report);
        }
    }
    reports
}

/// A server, and the names that the script has defined on it.
struct Side {
    endpoint: String,
    identity: mask::Identity,
    names: BTreeMap<String, String>,
}

impl Side {
    fn new(target: &Target) -> Self {
        Self {
            endpoint: target.endpoint().to_owned(),
            identity: mask::Identity::of(target.endpoint()),
            names: BTreeMap::new(),
        }
    }

    fn run(&mut self, step: &Step) -> Output {
        let named = |word: &String| self.names.get(word).unwrap_or(word).clone();
        let words: Vec<String> = step.words.iter().map(named).collect();
        let raw = run::etcdctl(&self.endpoint, &words, &step.stdin, step.until_lines);
        if let Some(name) = &step.bind {
            let id = mask::first_id(&raw.stdout).unwrap_or_default();
            self.names.insert(name.clone(), id);
        }
        mask::apply(&self.identity, &self.names, raw)
    }
}
