//! Asks the members, and records which of them could not be checked.
//!
//! A member counts as checked only if a response carries its ID: several URLs may lead to the same
//! process.

use super::{
    diagnosis::{CheckedMember, Diagnosis},
    outside,
};
use crate::{
    remote::{Endpoint, RemoteCluster, RemoteError},
    source::without_user,
};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use sternpost_inspect::doctor::Check;
use sternpost_process::text::escape;
use sternpost_proto::sternpostpb::{MemberState, ReportRequest};

/// A diagnosis in progress.
pub struct Survey<'a> {
    cluster: &'a RemoteCluster,
    /// For each URL that was asked, the ID of the member that answered, or the error.
    answers: BTreeMap<String, Result<u64, RemoteError>>,
    diagnosis: Diagnosis,
}

impl<'a> Survey<'a> {
    pub fn new(cluster: &'a RemoteCluster) -> Self {
        Self {
            cluster,
            answers: BTreeMap::new(),
            diagnosis: Diagnosis::default(),
        }
    }

    /// Asks the endpoints that the user has named.
    pub async fn ask_endpoints(&mut self) {
        let cluster = self.cluster;
        self.ask_all(&cluster.urls).await;
        for (url, answer) in &self.answers {
            if let Err(error) = answer {
                report_endpoint(&mut self.diagnosis, url, error);
                self.diagnosis
                    .not_checked
                    .push((url.clone(), error.to_string()));
            }
        }
    }

    /// Asks each remaining member at its advertised URLs, until one of them leads to the member.
    pub async fn ask_other_members(&mut self) {
        let most = self.diagnosis.states().map(|it| it.client_urls.len()).max();
        for nth in 0..most.unwrap_or(0) {
            let missing = self.missing();
            let urls = missing
                .iter()
                .filter_map(|it| it.client_urls.get(nth).cloned());
            let urls: Vec<_> = urls.filter(|url| !self.answers.contains_key(url)).collect();
            self.ask_all(&urls).await;
        }
        for member in self.missing() {
            let answer = member
                .client_urls
                .first()
                .and_then(|url| self.answers.get_key_value(url));
            let why = match answer {
                Some((url, Ok(other))) => {
                    format!("its URL {url} leads to {}", self.diagnosis.name(*other))
                }
                Some((url, Err(error))) => format!("{url}: {error}"),
                None => "its client URL is unknown".to_owned(),
            };
            let name = self.diagnosis.name(member.id);
            if member.is_reachable {
                self.diagnosis.findings.push(Check::MemberNotChecked.at(
                    &name,
                    &format!("The member answers its peers, but could not be checked: {why}."),
                ));
            } else if let Some((url, Err(error))) =
                answer.filter(|it| !self.cluster.urls.contains(it.0))
            {
                report_endpoint(&mut self.diagnosis, url, error);
            }
            self.diagnosis
                .not_checked
                .retain(|it| !member.client_urls.contains(&it.0));
            self.diagnosis.not_checked.push((name, why));
        }
    }

    /// Records the remaining members as not checked.
    pub fn skip_other_members(&mut self) {
        for member in self.missing() {
            let why = match member.client_urls.is_empty() {
                true => "its client URL is unknown",
                false
                    if member
                        .client_urls
                        .iter()
                        .any(|url| matches!(self.answers.get(url), Some(Err(_)))) =>
                {
                    continue;
                }
                false => "add --cluster to check its disks, certificates and clients",
            };
            let name = self.diagnosis.name(member.id);
            self.diagnosis.not_checked.push((name, why.to_owned()));
        }
    }

    /// Records the members that were checked only in part.
    pub fn finish(self) -> Diagnosis {
        let mut diagnosis = self.diagnosis;
        for member in &diagnosis.members {
            if let Some(why) = &member.incomplete {
                let name = diagnosis.name(member.report.member_id);
                diagnosis.findings.push(Check::MemberPartlyChecked.at(
                    &name,
                    &format!("The check of {} is incomplete: {why}.", member.url),
                ));
                diagnosis.not_checked.push((name, why.clone()));
            }
        }
        diagnosis
    }

    /// The members that a report lists, but that have not answered themselves.
    fn missing(&self) -> Vec<MemberState> {
        let mut missing = BTreeMap::new();
        for state in self.diagnosis.states() {
            let known = missing.entry(state.id).or_insert_with(|| state.clone());
            known.is_reachable |= state.is_reachable;
            if known.client_urls.is_empty() {
                known.client_urls.clone_from(&state.client_urls);
            }
        }
        for member in &self.diagnosis.members {
            missing.remove(&member.report.member_id);
        }
        missing.into_values().collect()
    }

    async fn ask_all(&mut self, mut urls: &[String]) {
        // All members store the same keys, so only the first that answers counts them.
        while self
            .diagnosis
            .members
            .iter()
            .all(|it| it.incomplete.is_some())
            && let Some(url) = urls.split_off_first()
        {
            let answer = self.ask(url, true).await;
            self.add(url, answer);
        }
        let answers = join_all(urls.iter().map(|url| self.ask(url, false))).await;
        for (url, answer) in urls.iter().zip(answers) {
            self.add(url, answer);
        }
    }

    async fn ask(&self, url: &str, recount: bool) -> Result<CheckedMember, RemoteError> {
        let endpoint = Endpoint::new(self.cluster, url);
        let report = async {
            // A count has a long time limit, so first see whether the member answers at all.
            endpoint.report(ReportRequest::default()).await?;
            endpoint
                .report(ReportRequest {
                    diagnose: true,
                    recount,
                    // The summary needs the metrics, which the client URL may not serve.
                    details: true,
                })
                .await
        };
        let answer = match report.await {
            Ok(report) => Ok(CheckedMember {
                report,
                ..CheckedMember::default()
            }),
            Err(RemoteError::Unimplemented) => outside::by_api(&endpoint).await,
            Err(error) => Err(error),
        };
        match answer {
            Err(RemoteError::Failed(why)) => outside::by_metrics(&endpoint, &why)
                .await
                .ok_or(RemoteError::Failed(why)),
            other => other,
        }
    }

    fn add(&mut self, url: &str, answer: Result<CheckedMember, RemoteError>) {
        let id = answer.map(|mut member| {
            member.url = url.to_owned();
            for url in member
                .report
                .members
                .iter_mut()
                .flat_map(|it| &mut it.client_urls)
            {
                *url = escape(without_user(url).as_bytes());
            }
            let (id, cluster_id) = (member.report.member_id, member.report.cluster_id);
            let Diagnosis {
                members, checked, ..
            } = &mut self.diagnosis;
            if !checked.contains(&member.url) {
                checked.push(member.url.clone());
            }
            // Metrics don't show the cluster's ID.
            let same = members.iter().position(|it| {
                it.report.member_id == id
                    && (cluster_id == 0 || [0, cluster_id].contains(&it.report.cluster_id))
            });
            match same {
                None => members.push(member),
                Some(same) if members[same].incomplete.is_some() => {
                    if member.incomplete.is_some() {
                        complete(&mut members[same], member);
                    } else {
                        members[same] = member;
                    }
                }
                Some(_) => {}
            }
            id
        });
        self.answers.insert(url.to_owned(), id);
    }
}

/// Joins two partial checks of a member. etcd may serve its API and its metrics at different URLs.
fn complete(known: &mut CheckedMember, mut other: CheckedMember) {
    if known.report.cluster_id == 0 {
        std::mem::swap(known, &mut other);
    }
    if known.report.metrics.is_empty() && !other.report.metrics.is_empty() {
        // Only the metrics show which members answer.
        for state in &mut known.report.members {
            let mut measured = other.report.members.iter();
            state.is_reachable = state.id == other.report.member_id
                || measured.any(|it| it.id == state.id && it.is_reachable);
        }
        known.report.findings.append(&mut other.report.findings);
        known.report.quota_bytes = other.report.quota_bytes;
        known.report.metrics = other.report.metrics;
        known.report.configuration = other.report.configuration;
        (known.arguments, known.incomplete) = (other.arguments, None);
    }
}

fn report_endpoint(diagnosis: &mut Diagnosis, url: &str, error: &RemoteError) {
    diagnosis
        .findings
        .push(Check::EndpointUnreachable.at(url, &format!("The request failed: {error}.")));
}
