//! The membership task of a running member. It detects that this member was removed, or that other
//! members' addresses have changed. On the leader, it also changes the membership.

use crate::{
    conflict::Rivals,
    readiness::Readiness,
    routes::PeerRoutes,
    service::{JoinService, Restart},
    size::SizeSource,
    sole_voter::{self, PodMarker, Verdict, is_sole_voter},
    steps::{REPORT_EVERY, StepLog},
    survey::{BUSY_PAUSE, Survey},
    surveyor::Surveyor,
    tls_rollout,
};
use parking_lot::Mutex;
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
/// trusts its own data. Applies only once the intended number of processes has answered.
const PEER_WAIT_MAX: Duration = Duration::from_secs(30);
/// How long a leaving member waits for its removal. Kubernetes kills a pod after 30 seconds.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a stopping member retries the API server. If it stays a member after a scale-down, the
/// cluster may lose its quorum.
const SIZE_WAIT_MAX: Duration = Duration::from_secs(10);

/// Automatic membership for one member.
pub struct Supervisor {
    /// Must be served on the peer listeners.
    pub service: Arc<JoinService>,
    config: Config,
    node: RaftNode,
    surveyor: Surveyor,
    size: SizeSource,
    /// `None` outside of Kubernetes.
    marker: Option<PodMarker>,
    /// Connections to and from other members must follow these routes.
    pub routes: Arc<PeerRoutes>,
    /// Must be part of `/readyz`.
    pub readiness: Arc<Readiness>,
    log: StepLog,
    /// When a problem was last logged.
    reported: Mutex<Instant>,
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
            marker: (!config.sternpost_statefulset.is_empty())
                .then(|| PodMarker::new(node.identity().member_id)),
            config: config.clone(),
            node,
            routes,
            log,
            readiness: Arc::new(Readiness::new()),
            reported: Mutex::new(Instant::now()),
        }
    }

    /// Runs until the future is dropped.
    pub async fn run(self: Arc<Self>) {
        let mut rivals = Rivals::default();
        if !self.routes.are_open() && !self.has_current_data(&mut rivals).await {
            self.service.restart.send_replace(Some(Restart::Rejoin));
            return;
        }
        self.routes.open();
        let mut silent_since = BTreeMap::new();
        let mut leadership = self.node.leadership();
        loop {
            if let Some(marker) = &self.marker {
                marker.update(&self.node);
            }
            let mut survey = self.survey().await;
            self.check_rivals(&mut survey, &mut rivals).await;
            let now = *leadership.borrow_and_update();
            let is_busy = if self.node.is_mixed() {
                // etcd members don't answer surveys, so the leader would take them for lost.
                false
            } else if now.leads {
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
                if now.leader.is_none() || self.readiness.check().is_err() {
                    self.report_missing_quorum(&survey);
                }
                !survey.statuses().any(|it| it.leads)
            };
            self.advance_tls_rollout(&survey);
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
        self.readiness.granted().await;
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

    /// Refuses further requests to recover the cluster, because a signal is stopping the process.
    pub fn begin_shutdown(&self) {
        self.service.stopping.cancel();
    }

    /// Leaves the cluster before a shutdown, if this member is surplus to the intended cluster
    /// size. Returns whether the member has left.
    pub async fn leave(&self) -> bool {
        let begun = Instant::now();
        let leaving = async {
            loop {
                let survey = self.survey().await;
                if *self.service.restart.borrow() == Some(Restart::Rejoin) {
                    return true;
                }
                let id = self.node.identity().member_id;
                let surplus = self.surplus(&survey).await;
                if surplus.is_none()
                    && begun.elapsed() < SIZE_WAIT_MAX
                    && !is_sole_voter(&self.node)
                {
                    sleep(BUSY_PAUSE).await;
                    continue;
                }
                let is_surplus = surplus.is_some_and(|it| it.contains(&id));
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
        let survey = self.surveyor.survey(Some(&self.service)).await;
        self.routes.update(&self.node.members(), &survey);
        if survey.answers.values().any(|it| it.has_removed_us) {
            self.service.restart.send_replace(Some(Restart::Rejoin));
        }
        survey
    }

    /// Updates the readiness. While there are rivals, drops the candidates from the survey, so that
    /// the leader adds none.
    async fn check_rivals(&self, survey: &mut Survey, rivals: &mut Rivals) {
        // An older copy that has served alone has the same cluster ID, but another history.
        let strangers = survey.answers.extract_if(.., |id, it| {
            sole_voter::is_voter(&it.status) && self.service.is_stranger(*id)
        });
        survey
            .rivals
            .extend(strangers.map(|(_, it)| it.status.name));
        if survey.rivals.is_empty() && rivals.count() == 0 {
            return self.readiness.set(Ok(()));
        }
        let size = self.size.get(survey).await.ok();
        rivals.observe(survey, size);
        self.log.conflicts.set(rivals.count() as i64);
        self.readiness.set(match rivals.prevail(survey, size) {
            true => Err(rivals.advice()),
            false => Ok(()),
        });
        if rivals.count() > 0 {
            self.report(&rivals.advice());
            survey.answers.retain(|_, it| it.status.cluster_id != 0);
        }
    }

    fn advance_tls_rollout(&self, survey: &Survey) {
        if self.service.plaintext_ended.is_cancelled() {
            return;
        }
        let members = self.node.members();
        let advanced = tls_rollout::advance(&mut self.service.own.lock(), &members, survey);
        match advanced {
            Ok(()) => {
                self.service.plaintext_ended.cancel();
                tracing::info!("membership: the peer port now requires TLS");
            }
            Err(missing) => self.report(&format!(
                "the peer port accepts unauthenticated plaintext until {missing}"
            )),
        }
    }

    fn report_missing_quorum(&self, survey: &Survey) {
        let own = self.node.identity().member_id;
        let mut others = self.node.members();
        let voters = others.iter().filter(|it| it.is_voter).count();
        others.retain(|it| it.is_voter && it.id != own);
        let advertised = self.service.own.lock().peer_urls.clone();
        let uses_tls = advertised.iter().any(|url| url.starts_with("https:"));
        let mut urls = others.iter().flat_map(|it| &it.peer_urls);
        let missing = others
            .iter()
            .filter(|it| !survey.answers.contains_key(&it.id));
        let missing: Vec<&String> = missing.map(|it| &it.name).collect();
        if !others.is_empty() && urls.all(|url| url.starts_with("https:") != uses_tls) {
            self.report("peer TLS was turned on or off: restart all members with the same setting");
        } else if survey
            .answers
            .values()
            .any(|it| it.status.leads && !it.lists_us && !it.has_removed_us)
        {
            self.report(&format!(
                "the leader has no record of {}, so their histories differ: save a copy of its data, then empty the volumes of the one to give up",
                self.config.name
            ));
        } else if !missing.is_empty() && 2 * missing.len() >= voters {
            self.report(&format!(
                "there is no quorum without {missing:?}: start them or scale up again; if their data is lost, run `sternpost cluster recover`"
            ));
        }
    }

    fn report(&self, problem: &str) {
        let mut reported = self.reported.lock();
        if reported.elapsed() >= REPORT_EVERY {
            *reported = Instant::now();
            tracing::warn!("membership: {problem}");
        }
    }

    /// Checks that a sole voter's data is not a stale copy.
    async fn has_current_data(&self, rivals: &mut Rivals) -> bool {
        let _ = self.node.leadership().wait_for(|it| it.leads).await;
        let mut begun = Instant::now();
        loop {
            let survey = self.survey().await;
            let size = self.size.get(&survey).await;
            rivals.observe(&survey, size.clone().ok());
            self.log.conflicts.set(rivals.count() as i64);
            let needed = match &size {
                Ok(size) => size.count(),
                Err(_) if self.marker.as_ref().is_some_and(PodMarker::exists) => 1,
                Err(_) => u64::MAX,
            };
            let is_removed = |id| self.node.reads().view().is_removed_member(MemberId(id));
            match sole_voter::check(&self.service.status(), &survey, needed, is_removed) {
                Verdict::OlderCopy => {
                    tracing::error!(
                        "membership: the data is an older copy, from when this was the only member"
                    );
                    return false;
                }
                Verdict::TooFewAnswers => {
                    let remedy = match size {
                        _ if rivals.count() > 0 => rivals.advice(),
                        Ok(_) => format!(
                            "start all {needed} members, or lower the replicas or --sternpost-cluster-size"
                        ),
                        Err(error) => error,
                    };
                    let problem = format!(
                        "the only voter waits, because others may have newer data: {remedy}"
                    );
                    self.report(&problem);
                    self.readiness.set(Err(problem));
                    begun = Instant::now();
                    sleep(BUSY_PAUSE).await;
                }
                Verdict::Unknown if begun.elapsed() < PEER_WAIT_MAX => sleep(BUSY_PAUSE).await,
                Verdict::Unknown | Verdict::Current => {
                    return self.service.restart.borrow().is_none();
                }
            }
        }
    }

    /// The members beyond the intended size; `None` if that size is unknown.
    async fn surplus(&self, survey: &Survey) -> Option<Vec<u64>> {
        match self.size.get(survey).await {
            Ok(size) => Some(size.surplus(&self.node.members())),
            Err(error) => {
                tracing::warn!(
                    error,
                    "membership: the intended size is unknown; all members stay"
                );
                None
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
        let mut gone: Vec<u64> = gone.map(|(id, _)| *id).collect();
        let is_leaving = survey.statuses().any(|it| it.is_leaving);
        let surplus = match !gone.is_empty() || is_leaving {
            true => self.surplus(survey).await.unwrap_or_default(),
            false => Vec::new(),
        };
        let mut progress = self.node.progress();
        if is_leaving && !self.config.sternpost_statefulset.is_empty() {
            // A silent pod beyond the replicas won't return. It must not count toward the quorum
            // that remains, even if raft has heard from it a moment ago.
            for id in surplus.iter().filter(|id| !survey.answers.contains_key(id)) {
                progress.members.remove(id);
                gone.push(*id);
            }
        }
        let reached = survey.answers.values().filter(|it| it.reached_at.is_some());
        Roster {
            leader: self.node.identity().member_id,
            members: self.node.members(),
            peers: reached.map(|it| live_peer(&it.status)).collect(),
            progress,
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
                    .hand_over(&[*to])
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
