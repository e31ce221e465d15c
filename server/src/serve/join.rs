//! Connects automatic membership (`--sternpost-join`) to the process lifecycle.

use super::{
    archive::MemberArchive, initial_data::InitialData, signals::Signals, sockets::Sockets,
    staged_restore,
};
use crate::{
    cluster,
    listener_service::ListenerService,
    transport::{Limits, PeerListeners},
};
use axum::{Router, routing::get};
use http::{StatusCode, header::CONTENT_TYPE};
use std::{io, ops::ControlFlow, sync::Arc};
use sternpost_autojoin::{Candidate, PeerRoutes, StepLog, Supervisor};
use sternpost_config::Config;
use sternpost_datadir::bootstrap::{DataDir, VacantDir, prepare_mixed};
use sternpost_metrics::Metrics;
use sternpost_raft::{Bootstrap, Identity, RaftNode};
use sternpost_storage::layout;
use sternpost_tls::Tls;
use tokio::{runtime::Handle, signal::unix::SignalKind};

/// The state that automatic membership needs before the raft node is open.
pub struct AutoJoin {
    /// Whether this member may talk to the other members, and at which addresses.
    pub routes: Arc<PeerRoutes>,
    /// The identity of a new member.
    pub bootstrap: Option<Bootstrap>,
    /// The handlers of a process that had to wait. New ones would miss a signal that arrives while
    /// the node opens.
    pub signals: Option<Signals>,
    /// Whether the new member joins a cluster that may have etcd members.
    joins_mixed: bool,
    /// Whether `cluster recover` has just made this member the only one.
    pub is_recovered: bool,
    log: StepLog,
}

impl AutoJoin {
    /// If the data directory holds no usable member data, waits until this process is added to the
    /// cluster or is allowed to bootstrap the cluster. A signal also ends the wait. The result
    /// holds `None` if `--sternpost-join` isn't set.
    pub fn start(
        config: &Config,
        tls: &Tls,
        metrics: &Metrics,
    ) -> anyhow::Result<ControlFlow<SignalKind, Option<Self>>> {
        let mut join = Self {
            routes: Arc::new(PeerRoutes::new(config)),
            bootstrap: None,
            signals: None,
            joins_mixed: false,
            is_recovered: false,
            log: StepLog::default(),
        };
        metrics.add(&join.log.steps);
        metrics.add(&join.log.waiting);
        metrics.add(&join.log.conflicts);
        let mut data = InitialData::new(config)?;
        if config.sternpost_join.is_empty() {
            return Ok(ControlFlow::Continue(None));
        }
        let sockets = Sockets::bind(config, tls)?;
        let recovered = layout::recovered(&config.data_dir);
        match VacantDir::open(config)? {
            Some(dir) if staged_restore::has_data(&recovered) => {
                dir.clear(config)?;
                staged_restore::install(config, &recovered)?;
                join.is_recovered = true;
            }
            Some(dir) => {
                let candidate = Candidate::new(config, tls.outgoing.clone(), dir.is_retired);
                let runtime = super::runtime()?;
                let waited = runtime.block_on(join.wait(
                    (candidate, &mut data),
                    config,
                    sockets,
                    (tls, metrics),
                ));
                // A DNS lookup that hangs must not delay the start.
                runtime.shutdown_background();
                if let Some(signal) = waited? {
                    return Ok(ControlFlow::Break(signal));
                }
                dir.clear(config)?;
                if matches!(join.bootstrap, Some(Bootstrap::New { .. })) && data.install()? {
                    join.bootstrap = None;
                }
            }
            None if !config.sternpost_restore_url.is_empty() => tracing::warn!(
                "membership: this member has data, so --sternpost-restore-url is ignored; to restore, empty the volumes of all members"
            ),
            None => {}
        }
        staged_restore::discard(&recovered);
        drop(data);
        staged_restore::discard(&layout::staged_restore(&config.data_dir));
        Ok(ControlFlow::Continue(Some(join)))
    }

    /// Writes the files that a new member needs before its node opens.
    pub fn prepare(&self, dir: &DataDir) -> anyhow::Result<()> {
        match &self.bootstrap {
            Some(bootstrap) if self.joins_mixed => prepare_mixed(dir, bootstrap.identity()),
            _ => Ok(()),
        }
    }

    /// Creates the supervisor, which manages the membership once the node is running.
    pub fn supervisor(self, config: &Config, node: &RaftNode, tls: &Tls) -> Arc<Supervisor> {
        // A recovered member must serve alone, as one that is started with that flag does.
        let config = Config {
            force_new_cluster: config.force_new_cluster || self.is_recovered,
            ..config.clone()
        };
        let tls = tls.outgoing.clone();
        let supervisor = Supervisor::new(&config, node.clone(), tls, self.routes, self.log);
        let archive = &supervisor.service.archive;
        archive.get_or_init(|| Box::new(MemberArchive::new(&config, node)));
        Arc::new(supervisor)
    }

    async fn wait(
        &mut self,
        (candidate, data): (Candidate, &mut InitialData<'_>),
        config: &Config,
        sockets: Sockets,
        (tls, metrics): (&Tls, &Metrics),
    ) -> io::Result<Option<SignalKind>> {
        // Refuse clients, so that they try another member at once.
        drop((sockets.client, sockets.client_http));
        let signals = self.signals.insert(Signals::new(config.log_level)?);
        let mut listeners = PeerListeners::on(&Handle::current(), Limits::new(config));
        let peers = candidate
            .service
            .add_to(Default::default())
            .into_axum_router();
        for (sockets, router) in [
            (sockets.peer, peers),
            (sockets.metrics, probes(metrics.clone())),
        ] {
            for socket in sockets {
                listeners.listen(socket, ListenerService::router(router.clone()))?;
            }
        }
        let signal = tokio::select! {
            bootstrap = candidate.wait(&self.log, async || data.prepare().await) => {
                self.bootstrap = Some(bootstrap);
                None
            }
            identity = added_in_mixed_mode(config, tls, metrics) => {
                self.log.waiting.set(0);
                (self.bootstrap, self.joins_mixed) = (Some(Bootstrap::Join { identity }), true);
                None
            }
            signal = signals.next() => Some(signal),
        };
        listeners.stop();
        Ok(signal)
    }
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
