//! The gRPC services, one file for each. Each implements the trait that tonic generates for it.
//!
//! The RPC pipeline (`rpc`) calls a handler after admission, with the caller as an
//! [`Actor`](crate::actor::Actor) and the decoded request. A handler validates the request, calls
//! the component that does the work, and builds the response. For example, `Put` (`kv.rs`) checks
//! the quota, validates, proposes the command, and adds the header with the new revision.
//!
//! Checks run in etcd's order, so that a request with several faults gets the error that etcd would
//! return.

mod auth;
mod cluster;
pub mod downgrade;
mod election;
#[cfg(test)]
pub mod fuzz;
pub mod generated;
pub mod health;
mod in_process_client;
mod inspect;
mod keep_alive;
mod kv;
mod lease;
mod limits;
mod lock;
mod lock_queue;
mod long_txn;
mod maintenance;
mod observe;
mod root_password;
mod timing;
pub mod traffic;
mod txn;
mod validate;
mod watch;

pub use root_password::{RootPassword, check_no_password_is_ignored};

use crate::{rpc::Router, services::Services};
use generated::{
    auth_server::AuthServer, cluster_server::ClusterServer, election_server::ElectionServer,
    health_server::HealthServer, inspect_server::InspectServer, kv_server::KvServer,
    lease_server::LeaseServer, lock_server::LockServer, maintenance_server::MaintenanceServer,
    watch_server::WatchServer,
};
use std::sync::Arc;
use tonic::codec::CompressionEncoding::Gzip;

/// The services of the client port. Frequent ones come first.
pub fn router(services: &Arc<Services>) -> Router {
    // The generated servers have these methods in common, but no trait for them.
    macro_rules! configured {
        ($server:expr) => {
            $server
                .accept_compressed(Gzip)
                .send_compressed(Gzip)
                .max_decoding_message_size(services.member.config.grpc_receive_max())
        };
    }
    Router::default()
        .with(configured!(KvServer::from_arc(services.clone())))
        .with(configured!(LeaseServer::from_arc(services.clone())))
        .with(configured!(WatchServer::from_arc(services.clone())))
        .with(configured!(MaintenanceServer::from_arc(services.clone())))
        .with(configured!(ClusterServer::from_arc(services.clone())))
        .with(configured!(AuthServer::from_arc(services.clone())))
        .with(configured!(LockServer::from_arc(services.clone())))
        .with(configured!(ElectionServer::from_arc(services.clone())))
        .with(configured!(InspectServer::from_arc(services.clone())))
        .with(configured!(HealthServer::new(health::AlwaysServing)))
}

#[cfg(test)]
pub(crate) mod tests;
