//! Connects automatic membership (`--sternpost-join`) to the process lifecycle.

use super::{signals::Signals, sockets::Sockets, start::Start};
use crate::{
    cluster,
    listener_service::ListenerService,
    recovery::{InitialData, MemberArchive},
    transport::{Limits, PeerListeners},
};
use axum::{Router, routing::get};
use http::{StatusCode, header::CONTENT_TYPE};
use std::{
    io,
    ops::ControlFlow::{self, Break, Continue},
    sync::Arc,
};
use sternpost_autojoin::{Candidate, PeerRoutes, StepLog, Supervisor};
use sternpost_config::Config;
use sternpost_metrics::Metrics;
use sternpost_raft::{Bootstrap, Identity, RaftNode};
use sternpost_tls::Tls;
use tokio::{runtime::Handle, signal::unix::SignalKind};

/// The state that automatic membership needs before the raft node is open.
pub struct AutoJoin {
    /// Whether this member may talk to the other members, and at which addresses.
    pub routes: Arc<PeerRoutes>,
    log: StepLog,
}

/// How a process without data has become a member.
pub enum Joined {
    /// It founds a cluster, or a leader has added it.
    Native(Bootstrap),
    /// An operator has added it to a cluster that may have etcd members.
    Mixed(Identity),
}

impl AutoJoin {
    /// Returns `None` if `--sternpost-join` isn't set. The metrics exist in either case.
    pub fn new(config: &Config, metrics: &Metrics) -> Option<Self> {
        let log = StepLog::default();
        metrics.add(&log.steps);
        metrics.add(&log.waiting);
        metrics.add(&log.conflicts);
        (!config.sternpost_join.is_empty()).then(|| Self {
            routes: Arc::new(PeerRoutes::new(config)),
            log,
        })
    }

    /// Waits until this process is added to the cluster or is allowed to bootstrap one. A signal also
    /// ends the wait. Leaves its handlers in `signals`.
    pub fn wait(
        &self,
        config: &Config,
        (is_retired, data): (bool, &mut InitialData<'_>),
        sockets: Sockets,
        (tls, metrics, signals): (&Tls, &Metrics, &mut Option<Signals>),
    ) -> anyhow::Result<ControlFlow<SignalKind, Joined>> {
        let candidate = Candidate::new(config, tls.outgoing.clone(), is_retired);
        let runtime = super::runtime()?;
        let waited = runtime.block_on(async {
            let signals = signals.insert(Signals::new(config.log_level)?);
            let listeners = listen(config, &candidate, sockets, metrics)?;
            let outcome = tokio::select! {
                bootstrap = candidate.wait(&self.log, async || data.prepare().await) => {
                    Continue(Joined::Native(bootstrap))
                }
                identity = added_in_mixed_mode(config, tls, metrics) => {
                    self.log.waiting.set(0);
                    Continue(Joined::Mixed(identity))
                }
                signal = signals.next() => Break(signal),
            };
            listeners.stop();
            io::Result::Ok(outcome)
        });
        // A DNS lookup that hangs must not delay the start.
        runtime.shutdown_background();
        Ok(waited?)
    }

    /// Creates the supervisor, which manages the membership once the node is running.
    pub fn supervisor(
        self,
        config: &Config,
        start: &Start,
        node: &RaftNode,
        tls: &Tls,
    ) -> Arc<Supervisor> {
        // A recovered member must serve alone, as one that is started with that flag does.
        let config = Config {
            force_new_cluster: config.force_new_cluster || matches!(start, Start::Recovered),
            ..config.clone()
        };
        let tls = tls.outgoing.clone();
        let supervisor = Supervisor::new(&config, node.clone(), tls, self.routes, self.log);
        let archive = &supervisor.service.archive;
        archive.get_or_init(|| Box::new(MemberArchive::new(&config, node)));
        Arc::new(supervisor)
    }
}

/// Answers peers and probes for a waiting process.
fn listen(
    config: &Config,
    candidate: &Candidate,
    sockets: Sockets,
    metrics: &Metrics,
) -> io::Result<PeerListeners> {
    // Refuse clients, so that they try another member at once.
    drop((sockets.client, sockets.client_http));
    let mut listeners = PeerListeners::on(&Handle::current(), Limits::new(config));
    let peers = candidate.service.add_to(Default::default());
    for (sockets, router) in [
        (sockets.peer, peers.into_axum_router()),
        (sockets.metrics, probes(metrics.clone())),
    ] {
        for socket in sockets {
            listeners.listen(socket, ListenerService::router(router.clone()))?;
        }
    }
    Ok(listeners)
}

/// In mixed mode no leader adds this process, so it waits for `etcdctl member add`.
async fn added_in_mixed_mode(config: &Config, tls: &Tls, metrics: &Metrics) -> Identity {
    let [urls, own_urls] = [&config.sternpost_join, &config.initial_advertise_peer_urls]
        .map(|urls| urls.iter().map(ToString::to_string).collect::<Vec<_>>());
    let http1 = Arc::new(tls.outgoing.duplicate().for_http1());
    sternpost_mixed::wait_until_added(&cluster::dial(metrics, http1, None), &urls, &own_urls).await
}

/// The health endpoints of a process that is waiting to join: alive, but not ready.
fn probes(metrics: Metrics) -> Router {
    let scrape = move || {
        std::future::ready((
            [(CONTENT_TYPE, sternpost_metrics::CONTENT_TYPE)],
            metrics.text(|| {}),
        ))
    };
    Router::new()
        .route("/livez", get("ok\n"))
        .route("/metrics", get(scrape))
        .fallback((
            StatusCode::SERVICE_UNAVAILABLE,
            "waiting to become a member\n",
        ))
}
