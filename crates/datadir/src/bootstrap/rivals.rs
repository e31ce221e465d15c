//! Keeps a starting member from serving beside another cluster on the same hosts (docs/adr/0047).
//!
//! Clients list these hosts too, so they would see two histories. The process that starts later
//! gives way. Each asks only once it answers, so of two that start together, at least one sees the
//! other. A marker keeps it stopped, or it would serve while its rival restarts.

use super::{DataDir, member_list};
use anyhow::anyhow;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use sternpost_config::{Config, InitialPeer};
use sternpost_proto::internal::MembersResponse;
use sternpost_raft::{RaftNode, peer::GrpcTransport};
use sternpost_storage::layout::Marker;
use tokio::time::timeout;

/// The check of one start.
pub struct RivalCheck {
    node: RaftNode,
    transport: GrpcTransport,
    dir: PathBuf,
    /// How long a silent host delays the start.
    patience: Duration,
    /// If the member begins a cluster alone, the other hosts in its `--initial-cluster`.
    left_behind: Vec<String>,
}

impl RivalCheck {
    /// Call this before the member publishes its attributes. `is_recovered` says whether this start
    /// has removed the other members.
    pub fn new(
        node: &RaftNode,
        config: &Config,
        dir: &DataDir,
        transport: &GrpcTransport,
        is_recovered: bool,
    ) -> Self {
        let view = node.reads().view();
        let is_own = |it: &InitialPeer| config.initial_advertise_peer_urls.contains(&it.url);
        let begins_alone = (is_recovered || view.is_new_cluster())
            && view.members().len() == 1
            && config.initial_cluster.iter().any(is_own);
        let others = config.initial_cluster.iter();
        let others = others.filter(|it| begins_alone && !is_own(it) && it.name != config.name);
        let patience = 2 * config.election_timeout;
        Self {
            node: node.clone(),
            transport: transport.with_idle_timeout(patience),
            dir: dir.member.clone(),
            patience,
            left_behind: others.map(|it| it.url.to_string()).collect(),
        }
    }

    /// Fails if the member must not serve. Call this once it listens for peers.
    pub async fn run(self) -> anyhow::Result<()> {
        let Some(cause) = self.find_sibling().await.or(self.find_successor().await) else {
            return Ok(());
        };
        if let Err(error) = Marker::Rival.write(&self.dir, &cause) {
            tracing::error!(%error, "the next start won't know of the other cluster");
        }
        Err(rival_error(&cause, &self.dir))
    }

    /// A cluster with a quorum on the hosts that a restore or a forced start has left behind.
    async fn find_sibling(&self) -> Option<String> {
        let answers = self.ask(self.left_behind.clone(), |_| false).await;
        let all = answers.iter().map(|(_, answer)| answer);
        let mut answers = answers.iter();
        let (url, _) = answers.find(|(_, it)| member_list::has_quorum(it, all.clone()))?;
        Some(format!(
            "this member was restored or forced as a cluster of its own, but another cluster serves at {url}, \
             which --initial-cluster lists too"
        ))
    }

    /// A restored cluster on the host of one of this member's peers. That is only a stray copy if
    /// this member's cluster has a leader.
    async fn find_successor(&self) -> Option<String> {
        if self.node.is_mixed() {
            return None;
        }
        let (own, urls) = (self.node.identity(), self.node.other_peer_urls().await);
        let guard = self.node.endpoint().guard();
        let has_leader = |it: &MembersResponse| {
            it.cluster_id == own.cluster_id && it.leader != 0 && !guard.is_replaced_by(it)
        };
        let answers = self.ask(urls, has_leader).await;
        if answers.iter().any(|(_, it)| has_leader(it)) {
            return None;
        }
        let (url, _) = answers.iter().find(|(_, it)| guard.is_replaced_by(it))?;
        Some(format!(
            "a restored cluster has run at {url}, in the place of one of this member's peers, and this member's \
             data is from before that restore"
        ))
    }

    /// The answers that arrive in time, up to the first one that is enough.
    async fn ask(
        &self,
        urls: Vec<String>,
        is_enough: impl Fn(&MembersResponse) -> bool,
    ) -> Vec<(String, MembersResponse)> {
        let ask = async |url: String| {
            let answer = timeout(self.patience, member_list::ask(&self.transport, &url)).await;
            Some((url, answer.ok()?.ok()?))
        };
        let mut calls = FuturesUnordered::from_iter(urls.into_iter().map(ask));
        let mut answers: Vec<(String, MembersResponse)> = Vec::new();
        while !answers.last().is_some_and(|(_, it)| is_enough(it))
            && let Some(answer) = calls.next().await
        {
            answers.extend(answer);
        }
        answers
    }
}

/// The cause, and the operator's choice. `dir` is the member's directory.
pub(crate) fn rival_error(cause: &str, dir: &Path) -> anyhow::Error {
    anyhow!(
        "{cause}: compare the two with `sternpost check DATA-DIR...`; to keep the other cluster, move {} away and \
         add this member to it; to keep this one, stop the other and delete {}",
        dir.display(),
        Marker::Rival.path(dir).display()
    )
}
