//! Recovery from a lost quorum: finds the member with the newest log, and makes it the only member,
//! with its own data or with the backups. The other processes then join it as new members.

use crate::{
    recovery_source::{Backups, Preference, Source, newest},
    survey::{BUSY_PAUSE, Survey},
    surveyor::{Surveyor, cause},
};
use anyhow::{Context as _, anyhow, bail};
use std::{fmt::Write as _, sync::Arc, time::Duration};
use sternpost_config::Url;
use sternpost_process::text::escape;
use sternpost_proto::internal::{
    self as pb, ArchiveEnd, Node, PeerStatus, join_client::JoinClient,
};
use sternpost_tls::TlsDialer;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

/// The time limit for the chosen member to restart.
const RESTART_TIMEOUT: Duration = Duration::from_secs(120);

/// The operator's choices.
#[derive(Clone, Copy, Debug)]
pub struct RecoveryOptions {
    /// The promise that members that don't answer will not come back.
    pub missing_are_lost: bool,
    /// Where the data comes from.
    pub source: Preference,
    /// Whether the cluster may use revisions again.
    pub keeps_revision: bool,
}

/// The state of a cluster, as the command line tool sees it.
pub struct Recovery {
    surveyor: Surveyor,
    survey: Survey,
    backups: Backups,
    options: RecoveryOptions,
}

impl Recovery {
    /// Requests the status of the processes at these peer URLs, and of the members in their member
    /// lists. If the cluster needs a recovery, also asks the newest member about its backups.
    pub async fn survey(join: Vec<Url>, tls: TlsDialer, options: RecoveryOptions) -> Self {
        let surveyor = Surveyor::new(join, Arc::new(tls));
        surveyor.survey(None).await;
        let survey = surveyor.survey(None).await;
        let backups = match choose(&survey, true) {
            Ok((member, _)) => find_backups(client(&surveyor, &survey, member)).await,
            Err(_) => Backups::Listed(Box::default()),
        };
        Self {
            surveyor,
            survey,
            backups,
            options,
        }
    }

    /// A report with one line for each process, for each address that did not answer, and for the
    /// backups. `format_time` formats milliseconds since 1970.
    pub fn findings(&self, format_time: fn(i64) -> String) -> String {
        let lines = self.survey.statuses().map(|it| {
            let data = match &it.last {
                Some(last) => format!(
                    "log up to entry {} of term {}, revision {} applied",
                    last.index + 1,
                    last.term,
                    it.revision
                ),
                None if it.cluster_id != 0 => "empty log, or stalled disk".to_owned(),
                None if it.has_retired_data => "retired data".to_owned(),
                None => "no data".to_owned(),
            };
            format!("{}: {data}\n", escape(it.name.as_bytes()))
        });
        let mut lines: Vec<String> = lines.collect();
        lines.sort_unstable();
        lines.extend(self.survey.errors.iter().map(|error| format!("{error}\n")));
        if let Backups::Listed(found) = &self.backups
            && let Some(end) = &found.end
        {
            lines.push(format!(
                "backups: up to entry {} of {} timeline {}, revision {}, {}\n",
                end.index + 1,
                if end.is_later_timeline {
                    "the later"
                } else {
                    "the same"
                },
                end.timeline,
                end.revision,
                format_time(end.unix_millis)
            ));
        } else if matches!(self.backups, Backups::Listed(_)) && choose(&self.survey, true).is_ok() {
            lines.push("backups: the newest member finds none of this cluster\n".to_owned());
        }
        lines.concat()
    }

    /// Describes the recovery, or says why it is unsafe or unnecessary.
    pub fn plan(&self) -> anyhow::Result<String> {
        let (member, missing) = choose(&self.survey, self.options.missing_are_lost)?;
        let name = escape(member.name.as_bytes());
        let Source { state, replaced } = self.source(&self.survey, member)?;
        let mut plan = match state {
            Some(end) => format!(
                "{name} will restore revision {} from the backups, and restart as the only member of a cluster with a new ID. The others will join it and copy its data.\n\
                 Writes that are not archived are gone. Each member keeps its present data as retired data.\n",
                end.revision
            ),
            None => format!(
                "{name} has the newest data of all members. It will restart as the only member, and the others will join it and copy its data.\n\
                 Writes that only the lost members had received are gone.\n"
            ),
        };
        if !replaced.is_empty() {
            let _ = writeln!(
                plan,
                "The last log entries of {replaced:?} are left out, because a later leader has replaced them. They were never acknowledged."
            );
        }
        plan += if self.options.keeps_revision {
            "Their revisions will be used again: restart all clients that watch or cache.\n"
        } else {
            "The revision will be raised and the history compacted, so that watches end and clients list again.\n"
        };
        if !missing.is_empty() {
            let _ = writeln!(
                plan,
                "These members must never start with their old data: {missing:?}. If a disk of theirs remains, even a damaged one, `sternpost check` may find more writes than this recovery keeps."
            );
        }
        Ok(plan)
    }

    /// Executes the plan if it is still valid. Returns the revision once the new leader is elected.
    pub async fn run(&self) -> anyhow::Result<i64> {
        let planned = choose(&self.survey, self.options.missing_are_lost)?.0;
        let now = self.surveyor.survey(None).await;
        let member = choose(&now, self.options.missing_are_lost)?.0;
        if member.member_id != planned.member_id {
            bail!("another member has the newest data now: run the command again");
        }
        // A member that has started since the plan may have another history.
        self.source(&now, member)?;
        match self.source(&self.survey, planned)?.state {
            Some(state) => self.restore(&now, member, state.clone()).await?,
            None => self.force(&now, member).await?,
        }
        let restarted = timeout(RESTART_TIMEOUT, self.revision_of_leader()).await;
        restarted.map_err(|_| anyhow!("the member has not become leader yet: see its log"))
    }

    fn source<'a>(
        &'a self,
        survey: &'a Survey,
        member: &'a PeerStatus,
    ) -> anyhow::Result<Source<'a>> {
        self.backups
            .choose(member, &with_logs(survey), self.options.source)
    }

    async fn force(&self, survey: &Survey, member: &PeerStatus) -> anyhow::Result<()> {
        let revisions = survey.statuses().map(|it| it.revision);
        let known = revisions.fold(self.backups.highest_revision(), i64::max);
        let request = pb::ForceNewClusterRequest {
            member_id: member.member_id,
            known_revision: (!self.options.keeps_revision).then_some(known),
        };
        let mut client = client(&self.surveyor, survey, member)?;
        let forced = client.force_new_cluster(request).await;
        forced.map(drop).map_err(|status| anyhow!(cause(&status)))
    }

    /// The restored cluster has a new ID, so it can't tell the other members that they are removed.
    /// They retire only after the restore has succeeded.
    async fn restore(
        &self,
        survey: &Survey,
        member: &PeerStatus,
        state: ArchiveEnd,
    ) -> anyhow::Result<()> {
        let others = survey
            .statuses()
            .filter(|it| it.cluster_id != 0 && it.member_id != member.member_id);
        let others = others.map(|it| Ok((it, client(&self.surveyor, survey, it)?)));
        let others: Vec<_> = others.collect::<anyhow::Result<_>>()?;
        let request = pb::RestoreClusterRequest {
            member_id: member.member_id,
            state: Some(state),
            keeps_revision: self.options.keeps_revision,
        };
        let mut restorer = client(&self.surveyor, survey, member)?;
        let restored = restorer.restore_cluster(request).await;
        restored.map_err(|status| anyhow!(cause(&status)))?;
        for (other, mut client) in others {
            let member_id = other.member_id;
            client.retire(pb::RetireRequest { member_id }).await.map_err(|status| {
                anyhow!(
                    "the backups are restored, but {} keeps the old cluster's data: {}; empty the volumes of the old cluster's members",
                    escape(other.name.as_bytes()),
                    cause(&status)
                )
            })?;
        }
        Ok(())
    }

    async fn revision_of_leader(&self) -> i64 {
        loop {
            sleep(BUSY_PAUSE).await;
            let survey = self.surveyor.survey(None).await;
            if let Some(leader) = survey.statuses().find(|it| it.leads) {
                return leader.revision;
            }
        }
    }
}

/// A client for a process that has answered the last survey.
fn client(
    surveyor: &Surveyor,
    survey: &Survey,
    process: &PeerStatus,
) -> anyhow::Result<JoinClient<Channel>> {
    let url = survey.answers[&process.member_id].reached_at.as_ref();
    url.and_then(|url| surveyor.client(url)).ok_or_else(|| {
        anyhow!(
            "the member's advertised peer URL is not reachable: run the command on a member's host"
        )
    })
}

async fn find_backups(client: anyhow::Result<JoinClient<Channel>>) -> Backups {
    let found = match client {
        Ok(mut client) => client.find_archive_end(pb::FindArchiveEndRequest {}).await,
        Err(error) => return Backups::Unreadable(error.to_string()),
    };
    match found {
        Ok(found) => Backups::Listed(Box::new(found.into_inner())),
        Err(status) => Backups::Unreadable(cause(&status)),
    }
}

fn with_logs(survey: &Survey) -> Vec<&PeerStatus> {
    survey.statuses().filter(|it| it.last.is_some()).collect()
}

/// The member with the newest log, and the names of the voters that don't answer.
fn choose(survey: &Survey, missing_are_lost: bool) -> anyhow::Result<(&PeerStatus, Vec<&str>)> {
    let members = with_logs(survey);
    let newest = newest(&members);
    if newest.is_none() && !survey.errors.is_empty() && !missing_are_lost {
        bail!(
            "no reachable member has usable data, but some addresses don't answer: start those members, then run the command again"
        );
    }
    let source = newest.context("no reachable member has usable data: restore a backup, or see \"Reuse retired data\" in docs/operating/membership.md")?;
    if members.iter().any(|it| it.cluster_id != source.cluster_id) {
        bail!("members of different clusters answer: check --join");
    }
    let voters = source.members.iter().filter(|it| !it.is_learner);
    let voters: Vec<&Node> = voters.filter_map(|it| it.node.as_ref()).collect();
    let running = voters
        .iter()
        .filter(|it| survey.answers.contains_key(&it.id));
    if running.count() > voters.len() / 2 {
        bail!("a majority of members are up with their data: nothing to recover");
    }
    if source.is_leaving {
        bail!(
            "{} has the newest data, but a scale-down is stopping it: scale up again, then repeat the command",
            escape(source.name.as_bytes())
        );
    }
    let is_known = |voter: &Node| {
        members.iter().any(|it| it.member_id == voter.id)
            || survey
                .statuses()
                .any(|it| it.cluster_id == 0 && it.name == voter.name)
    };
    let missing = voters.iter().filter(|voter| !is_known(voter));
    let missing: Vec<&str> = missing.map(|voter| voter.name.as_str()).collect();
    if !missing.is_empty() && !missing_are_lost {
        bail!(
            "these members don't report their logs and may have newer data: {missing:?}; start them. If one fails to start, its damaged data may still have the newest writes: stop all members, and run `sternpost check` on all their directories. Add --missing-are-lost only if their disks are gone"
        );
    }
    Ok((source, missing))
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_proto::internal::{ClusterMember, LogId};

    /// Runs `choose` for a cluster of five. For each member that responds, `ends` has the term and
    /// index of its last log entry. Term 0 stands for an empty volume.
    fn chosen(ends: &[(u64, u64)], missing_are_lost: bool) -> anyhow::Result<u64> {
        let voters = (1..=5).map(|id| ClusterMember {
            node: Some(Node {
                id,
                name: id.to_string(),
                ..Node::default()
            }),
            is_learner: false,
        });
        let mut survey = Survey::default();
        for (id, &(term, index)) in (1..).zip(ends) {
            let member_id = if term == 0 { 10 * id } else { id };
            survey.answers.entry(member_id).or_default().status = PeerStatus {
                name: id.to_string(),
                member_id,
                cluster_id: term.min(1),
                last: (term > 0).then_some(LogId { term, index }),
                members: voters.clone().collect(),
                ..PeerStatus::default()
            };
        }
        choose(&survey, missing_are_lost).map(|(source, _)| source.member_id)
    }

    #[test]
    fn silence_is_no_reason_to_restore() {
        let survey = Survey {
            errors: vec!["no answer in time".to_owned()],
            ..Survey::default()
        };
        assert!(
            choose(&survey, false)
                .unwrap_err()
                .to_string()
                .contains("start those")
        );
    }

    #[test]
    fn a_member_that_is_leaving_is_not_restarted() {
        let mut survey = Survey::default();
        survey.answers.entry(1).or_default().status = PeerStatus {
            last: Some(LogId::default()),
            is_leaving: true,
            ..PeerStatus::default()
        };
        assert!(
            choose(&survey, true)
                .unwrap_err()
                .to_string()
                .contains("scale up")
        );
    }

    #[test]
    fn the_newest_log_wins_if_no_quorum_is_left() {
        let ends = [(3, 7), (2, 9), (0, 0), (0, 0), (0, 0)];
        assert_eq!(chosen(&ends, false).unwrap(), 1);
        assert!(
            chosen(&ends[..4], false)
                .unwrap_err()
                .to_string()
                .contains("--missing-are-lost")
        );
        assert_eq!(chosen(&ends[..4], true).unwrap(), 1);
        assert!(
            chosen(&[(1, 1); 3], true)
                .unwrap_err()
                .to_string()
                .contains("nothing to recover")
        );
        assert!(
            chosen(&ends[2..], true)
                .unwrap_err()
                .to_string()
                .contains("restore a backup")
        );
    }
}
