//! Decides what to do with the states that the sources yield. `check` prints this plan, and
//! `snapshot restore` executes it. Nothing here reads a file or a clock.

use super::candidate::Candidate;
use std::{cmp::Reverse, collections::BTreeSet};
use sternpost_proto::internal::MemberRecord;
use sternpost_storage::LogMark;

/// What the operator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// To start the one member whose data is given. The others may be running.
    StartMember,
    /// To get the cluster back, if possible without a restore.
    StartCluster,
    Restore,
}

/// A log with entries that no candidate of directories has.
pub struct UnreachedLog {
    pub name: String,
    /// The position of its directory in the sources.
    pub directory: usize,
    pub has_writes: bool,
    pub cluster_id: u64,
    pub end: LogMark,
}

/// The decision, and the reasons to keep some of the other sources.
pub struct Plan<'a> {
    pub outcome: Outcome<'a>,
    /// The newest candidate of each history, the youngest timeline first.
    pub newest: Vec<&'a Candidate>,
    pub doubts: Vec<Doubt<'a>>,
}

/// The next step.
pub enum Outcome<'a> {
    NoData,
    Start(Start<'a>),
    Restore(&'a Candidate),
    /// The operator chooses one of [`Plan::newest`].
    Choose,
}

/// The order in which members start on their own data.
pub struct Start<'a> {
    /// The smallest quorum, in which no member wins an election against the newest log.
    pub first: Vec<&'a Candidate>,
    pub later: Vec<&'a Candidate>,
    /// The voters that must be replaced.
    pub lost: Vec<&'a (u64, MemberRecord)>,
}

/// A source that may have writes which the newest data lacks.
pub enum Doubt<'a> {
    /// At least this many entries of the log come after the newest data, and can't be applied.
    Unreached(&'a UnreachedLog, u64),
    /// A later leader has replaced this many writes that are not known to be committed.
    Replaced(&'a Candidate, usize),
}

impl Plan<'_> {
    /// Whether a restore would give up writes in the log of this directory, and use none of its data.
    /// That needs the operator's consent, which is a command without the directory.
    pub fn leaves_out(&self, directory: usize) -> bool {
        self.doubts.iter().any(|doubt| {
            matches!(doubt, Doubt::Unreached(log, _) if log.directory == directory && log.has_writes)
        }) && !self.newest[0].uses(directory)
    }

    /// Whether that is true of any directory.
    pub fn leaves_out_a_log(&self) -> bool {
        let is_left_out = |it: &Doubt<'_>| matches!(it, Doubt::Unreached(log, _) if self.leaves_out(log.directory));
        self.doubts.iter().any(is_left_out)
    }
}

/// Makes the plan. Of equal candidates, the first is used.
pub fn plan<'a>(all: &'a [Candidate], logs: &'a [UnreachedLog], goal: Goal) -> Plan<'a> {
    let newest = newest(all);
    let (outcome, doubts) = match newest[..] {
        [] => (Outcome::NoData, Vec::new()),
        [only] => {
            let doubts = doubts(only, all, logs);
            // Clients may have seen the revisions of such entries, and only a restore skips them.
            let lacks_entries = doubts.iter().any(|it| matches!(it, Doubt::Unreached(..)));
            let start = match goal {
                Goal::StartMember => only.can_start().then(|| Start {
                    first: vec![only],
                    later: Vec::new(),
                    lost: Vec::new(),
                }),
                Goal::StartCluster if !lacks_entries && only.tail.is_none() => quorum(only, all),
                Goal::StartCluster | Goal::Restore => None,
            };
            (start.map_or(Outcome::Restore(only), Outcome::Start), doubts)
        }
        _ => (Outcome::Choose, Vec::new()),
    };
    Plan {
        outcome,
        newest,
        doubts,
    }
}

/// Counts the entries that a majority of the voters has as committed. A log learns that only with a
/// later write, so it never says so of the last one.
pub fn note_majorities(all: &mut [Candidate]) {
    for nth in 0..all.len() {
        let (own, history) = (&all[nth], &all[nth].history);
        let has_majority = |index| {
            let entry = history.entries.get(&index);
            let related = all
                .iter()
                .filter(|it| it.history.timeline() == history.timeline());
            let holders =
                related.filter(|it| entry.is_some() && it.history.entries.get(&index) == entry);
            let holders = BTreeSet::from_iter(holders.map(|it| it.member_id));
            own.voters().filter(|it| holders.contains(&it.0)).count() > own.voters().count() / 2
        };
        let points = history.points.iter().rev().copied();
        let mut open = points.take_while(|it| it.index > history.committed.index);
        if let Some(point) = open.find(|it| has_majority(it.index)) {
            all[nth].history.committed = point;
        }
    }
}

fn newest(all: &[Candidate]) -> Vec<&Candidate> {
    let mut found: Vec<&Candidate> = Vec::new();
    for candidate in all {
        if !found
            .iter()
            .any(|it| it.history.contains(&candidate.history))
        {
            found.retain(|it| !candidate.history.contains(&it.history));
            found.push(candidate);
        }
    }
    for best in &mut found {
        let equal = all.iter().filter(|it| it.history.contains(&best.history));
        // The same writes may be followed by elections and changes of members.
        let is_alike = |it: &&Candidate| {
            it.condition == best.condition && it.history.timeline() == best.history.timeline()
        };
        let latest = equal.clone().filter(is_alike).min_by_key(position);
        // Logs may continue a snapshot or the backups, but not a directory with the same state.
        let continued = equal.filter(|it| it.tail.is_some());
        *best = continued
            .max_by_key(|it| it.tail.map(|it| it.end))
            .or(latest)
            .unwrap_or(best);
    }
    found.sort_by_key(|it| Reverse(it.history.lineage[0].began_unix_millis));
    found
}

fn doubts<'a>(
    newest: &Candidate,
    all: &'a [Candidate],
    logs: &'a [UnreachedLog],
) -> Vec<Doubt<'a>> {
    let history = &newest.history;
    let unreached = logs.iter().filter_map(|log| {
        let count = if log.cluster_id == history.cluster_id {
            entries_after(newest, newest.tail.map(|it| it.end), log.end)
        } else {
            // The newest data contains all states of that cluster.
            let related = all
                .iter()
                .filter(|it| it.history.cluster_id == log.cluster_id);
            let counts = related.map(|it| entries_after(it, None, log.end));
            counts.min().unwrap_or(1) * u64::from(log.has_writes)
        };
        (count > 0).then_some(Doubt::Unreached(log, count))
    });
    let replaced = all.iter().filter_map(|it| {
        let count = history.replaced_writes_of(&it.history);
        (count > 0).then_some(Doubt::Replaced(it, count))
    });
    unreached.chain(replaced).collect()
}

/// The least number of entries by which a log that ends at `end` passes a state, or its `tail`.
fn entries_after(state: &Candidate, tail: Option<LogMark>, end: LogMark) -> u64 {
    let own = (state.history.term, state.history.last.index);
    let (term, index) = tail.map_or(own, |it| (Some(it.term), it.index));
    if term.map_or(end.index > index, |term| end > LogMark { term, index }) {
        end.index.saturating_sub(index).max(1)
    } else {
        0
    }
}

/// Sorts the log that raft prefers first.
fn position(candidate: &&Candidate) -> Reverse<(Option<u64>, u64)> {
    Reverse((candidate.history.term, candidate.history.last.index))
}

/// `None` unless a quorum of the members is sure to keep the newest data.
fn quorum<'a>(newest: &'a Candidate, all: &'a [Candidate]) -> Option<Start<'a>> {
    let history = &newest.history;
    let related = all
        .iter()
        .filter(|it| it.can_start() && it.history.timeline() == history.timeline());
    let mut voters = Vec::from_iter(newest.voters());
    voters.sort_by_key(|it| &it.1.name);
    let (mut intact, mut lost) = (Vec::new(), Vec::new());
    for voter in &voters {
        match related
            .clone()
            .filter(|it| it.member_id == voter.0)
            .min_by_key(position)
        {
            Some(own) => intact.push(own),
            None => lost.push(*voter),
        }
    }
    intact.sort_by_key(position);
    let (first, later) = intact.split_at_checked(voters.len() / 2 + 1)?;
    let keeps_data = first[0].history.contains(history)
        && first.iter().all(|it| it.history.has_committed_of(history));
    keeps_data.then(|| Start {
        first: first.to_vec(),
        later: later.to_vec(),
        lost,
    })
}

#[cfg(test)]
mod tests;
