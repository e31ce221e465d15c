//! Logs the startup and shutdown messages in etcd's wording. Also sets the constant metrics.

use crate::{member::Member, transport::Listener};
use sternpost_config::version::{self, ETCD_VERSION};
use sternpost_config::{Config, ConfigMessage, Stage, Url, join_urls};
use sternpost_datadir::bootstrap::DataDir;
use sternpost_metrics::Metrics;
use sternpost_process::logging::{self, FATAL};
use sternpost_raft::Identity;
use tokio::signal::unix::SignalKind;

/// Logs the warnings about the configuration.
pub fn notices(notices: &[ConfigMessage]) {
    for notice in notices {
        let text = &notice.text;
        match &notice.field {
            None => tracing::warn!("{text}"),
            Some(("name", value)) => tracing::warn!(name = value, "{text}"),
            Some(("path", value)) => tracing::warn!(path = value, "{text}"),
            Some(("key", value)) => tracing::warn!(key = value, "{text}"),
            Some((_, value)) => tracing::warn!("environment-variable" = value, "{text}"),
        }
    }
}

/// Logs why the configuration is refused.
pub fn refusal(why: &ConfigMessage) {
    let text = &why.text;
    match &why.field {
        Some(("error", error)) => tracing::warn!(error, "{text}"),
        Some((_, value)) => {
            tracing::error!(target: FATAL, { "environment-variable" = value }, "{text}")
        }
        None => tracing::error!(target: FATAL, "{text}"),
    }
}

/// Logs the command line.
pub fn arguments(program: &str, arguments: &[String]) {
    let all = std::iter::once(program).chain(arguments.iter().map(String::as_str));
    let all = logging::arguments(all);
    tracing::info!(args = ?all, "Running: ");
}

/// Logs why the server could not start.
pub fn fatal(error: &dyn std::fmt::Display) {
    tracing::error!(target: FATAL, error = error.to_string(), "failed to start");
}

fn texts(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}

/// Logs the URLs of listeners that are about to be bound.
pub fn listening(kind: &str, urls: &[Url]) {
    let urls = texts(urls);
    match kind {
        "peer" => tracing::info!("listen-peer-urls" = ?urls, "configuring peer listeners"),
        _ => tracing::info!("listen-client-urls" = ?urls, "configuring client listeners"),
    }
}

/// Logs versions and settings.
pub fn starting(config: &Config, dir: &DataDir, has_data: bool) {
    let cluster: Vec<String> = config
        .initial_cluster
        .iter()
        .map(|founder| format!("{}={}", founder.name, founder.url))
        .collect();
    tracing::info!(
        "etcd-version" = ETCD_VERSION,
        "sternpost-version" = version::VERSION,
        "git-sha" = version::commit(),
        "rust-version" = env!("CARGO_PKG_RUST_VERSION"),
        "go-os" = std::env::consts::OS,
        "go-arch" = version::arch(),
        "max-cpu-available" = std::thread::available_parallelism().map_or(1, usize::from),
        "member-initialized" = has_data,
        name = config.name,
        "data-dir" = %config.data_dir.display(),
        "wal-dir" = %config.wal_dir.display(),
        "member-dir" = %dir.member.display(),
        "heartbeat-interval" = ?config.heartbeat_interval,
        "election-timeout" = ?config.election_timeout,
        "snapshot-count" = config.snapshot_count,
        "initial-advertise-peer-urls" = ?texts(&config.initial_advertise_peer_urls),
        "listen-peer-urls" = ?texts(&config.listen_peer_urls),
        "advertise-client-urls" = ?texts(&config.advertise_client_urls),
        "listen-client-urls" = ?texts(&config.listen_client_urls),
        "listen-metrics-urls" = ?texts(&config.listen_metrics_urls),
        "initial-cluster" = cluster.join(","),
        "initial-cluster-state" = config.initial_cluster_state.text(),
        "quota-backend-bytes" = config.effective_quota_bytes().map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX)),
        "max-request-bytes" = config.max_request_bytes,
        "auto-compaction-mode" = config.auto_compaction_mode.text(),
        "auto-compaction" = ?config.auto_compaction(),
        "starting an etcd server"
    );
    if config.unsafe_no_fsync {
        tracing::warn!("--unsafe-no-fsync is set: a power failure loses data");
    }
}

/// Sets the metrics whose values never change.
pub fn constants(metrics: &Metrics, config: &Config, identity: Identity) {
    let server = &metrics.server;
    let quota = config
        .effective_quota_bytes()
        .map_or(config.quota_backend_bytes, |bytes| {
            i64::try_from(bytes).unwrap_or(i64::MAX)
        });
    server.quota_backend_bytes.set(quota);
    server.version.with_label_values(&[ETCD_VERSION]).set(1);
    let own = server.build.with_label_values(&[version::build()]);
    own.set(1);
    server
        .go_version
        .with_label_values(&[concat!("none (Rust ", env!("CARGO_PKG_RUST_VERSION"), ")")])
        .set(1);
    server
        .id
        .with_label_values(&[&format!("{:x}", identity.member_id)])
        .set(1);
    server.auth_revision.set(1);
    for (name, stage) in [("AllAlpha", Stage::Alpha), ("AllBeta", Stage::Beta)] {
        server
            .feature_enabled
            .with_label_values(&[name, stage.label()])
            .set(0);
    }
    for (gate, on) in config.feature_gates.all() {
        server
            .feature_enabled
            .with_label_values(&[gate.name, gate.stage.label()])
            .set(i64::from(on));
    }
    tracing::info!(
        "local-member-id" = format!("{:x}", identity.member_id),
        "cluster-id" = format!("{:x}", identity.cluster_id),
        "starting local member"
    );
}

/// Logs the peer and metrics listeners, which start serving even before there is a leader.
pub fn serving(member: &Member, peer: &[Listener], metrics: &[Listener]) {
    let config = &member.config;
    tracing::info!(
        "local-member-id" = format!("{:x}", member.identity.member_id),
        "initial-advertise-peer-urls" = ?texts(&config.initial_advertise_peer_urls),
        "listen-peer-urls" = ?texts(&config.listen_peer_urls),
        "advertise-client-urls" = ?texts(&config.advertise_client_urls),
        "listen-client-urls" = ?texts(&config.listen_client_urls),
        "listen-metrics-urls" = ?texts(&config.listen_metrics_urls),
        "now serving peer/client/metrics"
    );
    for listener in peer {
        tracing::info!(address = listener.address, "serving peer traffic");
    }
    for listener in metrics {
        tracing::info!(address = listener.url.to_string(), "serving metrics");
    }
}

/// Logs that clients are served, and at which addresses.
pub fn ready(member: &Member, client: &[Listener], http: &[Listener]) {
    tracing::info!("ready to serve client requests");
    let traffic = if http.is_empty() { "grpc+http" } else { "grpc" };
    let kinds = client
        .iter()
        .map(|listener| (listener, traffic))
        .chain(http.iter().map(|listener| (listener, "http")));
    for (listener, traffic) in kinds {
        let address = &listener.address;
        if listener.protocols.plain {
            tracing::info!(
                traffic,
                address,
                "serving client traffic insecurely; this is strongly discouraged!"
            );
        }
        if listener.protocols.tls.is_some() {
            tracing::info!(traffic, address, "serving client traffic securely");
        }
    }
    let endpoint = member
        .config
        .advertise_client_urls
        .first()
        .map_or_else(String::new, Url::to_string);
    tracing::info!("to try it: etcdctl --endpoints={endpoint} put greeting hello");
    if member.config.sternpost_console != sternpost_config::ConsoleMode::Off {
        let urls = member.config.listen_client_http_urls.first();
        let base = urls.map_or(endpoint, Url::to_string);
        tracing::info!("the console is at {base}/console/");
    }
}

/// Logs the signal that ends the process.
pub fn signal(signal: SignalKind) {
    let name = if signal == SignalKind::interrupt() {
        "interrupt"
    } else {
        "terminated"
    };
    tracing::info!(signal = name, "received signal; shutting down");
}

/// Logs that the cluster has removed this member.
pub fn removed() {
    let error = "the member has been permanently removed from the cluster";
    tracing::warn!(error, "server error");
    let advice = "to join again, move the data directory away and run `etcdctl member add`; keep it if the cluster was \
        recovered without this member, since it may have newer writes";
    tracing::warn!(advice, "data-dir used by this member must be removed");
}

/// Logs the message that marks the start or the end of a shutdown.
pub fn closing(config: &Config, text: &str) {
    tracing::info!(
        name = config.name,
        "data-dir" = %config.data_dir.display(),
        "advertise-peer-urls" = ?[join_urls(&config.initial_advertise_peer_urls)],
        "advertise-client-urls" = ?[join_urls(&config.advertise_client_urls)],
        "{text}"
    );
}
