//! Checks whether a process that starts in an unexpected place has a copy of a running member's
//! data. Two processes with one member ID could both vote, or both lead, in one term.
//!
//! The member list in the data names the member and its peer URLs. A process with another name or
//! other URLs was either moved or copied, and only the other processes can tell which.

use crate::survey::{Survey, with_tls};
use sternpost_proto::internal::PeerStatus;
use sternpost_raft::roster::ListedMember;

/// The process that this one's data may have been copied from, with its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Original {
    /// There is none: the data is in its place, or was moved.
    None,
    /// It runs at a `--sternpost-join` address.
    Runs(String),
    /// It runs elsewhere, or its claim to the ID is no better. Only an operator can decide.
    Disputed(String),
    /// It doesn't answer, but this member of its cluster does, and none at a `--sternpost-join`
    /// address. So the process was meant for another cluster.
    Elsewhere(String),
    /// It doesn't answer, and this process has the name of a third member.
    Awaited(String),
    /// It doesn't answer, but may have just been renamed.
    Silent(String),
}

/// The entry of the member list that a process has started with, but doesn't match.
pub struct Displacement {
    listed: ListedMember,
    has_name_of_another: bool,
}

impl Displacement {
    /// `None` if the process is where its member list expects it.
    pub fn of(own: &PeerStatus, members: &[ListedMember]) -> Option<Self> {
        let listed = members.iter().find(|it| it.id == own.member_id)?;
        let has_name_of_another =
            !has_name(listed, own) && members.iter().any(|it| it.name == own.name);
        (has_name_of_another || !has_url(listed, own)).then(|| Self {
            listed: listed.clone(),
            has_name_of_another,
        })
    }

    /// Looks for the original in a survey. `size` is the intended number of members.
    pub fn check(&self, own: &PeerStatus, survey: &Survey, size: u64) -> Original {
        let listed = &self.listed;
        let claim = |it: &PeerStatus| {
            let is_named = has_name(listed, it) || names_itself(it);
            (!it.is_isolated, is_named, has_url(listed, it))
        };
        let twins = survey.twins.iter();
        if let Some(twin) = twins.max_by_key(|it| (claim(&it.status), it.is_joined)) {
            let (theirs, name) = (claim(&twin.status), twin.status.name.clone());
            return match theirs.cmp(&claim(own)) {
                std::cmp::Ordering::Less => Original::None,
                std::cmp::Ordering::Greater if twin.is_joined => Original::Runs(name),
                _ => Original::Disputed(name),
            };
        }
        let others = survey
            .answers
            .values()
            .filter(|it| it.status.member_id != own.member_id);
        let mut members = others.filter(|it| it.status.cluster_id != 0);
        if let Some(member) = members
            .clone()
            .next()
            .filter(|_| !members.any(|it| it.is_joined))
        {
            Original::Elsewhere(member.status.name.clone())
        } else if has_name(listed, own) || survey.statuses().any(|it| it.name == listed.name) {
            Original::None
        } else if self.has_name_of_another {
            Original::Awaited(listed.name.clone())
        } else if size > 1 && (!survey.errors.is_empty() || (survey.answers.len() as u64) < size) {
            Original::Silent(listed.name.clone())
        } else {
            Original::None
        }
    }
}

/// Whether two statuses come from one process, which may be turning on TLS.
pub fn is_same_process(one: &PeerStatus, other: &PeerStatus) -> bool {
    one.name == other.name && overlap(&one.peer_urls, &other.peer_urls)
}

/// A member that has not published its name yet may have any.
fn has_name(listed: &ListedMember, process: &PeerStatus) -> bool {
    listed.name.is_empty() || listed.name == process.name
}

/// Whether a process has its name in its own member list, as on each of several hosts that were
/// restored alone.
fn names_itself(process: &PeerStatus) -> bool {
    let mut nodes = process.members.iter().filter_map(|it| it.node.as_ref());
    nodes.any(|it| it.id == process.member_id && it.name == process.name)
}

fn has_url(listed: &ListedMember, process: &PeerStatus) -> bool {
    overlap(&listed.peer_urls, &process.peer_urls)
}

fn overlap(urls: &[String], others: &[String]) -> bool {
    let mut urls = urls.iter().map(|url| with_tls(url));
    urls.any(|url| others.iter().any(|other| with_tls(other) == url))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::survey::Twin;

    /// A starting process with the data of member 2.
    fn process(name: u64, host: u64) -> PeerStatus {
        PeerStatus {
            member_id: 2,
            name: format!("m{name}"),
            peer_urls: vec![format!("https://h{host}:2380")],
            is_isolated: true,
            ..PeerStatus::default()
        }
    }

    fn displacement(own: &PeerStatus) -> Option<Displacement> {
        let members = [1, 2, 3].map(|id| ListedMember {
            id,
            name: format!("m{id}"),
            peer_urls: vec![format!("http://h{id}:2380")],
            is_voter: true,
        });
        Displacement::of(own, &members)
    }

    fn check(own: &PeerStatus, survey: &Survey) -> Original {
        displacement(own).unwrap().check(own, survey, 3)
    }

    #[test]
    fn a_new_name_at_the_same_address_is_no_displacement() {
        assert!(displacement(&process(2, 2)).is_none() && displacement(&process(9, 2)).is_none());
    }

    #[test]
    fn the_better_claim_keeps_the_id() {
        let running = PeerStatus {
            is_isolated: false,
            ..process(8, 8)
        };
        for (own, status, is_joined, expected) in [
            (
                process(3, 3),
                process(2, 2),
                true,
                Original::Runs("m2".into()),
            ),
            (
                process(2, 9),
                process(2, 2),
                true,
                Original::Runs("m2".into()),
            ),
            (process(2, 9), running, true, Original::Runs("m8".into())),
            (
                process(2, 9),
                process(2, 2),
                false,
                Original::Disputed("m2".into()),
            ),
            (
                process(2, 9),
                process(2, 8),
                true,
                Original::Disputed("m2".into()),
            ),
            (process(2, 9), process(3, 3), true, Original::None),
        ] {
            let survey = Survey {
                twins: vec![Twin { status, is_joined }],
                ..Survey::default()
            };
            assert_eq!(check(&own, &survey), expected, "{own:?}");
        }
    }

    #[test]
    fn moved_data_waits_only_while_its_owner_may_be_starting() {
        for (own, answering, expected) in [
            (process(2, 9), &[][..], Original::None),
            (process(3, 3), &[1, 3, 4], Original::Awaited("m2".into())),
            (process(3, 3), &[2], Original::None),
            (process(9, 9), &[1, 9], Original::Silent("m2".into())),
            (process(9, 9), &[1, 3, 9], Original::None),
        ] {
            let mut survey = Survey::default();
            for name in answering {
                survey.answers.entry(10 + name).or_default().status.name = format!("m{name}");
            }
            assert_eq!(check(&own, &survey), expected, "{own:?}");
        }
    }

    #[test]
    fn a_copy_stays_out_of_a_cluster_that_it_does_not_join() {
        for (is_joined, expected) in [
            (false, Original::Elsewhere("m1".into())),
            (true, Original::None),
        ] {
            let mut survey = Survey::default();
            let answer = survey.answers.entry(1).or_default();
            answer.is_joined = is_joined;
            answer.status = PeerStatus {
                member_id: 1,
                cluster_id: 7,
                ..process(1, 1)
            };
            assert_eq!(check(&process(2, 9), &survey), expected);
        }
    }
}
