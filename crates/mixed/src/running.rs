//! Mixed mode in a running member: its tasks, and what the server asks it.

use crate::{
    codec::change,
    comparison::Comparison,
    inbound::{Host, Inbox, Local, Routes, exchange},
    link::{
        Link,
        probe::{Kind, Stage},
    },
    metrics::Metrics,
    mode::{self, Other},
    network::Network,
    outbound::{EtcdMember, pace},
};
use axum::Router;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use sternpost_config::{Config, version::etcd_upgrade_for};
use sternpost_datadir::takeover::StoredMode;
use sternpost_raft::{MembershipChange, MembershipError, RaftNode, peer::Caller};
use sternpost_storage::{EtcdMembers, MemberId};
use tokio::time::{Instant, sleep};

/// The pause between the probes of a member that answers.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after any other probe, and between two looks at the member list.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Mixed mode on this member.
pub struct Mixed {
    /// The metrics, which the server registers.
    pub metrics: Metrics,
    network: Arc<Network>,
    local: Arc<Local>,
    inboxes: Arc<Mutex<BTreeMap<u64, Inbox>>>,
    keeps: bool,
    settle_time: Duration,
    /// The IDs of the members, and since when they have been the same.
    listed: Mutex<(Vec<u64>, Instant)>,
}

impl Mixed {
    /// Connects `network` to the node that uses it. Nothing happens before [`Mixed::run`].
    pub fn new(config: &Config, network: Arc<Network>, node: RaftNode) -> Self {
        Self {
            metrics: Metrics::default(),
            local: Arc::new(Local::new(config, node, network.links.clone())),
            network,
            inboxes: Arc::default(),
            keeps: config.sternpost_keep_mixed,
            settle_time: config.sternpost_mixed_settle_time,
            listed: Mutex::new((Vec::new(), Instant::now())),
        }
    }

    /// The routes for the peer port. They must be served on the node's peer runtime.
    pub fn routes(&self, host: Arc<dyn Host>) -> Router {
        let routes = Routes {
            local: self.local.clone(),
            stage: self.network.stage.subscribe(),
            inboxes: self.inboxes.clone(),
            host,
        };
        routes.into_router()
    }

    /// Runs on the node's peer runtime, until mixed mode ends or turns out not to be needed. After
    /// an error, the process must exit.
    pub async fn run(&self) -> anyhow::Result<()> {
        self.metrics.mode.set(1);
        let links = &self.network.links;
        let mut kinds = Vec::new();
        while self.local.node.reads().view().etcd_members() != EtcdMembers::None {
            self.follow_members();
            self.report(&mut kinds);
            self.unchanged_for();
            if *self.network.stage.borrow() == Stage::Undecided {
                let (node, own) = (&self.local.node, self.local.node.identity().member_id);
                let is_voter = node.members().iter().any(|it| it.id == own && it.is_voter);
                match mode::needs_mixed(&self.others(), is_voter, self.keeps) {
                    Some(true) => self.begin().await?,
                    Some(false) => break,
                    None => {}
                }
            }
            tokio::select! {
                () = links.added.notified() => {}
                () = links.probed.notified() => {}
                () = sleep(RETRY_INTERVAL) => {}
            }
        }
        self.store(None).await?;
        if self.network.stage.send_replace(Stage::Native) != Stage::Undecided {
            tracing::info!("mixed mode has ended: etcd members can no longer join");
        }
        links.close(|_| true);
        self.inboxes.lock().clear();
        self.metrics.mode.set(0);
        self.metrics.members.reset();
        Ok(())
    }

    async fn begin(&self) -> anyhow::Result<()> {
        self.store(Some(StoredMode::Mixed)).await?;
        let stage = if self.keeps {
            Stage::Kept
        } else {
            Stage::Mixed
        };
        self.network.stage.send_replace(stage);
        tracing::info!("mixed mode has begun: etcd can no longer start on this member's files");
        Ok(())
    }

    async fn store(&self, mode: Option<StoredMode>) -> anyhow::Result<()> {
        let file = self.network.file.clone();
        tokio::task::spawn_blocking(move || file.write(mode)).await?
    }

    /// Gives each member a link with its current URLs, and starts the tasks of new links.
    fn follow_members(&self) {
        let (node, links) = (&self.local.node, &self.network.links);
        let (identity, view) = (node.identity(), node.reads().view());
        // The applied URLs come last, and win. The log's may not be committed.
        let logged = node.members().into_iter().map(|it| (it.id, it.peer_urls));
        let applied = view
            .members()
            .iter()
            .map(|(id, it)| (id.0, it.peer_urls.clone()));
        let listed: BTreeMap<u64, Vec<String>> = logged.chain(applied).collect();
        let is_gone = |id| id == identity.member_id || view.is_removed_member(MemberId(id));
        for (id, urls) in listed.into_iter().filter(|(id, _)| !is_gone(*id)) {
            let caller = Caller::new(identity.cluster_id, identity.member_id, id);
            if let Some(link) = links.ensure(caller, &urls) {
                link.http.urls.lock().listed = urls;
            }
        }
        links.close(is_gone);
        let mut inboxes = self.inboxes.lock();
        inboxes.retain(|_, inbox| !inbox.link.closed.is_cancelled());
        for (id, link) in &*links.all.lock() {
            inboxes
                .entry(*id)
                .or_insert_with(|| self.start(link.clone()));
        }
    }

    fn start(&self, link: Arc<Link>) -> Inbox {
        let (inbox, follower) = Inbox::new(self.local.clone(), link.clone());
        let (own, mut stage) = (inbox.clone(), self.network.stage.subscribe());
        let probing = probe(inbox.clone(), stage.clone());
        let raft = async move {
            let decided = stage.wait_for(|stage| *stage != Stage::Undecided);
            let is_mixed = decided.await.is_ok_and(|it| *it != Stage::Native);
            if is_mixed {
                let pacing = pace(own.link.clone(), &own.local.node);
                tokio::join!(
                    exchange(&own),
                    follower,
                    own.propose_after_snapshots(),
                    pacing
                );
            }
        };
        let closed = link.closed.clone();
        tokio::spawn(closed.run_until_cancelled_owned(async { tokio::join!(probing, raft) }));
        inbox
    }

    /// Updates the metric if the members or their kinds differ from `last`.
    fn report(&self, last: &mut Vec<(u64, Kind)>) {
        let kind = |id| match self.network.links.get(id) {
            Some(link) => link.status.borrow().kind.clone(),
            None => Kind::Sternpost(Stage::Mixed),
        };
        let view = self.local.node.reads().view();
        let now: Vec<_> = view
            .members()
            .iter()
            .map(|(id, _)| (id.0, kind(id.0)))
            .collect();
        if now != *last {
            self.metrics.set_members(now.iter().cloned());
            *last = now;
        }
    }

    /// The other members of the newest membership in the log.
    fn others(&self) -> Vec<Other> {
        let own = self.local.node.identity().member_id;
        let members = self.local.node.members().into_iter();
        let others = members.filter(|member| member.id != own).map(|member| {
            let link = self.network.links.get(member.id);
            Other {
                is_voter: member.is_voter,
                status: link
                    .map(|link| link.status.borrow().clone())
                    .unwrap_or_default(),
            }
        });
        others.collect()
    }

    /// Waits until this member knows whether it needs mixed mode. Until then, it must not answer the
    /// raft messages of Sternpost members either.
    pub async fn decided(&self) {
        self.reached(|stage| *stage != Stage::Undecided).await;
    }

    /// Waits until mixed mode has ended, or has turned out not to be needed.
    pub async fn ended(&self) {
        self.reached(|stage| *stage == Stage::Native).await;
    }

    async fn reached(&self, is_reached: impl Fn(&Stage) -> bool) {
        // This value holds the sender, so the wait can't fail.
        let _ = self.network.stage.subscribe().wait_for(is_reached).await;
    }

    /// Waits until an etcd member reports that this member was removed.
    pub async fn removed(&self) {
        self.local.removed.cancelled().await;
    }

    /// The member with this ID, unless it is known to run Sternpost.
    pub fn etcd_member(&self, id: u64) -> Option<EtcdMember> {
        let link = self.network.links.get(id)?;
        let runs_sternpost = matches!(link.status.borrow().kind, Kind::Sternpost(_));
        (!runs_sternpost).then_some(EtcdMember(link))
    }

    /// Whether this member has answered as etcd.
    pub fn runs_etcd(&self, id: u64) -> bool {
        self.network.links.get(id).is_some_and(|it| it.runs_etcd())
    }

    /// Begins to compare this member's state with that of the etcd members.
    pub fn comparison(&self) -> Comparison {
        Comparison::new(self.local.clone())
    }

    /// Records that this member's state is wrong, so that it doesn't start again. Returns the message
    /// with which the process must exit.
    pub fn give_up(&self, why: &str) -> String {
        self.network.file.mark_diverged(why)
    }

    /// Like [`RaftNode::change_membership`], with an entry that etcd members apply too.
    pub async fn change_membership(
        &self,
        change: MembershipChange,
    ) -> Result<u64, MembershipError> {
        let (_changing, encoded) = (self.local.changing.read().await, change::encode(&change));
        self.local.node.change_as_etcd(change, encoded).await
    }

    /// Whether all members have run Sternpost for the settle time, and none keeps mixed mode.
    pub fn has_settled(&self) -> bool {
        self.time_to_settle() == Some(Duration::ZERO)
    }

    /// The rest of the settle time; `None` while a member runs etcd, is silent or keeps mixed mode.
    pub fn time_to_settle(&self) -> Option<Duration> {
        if *self.network.stage.borrow() != Stage::Mixed {
            return None;
        }
        let settled_for = mode::settled_for(&self.others())?.min(self.unchanged_for());
        Some(self.settle_time.saturating_sub(settled_for))
    }

    /// Whether any member is known to have `--sternpost-keep-mixed`.
    pub fn is_kept(&self) -> bool {
        let keeps = |other: &Other| other.status.kind == Kind::Sternpost(Stage::Kept);
        self.keeps || self.others().iter().any(keeps)
    }

    /// How long no member has been added or removed. An operator who removes a member may be about
    /// to add an etcd.
    fn unchanged_for(&self) -> Duration {
        let now: Vec<u64> = self.local.node.members().iter().map(|it| it.id).collect();
        let mut listed = self.listed.lock();
        if listed.0 != now {
            *listed = (now, Instant::now());
        }
        listed.1.elapsed()
    }

    /// Runs `propose`, which proposes the entry that ends mixed mode, if the cluster has still
    /// settled. No membership change is made meanwhile.
    pub async fn end<T>(&self, propose: impl AsyncFnOnce() -> T) -> Option<T> {
        let _alone = self.local.changing.write().await;
        if self.has_settled() {
            Some(propose().await)
        } else {
            None
        }
    }
}

/// Probes one member regularly. Never returns.
async fn probe(inbox: Inbox, stage: tokio::sync::watch::Receiver<Stage>) {
    let Inbox { local, link, .. } = inbox;
    let (mut has_warned, mut located) = (false, Instant::now());
    loop {
        // Later on, the cluster may depend on the member, so an old patch release only gets a warning.
        let is_undecided = *stage.borrow() == Stage::Undecided;
        let has_auth = local.node.reads().view().auth().is_enabled();
        let is_active = link.probe(has_auth && is_undecided).await.is_some();
        local.links.probed.notify_one();
        if !is_active && located.elapsed() >= PROBE_INTERVAL {
            local.links.locate(&link).await;
            located = Instant::now();
        }
        let upgrade = etcd_upgrade_for(&link.status.borrow().version);
        if let Some(upgrade) = upgrade
            && link.runs_etcd()
            && !std::mem::replace(&mut has_warned, true)
        {
            tracing::warn!(
                member = format!("{:x}", link.id()),
                "a peer runs an etcd that applies some entries differently, after which this member stops: upgrade it to {upgrade} or later"
            );
        }
        sleep(RETRY_INTERVAL).await;
        let is_starting = link.status.borrow().kind == Kind::Sternpost(Stage::Undecided);
        if is_active && !is_undecided && !is_starting {
            tokio::select! {
                () = link.recheck.notified() => {}
                () = sleep(PROBE_INTERVAL) => {}
            }
        }
    }
}
