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
        }

        impl Config {
            /// The defaults exactly as written in the table. [`Config::derive`] later fills in the
            /// defaults that depend on other flags.
            pub(super) fn bare() -> Self {
                Self {
                    $($(
                        $field: <$format as Format>::parse($default).expect("a default is a valid value"),
                    )+)+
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
    /// Raft log directory, such as on a separate disk. Default: member/wal in --data-dir.
    wal_dir: PathBuf as Path = "" => Supported;
    /// Entries between flushes of the store to disk. From 10000 up, the limit is 20000.
    snapshot_count: u64 as Uint = "10000" => Supported;
    /// Number of log entries kept so that slow followers can catch up.
    snapshot_catchup_entries: u64 as Uint = "5000" => Supported;
    /// Heartbeat interval in milliseconds.
    heartbeat_interval: Duration as Millis = "100" => Supported;
    /// Election timeout in milliseconds; at least 5 heartbeat intervals, at most 50000.
    election_timeout: Duration as Millis = "1000" => Supported;
    /// Shorten the wait before the first election. No effect: there is no such wait.
    initial_election_tick_advance: bool as Bool = "true" => NotApplicable;
    /// URLs to listen on for traffic from other members.
    listen_peer_urls: Vec<Url> as Urls = "http://localhost:2380" => Supported;
    /// URLs to listen on for client traffic: gRPC and HTTP.
    listen_client_urls: Vec<Url> as Urls = "http://localhost:2379" => Supported;
    /// URLs to listen on for client HTTP only; --listen-client-urls then serves gRPC only.
    listen_client_http_urls: Vec<Url> as Urls = "" => Supported;
    /// Additional URLs to listen on for /metrics, /health, /livez and /readyz.
    listen_metrics_urls: Vec<Url> as Urls = "" => Supported;
    /// Number of snapshot files to keep. Sternpost has no snapshot files.
    max_snapshots: u64 as Uint = "5" => Ignored;
    /// Number of log files to keep. No effect: segments are recycled as soon as possible.
    max_wals: u64 as Uint = "5" => NotApplicable;
    /// Lock all memory, so that the system doesn't swap it out.
    memory_mlock: bool as Bool = "false" => Supported;
    /// Storage quota in bytes, above which writes are refused; 0: 2 GiB, negative: no limit.
    quota_backend_bytes: i64 as Int = "0" => Supported;
    /// Type of bbolt's free list: array or map. Sternpost doesn't use bbolt.
    backend_bbolt_freelist_type: String as Text = "map" => Ignored;
    /// Maximum time before a backend commit. No effect: each applied batch is one commit.
    backend_batch_interval: Duration as GoDuration = "0s" => NotApplicable;
    /// Maximum operations per backend commit. No effect: each applied batch is one commit.
    backend_batch_limit: i64 as Int = "0" => NotApplicable;
    /// Maximum number of operations in a transaction.
    max_txn_ops: usize as Size = "128" => Supported;
    /// Maximum size of a request in bytes.
    max_request_bytes: usize as Size = "1572864" => Supported;
    /// Maximum number of concurrent streams on a client connection; 0: no limit.
    max_concurrent_streams: u32 as Uint32 = "4294967295" => Supported;
    /// Minimum interval between client keepalive pings. Sternpost uses HTTP/2 limits instead.
    grpc_keepalive_min_time: Duration as GoDuration = "5s" => Ignored;
    /// Interval of the server's keepalive pings to idle clients; 0: no pings.
    grpc_keepalive_interval: Duration as GoDuration = "2h0m0s" => Supported;
    /// Time to wait for a keepalive ping response before closing the connection; 0: no pings.
    grpc_keepalive_timeout: Duration as GoDuration = "20s" => Supported;
    /// Listen with SO_REUSEPORT.
    socket_reuse_port: bool as Bool = "false" => Supported at "socket-options.reuse-port";
    /// Listen with SO_REUSEADDR.
    socket_reuse_address: bool as Bool = "false" => Supported at "socket-options.reuse-address";
    /// Serve the JSON gRPC gateway under /v3/.
    enable_grpc_gateway: bool as Bool = "true" => Supported;
    /// Peer read timeout. No effect: a silent connection is opened again after 5 seconds.
    raft_read_timeout: Duration as GoDuration = "5s" => NotApplicable at "";
    /// Peer write timeout. No effect: a silent connection is opened again after 5 seconds.
    raft_write_timeout: Duration as GoDuration = "5s" => NotApplicable at "";

    Clustering:
    /// This member's peer URLs, as advertised to the cluster.
    initial_advertise_peer_urls: Vec<Url> as Urls = "http://localhost:2380" => Supported;
    /// Initial members of the cluster: name=url,name=url. Default: this member alone.
    initial_cluster: Vec<InitialPeer> as Cluster = "" => Supported;
    /// Whether to create a new cluster ("new") or to join a running one ("existing").
    initial_cluster_state: ClusterState as ClusterState = "new" => Supported;
    /// Token hashed into a new cluster's IDs, to distinguish clusters with the same URLs.
    initial_cluster_token: String as Text = "etcd-cluster" => Supported;
    /// Bootstrap, join and scale the cluster automatically. Takes the peer URLs of all members, or one URL whose host name resolves to all of them. Not in etcd.
    sternpost_join: Vec<Url> as Urls = "" => Supported;
    /// Intended number of members with --sternpost-join; a new cluster waits for this many. Not in etcd.
    sternpost_cluster_size: u64 as Uint = "3" => Supported;
    /// Kubernetes StatefulSet whose replica count overrides --sternpost-cluster-size. Not in etcd.
    sternpost_statefulset: String as Text = "" => Supported;
    /// With --sternpost-join, replace members that have lost or older data. Not in etcd.
    sternpost_replace_lost_members: bool as Bool = "false" => Supported;
    /// With --sternpost-join, let a rolling restart turn on peer TLS: a member that is listed with an http:// URL also accepts plaintext, until all members have TLS. Not in etcd.
    sternpost_peer_tls_rollout: bool as Bool = "false" => Supported;
    /// The leader transfers leadership to a healthy voter with a higher priority. May be negative. Not in etcd.
    sternpost_leader_priority: i64 as Int = "0" => Supported;
    /// How long this member ignores leader priorities after move-leader has chosen it. Not in etcd.
    sternpost_move_leader_hold: Duration as GoDuration = "5m0s" => Supported;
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
    /// Action if discovery fails. The server always exits.
    discovery_fallback: String as Text = "exit" => Ignored at "";
    /// DNS domain whose SRV records list the members.
    discovery_srv: String as Text = "" => Supported;
    /// Suffix of the SRV service name.
    discovery_srv_name: String as Text = "" => Supported;
    /// Refuse membership changes that would lose the quorum.
    strict_reconfig_check: bool as Bool = "true" => Supported;
    /// Run a pre-vote before each election. Always on in Sternpost.
    pre_vote: bool as Bool = "true" => Supported;
    /// History to keep: a duration such as "5m", or a number of hours or revisions; 0: all.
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
    /// The default of --peer-trusted-ca-file, if this file exists at startup. Not in etcd.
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
    /// Don't compare a member's certificate with the address it connects from.
    peer_skip_client_san_verification: bool as Bool = "false" => Supported at "peer-transport-security.skip-client-san-verification";
    /// Cipher suites for TLS 1.2, by their names in Go.
    cipher_suites: Vec<String> as List = "" => Supported;
    /// Minimum TLS version: TLS1.2 or TLS1.3.
    tls_min_version: String as Text = "TLS1.2" => Supported;
    /// Maximum TLS version: TLS1.2 or TLS1.3; empty: the newest.
    tls_max_version: String as Text = "" => Supported;
    /// Origins that browsers may send requests from (CORS); "*": all.
    cors: Vec<String> as List = "*" => Supported;
    /// Accepted host names in HTTP requests without TLS; "*": all.
    host_whitelist: Vec<String> as List = "*" => Supported;

    Auth:
    /// Enable authentication before serving clients; if the root user is missing, create it with the password in this file. Not in etcd.
    sternpost_root_password_file: PathBuf as Path = "" => Supported;
    /// At each start, set root's password to the one in --sternpost-root-password-file. Not in etcd.
    sternpost_reset_root_password: bool as Bool = "false" => Supported;
    /// Type of token: "simple", or "jwt" with its options.
    auth_token: AuthToken as AuthToken = "simple" => Supported;
    /// bcrypt cost of password hashes, from 4 to 31; each increment doubles the time of a login.
    bcrypt_cost: u64 as Uint = "10" => Supported;
    /// Time to live of a simple token after its last use, in seconds; 0: 300.
    auth_token_ttl: Duration as Seconds = "300" => Supported;

    Monitoring:
    /// Web console at /console/ on client and metrics URLs; implies --sternpost-usage. Not in etcd.
    sternpost_console: ConsoleMode as ConsoleMode = "off" => Supported;
    /// Track space and traffic by prefix and client in the background; adds metrics. Not in etcd.
    sternpost_usage: bool as Bool = "false" => Supported;
    /// Serve CPU profiles at /debug/pprof/profile on client URLs, without authentication.
    enable_pprof: bool as Bool = "false" => Supported;
    /// Level of detail; "extensive" adds a latency histogram for each RPC.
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
    /// Rotation settings: maxsize in MiB (0: 100), maxage in days and maxbackups (0: no limit).
    log_rotation_config_json: String as Text = "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}" => Supported;
    /// Log a warning for unary requests that take longer than this; 0: 300ms.
    warning_unary_request_duration: Duration as Threshold = "300ms" => Supported;
    /// Log a warning if applying a batch of entries takes longer than this.
    warning_apply_duration: Duration as Threshold = "100ms" => Supported;

    Tracing:
    /// Export OpenTelemetry spans of gRPC calls, as part of the caller's trace if there is one.
    enable_distributed_tracing: bool as Bool = "false" => Supported;
    /// The collector's OTLP/gRPC address, without TLS: HOST:PORT or unix:PATH.
    distributed_tracing_address: String as Text = "localhost:4317" => Supported;
    /// Service name in traces; use the same on all members.
    distributed_tracing_service_name: String as Text = "etcd" => Supported;
    /// Instance ID in traces; use a different one on each member.
    distributed_tracing_instance_id: String as Text = "" => Supported;
    /// Calls to sample per million that belong to no trace yet; 0: only what the caller samples.
    distributed_tracing_sampling_rate: i64 as Int = "0" => Supported;

    Features:
    /// Feature gates, as Name=true,Name=false.
    feature_gates: Features as Features = "" => Supported;
    /// Interval at which the members' HashKV hashes are compared; 0: never.
    corrupt_check_time: Duration as GoDuration = "0s" => Supported;
    /// Interval of compaction hash checks. No effect: members always compare state digests.
    compact_hash_check_time: Duration as GoDuration = "1m0s" => NotApplicable;
    /// Revisions removed in one step of a compaction; 0: 1000.
    compaction_batch_limit: usize as Size = "0" => Supported;
    /// Pause between steps of a compaction; 0: 10ms.
    compaction_sleep_interval: Duration as GoDuration = "0s" => Supported;
    /// Interval of progress notifications on idle watches; 0: 10m.
    watch_progress_notify_interval: Duration as GoDuration = "0s" => Supported;
    /// Interval of downgrade status checks. No effect: a downgrade ends only when it is cancelled.
    downgrade_check_time: Duration as GoDuration = "5s" => NotApplicable;
    /// Defragment at startup if that would free this many megabytes. No effect in Sternpost.
    bootstrap_defrag_threshold_megabytes: u64 as Uint = "0" => NotApplicable;
    /// Maximum number of learners in the cluster.
    max_learners: u64 as Uint = "1" => Supported;
    /// Memory that the member may use, such as 512MiB; 0: the limit of its cgroup or machine. Not in etcd.
    sternpost_memory_limit: u64 as MemorySize = "0" => Supported;
    /// Rate of the daily scrub for damaged data, in bytes per second; 0: off. Not in etcd.
    sternpost_scrub_rate: u64 as Uint = "1048576" => Supported;
    /// Compression of the history: lz4 is faster, zstd smaller. A new store has lz4. Not in etcd.
    sternpost_compression: Compression as Compression = "keep" => Supported;
    /// Disarm a NOSPACE alarm automatically once a tenth of the quota is free. Not in etcd.
    sternpost_disarm_nospace: bool as Bool = "false" => Supported;
    /// Promote learners automatically once they have caught up. Not in etcd.
    sternpost_promote_learners: bool as Bool = "false" => Supported;
    /// After a switch from etcd, keep accepting etcd members. One member's flag suffices. Not in etcd.
    sternpost_keep_mixed: bool as Bool = "false" => Supported;
    /// Stop accepting etcd members once all members have run Sternpost this long. Not in etcd.
    sternpost_mixed_settle_time: Duration as GoDuration = "10m0s" => Supported;
    /// Keep the feature level, so that the previous version can run again. One member's flag suffices. Not in etcd.
    sternpost_keep_feature_level: bool as Bool = "false" => Supported;
    /// Audit log file: one line per call, with caller, address, request and result. Not in etcd.
    audit_log: PathBuf as Path = "" => Supported;
    /// Size in bytes above which the audit log is rotated. Not in etcd.
    audit_log_max_size: u64 as Uint = "104857600" => Supported;

    Backups:
    /// Where to store backups: a directory, or s3://, gs:// or az://BUCKET/FOLDER; empty: off. Not in etcd.
    sternpost_backup_url: String as Text = "" => Supported;
    /// URL of an S3-compatible server; empty: AWS_ENDPOINT_URL, or else Amazon S3.
    sternpost_backup_s3_endpoint: String as Text = "" => Supported;
    /// Region of the S3 bucket; empty: AWS_REGION.
    sternpost_backup_s3_region: String as Text = "" => Supported;
    /// When to take full backups: a cron schedule, in UTC.
    sternpost_backup_schedule: String as Text = "0 */12 * * *" => Supported;
    /// Number of scheduled full backups to keep.
    sternpost_backup_retention: usize as Size = "5" => Supported;
    /// Also keep the backups that restore this period, such as 7d or 36h.
    sternpost_backup_keep_for: String as Text = "" => Supported;
    /// Between full backups, archive each change within this time; 0: no archive.
    sternpost_backup_archive_interval: Duration as GoDuration = "10s" => Supported;
    /// Compress full backups with zstd. etcdutl reads them after `zstd -d`.
    sternpost_backup_compress: bool as Bool = "false" => Supported;
    /// Encrypt backups for these age public keys (age1...).
    sternpost_backup_recipients: Vec<String> as List = "" => Supported;
    /// Maximum rate of uploads in bytes per second; 0: no limit.
    sternpost_backup_bandwidth: u64 as Uint = "0" => Supported;
    /// With --sternpost-join, if no member has data: restore these backups or this snapshot file.
    sternpost_restore_url: String as Text = "" => Supported;
    /// Flags of `snapshot restore` for that restore, such as at-revision=7,identity=key.txt.
    sternpost_restore_options: Vec<String> as List = "" => Supported;
    /// With --sternpost-join, if no member has data but --sternpost-backup-url has this cluster's backups: "wait", "restore" or "ignore".
    sternpost_if_backups_exist: IfBackupsExist as IfBackupsExist = "ignore" => Supported;

    Unsafe:
    /// Turn this member, with its data, into a new cluster of one member.
    force_new_cluster: bool as Bool = "false" => Supported;
    /// With --force-new-cluster, continue at a revision that no client has seen, so that watchers and Kubernetes list again. Not in etcd.
    sternpost_raise_revision: bool as Bool = "false" => Supported;
    /// Never sync to disk; a power failure then loses data.
    unsafe_no_fsync: bool as Bool = "false" => Supported;
}
