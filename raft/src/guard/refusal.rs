//! Why the guard refuses a message or stops the member, and what the operator can do.

use super::caller::{PROTOCOL_MAX, PROTOCOL_MIN};
use crate::types::Acknowledged;
use thiserror::Error;

/// A reason to refuse a message, or to stop this member.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum Refusal {
    #[error("protocol {0} is not supported; supported versions: {PROTOCOL_MIN} to {PROTOCOL_MAX}")]
    Protocol(u32),
    #[error("cluster ID mismatch: the caller is in cluster {theirs:x}, this member in {own:x}")]
    OtherCluster { theirs: u64, own: u64 },
    #[error("the call is for member {to:x}, but this is member {own:x}")]
    OtherAddressee { to: u64, own: u64 },
    #[error("the caller has this member's ID {0:x}")]
    OwnId(u64),
    #[error("the caller was removed")]
    Removed,
    #[error("the caller was removed, and has writes that this member lacks")]
    RemovedWithWrites,
    #[error("the member is still starting, and looks for another cluster on its hosts")]
    Undecided,
    #[error(
        "the cluster has feature level {level}, but the caller supports up to {supported}: run a newer version there"
    )]
    FeatureLevel { level: u32, supported: u32 },
    #[error("not the caller's own vote")]
    ForeignVote,
    #[error("the leadership transfer is addressed to another member")]
    OtherSuccessor,

    #[error(
        "the members {caller:x} and {own:x} have different histories, as after a revert to older disks or a start on a \
         copy: keep the data of both, compare it with `sternpost check DATA-DIR...`, and replace the member whose \
         history you give up"
    )]
    OtherHistory { caller: u64, own: u64 },
    #[error(
        "two members belong to clusters that were founded separately (timelines {theirs} and {own}), as when a \
         majority starts on empty disks: stop all members, and run `sternpost check DATA-DIR...`, which prints the \
         command that restores each history"
    )]
    OtherFounding { theirs: u64, own: u64 },
    #[error(
        "member {0:x} has writes from before this member was restored, so it gets no vote: to keep these writes, \
         start more of its cluster's members, or restore all members from its data directory; to give them up, \
         restore it from the same source as this one"
    )]
    PredatesRestore(u64),
    #[error("the caller is founding a cluster, but this member has the data of one")]
    Founder,
    #[error(
        "a new cluster was forced without the caller: stop it, move its data directory away, and run `etcdctl member \
         add` on the new cluster"
    )]
    ForcedWithout,
    #[error(
        "the caller's data was taken over from etcd in term {theirs}, but etcd has since reached term {own}"
    )]
    OutdatedLeader { theirs: u64, own: u64 },

    #[error("the member is still starting and doesn't accept snapshots yet")]
    Starting,
    #[error("the member is still starting and prefers a running voter with a longer log")]
    PrefersAnother,
    #[error("the member is stopping")]
    Stopping,
    /// The message has stopped this member, for one of the following reasons.
    #[error("{0}")]
    Stopped(Box<Self>),

    #[error(
        "the data directory {place} holds an older copy of the data of member {member:x}: it ends at {found}, but the \
         member has acknowledged {acknowledged}; remove the member (etcdctl member remove {member:x}), clear the \
         directory and add the member again; without a quorum, stop all members and then start all of them, or pass \
         all data directories and backups to `sternpost snapshot restore`"
    )]
    OlderCopy {
        place: String,
        member: u64,
        found: Acknowledged,
        acknowledged: Acknowledged,
    },
    #[error(
        "member {member:x} has already been bootstrapped: member {witness:x} has seen it before, but its raft log is \
         new. Restore its data, or remove the member (etcdctl member remove {member:x}) and add it again; without a \
         quorum, pass all data directories and backups to `sternpost snapshot restore`"
    )]
    EmptyLog { member: u64, witness: u64 },
    #[error(
        "{parent} holds data that was taken over from etcd in its term {own}, but etcd has served this cluster again \
         since, up to term {theirs}; move {parent}/state* and {wal}/*.log away and start this member again: it then \
         migrates etcd's current data and gets any missing entries from the other members"
    )]
    OutdatedTakeover {
        parent: String,
        wal: String,
        own: u64,
        theirs: u64,
    },
    #[error(
        "this member has committed writes that the leader lacks, as when the other members were reverted to older \
         disks: keep it stopped and copy its data, then compare the members with `sternpost check DATA-DIR...`; to \
         discard these writes, remove this member (etcdctl member remove) and add it again"
    )]
    Minority,
    #[error(
        "another process runs as member {0:x} at its listed peer URL, so this one has a copy of its data: keep the copy \
         stopped, or make it a cluster of its own with `sternpost snapshot restore`"
    )]
    OriginalRuns(u64),
    #[error(
        "another process runs as member {0:x} and has the longer log, so this one has an older copy of its data: move \
         the other's data here, or replace the member"
    )]
    LongerCopyRuns(u64),
    #[error(
        "{REMOVER_LACKS_WRITES}, so it keeps its data: compare the two histories with \
         `sternpost check DATA-DIR...`, and empty the volumes of the one to give up; to keep this one, also \
         delete member/rival from its data directories"
    )]
    RemoverLacksWrites,
}

pub(super) const REMOVER_LACKS_WRITES: &str =
    "this member was removed by a cluster that lacks some of its writes";
