//! Checks of the whole configuration, with etcd's messages.

use super::{
    authority::redact,
    flags::Config,
    notice::{ConfigMessage, invalid_config},
    urls::Url,
};
use std::{collections::BTreeSet, time::Duration};

/// A storage quota above this size causes a warning.
const QUOTA_SUGGESTED_MAX: i64 = 8 << 30;
/// A request size limit above this size causes a warning.
const REQUEST_SUGGESTED_MAX: usize = 10 << 20;
/// The maximum election timeout. A longer timeout was most likely given in the wrong unit.
const ELECTION_MAX: Duration = Duration::from_millis(50_000);

/// Runs the other checks that need neither disk nor network, in etcd's order, and adds warnings to
/// `notices`.
pub fn flags(
    config: &Config,
    given: &BTreeSet<String>,
    notices: &mut Vec<ConfigMessage>,
) -> Result<(), ConfigMessage> {
    log_rotation(config).map_err(invalid_config)?;
    if config.logger == "capnslog" {
        notices.push(ConfigMessage::new(
            "--logger=capnslog is ignored: the log has zap's format",
        ));
    }
    let is_given = |name: &str| given.contains(name);
    if config.sternpost_raise_revision == Some(true) && !config.force_new_cluster {
        return Err(invalid_config(
            "--sternpost-raise-revision needs --force-new-cluster: set both for one start, or neither",
        ));
    }
    if is_given("listen-client-urls")
        && !is_given("advertise-client-urls")
        && config.sternpost_join.is_empty()
    {
        return Err(invalid_config(
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
        ));
    }
    addresses(config).map_err(invalid_config)?;
    bootstrap(config, &is_given).map_err(invalid_config)?;
    timeouts(config).map_err(invalid_config)?;
    sampling_rate(config).map_err(invalid_config)?;
    let idle: Vec<&str> = config.feature_gates.without_effect().collect();
    if !idle.is_empty() {
        notices.push(ConfigMessage::new(format!(
            "--feature-gates: these gates have no effect: {}",
            idle.join(", ")
        )));
    }
    if config.quota_backend_bytes > QUOTA_SUGGESTED_MAX {
        notices.push(ConfigMessage::new(
            "backend quota exceeds the suggested maximum of 8 GiB",
        ));
    }
    if config.max_request_bytes > REQUEST_SUGGESTED_MAX {
        notices.push(ConfigMessage::new(
            "exceeded recommended request limit of 10 MiB",
        ));
    }
    if config.name == "default" {
        notices.push(ConfigMessage {
            text: "it isn't recommended to use default name, please set a value for --name"
                .to_owned(),
            field: Some(("name", config.name.clone())),
        });
    }
    Ok(())
}

fn sampling_rate(config: &Config) -> Result<(), String> {
    let why = match config.distributed_tracing_sampling_rate {
        _ if !config.enable_distributed_tracing => return Ok(()),
        0..=1_000_000 => return Ok(()),
        ..0 => "must be positive",
        _ => "must be less than 1000000",
    };
    Err(format!(
        "distributed tracing configuration is not valid: (tracing sampling rate {why})"
    ))
}

/// The first checks. Unlike with [`flags`], no further setting can correct what they find.
pub fn values(config: &Config) -> Result<(), String> {
    logging(config)?;
    config
        .rotation()
        .map_err(|why| format!("--log-rotation-config-json: {why}"))?;
    tls_versions(config)
}

fn logging(config: &Config) -> Result<(), String> {
    match config.logger.as_str() {
        "zap" | "capnslog" => {}
        other => {
            return Err(format!(
                "--logger: unknown logger option {other:?}: only \"zap\" is supported"
            ));
        }
    }
    if config.log_outputs.is_empty() {
        return Err("--log-outputs: open sink \"\": open : no such file or directory".to_owned());
    }
    if config.log_outputs.len() > 1 && config.log_outputs.iter().any(|output| output == "default") {
        return Err(
            "--log-outputs: multi logoutput for \"default\" is not supported yet".to_owned(),
        );
    }
    Ok(())
}

fn log_rotation(config: &Config) -> Result<(), String> {
    let outputs = &config.log_outputs;
    let files = outputs.iter().filter(|it| !is_stream(it)).count();
    // etcd takes the journal for a file, and accepts several streams without one.
    let is_console = matches!(&outputs[..], [one] if is_stream(one) && one != "systemd/journal");
    if config.enable_log_rotation && (files > 1 || is_console) {
        return Err(
            "--log-outputs requires a single file path when --enable-log-rotation is set"
                .to_owned(),
        );
    }
    Ok(())
}

/// Whether a log output names a stream or journald rather than a file.
pub fn is_stream(output: &str) -> bool {
    ["default", "stderr", "stdout", "systemd/journal"].contains(&output)
}

fn addresses(config: &Config) -> Result<(), String> {
    let listeners = [
        ("--listen-peer-urls", &config.listen_peer_urls),
        ("--listen-client-urls", &config.listen_client_urls),
        ("--listen-client-http-urls", &config.listen_client_http_urls),
        ("--listen-metrics-urls", &config.listen_metrics_urls),
    ];
    for (flag, urls) in listeners {
        if let Some(url) = urls.iter().find(|url| !url.is_bindable()) {
            let url = redact(&url.to_string());
            return Err(format!("{flag}: expected IP in URL for binding ({url})"));
        }
    }
    let advertised = [
        (
            "--initial-advertise-peer-urls",
            &config.initial_advertise_peer_urls,
        ),
        ("--advertise-client-urls", &config.advertise_client_urls),
    ];
    let has_empty_host = |url: &&Url| !url.scheme.is_file() && url.host().is_empty();
    for (flag, urls) in advertised {
        if let Some(url) = urls.iter().find(has_empty_host) {
            let url = redact(&url.to_string());
            return Err(format!("{flag}: unexpected empty host ({url})"));
        }
    }
    let is_taken = |url: &&Url| {
        config
            .listen_client_urls
            .iter()
            .any(|other| other.has_same_address(url))
    };
    if let Some(url) = config.listen_client_http_urls.iter().find(is_taken) {
        return Err(format!(
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {url}"
        ));
    }
    Ok(())
}

fn bootstrap(config: &Config, is_given: &dyn Fn(&str) -> bool) -> Result<(), String> {
    let sources = [
        is_given("initial-cluster") && !config.initial_cluster.is_empty(),
        !config.discovery_endpoints.is_empty(),
        !config.discovery_srv.is_empty(),
    ];
    if sources.into_iter().filter(|source| *source).count() > 1 {
        return Err(
            "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
                    \"discovery-endpoints\" or \"discovery-srv\""
                .to_owned(),
        );
    }
    if config.discovery_token.is_empty() != config.discovery_endpoints.is_empty() {
        return Err("both --discovery-token and --discovery-endpoints must be set".to_owned());
    }
    join(config, sources.contains(&true)).map_err(str::to_owned)
}

fn join(config: &Config, has_other_source: bool) -> Result<(), &'static str> {
    if config.sternpost_join.is_empty() {
        return if config.sternpost_replace_lost_members || !config.sternpost_statefulset.is_empty()
        {
            Err(
                "--sternpost-replace-lost-members and --sternpost-statefulset need --sternpost-join",
            )
        } else {
            Ok(())
        };
    }
    if has_other_source {
        return Err(
            "--sternpost-join replaces --initial-cluster and the --discovery flags: remove those flags",
        );
    }
    if config.sternpost_cluster_size == 0 {
        return Err("--sternpost-cluster-size must be at least 1");
    }
    let mut urls = config
        .sternpost_join
        .iter()
        .chain(&config.initial_advertise_peer_urls);
    if urls.any(|url| url.scheme.is_file()) {
        Err(
            "--sternpost-join needs http:// or https:// URLs, also in --initial-advertise-peer-urls",
        )
    } else {
        Ok(())
    }
}

fn timeouts(config: &Config) -> Result<(), String> {
    let (heartbeat, election) = (config.heartbeat_interval, config.election_timeout);
    if heartbeat.is_zero() {
        return Err("--heartbeat-interval must be >0 (set to 0ms)".to_owned());
    }
    if election.is_zero() {
        return Err("--election-timeout must be >0 (set to 0ms)".to_owned());
    }
    if 5 * heartbeat > election {
        return Err(format!(
            "--election-timeout[{}ms] should be at least as 5 times as --heartbeat-interval[{}ms]",
            election.as_millis(),
            heartbeat.as_millis()
        ));
    }
    if election > ELECTION_MAX {
        return Err(format!(
            "--election-timeout[{}ms] is too long, and should be set less than 50000ms",
            election.as_millis()
        ));
    }
    if config.compact_hash_check_time.is_zero() {
        return Err("--compact-hash-check-time must be >0 (set to 0s)".to_owned());
    }
    Ok(())
}

fn tls_versions(config: &Config) -> Result<(), String> {
    for (flag, version) in [
        ("--tls-min-version", &config.tls_min_version),
        ("--tls-max-version", &config.tls_max_version),
    ] {
        if !["", "TLS1.2", "TLS1.3"].contains(&version.as_str()) {
            return Err(format!(
                "{flag}: unexpected TLS version {version:?} (must be one of: TLS1.2, TLS1.3)"
            ));
        }
    }
    let (min, max) = (&config.tls_min_version, &config.tls_max_version);
    if !max.is_empty() && min > max {
        return Err(format!(
            "--tls-min-version, --tls-max-version: min version ({min}) is greater than max version ({max})"
        ));
    }
    if min == "TLS1.3" && !config.cipher_suites.is_empty() {
        return Err(
            "--cipher-suites: cipher suites cannot be configured when only TLS1.3 is enabled"
                .to_owned(),
        );
    }
    Ok(())
}
