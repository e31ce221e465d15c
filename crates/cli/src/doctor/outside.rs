//! Checks a member that can't report on itself: etcd, or a member at which no login is possible.
//!
//! Without a login, the doctor reads only pages that are open to every client. A member never
//! accepts a password without a quorum, because the password may have been changed meanwhile.

use super::diagnosis::CheckedMember;
use crate::{
    remote::{Endpoint, RemoteError},
    source::boolean,
};
use std::{collections::BTreeSet, time::Duration};
use sternpost_inspect::{
    doctor::{self, Counters, Expiry, Facts, Observation, Samples, StoredData},
    unix_millis,
};
use sternpost_process::logging;
use sternpost_process::text::escape;
use sternpost_proto::{
    etcdserverpb::{Member, StatusResponse},
    sternpostpb::{Finding, MemberState, ReportResponse},
};

/// The pause between the two samples.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(1);
/// etcd needs a request for the TTL of each lease.
const LEASES_MAX: usize = 200;
/// Limits the work for a page that is not from a real member.
const MEMBERS_MAX: usize = 100;
/// Stands for a leader whose ID the metrics don't show.
const UNKNOWN_LEADER: u64 = u64::MAX;

/// Checks a member by etcd's API and its metrics.
pub async fn by_api(endpoint: &Endpoint<'_>) -> Result<CheckedMember, RemoteError> {
    let first = endpoint.status().await?;
    let members = if first.is_learner {
        Vec::new()
    } else {
        endpoint.members().await?.members
    };
    let before = with_status(observe(endpoint).await, &first, &members);
    tokio::time::sleep(OBSERVATION_PERIOD).await;
    let status = endpoint.status().await?;
    let now = with_status(observe(endpoint).await, &status, &members);
    let is_leader = status.leader == now.report.member_id;
    let stored = StoredData {
        is_downgrading: status.downgrade_info.is_some_and(|it| it.enabled),
        longest_lease: if is_leader {
            longest_lease(endpoint).await
        } else {
            None
        },
        ..StoredData::default()
    };
    let mut member = check(endpoint, before, now, stored).await;
    if member.report.metrics.is_empty() {
        member.etcd_version = Some(escape(status.version.as_bytes()));
        member.incomplete = Some(
            "this URL serves no metrics: add the member's metrics URL to --endpoints".to_owned(),
        );
    }
    Ok(member)
}

/// Checks a member by its metrics, if it serves them. `why` is the reason for not using the API.
pub async fn by_metrics(endpoint: &Endpoint<'_>, why: &str) -> Option<CheckedMember> {
    let sample = async || Some(observe(endpoint).await).filter(|it| it.report.member_id != 0);
    let before = sample().await?;
    tokio::time::sleep(OBSERVATION_PERIOD).await;
    Some(CheckedMember {
        incomplete: Some(format!("only its metrics were read, because {why}")),
        ..check(endpoint, before, sample().await?, StoredData::default()).await
    })
}

async fn check(
    endpoint: &Endpoint<'_>,
    before: Observation,
    now: Observation,
    stored: StoredData,
) -> CheckedMember {
    let (name, is_etcd) = (now.name(), !now.is_sternpost());
    let mut findings = diagnose(&name, &before, &now, stored);
    let Observation {
        mut report,
        metrics,
    } = now;
    let certificate = if is_etcd {
        endpoint.certificate_expires().await
    } else {
        None
    };
    let certificate = certificate.map(|ends| Expiry::served(&name, ends));
    findings.extend(certificate.as_ref().and_then(Expiry::finding));
    let arguments = arguments(endpoint).await;
    let words = arguments.iter().flatten().map(String::as_str);
    let no_fsync = words
        .clone()
        .filter_map(|it| it.trim_start_matches('-').strip_prefix("unsafe-no-fsync"))
        .next_back();
    if no_fsync.is_some_and(|value| boolean(value.trim_start_matches('=')) != Ok(false)) {
        findings.push(doctor::no_fsync(&name));
    }
    let version = metrics
        .labels("etcd_server_version", "server_version")
        .pop();
    report.configuration = logging::arguments(words).join("\n");
    (report.findings, report.metrics) = (findings, metrics.0);
    CheckedMember {
        report,
        etcd_version: version.filter(|_| is_etcd),
        arguments,
        certificate,
        ..CheckedMember::default()
    }
}

fn diagnose(
    name: &str,
    before: &Observation,
    now: &Observation,
    stored: StoredData,
) -> Vec<Finding> {
    let [current, compacted, keys] = ["current_revision", "compact_revision", "keys_total"]
        .map(|name| now.metrics.sum(&format!("etcd_debugging_mvcc_{name}")));
    let mut findings = doctor::diagnose(&Facts {
        name,
        config: None,
        before,
        now,
        // All counters were 0 at the start. The size at that time is unknown.
        history: &[Counters {
            db_bytes: now.report.db_bytes,
            ..Counters::default()
        }],
        stored: &StoredData {
            old_revisions: (current - compacted - keys) as u64,
            ..stored
        },
        clients: &[],
        traffic: &Default::default(),
        tls_refusals: &[],
    });
    if now
        .report
        .members
        .iter()
        .all(|it| it.client_urls.is_empty())
    {
        // The members come from the metrics, which don't tell voters from learners.
        findings.retain(|it| it.check != "even-members");
    }
    findings
}

async fn observe(endpoint: &Endpoint<'_>) -> Observation {
    from_metrics(Samples(endpoint.page("/metrics").await.unwrap_or_default()))
}

fn from_metrics(metrics: Samples) -> Observation {
    let ids = |name: &str, label: &str| -> BTreeSet<u64> {
        metrics
            .labels(name, label)
            .iter()
            .flat_map(|id| u64::from_str_radix(id, 16))
            .take(MEMBERS_MAX)
            .collect()
    };
    let member_id = ids("etcd_server_id", "server_id").pop_first().unwrap_or(0);
    let active = ids("etcd_network_active_peers", "Remote");
    let known = &ids("etcd_network_known_peers", "Remote") | &active;
    let members = known.into_iter().map(|id| MemberState {
        id,
        name: format!("{id:x}"),
        is_reachable: id == member_id || active.contains(&id),
        ..MemberState::default()
    });
    let started_millis = (metrics.sum("process_start_time_seconds") * 1000.) as u64;
    let report = ReportResponse {
        member_id,
        leader: if metrics.sum("etcd_server_has_leader") > 0. {
            UNKNOWN_LEADER
        } else {
            0
        },
        members: members.collect(),
        db_bytes: metrics.sum("etcd_mvcc_db_total_size_in_bytes") as u64,
        quota_bytes: metrics.sum("etcd_server_quota_backend_bytes") as u64,
        alarms: metrics.labels("etcd_debugging_server_alarms", "alarm_type"),
        uptime_millis: unix_millis().saturating_sub(started_millis),
        log_syncs: Some(metrics.timed("etcd_disk_wal_fsync_duration_seconds")),
        ..ReportResponse::default()
    };
    Observation { report, metrics }
}

fn with_status(mut seen: Observation, status: &StatusResponse, members: &[Member]) -> Observation {
    let (report, header) = (&mut seen.report, status.header.unwrap_or_default());
    if report.member_id != header.member_id {
        // The URL has no metrics, or a load balancer has returned those of another member.
        (*report, seen.metrics.0) = Default::default();
    }
    (report.cluster_id, report.member_id) = (header.cluster_id, header.member_id);
    (report.leader, report.revision) = (status.leader, header.revision);
    report.db_bytes = status.db_size as u64;
    let alarms = ["NOSPACE", "CORRUPT"]
        .into_iter()
        .filter(|alarm| status.errors.iter().any(|it| it.contains(alarm)));
    report.alarms = alarms.map(str::to_owned).collect();
    if !members.is_empty() {
        let is_active = |id: u64| {
            report
                .members
                .iter()
                .any(|it| it.id == id && it.is_reachable)
        };
        let listed = members.iter().map(|it| MemberState {
            id: it.id,
            name: it.name.clone(),
            client_urls: it.client_ur_ls.clone(),
            is_learner: it.is_learner,
            is_reachable: it.id == header.member_id
                || seen.metrics.0.is_empty()
                || is_active(it.id),
            ..MemberState::default()
        });
        report.members = listed.collect();
    }
    seen
}

async fn longest_lease(endpoint: &Endpoint<'_>) -> Option<(i64, i64)> {
    let mut longest = None;
    // etcd 3.5 and later sort the leases by their expiry.
    for lease in endpoint
        .leases()
        .await
        .ok()?
        .leases
        .iter()
        .rev()
        .take(LEASES_MAX)
    {
        let ttl_secs = endpoint.lease(lease.id).await.ok()?.granted_ttl;
        longest = longest.max(Some((ttl_secs, lease.id)));
    }
    longest
}

/// The member's command line, without the program.
async fn arguments(endpoint: &Endpoint<'_>) -> Option<Vec<String>> {
    let page = endpoint.page("/debug/vars").await?;
    // Each variable has its own line.
    let line = page
        .lines()
        .find_map(|it| it.strip_prefix("\"cmdline\": "))?;
    let words: Vec<String> = serde_json::from_str(line.trim_end_matches(',')).ok()?;
    Some(words.into_iter().skip(1).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_metrics_and_extreme_values_cause_no_panic() {
        let page = r#"etcd_server_id{server_id="ä1"} VALUE
etcd_network_known_peers{Local="a",Remote="b"} VALUE
etcd_mvcc_db_total_size_in_bytes VALUE
etcd_server_quota_backend_bytes 1e19
etcd_server_leader_changes_seen_total VALUE
etcd_disk_wal_fsync_duration_seconds_sum VALUE
etcd_disk_wal_fsync_duration_seconds_count VALUE
etcd_debugging_mvcc_current_revision VALUE
process_start_time_seconds VALUE"#;
        for value in ["0", "1", "-1", "NaN", "+Inf", "1e300", "\"", ""] {
            let page = page.replace("VALUE", value);
            let before = from_metrics(Samples(page.clone()));
            for (at, _) in page.char_indices() {
                let mut damaged = page.clone();
                damaged.remove(at);
                for text in [damaged, page[..at].to_owned()] {
                    let found = diagnose(
                        "a",
                        &before,
                        &from_metrics(Samples(text)),
                        StoredData::default(),
                    );
                    assert!(found.iter().any(|it| it.check == "no-leader"));
                }
            }
        }
    }
}
