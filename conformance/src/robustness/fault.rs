//! The kinds of faults that a run can inject. [`super::inject`] implements them.

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// kill -9 of the leader.
    KillLeader,
    /// kill -9 of a follower.
    KillFollower,
    /// kill -9 of the leader and a follower, so that there is no quorum.
    KillTwo,
    /// kill -9 of all members.
    KillAll,
    /// SIGTERM to the leader.
    StopLeader,
    /// SIGSTOP of the leader, SIGCONT later.
    PauseLeader,
    /// SIGSTOP of a follower, SIGCONT later.
    PauseFollower,
    /// The leadership is transferred repeatedly.
    MoveLeader,
    /// A follower loses its data, and is removed and added again.
    Replace,
    /// All members lose power, and with it all that they have not synced.
    PowerCut,
    /// Every fsync of a member is slow.
    SlowDisk,
    /// The leader's log is slow enough that followers apply entries first, but not that it resigns.
    SlowLog,
    /// The disk of the leader's log is full.
    FullLog,
    /// The disk of the leader's store is full.
    FullState,
    /// An fsync of the leader's log hangs.
    HangingLog,
    /// The leader is isolated from the other members, but not from clients.
    LeaderAlone,
    /// Messages from the leader to the other members are lost.
    LeaderUnheard,
    /// Messages from the other members to the leader are lost.
    LeaderInboundCut,
    /// A follower is isolated from the other members, but not from clients.
    FollowerAlone,
    /// Messages from the leader to a follower are lost.
    FollowerDeaf,
    /// The leader and a follower can't communicate. Both can reach the third member.
    Bridge,
    /// All links between members are cut.
    AllAlone,
    /// The clients of the leader lose their connections for a while.
    ClientsOfLeader,
    /// Packets between members are lost or duplicated.
    Loss,
    /// Packets between members are delayed and reordered.
    Delay,
    /// The links between members have little bandwidth.
    Slow,
}

/// Faults of processes.
const PROCESSES: [Fault; 9] = [
    Fault::KillLeader,
    Fault::KillFollower,
    Fault::KillTwo,
    Fault::KillAll,
    Fault::StopLeader,
    Fault::PauseLeader,
    Fault::PauseFollower,
    Fault::MoveLeader,
    Fault::Replace,
];
/// Faults of system calls. They have no effect on etcd.
const DISKS: [Fault; 5] = [
    Fault::SlowDisk,
    Fault::SlowLog,
    Fault::FullLog,
    Fault::FullState,
    Fault::HangingLog,
];
/// Faults of links. They need a test network, in which members run in network namespaces.
const LINKS: [Fault; 11] = [
    Fault::LeaderAlone,
    Fault::LeaderUnheard,
    Fault::LeaderInboundCut,
    Fault::FollowerAlone,
    Fault::FollowerDeaf,
    Fault::Bridge,
    Fault::AllAlone,
    Fault::ClientsOfLeader,
    Fault::Loss,
    Fault::Delay,
    Fault::Slow,
];
/// The kinds of faults that a run can inject. Link faults are included only if `network` says that
/// there is a test network.
#[must_use]
pub fn kinds(network: bool) -> Vec<Fault> {
    let links = LINKS.iter().filter(|_| network);
    PROCESSES
        .iter()
        .chain(&DISKS)
        .chain(links)
        .copied()
        .collect()
}

/// The kinds of faults for a cluster that has etcd members, on a test network and on a disk that can
/// lose power.
#[must_use]
pub fn kinds_with_etcd() -> Vec<Fault> {
    [&PROCESSES[..], &[Fault::PowerCut; 3], &LINKS].concat()
}

/// Parses names of faults, separated by commas.
///
/// # Panics
/// When a name is unknown.
#[must_use]
pub fn named(names: &str) -> Vec<Fault> {
    let all = [kinds(true), vec![Fault::PowerCut]].concat();
    let find = |name: &str| {
        let found = all.iter().find(|kind| format!("{kind:?}") == name.trim());
        *found.unwrap_or_else(|| panic!("unknown fault {name}; the faults are {all:?}"))
    };
    names.split(',').map(find).collect()
}
