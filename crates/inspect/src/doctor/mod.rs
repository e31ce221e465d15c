//! Turns the state of a member into findings: the problem, its severity, and what to do.
//!
//! A healthy cluster should have no findings, so the thresholds are far from normal values. The
//! member's state is sampled twice, at the start and the end of an observation period. A problem
//! that may be transient is reported only if both samples show it.
//!
//! A member runs the checks on itself. For etcd, and for a member at which no login is possible, the
//! command `doctor` runs them on the facts that it can collect from outside.

mod checks;
mod cluster;
mod data;
mod expiry;
mod history;
mod host;
mod load;
mod peers;
mod samples;
mod stored;
mod summary;
#[cfg(test)]
mod tests;

pub use checks::Check;
pub use cluster::version_mismatch;
pub use expiry::Expiry;
pub use history::{Counters, History};
pub use host::{disk_space, no_fsync};
pub use peers::PeerStates;
pub use samples::Samples;
pub use stored::StoredData;
pub use summary::{BackupListing, BackupState, Quorum, Restorable, Summary, WayBack};

use sternpost_config::Config;
use sternpost_process::logging::{redact_address, redact_text};
use sternpost_proto::sternpostpb::{ClientUsage, Finding, ReportResponse, TrafficResponse};

/// The subject of findings that are the same on all members.
pub const CLUSTER: &str = "cluster";

/// A finding that rests on counters ends after this many minutes without a new occurrence.
const RECENT_MINUTES: u64 = 10;

/// The state of a member at one point in time.
pub struct Observation {
    /// Its report, without findings.
    pub report: ReportResponse,
    /// Its metrics.
    pub metrics: Samples,
}

impl Observation {
    /// The member's name, or its ID if the report lacks the name.
    pub fn name(&self) -> String {
        let id = self.report.member_id;
        let own = self.report.members.iter().find(|it| it.id == id);
        own.map_or(format!("{id:x}"), |it| it.name.clone())
    }

    /// Whether the metrics are those of Sternpost.
    pub fn is_sternpost(&self) -> bool {
        self.metrics.sum("sternpost_build_info") > 0.
    }

    /// Whether the report tells voters from learners, which metrics alone don't, and which members
    /// answer, which etcd's API alone doesn't.
    pub fn knows_members(&self) -> bool {
        let mut members = self.report.members.iter();
        !self.metrics.0.is_empty() && members.any(|it| !it.client_urls.is_empty())
    }

    /// Whether the member has `--sternpost-backup-url`.
    pub fn has_backup_location(&self) -> bool {
        self.metrics.sum("sternpost_backup_configured") > 0.
    }

    /// Whether this is the member that takes the cluster's backups.
    pub fn takes_backups(&self) -> bool {
        self.metrics.sum("sternpost_backup_active") > 0.
    }
}

/// Everything that the checks look at.
pub struct Facts<'a> {
    /// The member's name.
    pub name: &'a str,
    /// The member's flags, if the checks run in its process.
    pub config: Option<&'a Config>,
    /// The beginning of the observation.
    pub before: &'a Observation,
    /// The end of the observation.
    pub now: &'a Observation,
    /// Earlier counters, the oldest first.
    pub history: &'a [Counters],
    /// The member's data.
    pub stored: &'a StoredData,
    /// The recent requests of each client, if they are counted.
    pub clients: &'a [ClientUsage],
    /// The member's calls during the observation.
    pub traffic: &'a TrafficResponse,
    /// The members with which a new TLS connection fails, each with the reason.
    pub tls_refusals: &'a [(String, String)],
}

impl Facts<'_> {
    /// The counters of the last `minutes`, the oldest first.
    fn last(&self, minutes: u64) -> &[Counters] {
        let from = self
            .now
            .report
            .uptime_millis
            .saturating_sub(minutes * 60_000);
        &self.history[self.history.partition_point(|it| it.uptime_millis < from)..]
    }
}

/// Runs all checks.
pub fn diagnose(facts: &Facts<'_>) -> Vec<Finding> {
    let mut findings = cluster::check(facts);
    findings.extend(host::check(facts));
    findings.extend(data::check(facts));
    findings.extend(load::check(facts));
    findings.sort_by(|one, other| one.severity.cmp(&other.severity));
    findings
}

/// The value of every flag, without secrets.
pub fn configuration(config: &Config) -> String {
    let shown = Config {
        auth_token: Config::default().auth_token,
        initial_cluster_token: String::new(),
        discovery_token: String::new(),
        discovery_user: String::new(),
        discovery_password: String::new(),
        discovery_endpoints: config
            .discovery_endpoints
            .iter()
            .map(|it| redact_address(it))
            .collect(),
        distributed_tracing_address: redact_address(&config.distributed_tracing_address),
        sternpost_backup_s3_endpoint: redact_address(&config.sternpost_backup_s3_endpoint),
        ..config.clone()
    };
    let lines = redact_text(&format!("{shown:#?}")).into_owned();
    format!(
        "The actual values of auth_token, the other tokens and the discovery login are not shown.\n{lines}\n"
    )
}
