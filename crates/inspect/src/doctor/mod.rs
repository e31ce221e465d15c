//! Turns the state of a member into findings: the problem, its severity, and what to do.
//!
//! A healthy cluster should have no findings, so the thresholds are far from normal values. The
//! member's state is sampled twice, at the start and the end of an observation period. A problem
//! that may be transient is reported only if both samples show it.

mod cluster;
mod data;
mod host;
mod peers;
mod samples;

pub use host::disk_space;
pub use peers::PeerStates;
pub use samples::Samples;

use sternpost_config::Config;
use sternpost_process::logging::{redact_address, redact_text};
use sternpost_proto::sternpostpb::{Finding, ReportResponse, UsageResponse};
use sternpost_storage::{Fault, ReadView};

/// The subject of findings that are the same on all members.
pub const CLUSTER: &str = "cluster";

/// The state of a member at one point in time.
pub struct Observation {
    /// Its report, without findings.
    pub report: ReportResponse,
    /// Its metrics.
    pub metrics: Samples,
}

/// Everything that the checks look at.
pub struct Facts<'a> {
    /// The member's flags.
    pub config: &'a Config,
    /// Its newest state.
    pub view: &'a ReadView,
    /// The beginning of the observation.
    pub before: &'a Observation,
    /// The end of the observation.
    pub now: &'a Observation,
    /// The size of the store when the member started.
    pub db_bytes_at_start: u64,
    /// The usage statistics; empty if no census (count of keys and bytes by prefix) has been taken.
    pub usage: &'a UsageResponse,
}

/// Runs all checks.
pub fn diagnose(facts: &Facts<'_>) -> Result<Vec<Finding>, Fault> {
    let mut findings = cluster::check(facts);
    findings.extend(host::check(facts));
    findings.extend(data::check(facts)?);
    findings.sort_by(|one, other| one.severity.cmp(&other.severity));
    Ok(findings)
}

/// A finding that needs attention soon.
pub fn warning(check: &str, subject: &str, problem: &str, advice: &str) -> Finding {
    Finding {
        check: check.to_owned(),
        severity: "warning".to_owned(),
        subject: crate::escape(subject.as_bytes()),
        problem: problem.to_owned(),
        advice: advice.to_owned(),
    }
}

/// A finding that affects clients or endangers data now.
pub fn critical(check: &str, subject: &str, problem: &str, advice: &str) -> Finding {
    Finding {
        severity: "critical".to_owned(),
        ..warning(check, subject, problem, advice)
    }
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
