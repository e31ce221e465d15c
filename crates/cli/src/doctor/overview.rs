//! The summary with which the doctor's output begins, as text and as JSON.

use super::diagnosis::CheckedMember;
use crate::remote::{Endpoint, RemoteCluster, RemoteError};
use serde_json::{Value, json};
use sternpost_backup::format_time;
use sternpost_inspect::doctor::{
    BackupListing, BackupState, Expiry, Observation, Samples, Summary, WayBack,
};

/// Whether the data of a running cluster is safe.
pub struct Overview {
    summary: Summary,
    pub backups: BackupState,
}

impl Overview {
    /// Combines the reports of the members, and asks one of them to list the backups.
    pub async fn collect(cluster: &RemoteCluster, members: &[CheckedMember]) -> Self {
        let seen = members.iter().map(|it| Observation {
            report: it.report.clone(),
            metrics: Samples(it.report.metrics.clone()),
        });
        let seen: Vec<Observation> = seen.collect();
        let served = members.iter().filter_map(|it| it.certificate.clone());
        let listing = list_backups(cluster, members, &seen).await;
        Self {
            summary: Summary::new(&seen, served.collect()),
            backups: BackupState::new(&seen, listing.as_ref()),
        }
    }

    /// A line for each fact, and an empty line.
    pub fn text(&self) -> String {
        let mut lines = self.summary.lines();
        lines.splice(1..1, self.backups.lines());
        let lines = lines
            .iter()
            .map(|it| format!("{:14}{}\n", format!("{}:", it.title), it.text));
        lines.collect::<String>() + "\n"
    }

    /// The same facts. Unknown ones are null.
    pub fn json(&self) -> Value {
        let members = self.summary.quorum.map(|it| {
            json!({
                "voters": it.voters, "answering": it.answering, "learners": it.learners,
                "hasLeader": it.has_leader, "mayFail": it.may_fail(),
            })
        });
        let first = self.summary.certificate.as_ref().map(certificate_json);
        json!({
            "members": members,
            "backups": backups_json(&self.backups),
            "certificates": {"first": first, "complete": self.summary.has_all_certificates},
            "mixedMode": self.summary.way_back.map(mixed_mode_json),
        })
    }
}

/// Prefers the member that takes the backups, because the members' locations may differ.
async fn list_backups(
    cluster: &RemoteCluster,
    members: &[CheckedMember],
    seen: &[Observation],
) -> Option<BackupListing> {
    let (member, _) = members
        .iter()
        .zip(seen)
        .filter(|(member, seen)| member.incomplete.is_none() && seen.has_backup_location())
        .max_by_key(|(_, seen)| seen.takes_backups())?;
    let endpoint = Endpoint::new(cluster, &member.url);
    match endpoint.backups().await {
        Ok(listed) => Some(Ok(listed)),
        Err(RemoteError::Unimplemented) => None,
        Err(error) => Some(Err(format!("{}: {error}", member.url))),
    }
}

fn backups_json(backups: &BackupState) -> Value {
    let (state, newest) = match backups {
        BackupState::Unknown(_) | BackupState::NotListed(_) => ("unknown", None),
        BackupState::NotConfigured => ("none", None),
        BackupState::Empty => ("not-restorable", None),
        BackupState::Listed(it) if it.problem.is_some() => ("not-restorable", Some(it)),
        BackupState::Listed(it) if it.is_planned => ("restorable", Some(it)),
        BackupState::Listed(it) => ("unknown", Some(it)),
    };
    let newest = newest.map(|it| {
        json!({
            "revision": it.revision, "time": format_time(it.unix_millis),
            "ageSeconds": it.age_secs(), "clusterRevision": it.cluster_revision,
            "encrypted": it.is_encrypted(), "gaps": it.gaps,
        })
    });
    json!({"state": state, "newest": newest})
}

fn certificate_json(first: &Expiry) -> Value {
    let expires = format_time(first.unix_secs.saturating_mul(1000));
    json!({"member": first.member, "file": first.file, "isCa": first.is_ca, "expires": expires})
}

fn mixed_mode_json(way_back: WayBack) -> Value {
    let (state, closes) = match way_back {
        WayBack::Kept => ("kept", None),
        WayBack::Open => ("open", None),
        WayBack::Closes(at) => ("closing", Some(format_time(at))),
        WayBack::Unknown => ("unknown", None),
    };
    json!({"wayBack": state, "closes": closes})
}
