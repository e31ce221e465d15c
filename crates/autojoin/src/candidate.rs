//! A candidate is a process without data. It waits until it is added to the cluster, or until it is
//! allowed to bootstrap a new cluster.

use crate::{
    admission::NEEDS_SECRET,
    election::Election,
    service::{JoinService, random_id},
    size::{Size, SizeSource},
    steps::{REPORT_EVERY, StepLog},
    survey::{BUSY_PAUSE, Survey},
    surveyor::Surveyor,
};
use std::sync::Arc;
use sternpost_config::Config;
use sternpost_process::logging::notify;
use sternpost_proto::internal::{Node, PeerStatus};
use sternpost_raft::{Bootstrap, Identity};
use sternpost_tls::TlsDialer;
use tokio::time::{Instant, sleep};

/// A process that is not a member yet.
pub struct Candidate {
    /// The caller must serve this service on the peer listeners while [`Candidate::wait`] runs.
    pub service: Arc<JoinService>,
    surveyor: Surveyor,
    size: SizeSource,
    election: Election,
}

impl Candidate {
    /// Creates a candidate with a new random member ID.
    pub fn new(config: &Config, tls: Arc<TlsDialer>, has_retired_data: bool) -> Self {
        let service = JoinService::new(config, None);
        service.own.lock().has_retired_data = has_retired_data;
        Self {
            service,
            surveyor: Surveyor::new(config.sternpost_join.clone(), tls),
            size: SizeSource::new(config),
            election: Election::default(),
        }
    }

    /// Waits, without a timeout, until this process can join a cluster or bootstrap a new one. The
    /// result says which of the two to do. `prepare` is called in each round in which this process
    /// is elected to bootstrap; its error is a reason to keep waiting.
    pub async fn wait(
        mut self,
        log: &StepLog,
        mut prepare: impl AsyncFnMut() -> Result<(), String>,
    ) -> Bootstrap {
        log.waiting.set(1);
        tracing::info!("membership: this process has no usable data; looking for the cluster");
        let mut reported = Instant::now();
        loop {
            match self.attempt(&mut prepare).await {
                Ok(bootstrap) => {
                    if matches!(bootstrap, Bootstrap::New { .. }) {
                        log.founded();
                    }
                    log.waiting.set(0);
                    return bootstrap;
                }
                Err(reason) if reported.elapsed() >= REPORT_EVERY => {
                    reported = Instant::now();
                    tracing::warn!(reason, "membership: still waiting to become a member");
                    notify::starting("waiting to become a member");
                }
                Err(_) => {}
            }
            sleep(BUSY_PAUSE).await;
        }
    }

    /// Queries the other processes once (a survey), and decides whether to join or to bootstrap.
    /// The error says why the process must keep waiting.
    async fn attempt(
        &mut self,
        prepare: &mut impl AsyncFnMut() -> Result<(), String>,
    ) -> Result<Bootstrap, String> {
        let own = self.service.status();
        let identity = |cluster_id| Identity {
            member_id: own.member_id,
            cluster_id,
        };
        let survey = self.surveyor.survey(Some(&self.service)).await;
        self.service.own.lock().founder = self.election.observe(&own, &survey);
        let mut clusters = survey
            .statuses()
            .map(|it| it.cluster_id)
            .filter(|id| *id != 0);
        if clusters
            .next()
            .is_some_and(|first| clusters.any(|id| id != first))
        {
            return Err(
                "members of different clusters answer: empty the volumes of the cluster to give up"
                    .to_owned(),
            );
        }
        if survey.removers().next().is_some() {
            // A removed ID can never be added again, and the leader would keep trying.
            self.service.own.lock().member_id = random_id();
            return Err("the cluster has removed this process before it could join".to_owned());
        }
        if let Some(member) = survey.answers.values().find(|it| it.lists_us) {
            return Ok(Bootstrap::Join {
                identity: identity(member.status.cluster_id),
            });
        }
        if survey.statuses().any(|it| it.cluster_id != 0) {
            // Only the members that the flags name get a proof of the password.
            let named = survey.answers.values().filter(|it| it.is_joined);
            let mut salts = named.map(|it| &it.status.password_salt);
            let Some(salt) = salts.find(|it| !it.is_empty()) else {
                return Err(wait_reason(&own, &survey).to_owned());
            };
            self.service.secrets.hash(salt.clone()).await;
            let reason = wait_reason(&own, &survey);
            return Err(format!("{reason}; {NEEDS_SECRET}"));
        }
        let size = self.size.get(&survey).await;
        let size = size.map_err(|error| error.to_string())?;
        if matches!(size, Size::Replicas { count: 0, .. }) {
            return Err("the StatefulSet is scaled to zero".to_owned());
        }
        self.election.check(&own, &survey, size.count())?;
        prepare().await?;
        let identity = identity(random_id());
        let node = Node {
            id: own.member_id,
            name: own.name,
            peer_urls: own.peer_urls,
            ..Node::default()
        };
        Ok(Bootstrap::New {
            identity,
            members: vec![node],
        })
    }
}

/// Why an existing cluster has not added this process.
fn wait_reason(own: &PeerStatus, survey: &Survey) -> &'static str {
    let Some(leader) = survey.statuses().find(|it| it.leads) else {
        return "the cluster has no leader with --sternpost-join; if half of the members or more have lost their data, run `sternpost cluster recover`";
    };
    let mut members = leader.members.iter().filter_map(|it| it.node.as_ref());
    match members.find(|member| member.name == own.name) {
        Some(member) if survey.answers.contains_key(&member.id) => {
            "a running member has the same --name: stop it, or give this process another --name"
        }
        Some(_) => {
            "a member with this name has lost its data; with --sternpost-replace-lost-members the leader replaces such members one at a time; otherwise use `etcdctl member remove`"
        }
        None => {
            "the leader has not added this process; check that the leader can reach this process at its --initial-advertise-peer-urls"
        }
    }
}
