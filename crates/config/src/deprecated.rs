//! Flags that etcd 3.7 has removed. etcd refuses them; Sternpost accepts most of them with a
//! warning that names the successor, so that unit files written for etcd 3.5 still work.

/// How a deprecated flag is treated.
pub enum DeprecatedFlag {
    /// It sets another flag to the same value.
    Renamed(&'static str),
    /// It switches a feature gate.
    Gate(&'static str),
    /// It has no effect.
    Ignored,
}

const RENAMED: [(&str, &str); 19] = [
    // A second name of our own flag. It is released, so users' command lines have it.
    ("sternpost-patrol-rate", "sternpost-scrub-rate"),
    (
        "experimental-watch-progress-notify-interval",
        "watch-progress-notify-interval",
    ),
    ("experimental-corrupt-check-time", "corrupt-check-time"),
    (
        "experimental-compact-hash-check-time",
        "compact-hash-check-time",
    ),
    (
        "experimental-compaction-batch-limit",
        "compaction-batch-limit",
    ),
    (
        "experimental-compaction-sleep-interval",
        "compaction-sleep-interval",
    ),
    (
        "experimental-peer-skip-client-san-verification",
        "peer-skip-client-san-verification",
    ),
    ("experimental-downgrade-check-time", "downgrade-check-time"),
    (
        "experimental-warning-apply-duration",
        "warning-apply-duration",
    ),
    (
        "experimental-warning-unary-request-duration",
        "warning-unary-request-duration",
    ),
    (
        "experimental-bootstrap-defrag-threshold-megabytes",
        "bootstrap-defrag-threshold-megabytes",
    ),
    (
        "experimental-enable-distributed-tracing",
        "enable-distributed-tracing",
    ),
    (
        "experimental-distributed-tracing-address",
        "distributed-tracing-address",
    ),
    (
        "experimental-distributed-tracing-service-name",
        "distributed-tracing-service-name",
    ),
    (
        "experimental-distributed-tracing-instance-id",
        "distributed-tracing-instance-id",
    ),
    (
        "experimental-distributed-tracing-sampling-rate",
        "distributed-tracing-sampling-rate",
    ),
    ("experimental-memory-mlock", "memory-mlock"),
    (
        "experimental-snapshot-catchup-entries",
        "snapshot-catchup-entries",
    ),
    // The spelling in config files.
    (
        "experimental-snapshot-catch-up-entries",
        "snapshot-catchup-entries",
    ),
];

const GATES: [(&str, &str); 5] = [
    ("experimental-initial-corrupt-check", "InitialCorruptCheck"),
    (
        "experimental-compact-hash-check-enabled",
        "CompactHashCheck",
    ),
    ("experimental-enable-lease-checkpoint", "LeaseCheckpoint"),
    (
        "experimental-enable-lease-checkpoint-persist",
        "LeaseCheckpointPersist",
    ),
    (
        "experimental-stop-grpc-service-on-defrag",
        "StopGRPCServiceOnDefrag",
    ),
];

/// The flags of etcd's v2 bootstrap, each with the value that leaves it off. A member without data
/// must not ignore any other value, because it would found a cluster of its own.
const V2_BOOTSTRAP: [(&str, &str); 2] = [("discovery", ""), ("proxy", "off")];

const IGNORED: [&str; 29] = [
    "experimental-txn-mode-write-with-shared-buffer",
    "experimental-backend-bbolt-freelist-type",
    "experimental-enable-v2v3",
    "next-cluster-version-compatible",
    "discovery-proxy",
    "enable-v2",
    "proxy-failure-wait",
    "proxy-refresh-interval",
    "proxy-dial-timeout",
    "proxy-write-timeout",
    "proxy-read-timeout",
    "debug",
    "log-package-levels",
    "log-output",
    "cluster-active-size",
    "cluster-remove-delay",
    "cluster-sync-interval",
    "config",
    "force",
    "max-result-buffer",
    "max-retry-attempts",
    "peer-heartbeat-interval",
    "peer-election-timeout",
    "retry-interval",
    "snapshot",
    "v",
    "vv",
    "test.coverprofile",
    "test.outputdir",
];

/// Boolean flags, which can be given without a value.
const BOOLEANS: [&str; 10] = [
    "experimental-memory-mlock",
    "experimental-peer-skip-client-san-verification",
    "experimental-txn-mode-write-with-shared-buffer",
    "experimental-enable-distributed-tracing",
    "next-cluster-version-compatible",
    "enable-v2",
    "debug",
    "force",
    "snapshot",
    "v",
];

/// Returns how the flag `name` is treated if it is deprecated, and otherwise `None`.
pub fn find(name: &str) -> Option<DeprecatedFlag> {
    let in_table = |table: &[(&'static str, &'static str)]| {
        table
            .iter()
            .find(|(old, _)| *old == name)
            .map(|(_, new)| *new)
    };
    if let Some(new) = in_table(&RENAMED) {
        return Some(DeprecatedFlag::Renamed(new));
    }
    if let Some(gate) = in_table(&GATES) {
        return Some(DeprecatedFlag::Gate(gate));
    }
    let is_ignored = IGNORED.contains(&name) || in_table(&V2_BOOTSTRAP).is_some();
    is_ignored.then_some(DeprecatedFlag::Ignored)
}

/// Returns `name` if this value of the flag turns on v2 discovery or the v2 proxy.
pub fn v2_bootstrap(name: &str, value: &str) -> Option<&'static str> {
    let (flag, off_value) = V2_BOOTSTRAP.into_iter().find(|(flag, _)| *flag == name)?;
    (!value.is_empty() && value != off_value).then_some(flag)
}

/// Whether a deprecated flag can be given without a value.
pub fn is_bool(name: &str) -> bool {
    BOOLEANS.contains(&name) || name == "vv" || GATES.iter().any(|(old, _)| *old == name)
}
