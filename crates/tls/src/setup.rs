//! The TLS setup of the process, created once from the flags at startup.

use super::{
    expiry::ExpiryGauges,
    incoming::TlsAcceptor,
    outgoing::TlsDialer,
    reloader::TlsReloader,
    settings::{Settings, Side},
    suites::Suites,
};
use anyhow::{anyhow, bail};
use std::{path::Path, sync::Arc};
use sternpost_config::{Config, Url};

/// The process's TLS acceptors and its dialer.
pub struct Tls {
    /// For client URLs; `None` if no client URL uses TLS.
    pub clients: Option<Arc<TlsAcceptor>>,
    /// For metrics URLs.
    pub metrics: Option<Arc<TlsAcceptor>>,
    /// For peer URLs.
    pub members: Option<Arc<TlsAcceptor>>,
    /// For connections to other members.
    pub outgoing: Arc<TlsDialer>,
    /// Gauges for the certificates' expiry times: those for clients, if any, then those for members.
    pub expiries: Vec<ExpiryGauges>,
}

impl Tls {
    /// Reads the flags and all required files. The error is one sentence.
    pub fn open(config: &Config) -> anyhow::Result<Self> {
        let suites = Suites::new(config)?;
        let settings = Settings::of_members(config)?;
        let url = encrypted(&config.listen_peer_urls);
        if let (Some(url), None) = (url, &settings.server_cert) {
            bail!(
                "TLS key/cert (--peer-cert-file, --peer-key-file) must be provided for peer url {url} with HTTPS scheme"
            );
        }
        let checks_address = settings.checks_address;
        if settings.server_cert.is_some() {
            log_started("starting with peer TLS", &settings, config);
        }
        let members = Arc::new(TlsReloader::open(settings, suites.clone())?);
        let incoming = || Arc::new(TlsAcceptor::of_members(members.clone(), checks_address));
        let clients = open_clients(config, suites)?;
        let reloaders = clients
            .iter()
            .zip([Side::Clients])
            .chain([(&members, Side::Members)]);
        Ok(Self {
            expiries: reloaders
                .map(|(reloader, side)| ExpiryGauges::new(reloader.clone(), side))
                .collect(),
            clients: clients
                .clone()
                .map(|reloader| Arc::new(TlsAcceptor::of_clients(reloader, false))),
            // As in etcd, metrics URLs check the caller's address against its certificate, just as
            // peer URLs do.
            metrics: clients.map(|reloader| Arc::new(TlsAcceptor::of_clients(reloader, true))),
            members: url.map(|_| incoming()),
            outgoing: Arc::new(outgoing(config, members)),
        })
    }
}

/// The dialer for connections to other members.
///
/// If DNS discovery is used with the operating system's CA certificates, every member's certificate
/// must be valid for the discovery domain, as in etcd. Without this rule, an attacker who can
/// change SRV records could redirect members to any host for which the attacker holds a valid
/// certificate.
fn outgoing(config: &Config, members: Arc<TlsReloader>) -> TlsDialer {
    let outgoing = TlsDialer::new(members).bound_to(config.member_address());
    let domain = &config.discovery_srv;
    if domain.is_empty() || config.peer_trusted_ca_file != Path::new("") {
        return outgoing;
    }
    outgoing.for_name(domain.clone())
}

fn encrypted(urls: &[Url]) -> Option<&Url> {
    urls.iter().find(|url| url.scheme.is_tls())
}

/// Opens the TLS files for clients, if a client or metrics URL uses TLS. If no such URL does, the
/// files aren't read, so invalid files cause no error.
fn open_clients(config: &Config, suites: Suites) -> anyhow::Result<Option<Arc<TlsReloader>>> {
    warn_ignored(config);
    let urls = [&config.listen_client_urls, &config.listen_client_http_urls];
    let for_clients = urls.into_iter().find_map(|urls| encrypted(urls));
    let for_metrics = encrypted(&config.listen_metrics_urls);
    if for_clients.or(for_metrics).is_none() && !config.auto_tls {
        return Ok(None);
    }
    let settings = Settings::of_clients(config)?;
    match (&settings.server_cert, for_clients, for_metrics) {
        (None, Some(url), _) => Err(anyhow!(
            "TLS key/cert (--cert-file, --key-file) must be provided for client url {url} with HTTPS scheme"
        )),
        (None, None, Some(_)) => Err(anyhow!(
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
        )),
        (_, None, None) => Ok(None),
        _ => {
            log_started("starting with client TLS", &settings, config);
            Ok(Some(Arc::new(TlsReloader::open(settings, suites)?)))
        }
    }
}

fn log_started(text: &str, settings: &Settings, config: &Config) {
    let (info, suites) = (settings.to_string(), &config.cipher_suites);
    tracing::info!("tls-info" = info, "cipher-suites" = ?suites, "{text}");
}

/// Warns about client URLs without TLS, for which the certificate flags have no effect.
fn warn_ignored(config: &Config) {
    let urls = config.listen_client_urls.iter();
    let urls = urls.chain(&config.listen_client_http_urls);
    for url in urls.filter(|url| !url.scheme.is_tls()) {
        let url = url.to_string();
        if config.cert_file != Path::new("") || config.auto_tls {
            tracing::warn!(
                "client-url" = url,
                "scheme is http or unix while key and cert files are present; ignoring key and cert files"
            );
        }
        if config.client_cert_auth {
            tracing::warn!(
                "client-url" = url,
                "scheme is http or unix while --client-cert-auth is enabled; ignoring client cert auth for this URL"
            );
        }
    }
}
