//! The server's configuration: etcd's flags, `ETCD_*` variables and config file.
//!
//! [`load`] parses and checks these sources once at startup. The offline commands also call it. The
//! rest of the server reads [`Config`]. Every setting is one row of the table in `flags.rs`. The
//! parsers, the defaults and `--help` are derived from that table.
//!
//! Loading reads the config file, but never opens a socket or a file of the data directory.

mod auth_token;
mod authority;
mod check;
mod cluster;
mod deprecated;
mod features;
mod file;
mod flags;
#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, reason = "only tests use it")]
pub mod fuzz;
mod help;
mod limits;
mod memory;
mod mixed;
mod notice;
mod rotation;
mod sources;
mod suggest;
mod urls;
mod values;
pub mod version;
mod yaml;

pub use auth_token::{AuthToken, JwtOptions};
pub use check::is_stream;
pub use cluster::{InitialPeer, names, urls_of};
pub use features::Stage;
pub use flags::Config;
pub use help::help;
pub use limits::LEASE_TTL_MAX_SECS;
pub use memory::{MemoryShares, bytes as parse_bytes};
pub use mixed::InMixedMode;
pub use notice::ConfigMessage;
pub use rotation::Rotation;
pub use sources::{EarlyExit, Loaded, load, only_prints};
pub use suggest::closest;
pub use urls::{Scheme, Url, join as join_urls};
pub use values::{
    AutoCompactionMode, ClusterState, Compression, ConsoleMode, IfBackupsExist, LogFormat,
    LogLevel, MetricsLevel, Retention, ValueError, duration as parse_duration,
    period as parse_period,
};

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

/// The storage quota if `--quota-backend-bytes` is 0, as in etcd.
const QUOTA_DEFAULT_BYTES: u64 = 2 << 30;
/// The number of bytes by which a gRPC message may exceed `--max-request-bytes`.
pub const GRPC_OVERHEAD_BYTES: usize = 512 << 10;
/// The minimum interval of progress notifications.
const PROGRESS_NOTIFY_MIN: Duration = Duration::from_millis(100);

/// The default of `--warning-unary-request-duration`, also used if the flag is 0.
const SLOW_REQUEST: Duration = Duration::from_millis(300);

/// The history that automatic compaction keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Keep all revisions that are newer than this duration.
    Periodic(Duration),
    /// Keep this number of revisions.
    Revision(i64),
}

impl Default for Config {
    fn default() -> Self {
        let mut config = Self::bare();
        config.derive();
        config.set_single_member();
        config
    }
}

impl Config {
    /// The host of each URL in `--sternpost-join`.
    #[must_use]
    pub fn join_hosts(&self) -> Vec<String> {
        self.sternpost_join
            .iter()
            .map(|url| url.host().to_owned())
            .collect()
    }

    /// `discovery` or `proxy`, if a variable or the config file turns on that feature of etcd's v2
    /// bootstrap. On the command line, [`load`] refuses these flags.
    #[must_use]
    pub fn v2_bootstrap_setting(&self) -> Option<&'static str> {
        self.v2_bootstrap
    }

    /// Fills in the defaults that depend on other flags.
    fn derive(&mut self) {
        if self.warning_unary_request_duration.is_zero() {
            self.warning_unary_request_duration = SLOW_REQUEST;
        }
        if self.data_dir.as_os_str().is_empty() {
            self.data_dir = format!("{}.etcd", self.name).into();
        }
        if self.peer_trusted_ca_file.as_os_str().is_empty()
            && self.sternpost_peer_default_ca_file.is_file()
        {
            self.peer_trusted_ca_file
                .clone_from(&self.sternpost_peer_default_ca_file);
        }
    }

    /// Sets `--initial-cluster` to this member alone. If `--name` is empty, the entry is called
    /// `default`, so it doesn't match the member's empty name; etcd has the same mismatch.
    fn set_single_member(&mut self) {
        let name = match self.name.as_str() {
            "" => "default",
            name => name,
        };
        let urls = self.initial_advertise_peer_urls.iter();
        self.initial_cluster = urls
            .map(|url| InitialPeer {
                name: name.to_owned(),
                url: url.clone(),
            })
            .collect();
    }

    /// If the member listens on 0.0.0.0, replaces `localhost` in the default advertised URLs with
    /// `host`, as etcd does, because other machines can't reach the member at `localhost`. URLs
    /// that the operator has set are left unchanged.
    pub fn replace_localhost(&mut self, host: IpAddr) {
        let defaults = Self::bare();
        let any = |listened: &[Url]| {
            let first = listened.first().filter(|url| url.host() == "0.0.0.0");
            first.map(|url| SocketAddr::new(host, url.port()))
        };
        if let Some(address) = any(&self.listen_client_urls)
            && self.advertise_client_urls == defaults.advertise_client_urls
        {
            self.advertise_client_urls = vec![defaults.advertise_client_urls[0].at(address)];
        }
        // Change the peer URL only if `--initial-cluster` lists this member alone. A longer list
        // must stay identical on all members.
        if let Some(address) = any(&self.listen_peer_urls)
            && self.initial_advertise_peer_urls == defaults.initial_advertise_peer_urls
            && let [alone] = self.initial_cluster.as_mut_slice()
            && alone.url == defaults.initial_advertise_peer_urls[0]
        {
            alone.url = alone.url.at(address);
            self.initial_advertise_peer_urls = vec![alone.url.clone()];
        }
    }

    /// Parses a member list in the form of `--initial-cluster`.
    pub fn parse_cluster(text: &str) -> Result<Vec<InitialPeer>, ValueError> {
        <cluster::Cluster as values::Format>::parse(text)
    }

    /// Sets the feature gates that replace deprecated flags.
    fn set_gates(&mut self, gates: &[String]) -> Result<(), ConfigMessage> {
        for gate in gates {
            self.feature_gates = self
                .feature_gates
                .with(gate)
                .map_err(notice::invalid_config)?;
        }
        Ok(())
    }

    /// The local address for connections to other members: the first usable IP address in
    /// `--initial-advertise-peer-urls`. `None` unless the feature gate `SetMemberLocalAddr` is on.
    pub fn member_address(&self) -> Option<IpAddr> {
        let hosts = self.initial_advertise_peer_urls.iter().map(Url::host);
        let mut addresses = hosts.filter_map(|host| host.parse::<IpAddr>().ok());
        let is_enabled = self.feature_gates.enabled("SetMemberLocalAddr");
        let found = addresses.find(|ip| !ip.is_loopback() && !ip.is_unspecified());
        found.filter(|_| is_enabled)
    }

    /// The rules for log rotation; `None` if it is off.
    pub fn rotation(&self) -> Result<Option<Rotation>, String> {
        let rules = || Rotation::parse(&self.log_rotation_config_json);
        self.enable_log_rotation.then(rules).transpose()
    }

    /// The storage quota in bytes; `None` for no limit.
    pub fn effective_quota_bytes(&self) -> Option<u64> {
        match self.quota_backend_bytes {
            0 => Some(QUOTA_DEFAULT_BYTES),
            bytes => u64::try_from(bytes).ok(),
        }
    }

    /// The history that automatic compaction keeps; `None` if it is off.
    pub fn auto_compaction(&self) -> Option<AutoCompaction> {
        use AutoCompactionMode::{Periodic, Revision};
        match (self.auto_compaction_mode, self.auto_compaction_retention) {
            (_, Retention::Count(0) | Retention::Time(Duration::ZERO)) => None,
            (Periodic, Retention::Count(hours)) => Some(AutoCompaction::Periodic(
                Duration::from_secs(hours.saturating_mul(3600)),
            )),
            (Periodic, Retention::Time(time)) => Some(AutoCompaction::Periodic(time)),
            (Revision, Retention::Count(count)) => Some(AutoCompaction::Revision(
                i64::try_from(count).unwrap_or(i64::MAX),
            )),
            // The mode is `revision`, but the retention was given as a duration. As in etcd, the
            // duration's number of nanoseconds is used as the number of revisions to keep.
            (Revision, Retention::Time(time)) => Some(AutoCompaction::Revision(
                i64::try_from(time.as_nanos()).unwrap_or(i64::MAX),
            )),
        }
    }

    /// The interval of progress notifications.
    pub fn progress_notify_interval(&self) -> Duration {
        match self.watch_progress_notify_interval {
            Duration::ZERO => Duration::from_secs(600),
            interval => interval.max(PROGRESS_NOTIFY_MIN),
        }
    }

    /// The maximum number of key versions that one compaction step removes.
    pub fn compaction_batch(&self) -> usize {
        match self.compaction_batch_limit {
            0 => 1000,
            limit => limit,
        }
    }

    /// The pause between compaction steps.
    pub fn compaction_sleep(&self) -> Duration {
        match self.compaction_sleep_interval {
            Duration::ZERO => Duration::from_millis(10),
            interval => interval,
        }
    }

    /// The maximum time that a request waits to be committed, regardless of the client's deadline.
    /// As in etcd, it is 5 s plus two election timeouts.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }

    /// The maximum size of a gRPC message that the server accepts.
    pub fn grpc_receive_max(&self) -> usize {
        self.max_request_bytes.saturating_add(GRPC_OVERHEAD_BYTES)
    }
}

#[cfg(test)]
mod tests;
