//! Final requests to every member after the traffic has stopped, when the correct responses are
//! known. Each member must report the newest revision, serve the events and revisions that are not
//! compacted, and reject requests for compacted revisions.

use super::operation::{LAST_PREFIX, OpRequest, OpResult, Refusal};
use super::record::Record;
use super::traffic::Worker;
use super::watch::{Watch, WatchOptions};
use super::watching;
use crate::cluster::Cluster;
use crate::cluster::state::Digest;
use crate::wait;
use rand::RngExt;
use rand::rngs::StdRng;
use std::sync::Arc;
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;

/// Time limit of a request, allowing for a very busy machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for a watch of all remaining events.
const WATCH_TIMEOUT: Duration = Duration::from_secs(60);
/// Approximately how many of the uncompacted revisions are read from each member.
const READS: usize = 20;

/// The final state of the cluster.
pub struct FinalState {
    /// Revision, hash and compact revision, which are equal on all members.
    pub digest: Digest,
    /// The revision of the last compaction, if the run had any.
    pub compacted: Option<i64>,
}

/// Writes a key through every member. Returns the newest revision in the responses.
///
/// # Panics
/// When a member rejects writes for too long.
pub async fn last_write(cluster: &Cluster) -> i64 {
    let mut last = 0;
    for nth in cluster.running() {
        let answer = wait::until_async("the last write", REQUEST_TIMEOUT, || async {
            let request = pb::PutRequest {
                key: format!("{LAST_PREFIX}{nth}").into(),
                ..Default::default()
            };
            cluster.client(nth).kv.put(request).await.ok()
        })
        .await;
        let header = answer.into_inner().header;
        last = last.max(header.map_or(0, |header| header.revision));
    }
    last
}

impl FinalState {
    /// Checks every member and returns a description of each error. The responses are also
    /// recorded, so that the other checks include them.
    ///
    /// # Panics
    /// When a member does not answer in time.
    pub async fn verify(
        &self,
        cluster: &Cluster,
        rng: &mut StdRng,
        record: &Arc<Record>,
    ) -> Vec<String> {
        let mut wrong = Vec::new();
        // etcd returns -1 if nothing was compacted.
        if self.digest.compacted.max(0) != self.compacted.unwrap_or(0) {
            let (all, last) = (self.digest.compacted, self.compacted);
            wrong.push(format!(
                "the members have compact revision {all}, but the last compaction was at {last:?}"
            ));
        }
        for nth in cluster.running() {
            wrong.extend(self.check_full_watch(cluster, nth, record).await);
            let compacted = self.compacted.unwrap_or(0);
            if compacted > 1 {
                let below = rng.random_range(1..compacted);
                wrong.extend(check_compacted(cluster, nth, [below, compacted - 1], record).await);
                wrong.extend(behind(cluster, nth, compacted, record).await);
            }
            wrong.extend(self.check_readable(cluster, nth, record).await);
        }
        wrong
    }

    fn first(&self) -> i64 {
        self.compacted.unwrap_or(0).max(1)
    }

    /// A watch must deliver every remaining event.
    async fn check_full_watch(
        &self,
        cluster: &Cluster,
        nth: usize,
        record: &Record,
    ) -> Option<String> {
        let end = self.digest.revision;
        let who = format!("final watch of {}", cluster.member(nth).name());
        let options = WatchOptions::everything(self.first());
        let enough = |watch: &Watch| watch.due() > end;
        let watched = watching::watch(cluster.client(nth), &who, &options, record, enough);
        let Ok(number) = tokio::time::timeout(WATCH_TIMEOUT, watched).await else {
            return Some(format!("{who}: events are missing after the time limit"));
        };
        let due = record.watches()[number].due();
        (due <= end).then(|| format!("{who}: revision {due} is missing, the newest is {end}"))
    }

    /// The compact revision and all later revisions must be readable.
    async fn check_readable(
        &self,
        cluster: &Cluster,
        nth: usize,
        record: &Arc<Record>,
    ) -> Vec<String> {
        let revisions = self.first()..=self.digest.revision;
        let step = (revisions.clone().count() / READS).max(1);
        let mut wrong = Vec::new();
        for revision in revisions.step_by(step) {
            let response = read(cluster, nth, revision, true, record).await;
            if let Some(refusal) = response.refusal {
                let name = cluster.member(nth).name();
                wrong.push(format!(
                    "{name} rejects a read of revision {revision}, which is not compacted: {refusal:?}"
                ));
            }
        }
        wrong
    }
}

/// Reads of compacted revisions must be rejected.
async fn check_compacted(
    cluster: &Cluster,
    nth: usize,
    revisions: [i64; 2],
    record: &Arc<Record>,
) -> Vec<String> {
    let mut wrong = Vec::new();
    for revision in revisions {
        for local in [true, false] {
            let response = read(cluster, nth, revision, local, record).await;
            if response.refusal != Some(Refusal::Compacted) {
                let name = cluster.member(nth).name();
                wrong.push(format!(
                    "{name} reads revision {revision}, which is compacted: {response:?}"
                ));
            }
        }
    }
    wrong
}

/// A watch that starts at a compacted revision must be cancelled, and the cancellation must name
/// the compact revision.
async fn behind(cluster: &Cluster, nth: usize, compacted: i64, record: &Record) -> Option<String> {
    let who = format!(
        "watch of {} from a compacted revision",
        cluster.member(nth).name()
    );
    let options = WatchOptions::everything(compacted - 1);
    let has_events = |watch: &Watch| watch.events().next().is_some();
    let number = wait::until_async("a cancelled watch", REQUEST_TIMEOUT, || async {
        let client = cluster.client(nth);
        let number = watching::watch(client, &who, &options, record, has_events).await;
        let watch = &record.watches()[number];
        (watch.behind.is_some() || has_events(watch)).then_some(number)
    })
    .await;
    let behind = record.watches()[number].behind;
    let same = behind.is_some_and(|behind| behind.compacted == compacted);
    (!same)
        .then(|| format!("{who}: the compact revision is {compacted}, the response was {behind:?}"))
}

async fn read(
    cluster: &Cluster,
    nth: usize,
    revision: i64,
    local: bool,
    record: &Arc<Record>,
) -> OpResult {
    let client = cluster.client(nth);
    wait::until_async("a read of the past", REQUEST_TIMEOUT, || async {
        let mut worker = Worker::new(client.clone(), nth, 0, Arc::clone(record));
        let response = worker.ask(OpRequest::Past(revision), local).await;
        response.known.then_some(response)
    })
    .await
}
