//! The environment of the servers under test is a set of production conditions that a test on an
//! idle machine would otherwise miss. Examples are a mounted log volume, a low descriptor limit,
//! and clients that don't read their responses.
//!
//! [`Environment::of_run`] draws several conditions from the seed of a run and prints them.
//! [`crate::target`] and [`crate::cluster`] apply the conditions when they start servers, so a
//! suite only has to pass the environment to these modules. `STERNPOST_ENVIRONMENT` selects
//! conditions by name, so that a run can be repeated:
//!
//! ```text
//! seed 1: STERNPOST_ENVIRONMENT=LogVolume,OnlyIpv6
//! ```
//!
//! * [`log_volume`]: a mounted volume for the raft log;
//! * [`own_backups`]: the servers take backups;
//! * [`background`]: background clients that generate interfering load;
//! * [`security`]: certificates, users and tokens;
//! * [`values`]: values of any length, and the short texts that suites record in place of these
//!   values.

pub mod background;
pub mod log_volume;
pub mod own_backups;
pub mod security;
pub mod values;

use crate::network::Protocol;
use crate::process::{self, ProcessIsolation};
use crate::volume::space::Space;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use std::collections::BTreeSet;
use std::fmt;
use std::net::{Ipv6Addr, TcpListener};
use std::os::fd::RawFd;

/// A condition of an environment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// `--wal-dir` is a mounted volume that contains `lost+found`.
    LogVolume,
    /// A server has a limit of 256 open files, connections included.
    FewDescriptors,
    /// Each server is PID 1, as in a container.
    PidOne,
    /// There are no IPv4 addresses.
    OnlyIpv6,
    /// The suite writes values from one byte to 1.4 MiB.
    AnyLength,
    /// A client of each member requests data and reads no response.
    NeverReads,
    /// A client of each member reads all keys continuously.
    ListsAll,
    /// Each member has a thousand idle connections, and the usual limit of 1024 descriptors.
    IdleConnections,
    /// A member is added and then removed, five seconds after the cluster has started.
    EarlyChanges,
    /// Clients and members use mutual TLS, and clients must authenticate.
    Secured,
    /// One follower of a cluster has a slow disk.
    SlowFollower,
    /// A member was started on an older copy of its data, and then replaced.
    OlderCopy,
    /// etcd and Sternpost have served the cluster's data directories in turn before the suite
    /// begins.
    SwitchedServers,
    /// The servers archive all changes, and the archive is restored at the end.
    OwnBackups,
}

/// All conditions.
const ALL: [Condition; 14] = [
    Condition::LogVolume,
    Condition::FewDescriptors,
    Condition::PidOne,
    Condition::OnlyIpv6,
    Condition::AnyLength,
    Condition::NeverReads,
    Condition::ListsAll,
    Condition::IdleConnections,
    Condition::EarlyChanges,
    Condition::Secured,
    Condition::SlowFollower,
    Condition::OlderCopy,
    Condition::SwitchedServers,
    Condition::OwnBackups,
];
/// Maximum number of conditions in an environment. Seeds `3n`, `3n + 1` and `3n + 2` together cover
/// all conditions.
const CONDITIONS_MAX: usize = 5;
/// The name of an environment without conditions.
const NO_CONDITIONS: &str = "Tidy";
/// The default soft limit of descriptors on Linux.
const USUAL_DESCRIPTORS: u64 = 1024;
/// The limit of [`Condition::FewDescriptors`]. etcd reserves 150 descriptors for itself, so a limit
/// of 150 would leave none for clients.
const FEW_DESCRIPTORS: u64 = 256;
/// The descriptor limit that the test process needs, including the descriptors of its idle
/// connections.
const DESCRIPTORS: u64 = 16_384;

/// A set of conditions for the servers of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Environment {
    conditions: BTreeSet<Condition>,
}

impl Environment {
    /// Selects and prints the environment of a run. Uses the conditions in `STERNPOST_ENVIRONMENT`
    /// if that variable is set. Otherwise draws conditions from the seed, and drops those that are
    /// impossible on this machine.
    ///
    /// # Panics
    /// When a name is unknown, or a condition is impossible and skips are forbidden.
    #[must_use]
    pub fn of_run(seed: u64) -> Self {
        let environment = match std::env::var("STERNPOST_ENVIRONMENT") {
            Ok(names) => Self::named(&names),
            Err(_) => Self::draw(seed).possible(),
        };
        println!("seed {seed}: STERNPOST_ENVIRONMENT={environment}");
        environment
    }

    /// An environment with these conditions and the conditions that they depend on.
    #[must_use]
    pub fn with(conditions: impl IntoIterator<Item = Condition>) -> Self {
        let mut conditions: BTreeSet<_> = conditions.into_iter().collect();
        if conditions.contains(&Condition::NeverReads) {
            // `NeverReads` needs long values. With short values, the unread responses would fit
            // into the socket buffers and put no pressure on the server.
            conditions.insert(Condition::AnyLength);
        }
        Self { conditions }
    }

    /// An environment with this condition only, or `None` if it is impossible on this machine.
    ///
    /// # Panics
    /// As [`Self::of_run`].
    #[must_use]
    pub fn alone(condition: Condition) -> Option<Self> {
        let environment = Self::with([condition]).possible();
        environment.has(condition).then_some(environment)
    }

    /// Draws conditions using only the seed. Each condition is drawn equally often.
    fn draw(seed: u64) -> Self {
        let groups = ALL.len().div_ceil(CONDITIONS_MAX);
        let group = usize::try_from(seed % groups as u64).expect("there are few groups");
        let mut all = ALL;
        all.shuffle(&mut StdRng::seed_from_u64(seed / groups as u64));
        Self::with(
            all.into_iter()
                .skip(group * CONDITIONS_MAX)
                .take(CONDITIONS_MAX),
        )
    }

    fn named(names: &str) -> Self {
        let find = |name: &str| {
            let found = ALL.iter().find(|one| format!("{one:?}") == name);
            *found.unwrap_or_else(|| panic!("unknown condition {name}; the conditions are {ALL:?}"))
        };
        let names = names.split(',').map(str::trim);
        let environment = Self::with(names.filter(|name| *name != NO_CONDITIONS).map(find));
        for condition in &environment.conditions {
            if let Err(why) = condition.prepare() {
                panic!("{condition:?} is impossible here: {why}");
            }
        }
        environment
    }

    /// Removes the conditions that are impossible on this machine.
    fn possible(mut self) -> Self {
        self.conditions.retain(|condition| {
            let Err(why) = condition.prepare() else {
                return true;
            };
            crate::skip(&format!("{condition:?}: {why}"));
            false
        });
        self
    }

    /// Whether it has this condition.
    #[must_use]
    pub fn has(&self, condition: Condition) -> bool {
        self.conditions.contains(&condition)
    }

    /// This environment without a condition.
    #[must_use]
    pub fn without(mut self, condition: Condition) -> Self {
        self.conditions.remove(&condition);
        self
    }

    /// The IP version of the hosts.
    #[must_use]
    pub fn protocol(&self) -> Protocol {
        if self.has(Condition::OnlyIpv6) {
            Protocol::Ipv6
        } else {
            Protocol::Ipv4
        }
    }

    /// The loopback address, as written in URLs.
    #[must_use]
    pub fn loopback(&self) -> &'static str {
        match self.protocol() {
            Protocol::Ipv4 => "127.0.0.1",
            Protocol::Ipv6 => "[::1]",
        }
    }

    /// The namespaces and limits for a server's process, given its network namespace.
    #[must_use]
    pub fn isolation(&self, network: Option<RawFd>) -> ProcessIsolation {
        let descriptors = if self.has(Condition::FewDescriptors) {
            Some((FEW_DESCRIPTORS, FEW_DESCRIPTORS))
        } else if self.has(Condition::IdleConnections) {
            Some((USUAL_DESCRIPTORS, process::descriptors().1))
        } else {
            None
        };
        ProcessIsolation {
            network,
            descriptors,
            is_pid_one: self.has(Condition::PidOne),
        }
    }
}

impl fmt::Display for Environment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self
            .conditions
            .iter()
            .map(|one| format!("{one:?}"))
            .collect();
        if names.is_empty() {
            formatter.write_str(NO_CONDITIONS)
        } else {
            formatter.write_str(&names.join(","))
        }
    }
}

impl Condition {
    /// Prepares the test process for the condition. Returns the reason if the condition is
    /// impossible on this machine.
    fn prepare(self) -> Result<(), String> {
        match self {
            Self::LogVolume => Space::create(1 << 20).map(drop),
            Self::PidOne => {
                let tried = std::thread::spawn(process::unshare_pids).join();
                let tried = tried.map_err(|_| "the probing thread panicked".to_owned())?;
                tried.map_err(|error| format!("PID namespace: {error}"))
            }
            Self::OnlyIpv6 => {
                let bound = TcpListener::bind((Ipv6Addr::LOCALHOST, 0));
                bound.map(drop).map_err(|error| format!("[::1]: {error}"))
            }
            Self::IdleConnections => raise_descriptor_limit(),
            _ => Ok(()),
        }
    }
}

/// Raises the descriptor limit of the test process for idle connections.
fn raise_descriptor_limit() -> Result<(), String> {
    let (soft, hard) = process::descriptors();
    if hard < DESCRIPTORS {
        return Err(format!("a hard limit of {hard} descriptors is too low"));
    }
    let raised = process::limit_descriptors(soft.max(DESCRIPTORS), hard);
    raised.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_consecutive_seeds_cover_all_conditions() {
        for first in [0, 3, 300] {
            let drawn = (first..first + 3).map(Environment::draw);
            let all: BTreeSet<_> = drawn.flat_map(|one| one.conditions).collect();
            assert_eq!(all, ALL.into_iter().collect());
        }
        assert_eq!(Environment::draw(7), Environment::draw(7));
        assert_ne!(Environment::draw(0), Environment::draw(3));
    }

    #[test]
    fn printed_environment_parses_back() {
        for environment in [
            Environment::default(),
            Environment::with([Condition::EarlyChanges, Condition::ListsAll]),
        ] {
            assert_eq!(Environment::named(&environment.to_string()), environment);
        }
        let never_reads = Environment::with([Condition::NeverReads]);
        assert_eq!(never_reads.to_string(), "AnyLength,NeverReads");
    }
}
