//! An exhaustive search of a small model of raft, in which some members count voters as etcd does,
//! and the others as openraft does with [`while_uncommitted`]. Elections and replication are atomic
//! steps. A log holds only the first entries of leaders, membership changes, and the entries that
//! end a joint configuration.

use super::*;
use std::collections::HashSet;

/// With a third term, the search takes many minutes in a debug build.
const TERMS: u8 = 2;
/// A set of members, as bits. Member `n` has the ID `n + 1`.
type Set = u8;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Kind {
    Blank,
    Change,
    JointEnd,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Member {
    term: u8,
    leads: bool,
    log: Vec<(u8, Kind)>,
    committed: usize,
}

struct Model {
    size: usize,
    etcd: Set,
    /// The voters before the first change, and after each one.
    voters: Vec<Set>,
    /// What openraft sees in the entry of each change.
    in_log: Vec<Membership>,
}

fn uniform(voters: Set) -> Membership {
    let ids = (0..8).filter(|n| voters >> n & 1 == 1).map(|n| n + 1);
    Membership::new_with_defaults(vec![ids.collect()], [])
}

fn changes(log: &[(u8, Kind)]) -> usize {
    log.iter().filter(|(_, kind)| *kind == Kind::Change).count()
}

fn is_majority(group: Set, voters: Set) -> bool {
    2 * (group & voters).count_ones() > voters.count_ones()
}

fn is_quorum(membership: &Membership, group: Set, witness_votes: bool) -> bool {
    let votes = |id: &&u64| match **id {
        WITNESS => witness_votes,
        id => group >> (id - 1) & 1 == 1,
    };
    let mut sets = membership.get_joint_config().iter();
    sets.all(|set| 2 * set.iter().filter(votes).count() > set.len())
}

impl Member {
    fn is_joint(&self) -> bool {
        let last = self.log.iter().rfind(|(_, kind)| *kind != Kind::Blank);
        last.is_some_and(|(_, kind)| *kind == Kind::Change)
    }

    fn position(&self) -> (u8, usize) {
        (self.log[self.log.len() - 1].0, self.log.len())
    }

    fn with(&self, kind: Kind) -> Self {
        let mut next = self.clone();
        next.log.push((self.term, kind));
        next
    }
}

impl Model {
    fn new(etcd: Set, voters: &[Set], rule: fn(&Membership, Membership) -> Membership) -> Self {
        let steps = voters.windows(2);
        let in_log = steps.map(|pair| rule(&uniform(pair[0]), uniform(pair[1])));
        Self {
            size: voters.iter().fold(0, |all, set| all | set).count_ones() as usize,
            etcd,
            voters: voters.to_vec(),
            in_log: in_log.collect(),
        }
    }

    fn runs_etcd(&self, nth: usize) -> bool {
        self.etcd >> nth & 1 == 1
    }

    /// Whether member `nth` takes `group` for a quorum.
    fn counts(&self, nth: usize, own: &Member, group: Set) -> bool {
        let (applied, appended) = (changes(&own.log[..own.committed]), changes(&own.log));
        match (self.runs_etcd(nth), own.is_joint()) {
            (true, _) => is_majority(group, self.voters[applied]),
            (false, true) => is_quorum(&self.in_log[appended - 1], group, applied == appended),
            (false, false) => is_majority(group, self.voters[appended]),
        }
    }

    fn elections(&self, state: &[Member], nth: usize, next: &mut Vec<Vec<Member>>) {
        let own = &state[nth];
        let groups = (0..1 << self.size).filter(|group: &Set| group >> nth & 1 == 1);
        for group in groups.filter(|group| self.counts(nth, own, *group)) {
            let members = || (0..self.size).filter(|other| group >> other & 1 == 1);
            if members().any(|other| state[other].position() > own.position()) {
                continue;
            }
            let newest = members().map(|other| state[other].term).max().unwrap();
            for term in newest + 1..=TERMS {
                let mut after = state.to_vec();
                for other in members() {
                    (after[other].term, after[other].leads) = (term, other == nth);
                }
                after[nth] = after[nth].with(Kind::Blank);
                next.push(after);
            }
        }
    }

    fn leader_steps(&self, state: &[Member], nth: usize, next: &mut Vec<Vec<Member>>) {
        let own = &state[nth];
        let mut step = |at: usize, member| {
            next.push(state.to_vec());
            next.last_mut().unwrap()[at] = member;
        };
        let first = own.log.iter().position(|it| it.0 == own.term).unwrap();
        let is_etcd = self.runs_etcd(nth);
        let pending = &own.log[own.committed..];
        if pending.iter().all(|(_, kind)| *kind == Kind::Blank)
            && own.committed >= first + usize::from(!is_etcd)
        {
            if !is_etcd && own.is_joint() {
                step(nth, own.with(Kind::JointEnd));
            } else if changes(&own.log) < self.in_log.len() {
                step(nth, own.with(Kind::Change));
            }
        }
        for other in (0..self.size).filter(|it| *it != nth && state[*it].term <= own.term) {
            let copy = Member {
                leads: false,
                committed: own.committed.max(state[other].committed),
                ..own.clone()
            };
            step(other, copy);
        }
        for committed in own.committed.max(first) + 1..=own.log.len() {
            let holds =
                |it: &Member| it.term == own.term && it.log.starts_with(&own.log[..committed]);
            let group = (0..self.size).filter(|other| holds(&state[*other]));
            if self.counts(nth, own, group.map(|other| 1 << other).sum()) {
                let log = own.log.clone();
                step(
                    nth,
                    Member {
                        log,
                        committed,
                        ..*own
                    },
                );
            }
        }
    }

    /// Whether no reachable state has two leaders in a term, or a leader that lacks a committed
    /// entry.
    fn is_safe(&self) -> bool {
        let begin = |leader| {
            let member = |nth| Member {
                term: 1,
                leads: nth == leader,
                log: vec![(1, Kind::Blank)],
                committed: 1,
            };
            (0..self.size).map(member).collect::<Vec<_>>()
        };
        let leaders = (0..self.size).filter(|nth| self.voters[0] >> nth & 1 == 1);
        let (mut open, mut seen): (Vec<_>, _) = (leaders.map(begin).collect(), HashSet::new());
        while let Some(state) = open.pop() {
            if !seen.insert(state.clone()) {
                continue;
            }
            for (nth, own) in state.iter().enumerate() {
                let conflicts = |(at, other): (usize, &Member)| {
                    let lacks = !own.log.starts_with(&other.log[..other.committed]);
                    at != nth && other.leads && other.term == own.term
                        || other.term <= own.term && lacks
                };
                match own.leads {
                    true if state.iter().enumerate().any(conflicts) => return false,
                    true => self.leader_steps(&state, nth, &mut open),
                    false => self.elections(&state, nth, &mut open),
                }
            }
        }
        true
    }
}

/// Sequences of voters among four members: add and remove, remove twice, add twice.
const SEQUENCES: [[Set; 3]; 3] = [
    [0b0111, 0b1111, 0b1110],
    [0b1111, 0b0111, 0b0011],
    [0b0011, 0b0111, 0b1111],
];

#[test]
fn no_mixture_elects_two_leaders_or_loses_a_committed_entry() {
    for voters in SEQUENCES {
        for etcd in 0..16 {
            let is_safe = Model::new(etcd, &voters, while_uncommitted).is_safe();
            assert!(is_safe, "voters {voters:?}, etcd members {etcd:04b}");
        }
    }
}

#[test]
fn the_model_finds_the_hazard_of_counting_a_change_once_it_is_appended() {
    assert!(!Model::new(0b0011, &SEQUENCES[0], |_, next| next).is_safe());
}

#[test]
fn after_a_change_is_applied_any_majority_of_the_new_voters_is_a_quorum() {
    for old in 1..128 {
        for new in (0..7).map(|n| old ^ 1 << n).filter(|new| *new != 0) {
            let joint = while_uncommitted(&uniform(old), uniform(new));
            assert_eq!(settled(&joint), uniform(new));
            for group in 0..128 {
                let counts = |is_applied| is_quorum(&joint, group, is_applied);
                let (of_old, of_new) = (is_majority(group, old), is_majority(group, new));
                assert_eq!((counts(false), counts(true)), (of_old && of_new, of_new));
            }
        }
    }
}
