//! Checks whether a member that restarts as the only voter in its member list has older data from
//! before the cluster grew.
//!
//! Raft can't detect this, because such a member knows no other voter to ask. It elects itself,
//! possibly in a term that it has led before, and writes different entries under the same term and
//! index. So it must not exchange any entry with other members until this check has passed.

use crate::survey::Survey;
use std::{collections::BTreeSet, env, fs, path::PathBuf};
use sternpost_proto::internal::PeerStatus;
use sternpost_raft::RaftNode;
use sternpost_storage::MemberId;

/// The conclusion from one survey (a round of status requests to the other processes).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Current,
    /// Fewer processes than intended have answered. A pod without an address isn't even in DNS.
    TooFewAnswers,
    /// Enough processes have answered, but an address is silent or a promotion is undecided.
    Unknown,
    OlderCopy,
}

/// Decides from one survey whether this member's data is stale. The member must have applied its
/// whole log before `own` is read, and `is_removed` must read that applied state.
pub fn check(
    own: &PeerStatus,
    survey: &Survey,
    size: u64,
    is_removed: impl Fn(u64) -> bool,
) -> Verdict {
    let others = survey
        .statuses()
        .filter(|it| it.member_id != own.member_id && !is_removed(it.member_id));
    let voters = |peer: &PeerStatus| peer.members.iter().filter(|it| !it.is_learner).count();
    // A peer that lists two voters doesn't prove that our data is stale. The peer may be a learner
    // that received its promotion entry before we, as the leader, wrote that entry to our own log.
    let is_ahead = |it: &PeerStatus| it.leads || it.revision > own.revision || voters(it) > 2;
    let mut voting = others.filter(|it| is_voter(it));
    let names: BTreeSet<&String> = survey.statuses().chain([own]).map(|it| &it.name).collect();
    if voting.clone().any(is_ahead) {
        Verdict::OlderCopy
    } else if (names.len() as u64) < size {
        Verdict::TooFewAnswers
    } else if voting.next().is_some() || size > 1 && !survey.errors.is_empty() {
        Verdict::Unknown
    } else {
        Verdict::Current
    }
}

/// An empty file that exists while this member serves as the only voter. It is in the temporary
/// directory, which lasts as long as the pod. A container that finds it has only restarted, so it
/// needs no API server to trust its data.
pub struct PodMarker(PathBuf);

impl PodMarker {
    pub fn new(member_id: u64) -> Self {
        Self(env::temp_dir().join(format!("sternpost-sole-voter-{member_id:x}")))
    }

    pub fn exists(&self) -> bool {
        self.0.exists()
    }

    /// Errors are ignored: without the file, a restart waits for the API server.
    pub fn update(&self, node: &RaftNode) {
        let _ = if is_sole_voter(node) {
            fs::File::create_new(&self.0).map(drop)
        } else {
            fs::remove_file(&self.0)
        };
    }
}

/// Whether a process is a voter according to its own member list.
pub fn is_voter(peer: &PeerStatus) -> bool {
    let voters = peer.members.iter().filter(|it| !it.is_learner);
    voters
        .filter_map(|it| it.node.as_ref())
        .any(|node| node.id == peer.member_id)
}

/// Whether this member is the only voter.
pub fn is_sole_voter(node: &RaftNode) -> bool {
    let voters = node.members().into_iter().filter(|it| it.is_voter);
    voters.map(|it| it.id).eq([node.identity().member_id])
}

/// Whether this member is the only voter, and has never had a member `id`.
pub fn is_stranger(node: &RaftNode, id: u64) -> bool {
    let view = node.reads().view();
    id != 0
        && view.members().iter().all(|(known, _)| known.0 != id)
        && !view.is_removed_member(MemberId(id))
        && is_sole_voter(node)
        && node.members().iter().all(|it| it.id != id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_proto::internal::{ClusterMember, Node};

    #[test]
    fn only_committed_changes_prove_an_older_copy() {
        let own = PeerStatus {
            member_id: 1,
            revision: 7,
            ..PeerStatus::default()
        };
        for (voters, revision, is_removed, expected) in [
            (1, 7, false, Verdict::Current),
            (2, 7, false, Verdict::Unknown),
            (2, 8, false, Verdict::OlderCopy),
            (3, 1, false, Verdict::OlderCopy),
            (3, 8, true, Verdict::Current),
        ] {
            let member = |id| ClusterMember {
                node: Some(Node {
                    id,
                    ..Node::default()
                }),
                is_learner: id > voters,
            };
            let mut survey = Survey::default();
            survey.answers.entry(2).or_default().status = PeerStatus {
                member_id: 2,
                name: "second".to_owned(),
                revision,
                members: [1, 2, 3].map(member).into(),
                ..PeerStatus::default()
            };
            assert_eq!(check(&own, &survey, 2, |_| is_removed), expected);
        }
        let alone = |size| check(&own, &Survey::default(), size, |_| false);
        assert_eq!(
            [1, 3].map(alone),
            [Verdict::Current, Verdict::TooFewAnswers]
        );
    }
}
