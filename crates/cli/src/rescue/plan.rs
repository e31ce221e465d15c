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
    /// The newest data has compacted all its revisions, so a fork wouldn't show.
    Compacted(&'a Candidate),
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
    // Logs may continue a snapshot or the backups, but not a directory with the same state.
    for best in &mut found {
        let equal = all.iter().filter(|it| it.history.contains(&best.history));
        let continued = equal.filter(|it| it.tail.is_some());
        *best = continued
            .max_by_key(|it| it.tail.map(|it| it.end))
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
    let (term, index) = match newest.tail {
        Some(tail) => (Some(tail.end.term), tail.end.index),
        None => (history.term, history.last.index),
    };
    let is_later =
        |end: LogMark| term.map_or(end.index > index, |term| end > LogMark { term, index });
    let logs = logs
        .iter()
        .filter(|it| it.cluster_id == history.cluster_id && is_later(it.end));
    let logs = logs.map(|it| Doubt::Unreached(it, it.end.index.saturating_sub(index).max(1)));
    let older = all
        .iter()
        .filter_map(|it| match history.replaced_writes_of(&it.history) {
            0 => history
                .has_compacted(&it.history)
                .then_some(Doubt::Compacted(it)),
            count => Some(Doubt::Replaced(it, count)),
        });
    logs.chain(older).collect()
}

/// `None` unless a quorum of the members is sure to keep the newest data.
fn quorum<'a>(newest: &'a Candidate, all: &'a [Candidate]) -> Option<Start<'a>> {
    let history = &newest.history;
    let related = all
        .iter()
        .filter(|it| it.can_start() && it.history.timeline() == history.timeline());
    let position = |it: &&Candidate| Reverse((it.history.term, it.history.last.index));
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
