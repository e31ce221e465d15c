//! Discovery: finds the initial members of a new cluster if `--initial-cluster` doesn't list them.
//!
//! There are two methods. In the module `srv`, the members are read from DNS SRV records
//! (`--discovery-srv`). In the module `registry`, the members register in another etcd cluster,
//! called the discovery service (`--discovery-token`).

mod registry;
mod service;
mod srv;

pub use srv::client_urls;

use anyhow::bail;
use sternpost_config::{ClusterState, Config};

/// Sets the initial members in the configuration of a member without data.
/// May block until the other members have registered. On failure, returns a
/// one-sentence message.
pub fn discover(config: &mut Config) -> anyhow::Result<()> {
    if !config.discovery_endpoints.is_empty() {
        if config.initial_cluster_state == ClusterState::Existing {
            bail!(
                "--discovery-endpoints creates a new cluster: to join a running one, set \
                 --initial-cluster instead"
            );
        }
        tracing::info!("Bootstrapping cluster using v3 discovery.");
        config
            .initial_cluster_token
            .clone_from(&config.discovery_token);
        config.initial_cluster = registry::join(config)?;
    } else if !config.discovery_srv.is_empty() {
        config.initial_cluster = srv::find_members(config)?;
    }
    Ok(())
}
