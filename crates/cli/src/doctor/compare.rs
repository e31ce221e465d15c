//! Merges the findings of the members, and compares the members with each other.

use super::diagnosis::{CheckedMember, Diagnosis};
use std::collections::BTreeSet;
use sternpost_inspect::doctor::{CLUSTER, Check, version_mismatch};
use sternpost_proto::sternpostpb::Finding;

/// Adds the members' findings to the diagnosis, skipping those that another member has reported.
pub fn merge(diagnosis: &mut Diagnosis) {
    let key = |it: &Finding| (it.check.clone(), it.subject.clone());
    for member in &diagnosis.members {
        let known: BTreeSet<_> = diagnosis.findings.iter().map(key).collect();
        for mut finding in member.report.findings.iter().cloned() {
            // Metrics name members by their IDs.
            if let Some(state) = diagnosis
                .states()
                .find(|it| format!("{:x}", it.id) == finding.subject)
            {
                finding.subject = diagnosis.name(state.id);
            }
            if !known.contains(&key(&finding))
                && !diagnosis.findings.contains(&finding)
                && !is_refuted(diagnosis, member, &finding)
            {
                diagnosis.findings.push(finding);
            }
        }
    }
    diagnosis.findings.extend(differences(&diagnosis.members));
}

/// Whether a finding comes from a member that is cut off from a working majority. Such a member
/// reaches none of the healthy members, and its view of the cluster is outdated.
fn is_refuted(diagnosis: &Diagnosis, reporter: &CheckedMember, finding: &Finding) -> bool {
    let reports = diagnosis.members.iter().map(|it| &it.report);
    let mut majority = reports.filter(|it| {
        it.leader != 0
            && it
                .members
                .iter()
                .any(|it| it.id == reporter.report.member_id)
    });
    reporter.report.leader == 0
        && majority.any(|report| match finding.check.as_str() {
            "member-unreachable" => report
                .members
                .iter()
                .any(|it| it.is_reachable && diagnosis.name(it.id) == finding.subject),
            "alarm-nospace" | "alarm-corrupt" | "even-members" | "downgrade" | "endless-leases"
            | "member-not-started" => true,
            _ => false,
        })
}

/// Whether the members have the same cluster ID, as far as it is known.
pub fn is_one_cluster(members: &[CheckedMember]) -> bool {
    let ids = members.iter().map(|it| it.report.cluster_id);
    !differ(ids.filter(|id| *id != 0))
}

fn differences(members: &[CheckedMember]) -> Vec<Finding> {
    if !is_one_cluster(members) {
        return vec![Check::DifferentClusters.at(CLUSTER, "The endpoints belong to different clusters, so clients that use all of them see different data.")];
    }
    let mut found = Vec::new();
    let has_quota = |it: &&CheckedMember| it.incomplete.is_none() || !it.report.metrics.is_empty();
    if differ(
        members
            .iter()
            .filter(has_quota)
            .map(|it| it.report.quota_bytes),
    ) {
        found.push(Check::DifferentQuotas.at(CLUSTER, "The members have different quotas, and all writes stop when the smallest one is reached."));
    }
    if differ(members.iter().filter_map(|it| it.etcd_version.as_ref())) {
        found.push(version_mismatch());
    }
    found
}

/// Whether there are at least two different values.
pub fn differ<T: PartialEq>(mut values: impl Iterator<Item = T>) -> bool {
    values
        .next()
        .is_some_and(|first| values.any(|it| it != first))
}
