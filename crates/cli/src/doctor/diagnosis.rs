//! The result of `doctor`, as text and as JSON.

use super::overview::Overview;
use serde_json::{Value, json};
use sternpost_inspect::doctor::{BackupState, Expiry};
use sternpost_process::text::escape;
use sternpost_proto::sternpostpb::{Finding, MemberState, ReportResponse};

/// A member that has answered.
#[derive(Default)]
pub struct CheckedMember {
    pub url: String,
    /// The fields that can't be seen from outside the member are empty.
    pub report: ReportResponse,
    /// The reason why only some checks could run.
    pub incomplete: Option<String>,
    /// etcd's version; `None` for Sternpost.
    pub etcd_version: Option<String>,
    /// etcd's arguments, with their secrets; `None` if it doesn't publish them.
    pub arguments: Option<Vec<String>>,
    /// The certificate at etcd's client URL. Sternpost's metrics show all of its certificates.
    pub certificate: Option<Expiry>,
}

#[derive(Default)]
pub struct Diagnosis {
    /// The endpoints or the directory that were checked.
    pub checked: Vec<String>,
    /// The members and endpoints that were not checked, or only in part, each with the reason.
    pub not_checked: Vec<(String, String)>,
    pub members: Vec<CheckedMember>,
    pub findings: Vec<Finding>,
    /// Remarks that don't affect the exit code.
    pub notes: Vec<String>,
    pub is_ready_to_switch: Option<bool>,
    /// `None` unless the checked members run, and form one cluster.
    pub overview: Option<Overview>,
}

impl Diagnosis {
    /// Each member, as each checked member sees it.
    pub fn states(&self) -> impl Iterator<Item = &MemberState> {
        self.members.iter().flat_map(|it| &it.report.members)
    }

    /// The name of a member, or its ID if no report has the name.
    pub fn name(&self, id: u64) -> String {
        let hex = format!("{id:x}");
        let named = self
            .states()
            .find(|it| it.id == id && !it.name.is_empty() && it.name != hex);
        named.map_or(hex, |it| escape(it.name.as_bytes()))
    }

    pub fn text(&self) -> String {
        let findings = self.findings.iter().map(|it| {
            format!(
                "{}: {} ({})\n  {}\n  {}\n\n",
                it.severity, it.check, it.subject, it.problem, it.advice
            )
        });
        let missing = self
            .not_checked
            .iter()
            .map(|(subject, why)| format!("Not checked: {subject}: {why}.\n"));
        let notes = self.notes.iter().map(|note| format!("{note}\n"));
        let overview = self.overview.as_ref();
        let lacks_backups = overview.is_some_and(|it| it.backups == BackupState::NotConfigured);
        let result = match self.findings.len() {
            0 if lacks_backups => "no findings, but the cluster takes no backups".to_owned(),
            0 => "no findings".to_owned(),
            1 => "1 finding".to_owned(),
            count => format!("{count} findings"),
        };
        let verdict = match self.is_ready_to_switch {
            None => "",
            Some(true) if !self.findings.is_empty() => {
                "Follow the advice above before you switch to Sternpost.\n"
            }
            Some(true) => "The cluster is ready to switch to Sternpost.\n",
            Some(false) => "The cluster is not ready to switch to Sternpost.\n",
        };
        let details: String = findings.chain(missing).chain(notes).collect();
        format!(
            "{}{details}Checked {}: {result}.\n{verdict}",
            overview.map(Overview::text).unwrap_or_default(),
            self.checked.join(", ")
        )
    }

    pub fn json(&self) -> String {
        let findings = self.findings.iter().map(|it| {
            json!({
                    "check": it.check, "severity": it.severity, "subject": it.subject,
                    "problem": it.problem, "advice": it.advice,
            })
        });
        let missing = self
            .not_checked
            .iter()
            .map(|(subject, why)| json!({"subject": subject, "reason": why}));
        let all = json!({
            "checked": self.checked, "notChecked": Value::from_iter(missing),
            "findings": Value::from_iter(findings), "notes": self.notes,
            "readyToSwitch": self.is_ready_to_switch,
            "summary": self.overview.as_ref().map(Overview::json),
        });
        format!("{all}\n")
    }
}
