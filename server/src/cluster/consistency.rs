//! Compares the data of all members to detect corruption. If a member differs from the majority,
//! the leader proposes a CORRUPT alarm for that member, and the cluster rejects writes.
//!
//! Each member keeps a digest (a running checksum) of its applied state. `digests` compares these
//! with each health probe. The data on disk is compared by means of HashKV.
//! HashKV reads the whole history, so it runs only after a takeover or if a flag enables it.

use super::{
    digests::{self, DigestMismatch},
    probe::Prober,
};
use crate::{error::ApiError, member::exit_fatally, read::Reader, write::propose::Proposer};
use anyhow::anyhow;
use futures_util::future::join_all;
use std::{cmp::Ordering, collections::BTreeMap, sync::Arc, time::Duration};
use sternpost_mixed::{EtcdMember, Mixed};
use sternpost_proto::{
    etcdserverpb::AlarmType,
    internal::{
        AlarmChange, HashKvRequest, HashKvResponse, command::Verb, duties_client::DutiesClient,
    },
};
use sternpost_raft::peer::MemberConnection;
use sternpost_storage::{HashKv, ReadView};
use tokio::time::{interval, timeout};

/// How long a member may take to hash all its data. A gigabyte takes a few seconds.
const HASH_TIMEOUT: Duration = Duration::from_secs(60);

/// How often, and at which interval, a member is asked for a revision that it hasn't applied yet.
const LAG_ATTEMPTS: usize = 10;
const LAG_INTERVAL: Duration = Duration::from_millis(100);

/// How etcd's peer port refuses such a revision. It has no error codes.
const ETCD_FUTURE_REVISION: &str = "required revision is a future revision";

/// The term of a proposal that is valid under any leader.
const ANY_TERM: u64 = 0;

const ADVICE: &str = "take a backup from a healthy member, replace the corrupt one (etcdctl member remove, \
     then member add with an empty data directory), then etcdctl alarm disarm";

#[derive(Debug, Default, PartialEq, Eq)]
struct Verdict {
    /// Members that differ from the majority, or all members if there is no majority.
    divergent: Vec<u64>,
    /// The members of the majority.
    majority: Vec<u64>,
}

impl Verdict {
    /// Evaluates the digests that members returned. A majority needs more than half of all
    /// `voters`, including those that returned no digest.
    fn of(found: &[(u64, u32)], voters: &[u64]) -> Self {
        let mut groups: BTreeMap<u32, Vec<u64>> = BTreeMap::new();
        for (id, digest) in found {
            groups.entry(*digest).or_default().push(*id);
        }
        if groups.len() < 2 {
            return Self::default();
        }
        let votes = |group: &Vec<u64>| group.iter().filter(|id| voters.contains(id)).count();
        let majority = groups
            .into_values()
            .find(|group| 2 * votes(group) > voters.len());
        let majority = majority.unwrap_or_default();
        let is_divergent = |id: &u64| !majority.contains(id);
        Self {
            divergent: found
                .iter()
                .map(|(id, _)| *id)
                .filter(is_divergent)
                .collect(),
            majority,
        }
    }

    /// In mixed mode, an alarm would stop a cluster that is only trying Sternpost. So a member that
    /// differs from the majority exits instead. Without a majority, the cluster needs this member for
    /// its quorum, and the other one may be wrong.
    fn report_while_mixed(&self, mixed: &Mixed, own: u64, position: &str) {
        if self.majority.is_empty() && !self.divergent.is_empty() {
            return tracing::error!(
                at = position,
                "data corruption: members differ, and there is no majority to tell which is right"
            );
        }
        if self.divergent.contains(&own) {
            let why =
                format!("at {position}, this member's HashKV differs from that of other members");
            exit_fatally(&mixed.give_up(&why));
        }
        for id in &self.divergent {
            tracing::error!(
                member = format!("{id:x}"),
                at = position,
                "data corruption: a member differs from the majority; remove it and add it again"
            );
        }
    }
}

/// Compares the data of this member with that of the others.
pub struct ConsistencyChecker {
    reader: Arc<Reader>,
    proposer: Arc<Proposer>,
    prober: Arc<Prober>,
    mismatch: Arc<DigestMismatch>,
}

/// Compares the members' data until the server stops.
pub async fn run(consistency: Arc<ConsistencyChecker>) {
    let period = consistency.reader.member.config.corrupt_check_time;
    let by_hashes = async {
        if period.is_zero() {
            std::future::pending::<()>().await;
        }
        let mut ticks = interval(period);
        // The first tick fires immediately. Skip it.
        ticks.tick().await;
        loop {
            ticks.tick().await;
            consistency.compare_hashes().await;
        }
    };
    let by_digests = async {
        loop {
            consistency.mismatch.found().await;
            consistency.compare_digests().await;
        }
    };
    tokio::join!(by_hashes, by_digests);
}

impl ConsistencyChecker {
    /// Creates the checker. [`run`] starts the comparisons.
    pub fn new(
        reader: Arc<Reader>,
        proposer: Arc<Proposer>,
        prober: Arc<Prober>,
        mismatch: Arc<DigestMismatch>,
    ) -> Self {
        Self {
            reader,
            proposer,
            prober,
            mismatch,
        }
    }

    /// Compares the digests of all members after a probe has found a difference.
    async fn compare_digests(&self) {
        let leadership = &self.reader.member.leadership;
        let Some(term) = leadership.leading_term() else {
            return;
        };
        // Only a leader knows which members have its log.
        if let Some((index, found)) = digests::collect(&self.prober).await
            && leadership.leading_term() == Some(term)
        {
            self.raise_alarms(&found, term, &format!("entry {index} of the log"))
                .await;
        }
    }

    /// Compares the HashKV of all members.
    async fn compare_hashes(&self) {
        let Some(term) = self.reader.member.leadership.leading_term() else {
            return;
        };
        self.alarm_by_hashes(term).await;
    }

    /// Compares the HashKV of all members, as leader or follower. Returns whether a majority of the
    /// voters has this member's hash.
    pub async fn matches_majority(&self) -> bool {
        if self.prober.others().is_empty() {
            return true;
        }
        let equal = self.alarm_by_hashes(ANY_TERM).await;
        let voters = voters(&self.reader.member.node.reads().view());
        let matches = 2 * voters.iter().filter(|id| equal.contains(id)).count() > voters.len();
        if let Some(mixed) = self.reader.member.mixed().filter(|_| matches) {
            mixed.metrics.compared.set(chrono::Utc::now().timestamp());
        }
        matches
    }

    /// Whether every member, learners included, has this member's HashKV.
    pub async fn matches_all(&self) -> bool {
        let equal = self.alarm_by_hashes(ANY_TERM).await;
        self.prober
            .others()
            .iter()
            .all(|(id, _)| equal.contains(id))
    }

    /// Raises the alarm for the members whose HashKV differs from the majority's. Returns the
    /// members that have this member's hash.
    async fn alarm_by_hashes(&self, term: u64) -> Vec<u64> {
        match self.hashes(HASH_TIMEOUT).await {
            Ok((own, found)) => {
                let position = format!("revision {}", own.hash_revision);
                self.raise_alarms(&found, term, &position).await;
                let equal = found.into_iter().filter(|(_, hash)| *hash == own.hash);
                equal.map(|(id, _)| id).collect()
            }
            Err(error) => {
                tracing::warn!(
                    error = error.text(),
                    "corruption check: computing HashKV failed"
                );
                Vec::new()
            }
        }
    }

    /// Returns this member's HashKV result, and each member's hash at the same revision. A member
    /// is omitted if it lacks that revision, has a different compact revision, or doesn't answer
    /// within `limit`.
    async fn hashes(&self, limit: Duration) -> Result<(HashKv, Vec<(u64, u32)>), ApiError> {
        let own = self.reader.hash_kv(0).await?;
        let others = self.prober.others().into_iter();
        let asked = others.map(|(id, client)| async move {
            let found = timeout(limit, self.hash_of(id, client, &own)).await;
            Some((id, found.ok()??))
        });
        let mut found = vec![(self.reader.member.identity.member_id, own.hash)];
        found.extend(join_all(asked).await.into_iter().flatten());
        Ok((own, found))
    }

    /// Another member's hash at the revision of `own`.
    async fn hash_of(
        &self,
        id: u64,
        mut client: DutiesClient<MemberConnection>,
        own: &HashKv,
    ) -> Option<u32> {
        let (member, revision) = (&self.reader.member, own.hash_revision);
        // A probe reports the number of applied entries.
        let applied = member
            .node
            .reads()
            .view()
            .applied()
            .map_or(0, |it| it.index + 1);
        let mut has_caught_up = false;
        for _ in 0..LAG_ATTEMPTS {
            let answer = match member.etcd_member(id) {
                Some(etcd) => hash_of_etcd(&etcd, own).await,
                None => {
                    let answer =
                        client.hash_kv(self.prober.request(id, HashKvRequest { revision }));
                    let answer = answer.await.map(tonic::Response::into_inner);
                    answer.map_err(|status| ApiError::from_status(&status))
                }
            };
            match answer {
                Ok(found) => {
                    return (found.compact_revision == own.compact_revision).then_some(found.hash);
                }
                Err(error) if error != Some(ApiError::FutureRev) => {
                    return None;
                }
                // The same entries have led to fewer revisions there.
                Err(_) if has_caught_up => return Some(!own.hash),
                Err(_) => {}
            }
            tokio::time::sleep(LAG_INTERVAL).await;
            // Otherwise the state digests show such a difference, and for etcd members the facts do.
            has_caught_up = member.mixed().is_some()
                && member.etcd_member(id).is_none()
                && self
                    .prober
                    .ask(id, &mut client, None)
                    .await
                    .is_some_and(|it| it.applied_index >= applied);
        }
        tracing::warn!(
            member = format!("{id:x}"),
            revision,
            "corruption check: a member lacks this member's revision; it lags, or the two differ"
        );
        None
    }

    /// Runs etcd's initial corruption check, before this member serves clients. Fails if this
    /// member's data differs from that of any member that answers.
    pub async fn check_at_start(&self) -> anyhow::Result<()> {
        let member = &self.reader.member;
        tracing::info!("starting initial corruption check");
        if member.node.reads().view().applied().is_none() {
            return Ok(());
        }
        // Until the first probes have ended, each peer would be asked in etcd's protocol.
        let _ = timeout(member.config.election_timeout, member.mode_decided()).await;
        // Directly after a takeover, this member's digest can't be compared with those of others.
        if let Some((index, by_digest)) = digests::collect(&self.prober).await {
            check_digests_match(&by_digest, &format!("entry {index} of the log"))?;
        }
        let hashes = self.hashes(member.config.request_timeout()).await;
        let (own, by_hash) = hashes.map_err(|error| anyhow!(error.text()))?;
        check_digests_match(&by_hash, &format!("revision {}", own.hash_revision))?;
        tracing::info!(
            compared = by_hash.len() - 1,
            "initial corruption checking passed; no corruption"
        );
        Ok(())
    }

    /// Raises the alarm for each member that differs. If the leader itself differs, it transfers
    /// leadership. Otherwise the snapshots that it sends to followers would spread the corruption.
    async fn raise_alarms(&self, found: &[(u64, u32)], term: u64, position: &str) {
        let member = &self.reader.member;
        let view = member.node.reads().view();
        let voters = voters(&view);
        let verdict = Verdict::of(found, &voters);
        if let Some(mixed) = member.mixed() {
            return verdict.report_while_mixed(mixed, member.identity.member_id, position);
        }
        let is_known = |id: &u64| {
            let mut alarms = view.alarms().iter();
            alarms.any(|alarm| alarm.member_id == *id && alarm.alarm() == AlarmType::Corrupt)
        };
        let to_raise: Vec<u64> = verdict
            .divergent
            .iter()
            .copied()
            .filter(|id| !is_known(id))
            .collect();
        drop(view);
        for member_id in to_raise {
            let which = if verdict.majority.is_empty() {
                "members differ, and there is no majority to tell which is right"
            } else {
                "a member differs from the majority"
            };
            tracing::error!(
                member = format!("{member_id:x}"),
                at = position,
                "data corruption: {which}. All writes are refused from now on (alarm CORRUPT): {ADVICE}"
            );
            let change = AlarmChange {
                clear: false,
                member_id,
                alarm: AlarmType::Corrupt.into(),
            };
            let raised = self.proposer.propose_in_term(Verb::Alarm(change), term);
            if let Err(error) = raised.await {
                tracing::warn!(
                    error = error.text(),
                    "corruption check: could not raise alarm CORRUPT"
                );
            }
        }
        if verdict.divergent.contains(&member.identity.member_id)
            && member.leadership.leading_term().is_some()
            && !verdict.majority.is_empty()
            && let Err(error) = member.node.hand_over(&verdict.majority).await
        {
            tracing::warn!(%error, "leadership transfer failed; this corrupt member still leads");
        }
    }
}

/// An etcd member's HashKV at the revision of `own`.
async fn hash_of_etcd(etcd: &EtcdMember, own: &HashKv) -> Result<HashKvResponse, Option<ApiError>> {
    // For its compact revision, etcd returns a cached hash of the history before the compaction. In
    // an idle cluster that is the only revision, so ask for it as "the newest".
    let is_cached = own.hash_revision == own.compact_revision;
    let revision = if is_cached { 0 } else { own.hash_revision };
    let found = etcd.hash_kv(revision).await.map_err(|error| {
        let lags = error.to_string().ends_with(ETCD_FUTURE_REVISION);
        lags.then_some(ApiError::FutureRev)
    })?;
    match found.hash_revision.cmp(&own.hash_revision) {
        Ordering::Less => Err(Some(ApiError::FutureRev)),
        Ordering::Equal => Ok(found),
        Ordering::Greater => Err(None),
    }
}

/// Fails if another member's digest differs from this member's. The first entry in `found` is this
/// member's.
fn check_digests_match(found: &[(u64, u32)], position: &str) -> anyhow::Result<()> {
    let [(own, digest), others @ ..] = found else {
        return Ok(());
    };
    let differ = others.iter().filter(|(_, other)| other != digest);
    let differ: Vec<String> = differ.map(|(id, _)| format!("{id:x}")).collect();
    if differ.is_empty() {
        return Ok(());
    }
    Err(anyhow!(
        "{own:x} found data inconsistency with peers: at {position} its data differs from that of {}. If this member is \
         the corrupt one, {ADVICE}",
        differ.join(", ")
    ))
}

fn voters(view: &ReadView) -> Vec<u64> {
    let members = view.members().iter();
    let voters = members.filter(|(_, record)| record.votes());
    voters.map(|(id, _)| id.0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(found: &[(u64, u32)], voters: &[u64]) -> (Vec<u64>, Vec<u64>) {
        let Verdict {
            divergent,
            majority,
        } = Verdict::of(found, voters);
        (divergent, majority)
    }

    #[test]
    fn equal_digests_flag_no_member() {
        assert_eq!(verdict(&[(1, 7)], &[1]), (vec![], vec![]));
        assert_eq!(
            verdict(&[(1, 7), (2, 7), (3, 7)], &[1, 2, 3]),
            (vec![], vec![])
        );
    }

    #[test]
    fn members_that_differ_from_the_majority_are_flagged() {
        let (divergent, majority) = verdict(&[(1, 8), (2, 7), (3, 7)], &[1, 2, 3]);
        assert_eq!((divergent, majority), (vec![1], vec![2, 3]));
        // A learner can be reported as corrupt, but doesn't count toward the majority.
        let (divergent, majority) = verdict(&[(1, 7), (2, 7), (4, 8), (5, 8)], &[1, 2, 3]);
        assert_eq!((divergent, majority), (vec![4, 5], vec![1, 2]));
    }

    #[test]
    fn initial_check_fails_if_a_peer_differs() {
        check_digests_match(&[(1, 7), (2, 7)], "entry 5").unwrap();
        let refused = check_digests_match(&[(1, 7), (2, 7), (0xa, 8)], "entry 5")
            .unwrap_err()
            .to_string();
        assert!(refused.starts_with("1 found data inconsistency with peers: at entry 5"));
        assert!(refused.contains("that of a. "), "{refused}");
    }

    #[test]
    fn without_a_majority_all_members_are_flagged() {
        assert_eq!(verdict(&[(1, 7), (2, 8)], &[1, 2]), (vec![1, 2], vec![]));
        // The third member doesn't answer.
        assert_eq!(verdict(&[(1, 7), (2, 8)], &[1, 2, 3]), (vec![1, 2], vec![]));
        let four = [(1, 7), (2, 7), (3, 8), (4, 8)];
        assert_eq!(verdict(&four, &[1, 2, 3, 4]), (vec![1, 2, 3, 4], vec![]));
    }
}
