//! Answers "Is my data safe?" in a few lines. The command `doctor` computes the summary from all
//! members that it has checked, and a member computes it for its console.
//!
//! The observations may come from etcd or from the previous release, so any fact may be unknown.

mod backups;
#[cfg(test)]
mod tests;

pub use backups::{BackupListing, BackupState, Restorable};

use super::{Expiry, Observation, expiry::CERTIFICATE_DAYS_MIN};
use crate::unix_millis;
use sternpost_process::text::escape;
use sternpost_proto::sternpostpb::SummaryLine;

const GOOD: &str = "";
const WARNING: &str = "warning";
const CRITICAL: &str = "critical";
const DAY_SECS: i64 = 86_400;

/// The facts that the members' own state shows. [`BackupState`] has those of the backup location.
#[derive(Debug)]
pub struct Summary {
    /// `None` if no observation tells which voters answer.
    pub quorum: Option<Quorum>,
    /// The first of the visible certificates to expire.
    pub certificate: Option<Expiry>,
    /// Whether the certificates of all members are visible.
    pub has_all_certificates: bool,
    /// `None` outside of mixed mode.
    pub way_back: Option<WayBack>,
}

/// The members, as one of them sees them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// The number of voters.
    pub voters: usize,
    /// The number of voters that answer.
    pub answering: usize,
    /// The number of learners.
    pub learners: usize,
    /// Whether the cluster has a leader.
    pub has_leader: bool,
}

/// When mixed mode ends, after which no etcd member can join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WayBack {
    /// A member has `--sternpost-keep-mixed`.
    Kept,
    /// A member runs etcd or doesn't answer.
    Open,
    /// At this time, in milliseconds since 1970, if the members' hashes match.
    Closes(i64),
    /// No member reports it.
    Unknown,
}

impl Summary {
    /// Combines the observations of a cluster's members. `served` has the certificates that only a
    /// handshake shows.
    pub fn new(seen: &[Observation], served: Vec<Expiry>) -> Self {
        let reported = seen
            .iter()
            .flat_map(|it| Expiry::in_metrics(&it.name(), &it.metrics));
        let is_visible = |id: u64| {
            seen.iter()
                .any(|it| it.report.member_id == id && it.is_sternpost())
        };
        let mut members = seen.iter().flat_map(|it| &it.report.members);
        Self {
            quorum: Quorum::new(seen),
            certificate: reported.chain(served).min_by_key(|it| it.unix_secs),
            has_all_certificates: seen.iter().any(Observation::is_sternpost)
                && members.all(|it| is_visible(it.id)),
            way_back: WayBack::new(seen),
        }
    }

    /// The line about the members, followed by those about certificates and mixed mode.
    pub fn lines(&self) -> Vec<SummaryLine> {
        let (severity, text) = self
            .quorum
            .map_or_else(|| (GOOD, "unknown".to_owned()), |quorum| quorum.describe());
        let mut lines = vec![line("Members", severity, text), self.certificate_line()];
        lines.extend(self.way_back.map(WayBack::line));
        lines
    }

    fn certificate_line(&self) -> SummaryLine {
        let Some(first) = &self.certificate else {
            let text = if self.has_all_certificates {
                "none"
            } else {
                "unknown"
            };
            return line("Certificates", GOOD, text.to_owned());
        };
        let left = first.unix_secs.saturating_sub(now_millis() / 1000);
        let (severity, when) = match left {
            ..0 => (CRITICAL, format!("expired {} ago", span(left))),
            _ if left < CERTIFICATE_DAYS_MIN * DAY_SECS => {
                (WARNING, format!("expires in {}", span(left)))
            }
            _ => (GOOD, format!("expires in {}", span(left))),
        };
        let others = if self.has_all_certificates {
            ""
        } else {
            "; others are unknown"
        };
        let (file, member) = (&first.file, escape(first.member.as_bytes()));
        let text = format!("the first {when} ({file} of {member}){others}");
        line("Certificates", severity, text)
    }
}

impl Quorum {
    /// Prefers the leader's view, because a member that is cut off reaches none of the others.
    fn new(seen: &[Observation]) -> Option<Self> {
        let reports = seen.iter().filter(|it| it.knows_members());
        let report = reports
            .map(|it| &it.report)
            .max_by_key(|it| (it.leader == it.member_id, it.leader != 0))?;
        let voters = report.members.iter().filter(|it| !it.is_learner);
        Some(Self {
            voters: voters.clone().count(),
            answering: voters.filter(|it| it.is_reachable).count(),
            learners: report.members.iter().filter(|it| it.is_learner).count(),
            has_leader: report.leader != 0,
        })
    }

    /// How many more voters may fail before the cluster loses its quorum.
    pub fn may_fail(&self) -> usize {
        if self.has_leader {
            self.answering.saturating_sub(self.voters / 2 + 1)
        } else {
            0
        }
    }

    fn describe(&self) -> (&'static str, String) {
        let (severity, margin) = match self.may_fail() {
            _ if !self.has_leader => (CRITICAL, "there is no leader".to_owned()),
            0 => (WARNING, "none may fail".to_owned()),
            more => (GOOD, format!("{more} more may fail")),
        };
        let learners = match self.learners {
            0 => String::new(),
            learners => format!(", {}", count(learners as u64, "learner")),
        };
        let voters = count(self.voters as u64, "voter");
        let text = format!("{} of {voters} up{learners}; {margin}", self.answering);
        (severity, text)
    }
}

impl WayBack {
    /// Each member keeps its own timer. The earliest one counts, so that no operator is too late.
    fn new(seen: &[Observation]) -> Option<Self> {
        let reported = seen.iter().filter_map(|it| it.report.mixed_mode.as_ref());
        if reported.clone().any(|it| it.is_kept) {
            return Some(Self::Kept);
        }
        let times = reported.clone().map(|it| it.settles_unix_millis);
        if let Some(first) = times.filter(|it| *it != 0).min() {
            return Some(Self::Closes(first));
        }
        let lists_etcd = |it: &Observation| {
            let kinds = it.metrics.labels("sternpost_mixed_member_info", "kind");
            kinds.iter().any(|kind| kind == "etcd")
        };
        if reported.count() > 0 || seen.iter().any(lists_etcd) {
            return Some(Self::Open);
        }
        let is_mixed = |it: &Observation| it.metrics.sum("sternpost_mixed_mode") > 0.;
        seen.iter().any(is_mixed).then_some(Self::Unknown)
    }

    fn line(self) -> SummaryLine {
        let (severity, when) = match self {
            Self::Kept => (
                GOOD,
                "stays open while a member has --sternpost-keep-mixed".to_owned(),
            ),
            Self::Open => (
                GOOD,
                "stays open while a member runs etcd or doesn't answer".to_owned(),
            ),
            Self::Closes(at) => match at.saturating_sub(now_millis()) / 1000 {
                ..=0 => (WARNING, "closes once the members' hashes match".to_owned()),
                left => (WARNING, format!("closes in about {}", span(left))),
            },
            Self::Unknown => (WARNING, "closes at an unknown time".to_owned()),
        };
        let text = format!("the way back to etcd {when}");
        line("Mixed mode", severity, text)
    }
}

fn line(title: &str, severity: &str, text: String) -> SummaryLine {
    SummaryLine {
        title: title.to_owned(),
        text,
        severity: severity.to_owned(),
    }
}

fn now_millis() -> i64 {
    unix_millis() as i64
}

/// The length of a period in its largest unit that occurs at least twice.
fn span(secs: i64) -> String {
    let secs = secs.unsigned_abs();
    let units = [(DAY_SECS as u64, "days"), (3600, "h"), (60, "min")];
    let fitting = units.into_iter().find(|(length, _)| secs >= 2 * length);
    let (length, unit) = fitting.unwrap_or((1, "s"));
    format!("{} {unit}", secs / length)
}

fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}
