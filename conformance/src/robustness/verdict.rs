//! Checks everything that the clients of a run have recorded.

use super::change_log::ChangeLog;
use super::checks::History;
use super::linearizable;
use super::operation::Outcome;
use super::record::Record;
use std::path::Path;

/// Statistics of a successful run.
#[derive(Debug, Default)]
pub struct RunStats {
    /// Operations with a response.
    pub answered: usize,
    /// Operations without a response. Their outcome is unknown.
    pub open: usize,
    /// The numbers of successful and of rejected reads of past revisions.
    pub past: (usize, usize),
    /// The numbers of successful and of rejected compactions.
    pub compactions: (usize, usize),
    /// Number of watches.
    pub watches: usize,
    /// Watches that were cancelled by a compaction.
    pub behind: usize,
    /// Events received by all watches.
    pub events: usize,
    /// The newest revision.
    pub revision: i64,
    /// The output of the linearizability checker.
    pub verdict: String,
}

/// Checks a record with the program `checker`, which writes to `dir`. `wrong` has the violations
/// that were found earlier.
///
/// # Errors
/// With a description of each violated guarantee.
///
/// # Panics
/// When `dir` is not writable.
pub fn judge(
    record: &Record,
    mut wrong: Vec<String>,
    checker: &Path,
    dir: &Path,
) -> Result<RunStats, Vec<String>> {
    let watches = std::mem::take(&mut *record.watches());
    let operations = std::mem::take(&mut *record.operations.lock().expect("no holder panics"));
    let compactions = std::mem::take(&mut *record.compactions.lock().expect("no holder panics"));
    let mut change_log = ChangeLog::default();
    for watch in watches.iter().filter(|watch| watch.options.is_whole()) {
        let events: Vec<_> = watch.events().cloned().collect();
        wrong.extend(change_log.merge(&watch.who, &events).into_iter().take(3));
    }
    let history = History {
        change_log: &change_log,
        watches: &watches,
        operations: &operations,
        compactions: &compactions,
    };
    wrong.extend(history.check());
    let mut seen = seen(&history);
    match linearizable::check(checker, &operations, &change_log, dir) {
        Ok(verdict) => seen.verdict = verdict,
        Err(verdict) => wrong.push(verdict),
    }
    if wrong.is_empty() {
        return Ok(seen);
    }
    dump_history(&history, dir);
    Err(wrong)
}

/// Writes everything that was recorded to `record.txt`, one item per line, for debugging.
fn dump_history(history: &History<'_>, dir: &Path) {
    let compactions = history.compactions.iter().map(|one| format!("{one:?}"));
    let operations = history.operations.iter().map(|one| format!("{one:?}"));
    let watches = history.watches.iter().map(|one| format!("{one:?}"));
    let lines: Vec<String> = compactions.chain(operations).chain(watches).collect();
    let file = dir.join("record.txt");
    std::fs::write(file, lines.join("\n")).expect("the run's directory is writable");
}

fn seen(history: &History<'_>) -> RunStats {
    let operations = history.operations.iter();
    let answered = operations.clone().filter(|one| one.told.known);
    let past = operations.filter(|one| one.told.known && one.ask.past().is_some());
    let compactions = history.compactions.iter();
    let done = compactions.clone().map(|one| &one.outcome);
    let refused = compactions.filter(|one| matches!(one.outcome, Outcome::Refused(_)));
    let watches = history.watches.iter();
    let answered = answered.count();
    let refused_reads = past
        .clone()
        .filter(|one| one.told.refusal.is_some())
        .count();
    RunStats {
        answered,
        open: history.operations.len() - answered,
        past: (past.count() - refused_reads, refused_reads),
        compactions: (
            done.filter(|outcome| matches!(outcome, Outcome::Done(_)))
                .count(),
            refused.count(),
        ),
        watches: history.watches.len(),
        behind: watches
            .clone()
            .filter(|watch| watch.behind.is_some())
            .count(),
        events: watches.map(|watch| watch.events().count()).sum(),
        revision: history.change_log.last(),
        verdict: String::new(),
    }
}
