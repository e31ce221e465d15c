//! The next step of a start. Nothing here reads a file, a clock or the network.

use super::{Data, Facts, Force, Membership, Recovery};

/// One step of a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Exit with an error.
    Refuse(Refusal),
    /// Examine etcd's files, and convert them if they have the newer data.
    TakeOver,
    /// Move an unused cluster aside.
    GiveWay,
    /// Find the initial members in DNS or at a discovery service.
    Discover,
    /// Find out [`Facts::has_backups`].
    LookForBackups,
    /// Wait, and then look again.
    AwaitOperator,
    /// Found a cluster. This ends the loop.
    Found,
    /// Join as the member that an operator has added. This ends the loop.
    Join,
    /// Wait for automatic membership, and then move any old data aside.
    AwaitAdmission,
    /// Move any old data aside, and install the backup that `cluster recover` has restored.
    InstallRecovered,
    /// Find out [`Facts::others_run`].
    AskMembers,
    /// Go on as if `--force-new-cluster` were not set.
    IgnoreForce,
    /// Remove the marker of retired data.
    Unretire,
    /// Remove the marker of a recovery that has changed nothing.
    CancelRecovery,
    /// Become the only member, at a new revision.
    Recover,
    /// Become the only member, at the same revision. This ends the loop.
    Force,
    /// Run on the data. This ends the loop.
    Run,
}

/// Why a member doesn't start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// A restore or a migration is unfinished.
    Restoring,
    /// The store lacks its log.
    LogIsMissing,
    /// Another cluster has run on the hosts of this one, and the operator must choose.
    Rival,
    /// `--sternpost-raise-revision` finds no data.
    NothingToRaise,
    /// etcd would have looked for an existing cluster.
    V2Setting,
}

/// The next step.
pub fn decide(facts: &Facts) -> Decision {
    let joins = facts.membership == Membership::Automatic;
    match facts.data {
        _ if facts.is_restoring => Decision::Refuse(Refusal::Restoring),
        _ if joins && facts.is_retired && facts.force.is_none() => as_candidate(facts),
        _ if facts.has_unchecked_etcd_files => Decision::TakeOver,
        Data::Etcd => Decision::TakeOver,
        Data::StoreOnly => Decision::Refuse(Refusal::LogIsMissing),
        Data::None => without_data(facts),
        _ if facts.has_rival => Decision::Refuse(Refusal::Rival),
        Data::Unused if facts.force.is_none() && facts.recovery.is_none() => Decision::GiveWay,
        Data::Unused | Data::Member => with_data(facts),
    }
}

fn as_candidate(facts: &Facts) -> Decision {
    if facts.has_recovered_backup {
        Decision::InstallRecovered
    } else {
        Decision::AwaitAdmission
    }
}

fn without_data(facts: &Facts) -> Decision {
    if facts.recovery.is_some() {
        return Decision::CancelRecovery;
    }
    match facts.force.map(|it| it.raises) {
        Some(Some(true)) => return Decision::Refuse(Refusal::NothingToRaise),
        Some(_) => return Decision::IgnoreForce,
        None => {}
    }
    match (facts.membership, facts.has_backups) {
        (Membership::Automatic, _) => as_candidate(facts),
        (Membership::NewByV2, _) => Decision::Refuse(Refusal::V2Setting),
        _ if facts.needs_discovery => Decision::Discover,
        (Membership::Existing, _) => Decision::Join,
        (Membership::New, None) => Decision::LookForBackups,
        (Membership::New, Some(true)) => Decision::AwaitOperator,
        (Membership::New, Some(false)) => Decision::Found,
    }
}

fn with_data(facts: &Facts) -> Decision {
    match (facts.recovery, facts.force) {
        // The start that had the flag has ended before it had removed the others.
        (Some(Recovery::ByFlag), _) if facts.has_other_voters => Decision::CancelRecovery,
        (Some(_), _) => Decision::Recover,
        (None, Some(force)) => forced(facts, force),
        (None, None) => Decision::Run,
    }
}

fn forced(facts: &Facts, force: Force) -> Decision {
    match facts.others_run {
        None if force.is_repeated || facts.has_other_voters => Decision::AskMembers,
        Some(true) => Decision::IgnoreForce,
        _ if facts.is_retired && facts.membership == Membership::Automatic => Decision::Unretire,
        _ if force.raises.unwrap_or(facts.has_other_voters) => Decision::Recover,
        _ => Decision::Force,
    }
}

impl Decision {
    /// What the member does, in the words of the manual.
    pub fn text(self) -> &'static str {
        match self {
            Self::Refuse(_) => "refuses to start",
            Self::TakeOver => {
                "examines etcd's files, and converts them if they have the newer data"
            }
            Self::GiveWay => "moves the unused cluster to `unfinished`",
            Self::Discover => "discovers the initial members",
            Self::LookForBackups => "looks for backups before it founds a cluster",
            Self::AwaitOperator => "waits for you to restore the backups",
            Self::Found => "founds a cluster",
            Self::Join => "joins the cluster that has added it",
            Self::AwaitAdmission => "waits until it may join or found a cluster",
            Self::InstallRecovered => "installs the restored backup",
            Self::AskMembers => "asks whether the other members run",
            Self::IgnoreForce => "ignores --force-new-cluster",
            Self::Unretire => "uses the retired data again",
            Self::CancelRecovery => "drops the recovery",
            Self::Recover => "becomes the only member, and raises the revision",
            Self::Force => "becomes the only member, and keeps the revision",
            Self::Run => "runs on its data",
        }
    }
}
