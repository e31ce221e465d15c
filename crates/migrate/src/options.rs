//! The options of a migration, and of connections to a running cluster.

use crate::source::Login;
use sternpost_config::Config;
use sternpost_tls::ClientFiles;

/// A running cluster, and the credentials for it.
pub struct SourceOptions {
    /// The cluster's client URLs.
    pub urls: Vec<String>,
    /// The TLS files for connections.
    pub tls: ClientFiles,
    /// The user and password.
    pub login: Option<Login>,
}

/// The options of a migration.
pub struct MigrateOptions {
    /// The cluster to copy.
    pub source: SourceOptions,
    /// The configuration of the new member.
    pub config: Config,
    /// Whether to finish as soon as the copy matches the source, without waiting for a stop signal.
    pub auto_finish: bool,
    /// Whether to block writes on the source for the final phase.
    pub stops_writes: bool,
}
