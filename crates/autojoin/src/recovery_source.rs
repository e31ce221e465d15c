//! Chooses among the members and the backups as the source of a recovery (docs/adr/0047).

use anyhow::{anyhow, bail};
use std::cmp::Reverse;
use sternpost_process::text::escape;
use sternpost_proto::internal::{ArchiveEnd, FindArchiveEndResponse, History, PeerStatus};
use sternpost_storage::terms::{Comparison, Relation, compare};

/// The operator's choice of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preference {
    /// The source that has the writes of all others.
    Newest,
    /// The member with the newest log.
    Member,
    /// The backups.
    Backups,
}

/// The newest member's report about its backup location.
#[derive(Clone, Debug)]
pub enum Backups {
    Listed(Box<FindArchiveEndResponse>),
    Unreadable(String),
}

/// The source of a recovery.
#[derive(Debug)]
pub struct Source<'a> {
    /// The state to restore; `None` to use the member.
    pub state: Option<&'a ArchiveEnd>,
    /// The members whose last entries a later leader has replaced.
    pub replaced: Vec<&'a str>,
}

impl Backups {
    /// The highest revision in the backups; 0 if it is unknown.
    pub fn highest_revision(&self) -> i64 {
        match self {
            Self::Listed(found) => found.highest_revision,
            Self::Unreadable(_) => 0,
        }
    }

    /// Chooses between the backups and the [`newest`] of the `members`.
    pub fn choose<'a>(
        &'a self,
        member: &'a PeerStatus,
        members: &[&'a PeerStatus],
        preference: Preference,
    ) -> anyhow::Result<Source<'a>> {
        let end = match self {
            _ if preference == Preference::Member => None,
            Self::Listed(found)
                if preference == Preference::Newest && !found.rolled_back.is_empty() =>
            {
                bail!(
                    "a rollback of the cluster has lost the archived writes of the timelines {:?}: restore them with `sternpost snapshot restore --timeline`, or give them up with --from member or --from backups",
                    found.rolled_back
                )
            }
            Self::Listed(found) => found.end.as_ref(),
            Self::Unreadable(error) => bail!(
                "the backups may be newer than the members, but can't be read: {error}; repair that, or add --from member"
            ),
        };
        if preference == Preference::Backups {
            let end = end.ok_or_else(|| anyhow!("the member knows no backups of this cluster"))?;
            return Ok(Source {
                state: Some(end),
                replaced: Vec::new(),
            });
        }
        let with_backups = |it: &PeerStatus| {
            let end = end?;
            Some(relate(
                it.history.as_ref(),
                end.history.as_ref(),
                !end.is_later_timeline,
            ))
        };
        let relation = |it| with_backups(it).map(|it| it.relation);
        let is_contained = |it: &&'a PeerStatus| {
            relation(it) == Some(Relation::IsContained)
                || of_members(member, it).relation == Relation::Contains
        };
        match relation(member) {
            None | Some(Relation::Contains) => {
                let replaced = check_members(member, members, preference)?;
                Ok(Source {
                    state: None,
                    replaced,
                })
            }
            Some(Relation::IsContained) if members.iter().all(is_contained) => {
                let is_replaced =
                    |it: &&&PeerStatus| with_backups(it).is_some_and(|it| it.replaces_tail);
                let replaced = members
                    .iter()
                    .filter(is_replaced)
                    .map(|it| &*it.name)
                    .collect();
                Ok(Source {
                    state: end,
                    replaced,
                })
            }
            Some(_) => bail!(
                "the members and the backups may each have writes that the other lacks: keep a copy of both, and choose with --from member or --from backups"
            ),
        }
    }
}

/// The member that has the writes of all others, or else the one that raft would elect.
pub fn newest<'a>(members: &[&'a PeerStatus]) -> Option<&'a PeerStatus> {
    let mut sorted = members.to_vec();
    sorted.sort_by_key(|it| {
        Reverse((
            it.last.map(|last| (last.term, last.index)),
            !it.is_diverged,
            it.member_id,
        ))
    });
    let has_all = |one: &&&PeerStatus| {
        members
            .iter()
            .all(|other| of_members(one, other).relation == Relation::Contains)
    };
    sorted.iter().find(has_all).or(sorted.first()).copied()
}

/// Fails unless `member` has the writes of all members. Returns those whose last entries it replaces.
fn check_members<'a>(
    member: &PeerStatus,
    members: &[&'a PeerStatus],
    preference: Preference,
) -> anyhow::Result<Vec<&'a str>> {
    if member.is_diverged && preference != Preference::Member {
        bail!(
            "{} has the longest log, but the CORRUPT alarm names it: stop it and add --missing-are-lost, or choose with --from member or --from backups",
            escape(member.name.as_bytes())
        );
    }
    let mut replaced = Vec::new();
    for other in members {
        let found = of_members(member, other);
        let [own, theirs] = [member, other].map(|it| escape(it.name.as_bytes()));
        match found.relation {
            Relation::Contains => replaced.extend(found.replaces_tail.then_some(&*other.name)),
            Relation::Unknown if preference == Preference::Member => {}
            Relation::Unknown => bail!(
                "{own} has the longest log, but may lack writes of {theirs}: stop all members and run `sternpost check` on their directories, or add --from member"
            ),
            Relation::IsContained | Relation::Forked => bail!(
                "{own} and {theirs} have different histories: stop the members whose writes you give up, keep their data, and add --missing-are-lost"
            ),
        }
    }
    Ok(replaced)
}

/// Logs that end with the same entry are equal, unless their terms say otherwise.
fn of_members(one: &PeerStatus, other: &PeerStatus) -> Comparison {
    // A member that hasn't applied the entry with the timeline's ID yet reports 0.
    let is_same = one.timeline == other.timeline || one.timeline.min(other.timeline) == 0;
    let mut found = relate(one.history.as_ref(), other.history.as_ref(), is_same);
    if found.relation == Relation::Unknown && !found.have_parted && one.last == other.last {
        found.relation = Relation::Contains;
    }
    found
}

/// Only a leader of the same timeline replaces entries.
fn relate(one: Option<&History>, other: Option<&History>, is_same_timeline: bool) -> Comparison {
    let unknown = History::default();
    let mut found = compare(one.unwrap_or(&unknown), other.unwrap_or(&unknown));
    if found.replaces_tail && !is_same_timeline {
        found.relation = Relation::Forked;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_proto::internal::{LogId, TermSpan};

    /// The ID, which is also the number, and the last index of each term. Each entry is a write.
    fn history(applied: &[(u64, u64)], logged_up_to: u64) -> Option<History> {
        let mut first = 1;
        let span = |&(id, last): &(u64, u64)| TermSpan {
            term: id,
            id,
            first: std::mem::replace(&mut first, last + 1),
            last,
            revision: last as i64,
        };
        let applied = applied.iter().map(span).collect();
        let history = History {
            applied,
            ..History::default()
        };
        Some(sternpost_storage::terms::with_log_end(
            history,
            logged_up_to,
        ))
    }

    fn member(name: &str, applied: &[(u64, u64)], index: u64) -> PeerStatus {
        PeerStatus {
            name: name.to_owned(),
            last: Some(LogId {
                term: applied.last().map_or(1, |it| it.0),
                index,
            }),
            history: history(applied, index),
            ..PeerStatus::default()
        }
    }

    fn backups(applied: &[(u64, u64)], is_later_timeline: bool) -> Backups {
        let end = ArchiveEnd {
            history: history(applied, 0),
            is_later_timeline,
            ..ArchiveEnd::default()
        };
        Backups::Listed(Box::new(FindArchiveEndResponse {
            end: Some(end),
            ..Default::default()
        }))
    }

    fn chosen(members: &[PeerStatus], backups: &Backups, preference: Preference) -> String {
        let members = Vec::from_iter(members);
        let member = newest(&members).unwrap();
        match backups.choose(member, &members, preference) {
            Ok(Source { state, replaced }) => {
                format!(
                    "{} {replaced:?}",
                    state.map_or(&*member.name, |_| "backups")
                )
            }
            Err(_) => "asks".to_owned(),
        }
    }

    #[test]
    fn only_a_source_with_all_writes_is_chosen_without_asking() {
        use Preference::{Member, Newest};
        let deposed = [member("m", &[(2, 10)], 50)];
        let (none, unreadable) = (
            Backups::Listed(Box::default()),
            Backups::Unreadable("403".to_owned()),
        );
        let rolled_back = Backups::Listed(Box::new(FindArchiveEndResponse {
            rolled_back: vec![7],
            ..Default::default()
        }));
        for (backups, preference, expected) in [
            (rolled_back.clone(), Newest, "asks"),
            (rolled_back, Member, "m []"),
            (backups(&[(2, 20)], false), Newest, "m []"),
            (backups(&[(2, 60)], false), Newest, "backups []"),
            (
                backups(&[(2, 20), (3, 25)], false),
                Newest,
                "backups [\"m\"]",
            ),
            (backups(&[(2, 20), (3, 25)], true), Newest, "asks"),
            (backups(&[(2, 5), (3, 60)], false), Newest, "asks"),
            (backups(&[], false), Newest, "asks"),
            (backups(&[], false), Member, "m []"),
            (backups(&[], false), Preference::Backups, "backups []"),
            (none.clone(), Newest, "m []"),
            (none, Preference::Backups, "asks"),
            (unreadable.clone(), Newest, "asks"),
            (unreadable, Member, "m []"),
        ] {
            assert_eq!(
                chosen(&deposed, &backups, preference),
                expected,
                "{backups:?}"
            );
        }
    }

    #[test]
    fn a_member_with_wrong_data_is_chosen_only_by_the_operator() {
        let none = Backups::Listed(Box::default());
        for (index, expected) in [(10, "a []"), (11, "asks")] {
            let wrong = PeerStatus {
                is_diverged: true,
                member_id: 9,
                ..member("b", &[(2, index)], index)
            };
            let members = [member("a", &[(2, 10)], 10), wrong];
            assert_eq!(chosen(&members, &none, Preference::Newest), expected);
        }
    }

    #[test]
    fn members_with_different_histories_are_never_merged_silently() {
        let none = Backups::Listed(Box::default());
        for (other, by_default, from_member) in [
            (
                member("b", &[(2, 10), (3, 15)], 15),
                "b [\"a\"]",
                "b [\"a\"]",
            ),
            (member("b", &[(2, 5), (3, 15)], 15), "asks", "asks"),
            (member("b", &[], 15), "asks", "a []"),
        ] {
            let members = [member("a", &[(2, 10)], 50), other];
            assert_eq!(chosen(&members, &none, Preference::Newest), by_default);
            assert_eq!(chosen(&members, &none, Preference::Member), from_member);
        }
    }
}
