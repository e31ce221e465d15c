//! The membership task of a running member. It detects that this member was removed, or that other
//! members' addresses have changed. On the leader, it also changes the membership.

use crate::{
    admission::Admission,
    assessor::Assessor,
    readiness::Readiness,
    routes::PeerRoutes,
    service::{JoinService, Restart},
    size::SizeSource,
    sole_voter::is_sole_voter,
    standing::Standing,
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
use sternpost_tls::TlsDialer;
use tokio::time::{Instant, sleep, timeout};

/// The pause between surveys (rounds of status requests to the other processes) while nothing
/// changes.
const IDLE_PAUSE: Duration = Duration::from_secs(5);
/// A member beyond the intended cluster size is removed if it has not answered for this long.
const GONE_AFTER: Duration = Duration::from_secs(60);
/// How long a leaving member waits for its removal. Kubernetes kills a pod after 30 seconds.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a stopping member retries the API server. If it stays a member after a scale-down, the
/// cluster may lose its quorum.
const SIZE_WAIT_MAX: Duration = Duration::from_secs(10);

/// How soon the next survey follows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Pace {
    AtOnce,
    Busy,
    Idle,
}

/// Automatic membership for one member.
pub struct Supervisor {
    /// Must be served on the peer listeners.
    pub service: Arc<JoinService>,
    config: Config,
    node: RaftNode,
    surveyor: Surveyor,
    admission: Admission,
    size: SizeSource,
    /// Taken by [`Supervisor::run`].
    assessor: Mutex<Option<Assessor>>,
    /// Connections to and from other members must follow these routes.
    pub routes: Arc<PeerRoutes>,
    /// Serving, `/readyz` and the backups must follow this.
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
        let service = JoinService::new(config, Some(node.clone()));
        let assessor = Assessor::new(config, node.clone(), service.clone());
        service.own.lock().is_isolated = assessor.has_doubts();
        if !assessor.has_doubts() {
            routes.open();
        }
        Self {
            service,
            admission: Admission::new(tls.clone()),
            surveyor: Surveyor::new(config.sternpost_join.clone(), tls),
            size: SizeSource::new(config),
            assessor: Mutex::new(Some(assessor)),
            config: config.clone(),
            node,
            routes,
            log,
            readiness: Arc::new(Readiness::new()),
            reported: Mutex::new(Instant::now()),
        }
    }

    /// Runs until the member has to retire, or the future is dropped.
    pub async fn run(self: Arc<Self>) {
        let mut assessor = self.assessor.lock().take().expect("a supervisor runs once");
        assessor.prepare().await;
        let mut silent_since = BTreeMap::new();
        let mut leadership = self.node.leadership();
        loop {
            let mut survey = self.survey().await;
            let standing = assessor.assess(&mut survey, &self.size).await;
            self.log.conflicts.set(assessor.rivals.count() as i64);
            self.adopt(&standing);
            leadership.mark_unchanged();
            let pace = match standing {
                Standing::Retiring(_) => return,
                Standing::Isolated(_) => Pace::Busy,
                _ if assessor.rivals.count() > 0 => {
                    self.report(&assessor.rivals.advice());
                    // The leader adds no candidate until the operator has ended the conflict.
                    survey.answers.retain(|_, it| it.status.cluster_id != 0);
                    self.manage(&survey, &mut silent_since).await
                }
                Standing::Unready(why) => {
                    self.report(&why);
                    self.manage(&survey, &mut silent_since)
                        .await
                        .min(Pace::Busy)
                }
                Standing::Acting => self.manage(&survey, &mut silent_since).await,
            };
            if pace > Pace::AtOnce {
                sleep(BUSY_PAUSE).await;
            }
            if pace == Pace::Idle {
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

    /// Refuses further requests to recover the cluster, because a signal is stopping the process.
    pub fn begin_shutdown(&self) {
        self.service.stopping.cancel();
    }

    /// Leaves the cluster before a shutdown, if this member is surplus to the intended cluster
    /// size. Returns whether the member has left.
    pub async fn leave(&self) -> bool {
        // No leader would remove this member, so waiting would only delay the shutdown.
        if self.node.is_mixed() {
            return false;
        }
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
        let mut survey = self.surveyor.survey(Some(&self.service)).await;
        let (secrets, auth) = (
            &self.service.secrets,
            self.node.reads().view().auth().clone(),
        );
        self.admission.filter(&mut survey, secrets, &auth).await;
        self.follow_tls_rollout(&survey);
        self.routes.update(&self.node.members(), &survey);
        let guard = self.node.endpoint().guard();
        let lack_writes = |it: &_| guard.has_writes_missing_from(it);
        survey.ignore_idle_rivals(lack_writes);
        let rivals = survey.removers().filter(|(_, it)| lack_writes(it));
        let rivals = Vec::from_iter(rivals.map(|(id, _)| id));
        if !rivals.is_empty() {
            guard.stop_instead_of_retiring(&rivals);
            return std::future::pending().await;
        }
        if survey.removers().next().is_some() {
            self.service.restart.send_replace(Some(Restart::Rejoin));
        }
        survey
    }

    /// Gives the member the rights of its standing.
    fn adopt(&self, standing: &Standing) {
        match standing {
            Standing::Retiring(why) => {
                tracing::error!("membership: {why}");
                self.service.restart.send_replace(Some(Restart::Rejoin));
            }
            Standing::Isolated(why) => self.report(why),
            Standing::Unready(_) | Standing::Acting => {
                self.service.own.lock().is_isolated = false;
                self.routes.open();
            }
        }
        self.readiness.set(standing.clone());
    }

    /// Does one round of the work of a member that takes part in raft.
    async fn manage(&self, survey: &Survey, silent_since: &mut BTreeMap<u64, Instant>) -> Pace {
        let now = *self.node.leadership().borrow();
        let pace = if self.node.is_mixed() {
            // etcd members don't answer surveys, so the leader would take them for lost.
            Pace::Idle
        } else if now.leads {
            self.lead(survey, silent_since).await
        } else {
            silent_since.clear();
            if now.leader.is_none() || self.readiness.check().is_err() {
                self.report_missing_quorum(survey);
            }
            if survey.statuses().any(|it| it.leads) {
                Pace::Idle
            } else {
                Pace::Busy
            }
        };
        if pace > Pace::AtOnce {
            self.advance_tls_rollout(survey);
        }
        pace
    }

    /// Takes the next step toward a member list that matches the survey.
    async fn lead(&self, survey: &Survey, silent_since: &mut BTreeMap<u64, Instant>) -> Pace {
        let roster = self.roster(survey, silent_since).await;
        // A member that has only just stopped answering may come back at another address.
        let is_expected = |id| silent_since.contains_key(id) && !roster.gone.contains(id);
        let is_changing = roster
            .members
            .iter()
            .any(|it| is_expected(&it.id) || !it.is_voter && survey.answers.contains_key(&it.id));
        match roster.next_step() {
            Some(step) if self.take(&step, &roster).await => Pace::AtOnce,
            None if !is_changing => Pace::Idle,
            _ => Pace::Busy,
        }
    }

    fn follow_tls_rollout(&self, survey: &Survey) {
        let plaintext = &self.service.plaintext;
        if plaintext.ended.is_cancelled() || plaintext.begun.is_cancelled() {
            return;
        }
        // etcd members don't answer surveys.
        let is_needed =
            self.node.is_mixed() || tls_rollout::is_needed(&self.node.members(), survey);
        tls_rollout::advertise(&mut self.service.own.lock(), !is_needed);
        if is_needed {
            tracing::warn!(
                "membership: turning on peer TLS; the peer port accepts unauthenticated plaintext until all members have TLS"
            );
            plaintext.begun.cancel();
        }
    }

    fn advance_tls_rollout(&self, survey: &Survey) {
        let plaintext = &self.service.plaintext;
        if plaintext.ended.is_cancelled() {
            return;
        }
        let members = self.node.members();
        let advanced = tls_rollout::advance(&mut self.service.own.lock(), &members, survey);
        match advanced {
            Ok(()) => {
                plaintext.ended.cancel();
                tracing::info!("membership: the peer port now requires TLS");
            }
            Err(_) if !plaintext.begun.is_cancelled() => {}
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
            .any(|it| it.status.leads && !it.lists_us && it.removed_us_in.is_none())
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

    /// The members beyond the intended size; `None` if that size is unknown.
    async fn surplus(&self, survey: &Survey) -> Option<Vec<u64>> {
        match self.size.get(survey).await {
            Ok(size) => Some(size.surplus(&self.node.members())),
            Err(error) => {
                tracing::warn!(
                    %error,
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
        let surplus = if !gone.is_empty() || is_leaving {
            self.surplus(survey).await.unwrap_or_default()
        } else {
            Vec::new()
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
