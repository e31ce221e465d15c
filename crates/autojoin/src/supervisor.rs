//! The membership task of a running member. It detects that this member was removed, or that other
//! members' addresses have changed. On the leader, it also changes the membership.

use crate::{
    routes::PeerRoutes,
    service::{JoinService, Restart},
    size::{Size, SizeSource},
    sole_voter::{self, Verdict},
    steps::StepLog,
    survey::{BUSY_PAUSE, Survey, Surveyor},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use sternpost_config::Config;
use sternpost_proto::internal::PeerStatus;
use sternpost_raft::{
    RaftNode,
    roster::{LivePeer, PeerPhase, Roster, Step},
};
use sternpost_storage::MemberId;
use sternpost_tls::TlsDialer;
use tokio::time::{Instant, sleep, timeout};

/// The pause between surveys (rounds of status requests to the other processes) while nothing
/// changes.
const IDLE_PAUSE: Duration = Duration::from_secs(5);
/// A member beyond the intended cluster size is removed if it has not answered for this long.
const GONE_AFTER: Duration = Duration::from_secs(60);
/// How long a member that restarts as the only voter waits for unresponsive addresses before it
/// trusts its own data. Applies only if the intended cluster size is above one.
const PEER_WAIT_MAX: Duration = Duration::from_secs(30);
/// How long a leaving member waits for its removal. Kubernetes kills a pod after 30 seconds.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(20);

/// Automatic membership for one member.
pub struct Supervisor {
    /// Must be served on the peer listeners.
    pub service: Arc<JoinService>,
    config: Config,
    node: RaftNode,
    surveyor: Surveyor,
    size: SizeSource,
    /// Connections to and from other members must follow these routes.
    pub routes: Arc<PeerRoutes>,
    log: StepLog,
}

impl Supervisor {
    /// Creates the supervisor, which is idle until [`Supervisor::run`].
    pub fn new(
        config: &Config,
        node: RaftNode,
        tls: Arc<TlsDialer>,
        routes: Arc<PeerRoutes>,
        log: StepLog,
    ) -> Self {
        if !is_sole_voter(&node) || config.force_new_cluster {
            routes.open();
        }
        Self {
            service: JoinService::new(config, Some(node.clone())),
            surveyor: Surveyor::new(config.sternpost_join.clone(), tls),
            size: SizeSource::new(config),
            config: config.clone(),
            node,
            routes,
            log,
        }
    }

    /// Runs until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        if !self.routes.are_open() && !self.has_current_data().await {
            self.service.restart.send_replace(Some(Restart::Rejoin));
            return;
        }
        self.routes.open();
        let mut silent_since = BTreeMap::new();
        let mut leadership = self.node.leadership();
        loop {
            let survey = self.survey().await;
            let now = *leadership.borrow_and_update();
            let is_busy = if now.leads {
                let roster = self.roster(&survey, &mut silent_since).await;
                let step = roster.next_step();
                if let Some(step) = &step
                    && self.take(step, &roster).await
                {
                    continue;
                }
                // Keep surveying often if a member has only just stopped answering, because it may
                // come back at another address.
                let is_expected = |id| silent_since.contains_key(id) && !roster.gone.contains(id);
                let mut members = roster.members.iter();
                step.is_some()
                    || members.any(|it| {
                        is_expected(&it.id) || !it.is_voter && survey.answers.contains_key(&it.id)
                    })
            } else {
                silent_since.clear();
                !survey.statuses().any(|it| it.leads)
            };
            sleep(BUSY_PAUSE).await;
            if !is_busy {
                tokio::select! {
                    () = sleep(IDLE_PAUSE) => {}
                    () = self.service.called.notified() => {}
                    _ = leadership.changed() => {}
                }
            }
        }
    }

    /// Waits until the process has to restart.
    pub async fn restart(&self) -> Restart {
        let mut requests = self.service.restart.subscribe();
        let request = requests.wait_for(Option::is_some).await.ok();
        request
            .and_then(|it| *it)
            .expect("the service holds the sender")
    }

    /// Waits until this member may serve clients. The member must already have applied its log. A
    /// new cluster must not accept its first writes while it has only one voter, unless its
    /// intended size is one.
    pub async fn may_serve(&self) {
        self.routes.opened().await;
        while is_sole_voter(&self.node)
            && self.node.reads().view().revision() <= 1
            && self
                .size
                .get(&Survey::default())
                .await
                .is_ok_and(|it| it.count() > 1)
        {
            sleep(BUSY_PAUSE).await;
        }
    }

    /// Leaves the cluster before a shutdown, if this member is surplus to the intended cluster
    /// size. Returns whether the member has left.
    pub async fn leave(&self) -> bool {
        let leaving = async {
            loop {
                let survey = self.survey().await;
                if *self.service.restart.borrow() == Some(Restart::Rejoin) {
                    return true;
                }
                let id = self.node.identity().member_id;
                let is_surplus = self.surplus(&survey).await.contains(&id);
                let is_listed = self.node.members().iter().any(|it| it.id == id);
                if is_listed && !is_surplus {
                    return false;
                }
                self.service.own.lock().is_leaving = true;
                self.service.called.notify_one();
                sleep(BUSY_PAUSE).await;
            }
        };
        timeout(LEAVE_TIMEOUT, leaving).await.unwrap_or_else(|_| {
            tracing::warn!(
                "membership: no leader removed this member in time; it stays in the member list"
            );
            false
        })
    }

    /// Surveys the candidates and the members of this cluster.
    async fn survey(&self) -> Survey {
        let mut survey = self.surveyor.survey(Some(&self.service)).await;
        let ours = [0, self.node.identity().cluster_id];
        survey
            .answers
            .retain(|_, it| ours.contains(&it.status.cluster_id));
        self.routes.update(&self.node.members(), &survey);
        if survey.answers.values().any(|it| it.has_removed_us) {
            self.service.restart.send_replace(Some(Restart::Rejoin));
        }
        survey
    }

    /// Checks that a sole voter's data is not a stale copy.
    async fn has_current_data(&self) -> bool {
        let _ = self.node.leadership().wait_for(|it| it.leads).await;
        let begun = Instant::now();
        loop {
            let survey = self.survey().await;
            let size = self.size.get(&survey).await.map_or(1, Size::count);
            let is_removed = |id| self.node.reads().view().is_removed_member(MemberId(id));
            match sole_voter::check(&self.service.status(), &survey, size, is_removed) {
                Verdict::OlderCopy => {
                    tracing::error!(
                        "membership: the data is an older copy, from when this was the only member"
                    );
                    return false;
                }
                Verdict::Unknown if begun.elapsed() < PEER_WAIT_MAX => sleep(BUSY_PAUSE).await,
                Verdict::Unknown | Verdict::Current => {
                    return self.service.restart.borrow().is_none();
                }
            }
        }
    }

    async fn surplus(&self, survey: &Survey) -> Vec<u64> {
        match self.size.get(survey).await {
            Ok(size) => size.surplus(&self.node.members()),
            Err(error) => {
                tracing::warn!(
                    error,
                    "membership: the intended size is unknown; all members stay"
                );
                Vec::new()
            }
        }
    }

    async fn roster(&self, survey: &Survey, silent_since: &mut BTreeMap<u64, Instant>) -> Roster {
        let election_timeout = self.config.election_timeout;
        let silent = self
            .node
            .progress()
            .members
            .into_iter()
            .filter(|(_, it)| it.heard_ago.is_none_or(|ago| ago > election_timeout));
        let since = |id| silent_since.get(&id).copied().unwrap_or_else(Instant::now);
        *silent_since = silent.map(|(id, _)| (id, since(id))).collect();
        let gone = silent_since
            .iter()
            .filter(|(_, at)| at.elapsed() > GONE_AFTER);
        let gone: Vec<u64> = gone.map(|(id, _)| *id).collect();
        let surplus = match !gone.is_empty() || survey.statuses().any(|it| it.is_leaving) {
            true => self.surplus(survey).await,
            false => Vec::new(),
        };
        let reached = survey.answers.values().filter(|it| it.reached_at.is_some());
        Roster {
            leader: self.node.identity().member_id,
            members: self.node.members(),
            peers: reached.map(|it| live_peer(&it.status)).collect(),
            progress: self.node.progress(),
            election_timeout,
            surplus,
            gone,
            replaces_voters: self.config.sternpost_replace_lost_members,
        }
    }

    /// Executes one membership step, and returns whether it succeeded.
    async fn take(&self, step: &Step, roster: &Roster) -> bool {
        let taking = async {
            if let Step::Transfer(to) = step {
                self.node
                    .transfer_leader(*to)
                    .await
                    .map_err(|it| it.to_string())?;
            } else if let Some(change) = step.change() {
                self.node
                    .change_membership(change)
                    .await
                    .map_err(|it| it.to_string())?;
            }
            Ok(())
        };
        let taken = timeout(self.config.request_timeout(), taking).await;
        let taken: Result<(), String> = taken.unwrap_or_else(|it| Err(it.to_string()));
        match &taken {
            Ok(()) => self.log.taken(step, roster),
            Err(error) => tracing::warn!(
                step = format!("{step:x?}"),
                error,
                "membership: a step failed; retrying"
            ),
        }
        taken.is_ok()
    }
}

/// Whether this member is the only voter.
fn is_sole_voter(node: &RaftNode) -> bool {
    let voters = node.members().into_iter().filter(|it| it.is_voter);
    voters.map(|it| it.id).eq([node.identity().member_id])
}

fn live_peer(status: &PeerStatus) -> LivePeer {
    LivePeer {
        id: status.member_id,
        name: status.name.clone(),
        peer_urls: status.peer_urls.clone(),
        phase: match status.cluster_id {
            0 => PeerPhase::Waiting,
            _ if status.is_leaving => PeerPhase::Leaving,
            _ => PeerPhase::Running,
        },
    }
}
