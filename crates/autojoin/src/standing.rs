//! The one decision whether a process may act for its cluster. Voting, serving, readiness and
//! backups all follow it.
//!
//! The supervisor collects [`Facts`] in each round of status requests. For example, a founder of
//! three members is first [`Standing::Unready`], so that it can add the others, and becomes
//! [`Standing::Acting`] once a second member votes.

use crate::{original::Original, sole_voter::Verdict};
use std::time::Duration;

/// How long a starting member waits for processes that might prove its data to be a copy.
const PEER_WAIT_MAX: Duration = Duration::from_secs(30);

/// The rights of a process, from the fewest to the most.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Its data must not be used. It retires the data, and joins under a new ID.
    Retiring(String),
    /// Its data may be a copy. It exchanges no raft message.
    Isolated(String),
    /// It takes part in raft, but is not ready, takes no backups, and doesn't begin to serve.
    Unready(String),
    /// It may act for the cluster.
    Acting,
}

/// The knowledge of a process after one round of status requests.
#[derive(Clone, Debug)]
pub struct Facts {
    /// Whether a member has reported that this one was removed.
    pub is_removed: bool,
    /// Whether another process owns this member's ID.
    pub original: Original,
    /// Whether the data is older than that of other members.
    pub age: Verdict,
    /// How long the process has waited for silent addresses.
    pub waited: Duration,
    /// The intended size, or why it is unknown.
    pub size: Result<u64, String>,
    /// The remedy, if processes have the data of another cluster.
    pub conflict: Option<String>,
    /// Whether that conflict leaves this cluster without a majority.
    pub is_outnumbered: bool,
    /// Whether this member is the only voter, and has neither acted since its start nor been made
    /// the only voter by an operator.
    pub starts_alone: bool,
}

/// Decides the standing of a process.
pub fn decide(facts: &Facts) -> Standing {
    as_copy(facts)
        .or_else(|| as_older_copy(facts))
        .or_else(|| as_minority(facts))
        .unwrap_or(Standing::Acting)
}

fn as_copy(facts: &Facts) -> Option<Standing> {
    Some(match &facts.original {
        _ if facts.is_removed => {
            Standing::Retiring("the cluster has removed this member".to_owned())
        }
        Original::Runs(name) => Standing::Retiring(format!(
            "the data is a copy of the data of {name}, which is running"
        )),
        Original::Disputed(name) => Standing::Isolated(format!(
            "{name} runs with the same member ID: empty the volumes of the one to give up, or start one with --force-new-cluster and other --sternpost-join addresses"
        )),
        Original::Elsewhere(name) => Standing::Isolated(format!(
            "this is the data of a cluster that runs at other addresses: add {name} to --sternpost-join, start once with --force-new-cluster, or empty this volume"
        )),
        Original::Awaited(name) => Standing::Isolated(format!(
            "this is the data of {name}, which doesn't answer: start that member, or empty this volume"
        )),
        Original::Silent(name) if facts.waited < PEER_WAIT_MAX => Standing::Isolated(format!(
            "this is the data of {name}: waiting for silent addresses, in case that member runs"
        )),
        Original::Silent(_) | Original::None => return None,
    })
}

fn as_older_copy(facts: &Facts) -> Option<Standing> {
    let remedy = match (facts.age, &facts.conflict, &facts.size) {
        (Verdict::OlderCopy, ..) => {
            let why = "the data is an older copy, from when this was the only member";
            return Some(Standing::Retiring(why.to_owned()));
        }
        (Verdict::TooFewAnswers, Some(remedy), _) | (Verdict::TooFewAnswers, _, Err(remedy)) => {
            remedy.clone()
        }
        (Verdict::TooFewAnswers, None, Ok(size)) => {
            format!("start all {size} members, or lower the replicas or --sternpost-cluster-size")
        }
        (Verdict::Unknown, ..) if facts.waited < PEER_WAIT_MAX => {
            "not every address has answered yet".to_owned()
        }
        (Verdict::Unknown | Verdict::Current, ..) => return None,
    };
    Some(Standing::Isolated(format!(
        "the only voter waits, because others may have newer data: {remedy}"
    )))
}

/// A write that only one volume has is lost with that volume, although the operator has asked for
/// more members. That holds for a new cluster, and for one that starts from a backup.
fn as_minority(facts: &Facts) -> Option<Standing> {
    let why = match (&facts.conflict, &facts.size) {
        (Some(remedy), _) if facts.is_outnumbered => remedy.clone(),
        (_, Ok(2..)) if facts.starts_alone => "the only voter waits for a second one".to_owned(),
        (_, Err(error)) if facts.starts_alone => error.clone(),
        _ => return None,
    };
    Some(Standing::Unready(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn healthy() -> Facts {
        Facts {
            is_removed: false,
            original: Original::None,
            age: Verdict::Current,
            waited: Duration::ZERO,
            size: Ok(3),
            conflict: None,
            is_outnumbered: false,
            starts_alone: false,
        }
    }

    #[test]
    fn the_gravest_doubt_decides() {
        type Change = fn(&mut Facts);
        let runs: Change = |it| it.original = Original::Runs("m2".into());
        let disputed: Change = |it| it.original = Original::Disputed("m2".into());
        let elsewhere: Change = |it| it.original = Original::Elsewhere("m1".into());
        let awaited: Change = |it| it.original = Original::Awaited("m2".into());
        let silent: Change = |it| it.original = Original::Silent("m2".into());
        let removed: Change = |it| it.is_removed = true;
        let older: Change = |it| it.age = Verdict::OlderCopy;
        let few: Change = |it| it.age = Verdict::TooFewAnswers;
        let unknown: Change = |it| it.age = Verdict::Unknown;
        let late: Change = |it| it.waited = PEER_WAIT_MAX;
        let alone: Change = |it| it.starts_alone = true;
        let one: Change = |it| it.size = Ok(1);
        let no_size: Change = |it| it.size = Err("no API server".into());
        let rival: Change = |it| it.conflict = Some("give one up".into());
        let outnumbered: Change = |it| it.is_outnumbered = true;
        let table: [(&[Change], &str, &str); 21] = [
            (&[], "Acting", ""),
            (&[no_size], "Acting", ""),
            (&[removed, few], "Retiring", "removed"),
            (&[runs, few], "Retiring", "copy of the data of m2"),
            (&[older, alone], "Retiring", "older copy"),
            (&[disputed, late], "Isolated", "same member ID"),
            (&[elsewhere, late], "Isolated", "other addresses"),
            (&[awaited, late], "Isolated", "start that member"),
            (&[silent], "Isolated", "silent addresses"),
            (&[silent, late], "Acting", ""),
            (&[few, late], "Isolated", "start all 3 members"),
            (&[few, no_size], "Isolated", "no API server"),
            (&[few, rival], "Isolated", "give one up"),
            (&[unknown], "Isolated", "not every address"),
            (&[unknown, late, alone], "Unready", "a second one"),
            (&[alone], "Unready", "a second one"),
            (&[alone, no_size], "Unready", "no API server"),
            (&[alone, one], "Acting", ""),
            (&[rival], "Acting", ""),
            (&[rival, outnumbered], "Unready", "give one up"),
            (&[rival, outnumbered, alone], "Unready", "give one up"),
        ];
        for (changes, standing, reason) in table {
            let mut facts = healthy();
            changes.iter().for_each(|change| change(&mut facts));
            let found = format!("{:?}", decide(&facts));
            assert!(
                found.starts_with(standing) && found.contains(reason),
                "{facts:?}: {found}"
            );
        }
    }
}
