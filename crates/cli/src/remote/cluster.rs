//! The settings that all connections of a command share.

use super::dial::Dialer;
use std::{sync::Arc, time::Duration};
use sternpost_datadir::migrate::Login;
use sternpost_raft::peer::GrpcTransport;

/// A running cluster, and the credentials for it.
pub struct RemoteCluster {
    /// The endpoints that the user has named.
    pub urls: Vec<String>,
    pub(super) dialer: Arc<Dialer>,
    pub(super) transport: GrpcTransport,
    pub(super) login: Option<Login>,
    pub(super) token: Option<String>,
    pub(super) command_timeout: Duration,
    pub(super) debug: bool,
}
