//! Recovery from a lost quorum: finds the member with the newest log, and makes it the only member.
//! The other processes then join it as new members.

use crate::{
    survey::{BUSY_PAUSE, Survey},
    surveyor::{Surveyor, cause},
};
use std::{fmt::Write as _, sync::Arc, time::Duration};
use sternpost_config::Url;
use sternpost_proto::internal::{ForceNewClusterRequest, Node, PeerStatus};
use sternpost_tls::TlsDialer;
use tokio::time::{sleep, timeout};

/// The time limit for the chosen member to restart.
const RESTART_TIMEOUT: Duration = Duration::from_secs(120);

/// The state of a cluster, as the command line tool sees it.
pub struct Recovery {
    surveyor: Surveyor,
    survey: Survey,
}

impl Recovery {
    /// Requests the status of the processes at these peer URLs, and of the members in their member
    /// lists.
    pub async fn survey(join: Vec<Url>, tls: TlsDialer) -> Self {
        let surveyor = Surveyor::new(join, Arc::new(tls));
        surveyor.survey(None).await;
        let survey = surveyor.survey(None).await;
        Self { surveyor, survey }
    }

    /// A report with one line for each process, and one for each address that did not answer.
    pub fn findings(&self) -> String {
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
            format!("{}: {data}\n", it.name.escape_debug())
        });
        let mut lines: Vec<String> = lines.collect();
        lines.sort_unstable();
        lines.extend(self.survey.errors.iter().map(|error| format!("{error}\n")));
        lines.concat()
    }

    /// Describes the recovery, or says why it is unsafe or unnecessary. `missing_are_lost` is the
    /// operator's promise that members that don't answer will not come back.
    pub fn plan(&self, missing_are_lost: bool) -> Result<String, String> {
        let (source, missing) = choose(&self.survey, missing_are_lost)?;
        let mut plan = format!(
            "{} has the newest data. It will restart as the only member, and the others will join it and copy its data.\n\
             Writes that only the lost members had received are gone, and their revisions will be used again.\n",
            source.name.escape_debug()
        );
        if !missing.is_empty() {
            let _ = writeln!(
                plan,
                "These members must never start with their old data: {missing:?}"
            );
        }
        Ok(plan)
    }

    /// Executes the plan if it is still valid. Returns the revision once the new leader is elected.
    pub async fn run(&self, missing_are_lost: bool) -> Result<i64, String> {
        let member_id = choose(&self.survey, missing_are_lost)?.0.member_id;
        let now = self.surveyor.survey(None).await;
        if choose(&now, missing_are_lost)?.0.member_id != member_id {
            return Err("another member has the newest data now: run the command again".to_owned());
        }
        let url = now.answers[&member_id].reached_at.as_ref();
        let client = url.and_then(|url| self.surveyor.client(url));
        let mut client = client.ok_or(
            "the member's advertised peer URL is not reachable: run the command on a member's host",
        )?;
        let restarted = async {
            let forced = client
                .force_new_cluster(ForceNewClusterRequest { member_id })
                .await;
            forced.map_err(|status| cause(&status))?;
            loop {
                sleep(BUSY_PAUSE).await;
                let survey = self.surveyor.survey(None).await;
                if let Some(leader) = survey.statuses().find(|it| it.leads) {
                    return Ok(leader.revision);
                }
            }
        };
        let restarted = timeout(RESTART_TIMEOUT, restarted).await;
        restarted.map_err(|_| "the member has not become leader yet: see its log")?
    }
}

/// The member with the newest log, and the names of the voters that don't answer.
fn choose(survey: &Survey, missing_are_lost: bool) -> Result<(&PeerStatus, Vec<&str>), String> {
    let members = survey.statuses().filter(|it| it.last.is_some());
    let newest = members
        .clone()
        .max_by_key(|it| it.last.map(|last| (last.term, last.index)));
    if newest.is_none() && !survey.errors.is_empty() && !missing_are_lost {
        return Err("no reachable member has usable data, but some addresses don't answer: start those members, then run the command again".to_owned());
    }
    let source = newest.ok_or("no reachable member has usable data: restore a backup, or see \"Reuse retired data\" in docs/membership.md")?;
    if members.clone().any(|it| it.cluster_id != source.cluster_id) {
        return Err("members of different clusters answer: check --join".to_owned());
    }
    let voters = source.members.iter().filter(|it| !it.is_learner);
    let voters: Vec<&Node> = voters.filter_map(|it| it.node.as_ref()).collect();
    let running = voters
        .iter()
        .filter(|it| survey.answers.contains_key(&it.id));
    if running.count() > voters.len() / 2 {
        return Err("a majority of members are up with their data: nothing to recover".to_owned());
    }
    if source.is_leaving {
        return Err(format!(
            "{} has the newest data, but a scale-down is stopping it: scale up again, then repeat the command",
            source.name.escape_debug()
        ));
    }
    let is_known = |voter: &Node| {
        members.clone().any(|it| it.member_id == voter.id)
            || survey
                .statuses()
                .any(|it| it.cluster_id == 0 && it.name == voter.name)
    };
    let missing = voters.iter().filter(|voter| !is_known(voter));
    let missing: Vec<&str> = missing.map(|voter| voter.name.as_str()).collect();
    if !missing.is_empty() && !missing_are_lost {
        return Err(format!(
            "these members don't report their logs and may have newer data: {missing:?}; start them, or add --missing-are-lost if they will never come back"
        ));
    }
    Ok((source, missing))
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_proto::internal::{ClusterMember, LogId};

    /// Runs `choose` for a cluster of five. For each member that responds, `ends` has the term and
    /// index of its last log entry. Term 0 stands for an empty volume.
    fn chosen(ends: &[(u64, u64)], missing_are_lost: bool) -> Result<u64, String> {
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
        assert!(choose(&survey, false).unwrap_err().contains("start those"));
    }

    #[test]
    fn a_member_that_is_leaving_is_not_restarted() {
        let mut survey = Survey::default();
        survey.answers.entry(1).or_default().status = PeerStatus {
            last: Some(LogId::default()),
            is_leaving: true,
            ..PeerStatus::default()
        };
        assert!(choose(&survey, true).unwrap_err().contains("scale up"));
    }

    #[test]
    fn the_newest_log_wins_if_no_quorum_is_left() {
        let ends = [(3, 7), (2, 9), (0, 0), (0, 0), (0, 0)];
        assert_eq!(chosen(&ends, false), Ok(1));
        assert!(
            chosen(&ends[..4], false)
                .unwrap_err()
                .contains("--missing-are-lost")
        );
        assert_eq!(chosen(&ends[..4], true), Ok(1));
        assert!(
            chosen(&[(1, 1); 3], true)
                .unwrap_err()
                .contains("nothing to recover")
        );
        assert!(
            chosen(&ends[2..], true)
                .unwrap_err()
                .contains("restore a backup")
        );
    }
}
