//! The table of flags: one row for each, in the order of `--help`.
//!
//! A row is the only place that defines a flag:
//!
//! ```text
//! /// Maximum number of operations in a transaction.
//! max_txn_ops: usize as Size = "128" => Supported;
//! ```
//!
//! This row defines the field [`Config::max_txn_ops`], the flag `--max-txn-ops`, the variable
//! `ETCD_MAX_TXN_OPS` and the config key `max-txn-ops`. `Size` is the [`Format`] that parses the
//! value. The doc comment is the text of `--help`, so it must be a single line. `Supported` is the
//! flag's `Status`, and means that the flag is implemented. A row may end in `at "a.b"`, which
//! changes its config key to `a.b`; `at ""` means that the flag has no config key. Names of flags
//! that etcd lacks begin with `sternpost_`.

use super::{
    auth_token::AuthToken,
    cluster::{Cluster, InitialPeer},
    features::Features,
    memory::MemorySize,
    urls::Url,
    values::*,
};
use std::{path::PathBuf, sync::LazyLock, time::Duration};

/// The section of `--help` that lists a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    /// This member.
    Member,
    /// The cluster it belongs to.
    Clustering,
    /// TLS and browsers.
    Security,
    /// Authentication of users.
    Auth,
    /// Metrics and profiles.
    Monitoring,
    /// Logs.
    Logging,
    /// OpenTelemetry.
    Tracing,
    /// Optional features and their settings.
    Features,
    /// Backups of the whole cluster. Not in etcd.
    Backups,
    /// Flags that can lose data.
    Unsafe,
}

impl Group {
    /// The section's heading, as in etcd.
    pub fn heading(self) -> &'static str {
        match self {
            Self::Member => "Member",
            Self::Clustering => "Clustering",
            Self::Security => "Security",
            Self::Auth => "Auth",
            Self::Monitoring => "Profiling and Monitoring",
            Self::Logging => "Logging",
            Self::Tracing => "Distributed tracing",
            Self::Features => "Features",
            Self::Backups => "Backups",
            Self::Unsafe => "Unsafe feature",
        }
    }
}

/// Whether a flag of etcd has an effect in Sternpost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It is implemented. If etcd has the flag, the effect is the same.
    Supported,
    /// No effect and no warning: the setting doesn't apply to Sternpost, or is automatic.
    NotApplicable,
    /// No effect; setting it logs a warning.
    Ignored,
}

/// A row of the table.
pub struct Flag {
    /// The name on the command line, without dashes.
    pub name: String,
    /// The key in a config file, with dots between nested keys; `None` if the flag has no key.
    pub yaml: Option<String>,
    /// The default, as written on the command line.
    pub default: &'static str,
    /// The description in `--help`.
    pub help: &'static str,
    /// The placeholder for the value in `--help`.
    pub placeholder: &'static str,
    /// The format of the value in a config file.
    pub in_file: FileFormat,
    /// The section of `--help`.
    pub group: Group,
    /// Whether the flag has an effect.
    pub status: Status,
}

impl Flag {
    /// The environment variable that sets this flag.
    pub fn variable(&self) -> String {
        format!("ETCD_{}", self.name.replace('-', "_").to_uppercase())
    }

    /// Whether the flag can be given without a value.
    pub fn is_bool(&self) -> bool {
        self.placeholder == Bool::PLACEHOLDER
    }
}

/// Whether etcd lacks the flag of this name, so that etcd's rules don't bind it.
pub fn is_own(name: &str) -> bool {
    name.starts_with("sternpost-") || name.starts_with("audit-log")
}

/// An invalid value of a flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadValue {
    /// The reason, in etcd's words.
    pub why: String,
    /// Whether etcd detects this error only after it has parsed all flags. Such errors have a
    /// different exit code.
    pub late: bool,
}

/// Appends the expected form of the value to Go's message "parse error", which gives no details.
fn explained(why: ValueError, placeholder: &str) -> String {
    let form = match placeholder {
        _ if why != ValueError::Syntax => return why.to_string(),
        "duration" => "a duration such as 300ms, 90s or 1h30m",
        "ms" => "a whole number of milliseconds",
        "s" => "a whole number of seconds",
        "true|false" => "true or false",
        _ => "a whole number",
    };
    format!("{why}: write {form}")
}

macro_rules! flags {
    ($(
        $group:ident:
        $(
            #[doc = $help:literal]
            $field:ident: $type:ty as $format:ty = $default:literal => $status:ident $(at $yaml:literal)?;
        )+
    )+) => {
        /// The parsed value of every flag: one field for each, named like the flag in snake case.
        #[derive(Clone, Debug, PartialEq)]
        pub struct Config {
            $($(
                #[doc = $help]
                pub $field: $type,
            )+)+
            /// The result of [`Config::v2_bootstrap_setting`].
            pub v2_bootstrap: Option<&'static str>,
        }

        impl Config {
            /// The defaults exactly as written in the table. [`Config::derive`] later fills in the
            /// defaults that depend on other flags.
            pub(super) fn bare() -> Self {
                Self {
                    $($(
                        $field: <$format as Format>::parse($default).expect("a default is a valid value"),
                    )+)+
                    v2_bootstrap: None,
                }
            }

            /// Sets a flag; `None` if the flag doesn't exist.
            pub(super) fn set(&mut self, name: &str, text: &str) -> Option<Result<(), BadValue>> {
                match name.replace('-', "_").as_str() {
                    $($(
                        stringify!($field) => Some(
                            <$format as Format>::parse(text).map(|value| self.$field = value).map_err(|why| BadValue {
                                why: explained(why, <$format as Format>::PLACEHOLDER),
                                late: <$format as Format>::CHECKED_LATE,
                            }),
                        ),
                    )+)+
                    _ => None,
                }
            }
        }

        /// All rows of the table, in the order of `--help`.
        pub static FLAGS: LazyLock<Vec<Flag>> = LazyLock::new(|| vec![
            $($({
                #[allow(unused_mut, unused_assignments)]
                let mut yaml = Some(stringify!($field).replace('_', "-"));
                $(yaml = Some($yaml.to_owned()).filter(|key: &String| !key.is_empty());)?
                Flag {
                    name: stringify!($field).replace('_', "-"),
                    yaml,
                    default: $default,
                    help: $help.trim_ascii(),
                    placeholder: <$format as Format>::PLACEHOLDER,
                    in_file: <$format as Format>::IN_FILE,
                    group: Group::$group,
                    status: Status::$status,
                }
            },)+)+
        ]);
    };
}

flags! {
    Member:
    /// Name of this member, as listed in --initial-cluster.
    name: String as Text = "default" => Supported;
    /// Data directory; created with mode 0700. Default: ${name}.etcd.
    data_dir: PathBuf as Path = "" => Supported;
    /// Directory of the raft log, which may be on a separate disk. Default: member/wal in --data-dir.
    wal_dir: PathBuf as Path = "" => Supported;
    /// Maximum number of log entries between two flushes of the store to disk. Any value of 10000 or more acts as 20000.
    snapshot_count: u64 as Uint = "10000" => Supported;
    /// Number of log entries kept so that slow followers can catch up.
    snapshot_catchup_entries: u64 as Uint = "5000" => Supported;
    /// Heartbeat interval in milliseconds.
    heartbeat_interval: Duration as Millis = "100" => Supported;
    /// Election timeout in milliseconds; at least 5 heartbeat intervals, at most 50000.
    election_timeout: Duration as Millis = "1000" => Supported;
    /// Shorten the wait before the first election. No effect: Sternpost has no such wait.
    initial_election_tick_advance: bool as Bool = "true" => NotApplicable;
    /// URLs to listen on for traffic from other members.
    listen_peer_urls: Vec<Url> as Urls = "http://localhost:2380" => Supported;
    /// URLs to listen on for client traffic: gRPC and HTTP.
    listen_client_urls: Vec<Url> as Urls = "http://localhost:2379" => Supported;
    /// URLs to listen on for clients' HTTP requests. If this flag is set, --listen-client-urls serves only gRPC.
    listen_client_http_urls: Vec<Url> as Urls = "" => Supported;
    /// Additional URLs to listen on for /metrics, /health, /livez and /readyz.
    listen_metrics_urls: Vec<Url> as Urls = "" => Supported;
    /// Number of snapshot files to keep. Sternpost has no snapshot files.
    max_snapshots: u64 as Uint = "5" => Ignored;
    /// Number of log files to keep. No effect: Sternpost reuses a log file as soon as its entries are no longer needed.
    max_wals: u64 as Uint = "5" => NotApplicable;
    /// Lock all memory, so that the system doesn't swap it out.
    memory_mlock: bool as Bool = "false" => Supported;
    /// Storage quota in bytes, above which writes are refused. 0 means 2 GiB, and a negative value means no limit.
    quota_backend_bytes: i64 as Int = "0" => Supported;
    /// Type of bbolt's free list: array or map. Sternpost doesn't use bbolt.
    backend_bbolt_freelist_type: String as Text = "map" => Ignored;
    /// Maximum time before a backend commit. No effect: Sternpost commits each batch of log entries as it applies the batch.
    backend_batch_interval: Duration as GoDuration = "0s" => NotApplicable;
    /// Maximum operations per backend commit. No effect: Sternpost commits each batch of log entries as it applies the batch.
    backend_batch_limit: i64 as Int = "0" => NotApplicable;
    /// Maximum number of operations in a transaction.
    max_txn_ops: usize as Size = "128" => Supported;
    /// Maximum size of a request in bytes.
    max_request_bytes: usize as Size = "1572864" => Supported;
    /// Maximum number of concurrent streams on a client connection. 0 means no limit.
    max_concurrent_streams: u32 as Uint32 = "4294967295" => Supported;
    /// Minimum interval between client keepalive pings. Sternpost also accepts more frequent pings.
    grpc_keepalive_min_time: Duration as GoDuration = "5s" => Ignored;
    /// Interval of the server's keepalive pings to idle clients. 0 turns the pings off.
    grpc_keepalive_interval: Duration as GoDuration = "2h0m0s" => Supported;
    /// Time to wait for a keepalive ping response before closing the connection. 0 turns the pings off.
    grpc_keepalive_timeout: Duration as GoDuration = "20s" => Supported;
    /// Listen with SO_REUSEPORT.
    socket_reuse_port: bool as Bool = "false" => Supported at "socket-options.reuse-port";
    /// Listen with SO_REUSEADDR.
    socket_reuse_address: bool as Bool = "false" => Supported at "socket-options.reuse-address";
    /// Serve the JSON gRPC gateway under /v3/.
    enable_grpc_gateway: bool as Bool = "true" => Supported;
    /// Peer read timeout. No effect: Sternpost reconnects to a peer that has been silent for 5 seconds or the election timeout, whichever is longer.
    raft_read_timeout: Duration as GoDuration = "5s" => NotApplicable at "";
    /// Peer write timeout. No effect: Sternpost reconnects to a peer that has been silent for 5 seconds or the election timeout, whichever is longer.
    raft_write_timeout: Duration as GoDuration = "5s" => NotApplicable at "";

    Clustering:
    /// This member's peer URLs, as advertised to the cluster.
    initial_advertise_peer_urls: Vec<Url> as Urls = "http://localhost:2380" => Supported;
    /// Initial members of the cluster: name=url,name=url. Default: this member alone.
    initial_cluster: Vec<InitialPeer> as Cluster = "" => Supported;
    /// Whether to create a new cluster ("new") or to join a running one ("existing").
    initial_cluster_state: ClusterState as ClusterState = "new" => Supported;
    /// Token from which a new cluster derives its IDs. Give clusters with the same URLs different tokens.
    initial_cluster_token: String as Text = "etcd-cluster" => Supported;
    /// Bootstrap, join and scale the cluster automatically. Takes the peer URLs of all members, or one URL whose host name resolves to all of them. Not in etcd.
    sternpost_join: Vec<Url> as Urls = "" => Supported;
    /// Number of members that --sternpost-join maintains. A new cluster waits for this many members before it starts. Not in etcd.
    sternpost_cluster_size: u64 as Uint = "3" => Supported;
    /// Kubernetes StatefulSet whose replica count overrides --sternpost-cluster-size. Not in etcd.
    sternpost_statefulset: String as Text = "" => Supported;
    /// With --sternpost-join, replace a member that has lost its data, or that starts on an outdated copy of its data. Not in etcd.
    sternpost_replace_lost_members: bool as Bool = "false" => Supported;
    /// With --sternpost-join, let a rolling restart turn on peer TLS. Until all members have TLS, a member that the member list shows with an http:// URL also accepts plaintext, once another member answers only without TLS. Not in etcd.
    sternpost_peer_tls_rollout: bool as Bool = "false" => Supported;
    /// This member's priority for becoming the leader, which may be negative. The leader hands over to a healthy voter whose priority is higher than its own. Not in etcd.
    sternpost_leader_priority: i64 as Int = "0" => Supported;
    /// How long this member ignores leader priorities after `etcdctl move-leader` has made it the leader. Not in etcd.
    sternpost_move_leader_hold: Duration as Period = "5m0s" => Supported;
    /// This member's client URLs, as advertised to clients.
    advertise_client_urls: Vec<Url> as Urls = "http://localhost:2379" => Supported;
    /// Token of the new cluster in the discovery service.
    discovery_token: String as Text = "" => Supported at "discovery-config.token";
    /// Endpoints of the discovery service.
    discovery_endpoints: Vec<String> as List = "" => Supported at "discovery-config.endpoints";
    /// Dial timeout of the discovery client.
    discovery_dial_timeout: Duration as GoDuration = "2s" => Supported at "discovery-config.dial-timeout";
    /// Request timeout of the discovery client.
    discovery_request_timeout: Duration as GoDuration = "5s" => Supported at "discovery-config.request-timeout";
    /// Keepalive time of the discovery client.
    discovery_keepalive_time: Duration as GoDuration = "2s" => Supported at "discovery-config.keepalive-time";
    /// Keepalive timeout of the discovery client.
    discovery_keepalive_timeout: Duration as GoDuration = "6s" => Supported at "discovery-config.keepalive-timeout";
    /// Connect to the discovery service without TLS.
    discovery_insecure_transport: bool as Bool = "true" => Supported at "discovery-config.secure.insecure-transport";
    /// Don't verify the certificate of the discovery service.
    discovery_insecure_skip_tls_verify: bool as Bool = "false" => Supported at "discovery-config.secure.insecure-skip-tls-verify";
    /// Client certificate for the discovery service.
    discovery_cert: PathBuf as Path = "" => Supported at "discovery-config.secure.cert";
    /// Key of --discovery-cert.
    discovery_key: PathBuf as Path = "" => Supported at "discovery-config.secure.key";
    /// CA bundle for the certificate of the discovery service.
    discovery_cacert: PathBuf as Path = "" => Supported at "discovery-config.secure.cacert";
    /// User for the discovery service.
    discovery_user: String as Text = "" => Supported at "discovery-config.auth.username";
    /// Password for the discovery service.
    discovery_password: String as Text = "" => Supported at "discovery-config.auth.password";
    /// What to do if discovery fails. Sternpost always exits in that case.
    discovery_fallback: String as Text = "exit" => Ignored at "";
    /// DNS domain whose SRV records list the members.
    discovery_srv: String as Text = "" => Supported;
    /// Suffix of the SRV service name.
    discovery_srv_name: String as Text = "" => Supported;
    /// Refuse membership changes that would lose the quorum.
    strict_reconfig_check: bool as Bool = "true" => Supported;
    /// Run a pre-vote before each election. Always on in Sternpost.
    pre_vote: bool as Bool = "true" => Supported;
    /// How much history to keep. In periodic mode, give a duration such as "5m" or a number of hours. In revision mode, give a number of revisions. 0 turns auto-compaction off.
    auto_compaction_retention: Retention as Retention = "0" => Supported;
    /// Whether --auto-compaction-retention counts time or revisions.
    auto_compaction_mode: AutoCompactionMode as AutoCompactionMode = "periodic" => Supported;
    /// Deprecation phase of the v2 store. Sternpost has no v2 store.
    v2_deprecation: String as Text = "write-only" => Ignored;

    Security:
    /// Certificate of the client listeners.
    cert_file: PathBuf as Path = "" => Supported at "client-transport-security.cert-file";
    /// Key of --cert-file.
    key_file: PathBuf as Path = "" => Supported at "client-transport-security.key-file";
    /// Require client certificates.
    client_cert_auth: bool as Bool = "false" => Supported at "client-transport-security.client-cert-auth";
    /// Client certificate that this server uses to connect to its own client URL.
    client_cert_file: PathBuf as Path = "" => Supported at "client-transport-security.client-cert-file";
    /// Key of --client-cert-file.
    client_key_file: PathBuf as Path = "" => Supported at "client-transport-security.client-key-file";
    /// Revocation list for client certificates.
    client_crl_file: PathBuf as Path = "" => Supported at "";
    /// Allowed host names; a client certificate must contain one of them.
    client_cert_allowed_hostname: Vec<String> as List = "" => Supported at "client-transport-security.allowed-hostname";
    /// CA bundle for client certificates; if set, clients must present a certificate.
    trusted_ca_file: PathBuf as Path = "" => Supported at "client-transport-security.trusted-ca-file";
    /// Use a self-signed certificate, generated at startup, for client connections.
    auto_tls: bool as Bool = "false" => Supported at "client-transport-security.auto-tls";
    /// Certificate of the peer listeners.
    peer_cert_file: PathBuf as Path = "" => Supported at "peer-transport-security.cert-file";
    /// Key of --peer-cert-file.
    peer_key_file: PathBuf as Path = "" => Supported at "peer-transport-security.key-file";
    /// Require client certificates from other members.
    peer_client_cert_auth: bool as Bool = "false" => Supported at "peer-transport-security.client-cert-auth";
    /// Client certificate for connections to other members.
    peer_client_cert_file: PathBuf as Path = "" => Supported at "peer-transport-security.client-cert-file";
    /// Key of --peer-client-cert-file.
    peer_client_key_file: PathBuf as Path = "" => Supported at "peer-transport-security.client-key-file";
    /// CA bundle for the members' certificates; if set, members must present a certificate.
    peer_trusted_ca_file: PathBuf as Path = "" => Supported at "peer-transport-security.trusted-ca-file";
    /// CA bundle to use if --peer-trusted-ca-file is not set. It is ignored if the file doesn't exist at startup. Not in etcd.
    sternpost_peer_default_ca_file: PathBuf as Path = "" => Supported;
    /// Allowed common names; a peer certificate must have one of them.
    peer_cert_allowed_cn: Vec<String> as List = "" => Supported at "peer-transport-security.allowed-cn";
    /// Allowed host names; a peer certificate must contain one of them.
    peer_cert_allowed_hostname: Vec<String> as List = "" => Supported at "peer-transport-security.allowed-hostname";
    /// Use a self-signed certificate, generated at startup, for peer connections.
    peer_auto_tls: bool as Bool = "false" => Supported at "peer-transport-security.auto-tls";
    /// Years for which self-signed certificates are valid.
    self_signed_cert_validity: u64 as Uint = "1" => Supported;
    /// Revocation list for the members' certificates.
    peer_crl_file: PathBuf as Path = "" => Supported at "";
    /// Don't check that a connecting member's address is listed in its certificate.
    peer_skip_client_san_verification: bool as Bool = "false" => Supported at "peer-transport-security.skip-client-san-verification";
    /// Cipher suites for TLS 1.2, by their names in Go.
    cipher_suites: Vec<String> as List = "" => Supported;
    /// Minimum TLS version: TLS1.2 or TLS1.3.
    tls_min_version: String as Text = "TLS1.2" => Supported;
    /// Maximum TLS version: TLS1.2 or TLS1.3. The default is the newest version.
    tls_max_version: String as Text = "" => Supported;
    /// Origins that browsers may send requests from (CORS). "*" allows all origins.
    cors: Vec<String> as List = "*" => Supported;
    /// Host names that are accepted in HTTP requests without TLS. "*" accepts all names.
    host_whitelist: Vec<String> as List = "*" => Supported;

    Auth:
    /// File with the password for the user root. The member enables authentication before it serves clients. If root doesn't exist yet, the member creates it with this password. Not in etcd.
    sternpost_root_password_file: PathBuf as Path = "" => Supported;
    /// Set root's password to the one in --sternpost-root-password-file, once for each password in that file. Not in etcd.
    sternpost_reset_root_password: bool as Bool = "false" => Supported;
    /// Type of token: "simple", or "jwt" with its options.
    auth_token: AuthToken as AuthToken = "simple" => Supported;
    /// bcrypt cost of password hashes, from 4 to 31. Raising it by one doubles the time that a login takes.
    bcrypt_cost: u64 as Uint = "10" => Supported;
    /// Time to live of a simple token after its last use, in seconds. 0 means 300.
    auth_token_ttl: Duration as Seconds = "300" => Supported;

    Monitoring:
    /// Serve the web console at /console/ on the client URLs. Not in etcd.
    sternpost_console: ConsoleMode as ConsoleMode = "off" => Supported;
    /// Track the space and traffic of each key prefix and the traffic of each client, and export them as metrics. Their labels show prefixes and user names to anyone who can read /metrics. Not in etcd.
    sternpost_usage: bool as Bool = "false" => Supported;
    /// Serve CPU profiles at /debug/pprof/profile on client URLs, without authentication.
    enable_pprof: bool as Bool = "false" => Supported;
    /// Level of detail of the metrics. "extensive" adds a latency histogram for each RPC.
    metrics: MetricsLevel as MetricsLevel = "basic" => Supported;

    Logging:
    /// Logger: only "zap".
    logger: String as Text = "zap" => Supported;
    /// Log outputs: default, stderr, stdout, systemd/journal, or files.
    log_outputs: Vec<String> as List = "default" => Supported;
    /// Minimum severity of log messages.
    log_level: LogLevel as LogLevel = "info" => Supported;
    /// Format of log lines.
    log_format: LogFormat as LogFormat = "json" => Supported;
    /// Rotate the log file. Requires a single file in --log-outputs.
    enable_log_rotation: bool as Bool = "false" => Supported;
    /// Settings for log rotation. maxsize is in MiB, and 0 means 100. maxage is in days. For maxage and maxbackups, 0 means no limit.
    log_rotation_config_json: String as Text = "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}" => Supported;
    /// Log a warning for unary requests that take longer than this. 0 means 300ms.
    warning_unary_request_duration: Duration as Threshold = "300ms" => Supported;
    /// Log a warning if applying a batch of entries takes longer than this.
    warning_apply_duration: Duration as Threshold = "100ms" => Supported;

    Tracing:
    /// Export OpenTelemetry spans of gRPC calls. If the caller has started a trace, the spans become part of that trace.
    enable_distributed_tracing: bool as Bool = "false" => Supported;
    /// The collector's OTLP/gRPC address, as HOST:PORT or unix:PATH. The connection doesn't use TLS.
    distributed_tracing_address: String as Text = "localhost:4317" => Supported;
    /// Service name in traces. Use the same name on all members.
    distributed_tracing_service_name: String as Text = "etcd" => Supported;
    /// Instance ID in traces. Use a different ID on each member.
    distributed_tracing_instance_id: String as Text = "" => Supported;
    /// How many calls per million to trace. A call that is already part of a trace follows its caller's sampling decision instead, even if this rate is 0.
    distributed_tracing_sampling_rate: i64 as Int = "0" => Supported;

    Features:
    /// Feature gates, as Name=true,Name=false.
    feature_gates: Features as Features = "" => Supported;
    /// Interval at which the members' data is compared by its hash (HashKV). 0 turns this check off.
    corrupt_check_time: Duration as GoDuration = "0s" => Supported;
    /// Interval of compaction hash checks. No effect: Sternpost members always compare checksums of the changes that they have applied.
    compact_hash_check_time: Duration as GoDuration = "1m0s" => NotApplicable;
    /// Revisions removed in one step of a compaction. 0 means 1000.
    compaction_batch_limit: usize as Size = "0" => Supported;
    /// Pause between steps of a compaction. 0 means 10ms.
    compaction_sleep_interval: Duration as GoDuration = "0s" => Supported;
    /// Interval of progress notifications on idle watches. 0 means 10 minutes.
    watch_progress_notify_interval: Duration as GoDuration = "0s" => Supported;
    /// Interval of downgrade status checks. No effect: a downgrade ends only when it is cancelled.
    downgrade_check_time: Duration as GoDuration = "5s" => NotApplicable;
    /// Defragment at startup if that would free this many megabytes. No effect in Sternpost.
    bootstrap_defrag_threshold_megabytes: u64 as Uint = "0" => NotApplicable;
    /// Maximum number of learners in the cluster.
    max_learners: u64 as Uint = "1" => Supported;
    /// Memory that the member may use, such as 512MiB. 0 means the lowest of its cgroup's limit, its ulimit and the machine's memory. Not in etcd.
    sternpost_memory_limit: u64 as MemorySize = "0" => Supported;
    /// Bytes per second at which the daily scrub reads this member's data to find damage. 0 turns the scrub off. Not in etcd.
    sternpost_scrub_rate: u64 as Uint = "1048576" => Supported;
    /// Compression of the stored revisions. lz4 is faster, and zstd takes less space. "keep" leaves the store's setting as it is, which is lz4 for a new store. Not in etcd.
    sternpost_compression: Compression as Compression = "keep" => Supported;
    /// Disarm a NOSPACE alarm automatically once a tenth of the quota is free. Not in etcd.
    sternpost_disarm_nospace: bool as Bool = "false" => Supported;
    /// Promote learners automatically once they have caught up. Not in etcd.
    sternpost_promote_learners: bool as Bool = "false" => Supported;
    /// After a switch from etcd, stay in mixed mode, so that members can still go back to etcd. It is enough to set this flag on one member. Not in etcd.
    sternpost_keep_mixed: bool as Bool = "false" => Supported;
    /// End mixed mode once all members have run Sternpost for this long. After that, the cluster accepts no etcd members. Not in etcd.
    sternpost_mixed_settle_time: Duration as Period = "10m0s" => Supported;
    /// After an upgrade, don't raise the cluster's feature level, so that you can still go back to the previous version. It is enough to set this flag on one member. Not in etcd.
    sternpost_keep_feature_level: bool as Bool = "false" => Supported;
    /// Audit log file: one line per call, with caller, address, request and result. Not in etcd.
    audit_log: PathBuf as Path = "" => Supported;
    /// Size in bytes above which the audit log is rotated. Not in etcd.
    audit_log_max_size: u64 as Uint = "104857600" => Supported;

    Backups:
    /// Where to store backups: a directory, s3://BUCKET/FOLDER, gs://BUCKET/FOLDER or az://CONTAINER/FOLDER. Without this flag, the member takes no backups. Not in etcd.
    sternpost_backup_url: String as Text = "" => Supported;
    /// URL of an S3-compatible server. The default is the variable AWS_ENDPOINT_URL_S3 or AWS_ENDPOINT_URL. Without an endpoint, backups go to Amazon S3.
    sternpost_backup_s3_endpoint: String as Text = "" => Supported;
    /// Region of the S3 bucket. The default is the variable AWS_REGION.
    sternpost_backup_s3_region: String as Text = "" => Supported;
    /// When to take full backups: a cron schedule, in UTC.
    sternpost_backup_schedule: String as Text = "0 */12 * * *" => Supported;
    /// Number of scheduled full backups to keep.
    sternpost_backup_retention: usize as Size = "5" => Supported;
    /// How far back a restore must be possible, such as 7d or 36h. The backups needed for that are kept even if they exceed --sternpost-backup-retention.
    sternpost_backup_keep_for: Option<Duration> as Optional<Period> = "" => Supported;
    /// Interval at which new changes are archived, so that you can restore a state between two full backups. 0 turns archiving off.
    sternpost_backup_archive_interval: Duration as Period = "10s" => Supported;
    /// Compress full backups with zstd. To use such a backup with etcd's etcdutl, first decompress it with `zstd -d`.
    sternpost_backup_compress: bool as Bool = "false" => Supported;
    /// Encrypt backups in the age format, for these public keys (age1...). Without this flag, the cluster keeps the keys of its earlier backups. `none` turns encryption off.
    sternpost_backup_recipients: Vec<String> as List = "" => Supported;
    /// Maximum rate of uploads in bytes per second. 0 means no limit.
    sternpost_backup_bandwidth: u64 as Uint = "0" => Supported;
    /// Backup location or snapshot file to restore if no member has data. Needs --sternpost-join.
    sternpost_restore_url: String as Text = "" => Supported;
    /// Options for the restore from --sternpost-restore-url, named like the flags of `snapshot restore`, such as at-revision=7,identity=key.txt.
    sternpost_restore_options: Vec<String> as List = "" => Supported;
    /// What an empty member does before it founds a cluster, if --sternpost-backup-url has backups. "wait" waits for you to decide, "ignore" starts an empty cluster, and "restore" (with --sternpost-join) restores them.
    sternpost_if_backups_exist: IfBackupsExist as IfBackupsExist = "wait" => Supported;

    Unsafe:
    /// Turn this member, with its data, into a new cluster of one member.
    force_new_cluster: bool as Bool = "false" => Supported;
    /// Whether --force-new-cluster continues at a revision and a term above any that clients have seen, and compacts the history. Watchers, including Kubernetes, then list their keys again instead of keeping stale data. By default it does if it removes another voter. Not in etcd.
    sternpost_raise_revision: Option<bool> as Optional<Bool> = "" => Supported;
    /// Never sync to disk. A power failure can then lose acknowledged writes.
    unsafe_no_fsync: bool as Bool = "false" => Supported;
}
