//! Keeps a member from serving beside the other side of a break in its history (docs/adr/0047).
//!
//! Clients list the hosts of both, so they would see two histories. A new cluster of one gives way to
//! a quorum on its old hosts. It asks only once it answers, so of two that start together, at least one
//! sees the other. Old members that start later give way to the new cluster. If a forced member is down
//! at that time, their histories decide at its next start, and both stop if they have forked. A marker
//! keeps the loser stopped, or it would serve while its rival restarts.

use super::{
    DataDir,
    forced_at::{ForcedAt, FormerWrites},
    others::PATIENCE,
    round::{Round, is_majority, lists},
};
use anyhow::{anyhow, bail};
use std::{
    cmp::Reverse,
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    time::Duration,
};
use sternpost_config::Config;
use sternpost_proto::internal::{MembersRequest, MembersResponse};
use sternpost_raft::{
    RaftNode,
    peer::{Caller, GrpcTransport},
};
use sternpost_storage::layout::Marker;
use tokio::time::{Instant, sleep};

/// The pause before a new cluster asks again.
const ASK_INTERVAL: Duration = Duration::from_millis(200);
/// For this long, hosts that boot together may still bring up a restored cluster. Later, a process at
/// the address of a dead peer must not stop a majority.
const BOOT_TIME: Duration = Duration::from_secs(600);
/// A member that has learned of its removal still answers for a second.
const REMOVED_EXIT_TIME: Duration = Duration::from_secs(2);

/// Records that the member in `dir` begins a cluster alone, and the peer URLs of its former cluster.
pub fn leave_behind<'a>(dir: &Path, urls: impl IntoIterator<Item = &'a String>) -> io::Result<()> {
    let lines = String::from_iter(urls.into_iter().map(|url| format!("{url}\n")));
    Marker::LeftBehind.write(dir, &lines)
}

/// The check of one start.
#[derive(Clone)]
pub struct RivalCheck {
    node: RaftNode,
    transport: GrpcTransport,
    dir: PathBuf,
    /// The time limit of a call.
    limit: Duration,
    /// The other hosts of the cluster whose place this member takes, if it has yet to look at them.
    left_behind: Option<Vec<String>>,
    /// What an earlier forced start has recorded, with only the other hosts.
    forced: Option<ForcedAt>,
    own_urls: Vec<String>,
    /// The peers that have not yet answered as members of this cluster.
    doubted: Vec<String>,
}

impl RivalCheck {
    /// Keeps the member from publishing itself until [`Self::run`] has succeeded.
    pub fn new(
        node: &RaftNode,
        config: &Config,
        dir: &DataDir,
        transport: &GrpcTransport,
    ) -> io::Result<Self> {
        node.endpoint().guard().may_have_rival.send_replace(true);
        let limit = 2 * config.election_timeout;
        let former = Marker::LeftBehind.read(&dir.member)?;
        let mut forced = ForcedAt::read(&dir.member)?;
        if let Some(it) = &mut forced {
            it.hosts = other_hosts(&it.hosts.join("\n"), config);
        }
        Ok(Self {
            node: node.clone(),
            transport: transport.with_idle_timeout(limit),
            dir: dir.member.clone(),
            limit,
            left_behind: former.map(|it| other_hosts(&it, config)),
            forced,
            own_urls: own_urls(config),
            doubted: Vec::new(),
        })
    }

    /// Fails if the member must not serve. Call this once it listens for peers.
    pub async fn run(&mut self) -> anyhow::Result<()> {
        let peers = self.node.other_peer_urls().await;
        if let Some(hosts) = &self.left_behind {
            if peers.is_empty() {
                self.look_at_old_hosts(hosts).await?;
                self.record_force(hosts).await;
            }
            Marker::LeftBehind.remove(&self.dir)?;
        } else if let Some(forced) = &self.forced {
            if peers.is_empty() {
                self.look_for_former_quorum(forced).await?;
            } else {
                Marker::ForcedAt.remove(&self.dir)?;
            }
        }
        if !self.node.is_mixed() {
            self.doubted = peers;
            self.look_for_successor(true).await?;
        }
        let guard = self.node.endpoint().guard();
        guard.may_have_rival.send_replace(false);
        Ok(())
    }

    /// Goes on asking the peers that [`Self::run`] has not reached. Fails if the member must stop.
    pub async fn follow(mut self) -> anyhow::Result<()> {
        let end = Instant::now() + BOOT_TIME;
        while !self.doubted.is_empty() && Instant::now() < end {
            sleep(self.limit / 2).await;
            let peers = self.node.other_peer_urls().await;
            self.doubted.retain(|url| peers.contains(url));
            self.look_for_successor(false).await?;
        }
        Ok(())
    }

    /// Call this once the member is removed. If its remover has left out a majority of the voters, as a
    /// forced member does, that majority could serve again while the remover is down.
    pub async fn look_at_remover(&self) -> anyhow::Result<()> {
        let (own, peers) = (self.own_list().await?, self.node.other_peer_urls().await);
        let removes_majority = |it: &MembersResponse| {
            let is_left_out = |id| !lists(it, id);
            it.cluster_id == own.cluster_id
                && is_left_out(own.member_id)
                && is_majority(&own, is_left_out)
        };
        let round = Round::ask(&self.transport, &peers, self.limit, removes_majority).await;
        round.find(removes_majority).map_or(Ok(()), |url| {
            Err(self.give_way(&format!(
                "the cluster at {url} has removed this member along with a majority of its peers"
            )))
        })
    }

    async fn own_list(&self) -> anyhow::Result<MembersResponse> {
        let (endpoint, caller) = (self.node.endpoint(), Caller::new(0, 0, 0));
        Ok(endpoint.members(&caller, MembersRequest::default()).await?)
    }

    /// Of new clusters that start together, the one with the newest data stays.
    async fn look_at_old_hosts(&self, hosts: &[String]) -> anyhow::Result<()> {
        let (end, own) = (Instant::now() + PATIENCE, self.own_list().await?);
        let rank = |it: &MembersResponse| {
            let timeline = it.undecided.filter(|_| it.members.len() == 1)?;
            Some((
                timeline.parent_revision,
                timeline.parent_index,
                Reverse(it.started_unix_nanos),
            ))
        };
        let gives_way = |it: &MembersResponse| rank(it).is_some() && rank(it) < rank(&own);
        loop {
            let mut round = Round::ask(&self.transport, hosts, self.limit, |_| false).await;
            (round.answers).retain(|(_, it)| it.started_unix_nanos != own.started_unix_nanos);
            if let Some(url) = round.find(|it| round.has_quorum(it) && !gives_way(it)) {
                return Err(self.give_way(&format!(
                    "this member was restored or forced as a cluster of its own, but another cluster runs at {url}, \
                     on one of its cluster's hosts"
                )));
            }
            let Some(url) = round.find(gives_way).or(round.listening().await) else {
                return Ok(());
            };
            if Instant::now() > end {
                bail!(
                    "this member was restored or forced as a cluster of its own, and can't tell whether another \
                     cluster serves at {url}: stop the process that listens there, or delete {}",
                    Marker::LeftBehind.path(&self.dir).display()
                );
            }
            sleep(ASK_INTERVAL).await;
        }
    }

    /// A restore leaves writes out on purpose, so only a forced member asks again at later starts.
    async fn record_force(&self, hosts: &[String]) {
        if self.node.reads().view().is_new_cluster() || hosts.is_empty() {
            return;
        }
        self.apply_log().await;
        let former = [&self.own_urls, hosts].concat();
        // A full disk must not keep the member from serving.
        if let Err(error) = ForcedAt::record(&self.dir, &self.node.reads().view(), &former) {
            tracing::warn!(%error, "can't write member/forced-at, so later starts won't look for the former members");
        }
    }

    /// The former members may have started while this one was down. If it served, it would tell them
    /// that they are removed, and hide the writes that they have acknowledged since.
    async fn look_for_former_quorum(&self, forced: &ForcedAt) -> anyhow::Result<()> {
        let Some((url, writes)) = self.find_lasting_quorum(forced).await else {
            return Ok(());
        };
        if writes == FormerWrites::All {
            return Err(self.give_way(&format!(
                "this member was forced as a cluster of its own and has had no write since, but another cluster \
                 runs at {url}, which has all of its data"
            )));
        }
        let error = self.give_way(&format!(
            "this member was forced as a cluster of its own, but its former cluster runs at {url}, and each may \
             have writes that the other lacks"
        ));
        self.stop_former_members(&forced.hosts).await;
        Err(error)
    }

    /// Gives the former members time to exit, and to apply their logs. Silence disproves nothing.
    async fn find_lasting_quorum(&self, forced: &ForcedAt) -> Option<(String, FormerWrites)> {
        let mut found = self.ask_former_hosts(forced).await.1?;
        let end = Instant::now() + PATIENCE;
        sleep(REMOVED_EXIT_TIME).await;
        while Instant::now() < end {
            match self.ask_former_hosts(forced).await {
                (_, Some(latest)) if latest.1 != FormerWrites::Unapplied => return Some(latest),
                (_, Some(latest)) => found = latest,
                (round, None) if round.listening().await.is_none() => return None,
                (_, None) => {}
            }
            sleep(ASK_INTERVAL).await;
        }
        Some(found)
    }

    async fn ask_former_hosts(&self, forced: &ForcedAt) -> (Round, Option<(String, FormerWrites)>) {
        let mut round = Round::ask(&self.transport, &forced.hosts, self.limit, |_| false).await;
        // Another forced member that is still starting may give way to this one.
        (round.answers).retain(|(_, it)| it.undecided.is_none() || it.members.len() > 1);
        self.apply_log().await;
        let (view, own) = (self.node.reads().view(), self.node.identity().member_id);
        let quorums = round.answers.iter().filter(|(_, it)| round.has_quorum(it));
        let found = quorums
            .filter_map(|(url, it)| Some((url.clone(), forced.compare(&view, own, it)?)))
            .min_by_key(|(_, writes)| *writes);
        (round, found)
    }

    /// Lets the former members learn of their removal. Those that have removed this one don't call it.
    async fn stop_former_members(&self, hosts: &[String]) {
        self.node.endpoint().guard().stops_rival.send_replace(true);
        let (end, own) = (Instant::now() + PATIENCE, self.node.identity().member_id);
        let calls = |it: &MembersResponse| lists(it, own);
        while Instant::now() < end {
            let round = Round::ask(&self.transport, hosts, self.limit, calls).await;
            if round.find(calls).is_none() {
                return;
            }
            sleep(ASK_INTERVAL).await;
        }
    }

    /// After a crash, the log may hold acknowledged writes that the store lacks.
    async fn apply_log(&self) {
        while self.node.read_index().await.is_err() {
            sleep(ASK_INTERVAL).await;
        }
    }

    /// A restored cluster on a peer's host is only a stray copy, if this member's cluster has had a
    /// leader without it.
    async fn look_for_successor(&mut self, is_first: bool) -> anyhow::Result<()> {
        let (cluster_id, guard) = (
            self.node.identity().cluster_id,
            self.node.endpoint().guard(),
        );
        let is_own =
            |it: &MembersResponse| it.cluster_id == cluster_id && !guard.is_replaced_by(it);
        let has_led = |it: &MembersResponse| is_first && is_own(it) && it.leader != 0;
        let round = Round::ask(&self.transport, &self.doubted, self.limit, has_led).await;
        if round.find(has_led).is_some() {
            self.doubted.clear();
        } else if let Some(url) =
            round.find(|it| it.undecided.is_none() && guard.is_replaced_by(it))
        {
            return Err(self.give_way(&format!(
                "a restored cluster runs at {url}, in the place of one of this member's peers, and this member's \
                 data is from before that restore"
            )));
        }
        let proven = |url: &String| round.answers.iter().any(|it| it.0 == *url && is_own(&it.1));
        self.doubted.retain(|url| !proven(url));
        Ok(())
    }

    fn give_way(&self, cause: &str) -> anyhow::Error {
        self.node.endpoint().guard().mark_rival(cause);
        rival_error(cause, &self.dir)
    }
}

/// The other URLs of the `former` members and of `--initial-cluster`. A list without this member's URL
/// doesn't count: the member is a copy elsewhere, which the clients of those hosts don't reach.
fn other_hosts(former: &str, config: &Config) -> Vec<String> {
    let own = own_urls(config);
    let initial = Vec::from_iter(config.initial_cluster.iter().map(|it| it.url.to_string()));
    let lists = [Vec::from_iter(former.lines().map(str::to_owned)), initial];
    let lists = lists
        .into_iter()
        .filter(|it| it.iter().any(|url| own.contains(url)));
    let others = BTreeSet::from_iter(lists.flatten().filter(|url| !own.contains(url)));
    others.into_iter().collect()
}

fn own_urls(config: &Config) -> Vec<String> {
    let urls = config.initial_advertise_peer_urls.iter();
    urls.map(ToString::to_string).collect()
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
