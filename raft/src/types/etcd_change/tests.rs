//! An exhaustive search of a small model of raft, in which some members count voters as etcd does,
//! and the others as openraft does with [`while_uncommitted`]. Elections and replication are atomic
//! steps. A log holds only the first entries of leaders, membership changes, and the entries that
//! end a joint configuration.

use super::*;
use std::collections::HashSet;

const MEMBERS: usize = 4;
/// A set of members, as bits. Member `n` has the ID `n + 1`.
type Set = u8;
type State = [Member; MEMBERS];

#[derive(Clone, Copy)]
enum Kind {
    Blank,
    Change,
    JointEnd,
}

/// Up to eight entries of one byte each: the term, and the kind in the lowest two bits.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Log(u64);

impl Log {
    /// The lowest bit of each entry.
    const ONES: u64 = u64::MAX / 255;

    fn len(self) -> u8 {
        (self.0.ilog2() / 8 + 1) as u8
    }

    fn term(self, at: u8) -> u8 {
        (self.0 >> (8 * at)) as u8 >> 2
    }

    fn prefix(self, len: u8) -> Self {
        Self(self.0 & u64::MAX >> (64 - 8 * len))
    }

    fn count(self, kind: Kind) -> usize {
        (self.0 & (Self::ONES * kind as u64)).count_ones() as usize
    }

    /// Whether a change comes after the last end of a joint configuration.
    fn is_joint(self) -> bool {
        self.0 & Self::ONES > self.0 & (Self::ONES << 1)
    }

    fn position(self) -> (u8, u8) {
        (self.term(self.len() - 1), self.len())
    }
}

#[derive(Clone, Copy)]
struct Member {
    term: u8,
    leads: bool,
    log: Log,
    committed: u8,
}

impl Member {
    fn with(self, kind: Kind) -> Self {
        let entry = u64::from(self.term << 2 | kind as u8);
        let log = Log(self.log.0 | entry << (8 * self.log.len()));
        Self { log, ..self }
    }

    fn has_committed(self, other: Self) -> bool {
        self.log.prefix(other.committed) == other.log.prefix(other.committed)
    }

    fn packed(self) -> (u64, u8) {
        let rest = self.committed << 4 | self.term << 1 | u8::from(self.leads);
        (self.log.0, rest)
    }
}

struct Model {
    terms: u8,
    etcd: Set,
    /// The voters before the first change, and after each one.
    voters: [Set; 3],
    /// For the entry of each change, before and after it is applied: whether openraft takes each
    /// set for a quorum.
    quorums: [[[bool; 1 << MEMBERS]; 2]; 2],
}

fn uniform(voters: Set) -> Membership {
    let ids = (0..8).filter(|n| voters >> n & 1 == 1).map(|n| n + 1);
    Membership::new_with_defaults(vec![ids.collect()], [])
}

fn is_majority(group: Set, voters: Set) -> bool {
    2 * (group & voters).count_ones() > voters.count_ones()
}

fn is_quorum(membership: &Membership, group: Set, virtual_voter_votes: bool) -> bool {
    let votes = |id: &&u64| match **id {
        VIRTUAL_VOTER => virtual_voter_votes,
        id => group >> (id - 1) & 1 == 1,
    };
    let mut sets = membership.get_joint_config().iter();
    sets.all(|set| 2 * set.iter().filter(votes).count() > set.len())
}

fn set_of(state: &State, is_in: impl Fn(Member) -> bool) -> Set {
    let members = (0..MEMBERS).filter(|nth| is_in(state[*nth]));
    members.map(|nth| 1 << nth).sum()
}

impl Model {
    fn new(etcd: Set, voters: [Set; 3], rule: fn(&Membership, Membership) -> Membership) -> Self {
        let quorums = [0, 1].map(|change| {
            let entry = rule(&uniform(voters[change]), uniform(voters[change + 1]));
            [false, true].map(|is_applied| {
                std::array::from_fn(|group| is_quorum(&entry, group as Set, is_applied))
            })
        });
        let terms = sternpost_size::size(2, 3);
        assert!(terms <= 4, "the entries of more terms don't fit in a log");
        Self {
            terms,
            etcd,
            voters,
            quorums,
        }
    }

    fn runs_etcd(&self, nth: usize) -> bool {
        self.etcd >> nth & 1 == 1
    }

    /// Whether member `nth` takes `group` for a quorum.
    fn counts(&self, nth: usize, own: Member, group: Set) -> bool {
        let applied = own.log.prefix(own.committed).count(Kind::Change);
        let appended = own.log.count(Kind::Change);
        match (self.runs_etcd(nth), own.log.is_joint()) {
            (true, _) => is_majority(group, self.voters[applied]),
            (false, true) => {
                self.quorums[appended - 1][usize::from(applied == appended)][usize::from(group)]
            }
            (false, false) => is_majority(group, self.voters[appended]),
        }
    }

    fn elections(&self, state: &State, nth: usize, reach: &mut impl FnMut(State)) {
        let own = state[nth];
        for term in own.term + 1..=self.terms {
            let grants = |it: Member| it.term < term && it.log.position() <= own.log.position();
            let willing = set_of(state, grants);
            let groups = (0..=willing).filter(|it| it & !willing == 0 && it >> nth & 1 == 1);
            for group in groups.filter(|group| self.counts(nth, own, *group)) {
                let mut after = *state;
                for other in (0..MEMBERS).filter(|other| group >> other & 1 == 1) {
                    (after[other].term, after[other].leads) = (term, other == nth);
                }
                after[nth] = after[nth].with(Kind::Blank);
                reach(after);
            }
        }
    }

    fn leader_steps(&self, state: &State, nth: usize, reach: &mut impl FnMut(State)) {
        let own = state[nth];
        let mut step = |at: usize, member| {
            let mut after = *state;
            after[at] = member;
            reach(after);
        };
        let first = (0..8).find(|at| own.log.term(*at) == own.term).unwrap();
        let (is_etcd, committed) = (self.runs_etcd(nth), own.log.prefix(own.committed));
        let is_settled = |kind| committed.count(kind) == own.log.count(kind);
        if is_settled(Kind::Change)
            && is_settled(Kind::JointEnd)
            && own.committed >= first + u8::from(!is_etcd)
        {
            if !is_etcd && own.log.is_joint() {
                step(nth, own.with(Kind::JointEnd));
            } else if own.log.count(Kind::Change) < self.quorums.len() {
                step(nth, own.with(Kind::Change));
            }
        }
        for other in (0..MEMBERS).filter(|it| *it != nth && state[*it].term <= own.term) {
            let copy = Member {
                leads: false,
                committed: own.committed.max(state[other].committed),
                ..own
            };
            step(other, copy);
        }
        for committed in own.committed.max(first) + 1..=own.log.len() {
            let after = Member { committed, ..own };
            let group = set_of(state, |it| it.term == own.term && it.has_committed(after));
            if self.counts(nth, own, group) {
                step(nth, after);
            }
        }
    }

    /// Whether no reachable state has two leaders in a term, or a leader that lacks a committed
    /// entry.
    fn is_safe(&self) -> bool {
        let begin = |leader| {
            std::array::from_fn(|nth| Member {
                term: 1,
                leads: nth == leader,
                log: Log(1 << 2),
                committed: 1,
            })
        };
        let leaders = (0..MEMBERS).filter(|nth| self.voters[0] >> nth & 1 == 1);
        let (mut open, mut seen): (Vec<State>, _) = (leaders.map(begin).collect(), HashSet::new());
        while let Some(state) = open.pop() {
            let mut reach = |next: State| {
                if seen.insert(next.map(Member::packed)) {
                    open.push(next);
                }
            };
            for (nth, own) in state.into_iter().enumerate() {
                let conflicts = |other: Member| {
                    other.leads && other.term == own.term
                        || other.term <= own.term && !own.has_committed(other)
                };
                match own.leads {
                    true if set_of(&state, conflicts) != 1 << nth => return false,
                    true => self.leader_steps(&state, nth, &mut reach),
                    false => self.elections(&state, nth, &mut reach),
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
            let is_safe = Model::new(etcd, voters, while_uncommitted).is_safe();
            assert!(is_safe, "voters {voters:?}, etcd members {etcd:04b}");
        }
    }
}

#[test]
fn the_model_finds_the_hazard_of_counting_a_change_once_it_is_appended() {
    assert!(!Model::new(0b0011, SEQUENCES[0], |_, next| next).is_safe());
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
