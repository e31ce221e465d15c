//! TLS settings from the flags, for clients or for members.

use super::{self_signed, source::FlagFile, verifiers::Allowed};
use anyhow::{anyhow, bail};
use std::{
    fmt,
    path::{self, Path, PathBuf},
};
use sternpost_config::{Config, Url};

/// The kind of connections that settings apply to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// Client connections.
    Clients,
    /// Connections between members.
    Members,
}

impl Side {
    /// The full name of a flag, such as `--peer-cert-file`.
    fn flag(self, name: &str) -> String {
        match self {
            Self::Clients => format!("--{name}"),
            Self::Members => format!("--peer-{name}"),
        }
    }

    fn source(self, name: &str, path: &Path) -> Option<FlagFile> {
        (!path.as_os_str().is_empty()).then(|| FlagFile {
            flag: self.flag(name),
            path: path.to_owned(),
        })
    }
}

/// TLS settings for clients or for members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The kind of connections.
    pub side: Side,
    /// Certificate and key for incoming connections.
    pub server_cert: Option<[FlagFile; 2]>,
    /// Certificate and key for outgoing connections, if they differ from `server_cert`.
    pub client_cert: Option<[FlagFile; 2]>,
    /// Trusted CA certificates; `None` for those of the operating system.
    pub authorities: Option<FlagFile>,
    /// The revocation list.
    pub revoked: Option<FlagFile>,
    /// Requires a client certificate for incoming connections.
    pub client_cert_auth: bool,
    /// The names that client certificates must have.
    pub allowed: Allowed,
    /// Requires client certificates to be valid for the IP address of the caller.
    pub checks_address: bool,
    /// Whether to accept any server certificate, as when the members use self-signed ones.
    pub skips_verify: bool,
}

/// The summary that is logged at startup, in etcd's format. It contains paths, never the contents
/// of files.
impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [certificate, key] = paths(&self.server_cert);
        let [client_cert, client_key] = paths(&self.client_cert);
        write!(
            f,
            "cert = {}, key = {}, client-cert={}, client-key={}, trusted-ca = {}, client-cert-auth = {}, crl-file = {}",
            certificate,
            key,
            client_cert,
            client_key,
            path(self.authorities.as_ref()),
            self.client_cert_auth,
            path(self.revoked.as_ref()),
        )
    }
}

fn path(source: Option<&FlagFile>) -> path::Display<'_> {
    source
        .map_or(Path::new(""), |source| &source.path)
        .display()
}

fn paths(pair: &Option<[FlagFile; 2]>) -> [path::Display<'_>; 2] {
    [0, 1].map(|at| path(pair.as_ref().map(|pair| &pair[at])))
}

/// The values of the flags for clients or for members.
struct TlsFlags<'a> {
    side: Side,
    certificate: &'a Path,
    key: &'a Path,
    client_certificate: &'a Path,
    client_key: &'a Path,
    authorities: &'a Path,
    revoked: &'a Path,
    client_cert_auth: bool,
    allowed_names: &'a [String],
    allowed_hosts: &'a [String],
    checks_address: bool,
    /// For auto TLS: the directory and the URLs for which to generate a certificate.
    automatic: Option<(PathBuf, Vec<&'a Url>)>,
}

impl Settings {
    /// Settings for client connections.
    pub fn of_clients(config: &Config) -> anyhow::Result<Self> {
        let urls = config.listen_client_urls.iter();
        let urls = urls.chain(&config.listen_client_http_urls);
        let dir = config.data_dir.join("fixtures/client");
        let given = TlsFlags {
            side: Side::Clients,
            certificate: &config.cert_file,
            key: &config.key_file,
            client_certificate: &config.client_cert_file,
            client_key: &config.client_key_file,
            authorities: &config.trusted_ca_file,
            revoked: &config.client_crl_file,
            client_cert_auth: config.client_cert_auth,
            allowed_names: &[],
            allowed_hosts: &config.client_cert_allowed_hostname,
            checks_address: true,
            automatic: config.auto_tls.then(|| (dir, urls.collect())),
        };
        given.settings(config)
    }

    /// Settings for connections between members.
    pub fn of_members(config: &Config) -> anyhow::Result<Self> {
        let urls = config.listen_peer_urls.iter();
        let dir = config.data_dir.join("fixtures/peer");
        let given = TlsFlags {
            side: Side::Members,
            certificate: &config.peer_cert_file,
            key: &config.peer_key_file,
            client_certificate: &config.peer_client_cert_file,
            client_key: &config.peer_client_key_file,
            authorities: &config.peer_trusted_ca_file,
            revoked: &config.peer_crl_file,
            client_cert_auth: config.peer_client_cert_auth,
            allowed_names: &config.peer_cert_allowed_cn,
            allowed_hosts: &config.peer_cert_allowed_hostname,
            checks_address: !config.peer_skip_client_san_verification,
            automatic: config.peer_auto_tls.then(|| (dir, urls.collect())),
        };
        given.settings(config)
    }

    /// Settings for connections to the discovery service.
    pub fn of_discovery(config: &Config) -> anyhow::Result<Self> {
        let source = |flag: &str, path: &Path| {
            (!path.as_os_str().is_empty()).then(|| FlagFile {
                flag: flag.to_owned(),
                path: path.to_owned(),
            })
        };
        let certificate = source("--discovery-cert", &config.discovery_cert);
        let client_cert = match (
            certificate,
            source("--discovery-key", &config.discovery_key),
        ) {
            (Some(certificate), Some(key)) => Some([certificate, key]),
            (None, None) => None,
            (Some(alone), None) | (None, Some(alone)) => {
                bail!(
                    "{alone} is incomplete: --discovery-cert and --discovery-key must be set together"
                );
            }
        };
        let authorities = source("--discovery-cacert", &config.discovery_cacert);
        let skip_verify = config.discovery_insecure_skip_tls_verify;
        Ok(Self::of_client(client_cert, authorities, skip_verify))
    }

    /// Settings for outgoing connections only. The arguments specify the client certificate and the
    /// trusted CA certificates, and whether to accept every server certificate.
    pub fn of_client(
        client_cert: Option<[FlagFile; 2]>,
        authorities: Option<FlagFile>,
        skip_verify: bool,
    ) -> Self {
        Self {
            side: Side::Members,
            server_cert: None,
            client_cert,
            authorities,
            revoked: None,
            client_cert_auth: false,
            allowed: Allowed::All,
            checks_address: false,
            skips_verify: skip_verify,
        }
    }
}

impl TlsFlags<'_> {
    fn settings(self, config: &Config) -> anyhow::Result<Settings> {
        let side = self.side;
        let has_files = self.certificate != Path::new("") || self.key != Path::new("");
        if let Some((dir, urls)) = &self.automatic {
            if !has_files {
                self.warn_overridden();
                let years = config.self_signed_cert_validity;
                return Ok(auto_tls_settings(
                    side,
                    self_signed::certificate(dir, urls, years)?,
                ));
            }
            let flag = side.flag("auto-tls");
            tracing::warn!(flag, "ignoring auto TLS since certs given");
        }
        Ok(Settings {
            side,
            server_cert: self.pair("cert-file", self.certificate, "key-file", self.key)?,
            client_cert: self.pair(
                "client-cert-file",
                self.client_certificate,
                "client-key-file",
                self.client_key,
            )?,
            authorities: side.source("trusted-ca-file", self.authorities),
            revoked: match side {
                Side::Clients => side.source("client-crl-file", self.revoked),
                Side::Members => side.source("crl-file", self.revoked),
            },
            client_cert_auth: self.client_cert_auth || self.authorities != Path::new(""),
            allowed: self.allowed()?,
            checks_address: self.checks_address,
            skips_verify: false,
        })
    }

    fn allowed(&self) -> anyhow::Result<Allowed> {
        match (self.allowed_names, self.allowed_hosts) {
            ([], []) => Ok(Allowed::All),
            (names, []) => Ok(Allowed::Common(names.into())),
            ([], hosts) => Ok(Allowed::Hosts(hosts.into())),
            (names, hosts) => Err(anyhow!(
                "AllowedCNs and AllowedHostnames are mutually exclusive (cns={}, hostnames={}): \
                 set {} or {}",
                quoted(names),
                quoted(hosts),
                self.side.flag("cert-allowed-cn"),
                self.side.flag("cert-allowed-hostname"),
            )),
        }
    }

    /// A certificate and its key. One without the other is an error.
    fn pair(
        &self,
        certificate_name: &str,
        certificate: &Path,
        key_name: &str,
        key: &Path,
    ) -> anyhow::Result<Option<[FlagFile; 2]>> {
        let certificate = self.side.source(certificate_name, certificate);
        match (certificate, self.side.source(key_name, key)) {
            (Some(certificate), Some(key)) => Ok(Some([certificate, key])),
            (None, None) => Ok(None),
            (Some(alone), None) => Err(anyhow!(
                "{alone} has no key: set {}",
                self.side.flag(key_name)
            )),
            (None, Some(alone)) => Err(anyhow!(
                "{alone} has no certificate: set {}",
                self.side.flag(certificate_name)
            )),
        }
    }

    /// Warns about flags that auto TLS overrides. etcd overrides these flags, too.
    fn warn_overridden(&self) {
        let paths = [self.authorities, self.revoked, self.client_certificate];
        let has_rules = self.client_cert_auth
            || !self.allowed_names.is_empty()
            || !self.allowed_hosts.is_empty()
            || paths.iter().any(|path| *path != Path::new(""));
        if has_rules {
            let flag = self.side.flag("auto-tls");
            tracing::warn!(
                flag,
                "auto TLS doesn't verify certificates; ignoring the other TLS flags for these connections"
            );
        }
    }
}

fn auto_tls_settings(side: Side, [certificate, key]: [PathBuf; 2]) -> Settings {
    let source = |path| FlagFile {
        flag: side.flag("auto-tls"),
        path,
    };
    Settings {
        side,
        server_cert: Some([source(certificate), source(key)]),
        client_cert: None,
        authorities: None,
        revoked: None,
        client_cert_auth: false,
        allowed: Allowed::All,
        checks_address: true,
        skips_verify: true,
    }
}

/// Formats a list of strings as Go does.
fn quoted(texts: &[String]) -> String {
    let texts: Vec<String> = texts.iter().map(|text| format!("{text:?}")).collect();
    format!("[{}]", texts.join(" "))
}
