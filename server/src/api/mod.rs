//! The gRPC services, one file for each.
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
mod downgrade;
mod election;
mod framed;
#[cfg(test)]
pub mod fuzz;
pub mod health;
mod in_process_client;
mod inspect;
mod keep_alive;
mod kv;
mod lease;
mod lock;
mod long_txn;
mod maintenance;
mod observe;
mod queue;
mod root_password;
mod timing;
mod txn;
mod validate;
mod watch;

pub use root_password::RootPassword;

use crate::{rpc::Methods, services::Services};
use std::sync::Arc;

/// The method table of the client port. Frequent methods come first.
pub fn methods(services: &Arc<Services>) -> Methods {
    let methods = kv::add(Methods::new(&services.member.metrics), services);
    let methods = lease::add(methods, services);
    let methods = watch::add(methods, services);
    let methods = maintenance::add(methods, services);
    let methods = cluster::add(methods, services);
    let methods = auth::add(methods, services);
    let methods = lock::add(methods, services);
    let methods = election::add(methods, services);
    inspect::add(health::add(methods), services)
}

#[cfg(test)]
pub(crate) mod tests;
