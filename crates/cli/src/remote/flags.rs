//! etcdctl's global flags and their variables.

use super::{cluster::RemoteCluster, dial::Dialer};
use crate::source::{SourceFlags, boolean, given, parsed, urls};
use anyhow::anyhow;
use clap::Args;
use std::{sync::Arc, time::Duration};
use sternpost_config::parse_duration;
use sternpost_datadir::bootstrap::client_urls;
use sternpost_raft::peer::GrpcTransport;

/// Both are longer than etcdctl's defaults, because a member that needs a diagnosis is often slow.
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// etcd closes a connection that sends pings more often than every five seconds.
const KEEPALIVE_MIN: Duration = Duration::from_secs(6);

/// The endpoints of a running cluster, and the credentials for it.
#[derive(Args, Debug, Default)]
#[command(next_help_heading = "Options of etcdctl, each also as a variable such as ETCDCTL_CACERT")]
pub struct ClusterFlags {
    /// Client URLs, separated by commas; can be repeated [default: 127.0.0.1:2379]
    #[arg(long, value_name = "URLS")]
    endpoints: Vec<String>,
    /// Domain whose SRV records list the endpoints
    #[arg(short, long, value_name = "DOMAIN")]
    discovery_srv: Option<String>,
    /// Suffix of the SRV service name
    #[arg(long, value_name = "NAME")]
    discovery_srv_name: Option<String>,
    /// If false, endpoints from SRV records must present a certificate for the --discovery-srv
    /// domain [default: true]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_name = "true|false", value_parser = boolean)]
    insecure_discovery: Option<bool>,
    /// If false, endpoints without a scheme use TLS even without --cacert [default: true]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_name = "true|false", value_parser = boolean)]
    insecure_transport: Option<bool>,
    #[command(flatten)]
    credentials: SourceFlags,
    /// Token to use instead of a login
    #[arg(long, value_name = "TOKEN")]
    auth_jwt_token: Option<String>,
    /// Time limit for opening a connection [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    dial_timeout: Option<Duration>,
    /// Time limit for each request that doesn't read the whole store [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    command_timeout: Option<Duration>,
    /// A silent connection is closed after this time plus --keepalive-timeout [minimum: 6s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    keepalive_time: Option<Duration>,
    /// See --keepalive-time [minimum: 6s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    keepalive_timeout: Option<Duration>,
    /// Make `usage` print keys and prefixes in hexadecimal
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_name = "true|false", value_parser = boolean)]
    hex: Option<bool>,
    /// Print each request's type and result on stderr
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_name = "true|false", value_parser = boolean)]
    debug: Option<bool>,
    /// Accepted and ignored: requests are small
    #[arg(long = "max-request-bytes", value_name = "BYTES")]
    _max_request_bytes: Option<u64>,
    /// Accepted and ignored: keys are read in pages
    #[arg(long = "max-recv-bytes", value_name = "BYTES")]
    _max_recv_bytes: Option<u64>,
}

impl ClusterFlags {
    /// The flags of a command that names the endpoints in its own way.
    pub fn of(endpoints: Vec<String>, credentials: SourceFlags) -> Self {
        Self {
            endpoints,
            credentials,
            ..Self::default()
        }
    }

    /// Reads the variables and the TLS files. Doesn't connect yet.
    pub fn open(&self) -> anyhow::Result<RemoteCluster> {
        let time = |flag, variable: &str, default| {
            let time = parsed(flag, variable, parse_duration);
            time.map(|time| time.filter(|it| !it.is_zero()).unwrap_or(default))
        };
        let (files, has_files) = self.credentials.tls()?;
        let is_plain = parsed(
            self.insecure_transport,
            "ETCDCTL_INSECURE_TRANSPORT",
            boolean,
        )?;
        let (urls, server_name) = match given(&self.discovery_srv, "ETCDCTL_DISCOVERY_SRV") {
            Some(domain) if self.endpoints.is_empty() => self.discover(domain)?,
            _ => (self.urls(has_files || is_plain == Some(false))?, None),
        };
        let dial_timeout = time(self.dial_timeout, "ETCDCTL_DIAL_TIMEOUT", DIAL_TIMEOUT)?;
        let dialer = Arc::new(Dialer::new(&files, server_name.as_deref(), dial_timeout)?);
        let silence = [
            time(self.keepalive_time, "ETCDCTL_KEEPALIVE_TIME", KEEPALIVE_MIN)?,
            time(
                self.keepalive_timeout,
                "ETCDCTL_KEEPALIVE_TIMEOUT",
                KEEPALIVE_MIN,
            )?,
        ];
        let silence: Duration = silence.into_iter().map(|it| it.max(KEEPALIVE_MIN)).sum();
        let token = given(&self.auth_jwt_token, "ETCDCTL_AUTH_JWT_TOKEN");
        Ok(RemoteCluster {
            login: self.credentials.login(&urls)?,
            urls,
            transport: GrpcTransport::new(dialer.clone(), silence.max(dial_timeout)),
            dialer,
            token,
            command_timeout: time(
                self.command_timeout,
                "ETCDCTL_COMMAND_TIMEOUT",
                COMMAND_TIMEOUT,
            )?,
            debug: parsed(self.debug, "ETCDCTL_DEBUG", boolean)? == Some(true),
        })
    }

    /// Whether keys are printed as hex.
    pub fn is_hex(&self) -> anyhow::Result<bool> {
        Ok(parsed(self.hex, "ETCDCTL_HEX", boolean)? == Some(true))
    }

    fn urls(&self, is_tls: bool) -> anyhow::Result<Vec<String>> {
        let flags = (!self.endpoints.is_empty()).then(|| self.endpoints.join(","));
        let endpoints = given(&flags, "ETCDCTL_ENDPOINTS");
        let mut all = Vec::new();
        for endpoint in endpoints.as_deref().unwrap_or("127.0.0.1:2379").split(',') {
            match endpoint.split_once("://") {
                Some(("unix" | "unixs", _)) => all.push(endpoint.to_owned()),
                _ => all.extend(urls("--endpoints", endpoint, is_tls)?),
            }
        }
        Ok(all)
    }

    /// Returns the URLs, and the name that their certificates must be valid for.
    fn discover(&self, domain: String) -> anyhow::Result<(Vec<String>, Option<String>)> {
        let suffix = given(&self.discovery_srv_name, "ETCDCTL_DISCOVERY_SRV_NAME");
        let mut urls = client_urls(&domain, &suffix.unwrap_or_default())?;
        if parsed(
            self.insecure_discovery,
            "ETCDCTL_INSECURE_DISCOVERY",
            boolean,
        )? != Some(false)
        {
            return Ok((urls, None));
        }
        urls.retain(|url| url.starts_with("https://"));
        if urls.is_empty() {
            Err(anyhow!(
                "--insecure-discovery=false: {domain} has no _etcd-client-ssl records"
            ))
        } else {
            Ok((urls, Some(domain)))
        }
    }
}
