//! Opens the raft node, with the transport that its cluster needs.

use crate::{cluster, member::exit_fatally};
use std::sync::Arc;
use sternpost_autojoin::PeerRoutes;
use sternpost_config::Config;
use sternpost_datadir::bootstrap::{self, DataDir};
use sternpost_metrics::Metrics;
use sternpost_mixed::{Mixed, Network, ask_for_members};
use sternpost_raft::{
    Bootstrap, Observer, RaftNode,
    peer::{Dial, GrpcTransport},
};
use sternpost_tls::Tls;

/// The ways to reach other members.
pub struct Peers {
    /// For Sternpost members.
    pub grpc: GrpcTransport,
    /// For Sternpost members that can't be dialled.
    pub callbacks: Arc<cluster::Callbacks>,
    /// For etcd members.
    http1: Arc<dyn Dial>,
}

impl Peers {
    pub fn new(
        config: &Config,
        metrics: &Metrics,
        tls: &Tls,
        routes: Option<Arc<PeerRoutes>>,
    ) -> Self {
        let (callbacks, http2) = (Arc::<cluster::Callbacks>::default(), tls.outgoing.clone());
        let grpc = cluster::dial_with_callbacks(metrics, http2, routes.clone(), callbacks.clone());
        let http1 = Arc::new(tls.outgoing.duplicate().for_http1());
        Self {
            grpc: GrpcTransport::new(grpc, config.election_timeout),
            callbacks,
            http1: cluster::dial(metrics, http1, routes),
        }
    }

    /// Finds the identity of a member without data, from its flags and the other members.
    pub fn identify(&self, config: &Config, dir: &DataDir) -> anyhow::Result<Bootstrap> {
        let ask_etcd =
            |urls: &[String]| super::runtime()?.block_on(ask_for_members(&self.http1, urls));
        bootstrap::identify(config, dir, &self.grpc, &ask_etcd)
    }

    /// Opens the node, and starts mixed mode if other members may run etcd.
    pub fn open(
        &self,
        bootstrap: Bootstrap,
        (config, dir): (&Config, &DataDir),
        metrics: &Metrics,
        observer: Arc<dyn Observer>,
    ) -> anyhow::Result<(RaftNode, Option<Arc<Mixed>>)> {
        let open = |transport| bootstrap::open_node(bootstrap, config, dir, observer, transport);
        let network = Network::open(
            config,
            dir.mode_file(),
            self.grpc.clone(),
            self.http1.clone(),
        )?;
        let Some(network) = network else {
            return Ok((open(Arc::new(self.grpc.clone()))?, None));
        };
        let node = open(network.clone())?;
        let mixed = Arc::new(Mixed::new(config, network, node.clone()));
        metrics.add(&mixed.metrics.mode);
        metrics.add(&mixed.metrics.members);
        metrics.add(&mixed.metrics.compared);
        let running = mixed.clone();
        node.peer_runtime().spawn(async move {
            if let Err(error) = running.run().await {
                exit_fatally(&error.to_string());
            }
        });
        Ok((node, Some(mixed)))
    }
}
