//! The rustls configuration for clients or for members, built from the current contents of the
//! files.

use super::{
    bundle::Bundle,
    connections::Verified,
    groups::has_preferred,
    identity::identity,
    reloadable::ReloadableFiles,
    revoked::Revoked,
    settings::{Settings, Side},
    sni::hello::original,
    sni::unmask::unmasking,
    source::FlagFile,
    suites::Suites,
    verifiers::{ClientVerifier, RestoreMessages, ServerVerifier, Trust},
    x509::{Certificate, Purpose},
};
use rustls::{
    ClientConfig, ServerConfig,
    client::Resumption,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, UnixTime},
    server::{ClientHello, NoClientAuth, NoServerSessionStorage, danger::ClientCertVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
};
use std::{
    borrow::Cow,
    sync::{Arc, OnceLock},
};
use x509_parser::{certificate::X509Certificate, prelude::FromDer as _};

/// The protocols offered through ALPN. Browsers may also use HTTP/2 for plain HTTP endpoints.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The TLS files. Each is reloaded separately, so an invalid file doesn't block changes to the
/// others.
pub struct Files {
    settings: Settings,
    suites: Suites,
    server_cert: Option<ReloadableFiles<CertifiedKey>>,
    client_cert: Option<ReloadableFiles<CertifiedKey>>,
    authorities: Option<ReloadableFiles<Bundle>>,
    revoked: Option<ReloadableFiles<Revoked>>,
}

impl Files {
    /// Reads the files for the first time.
    pub fn open(settings: Settings, suites: Suites) -> anyhow::Result<Self> {
        let pair = |pair: &Option<[FlagFile; 2]>| {
            let pair = pair.clone();
            pair.map(|pair| ReloadableFiles::open(pair.into(), identity))
                .transpose()
        };
        let authorities = settings.authorities.clone();
        let authorities = authorities.map(|file| ReloadableFiles::open(vec![file], Bundle::parse));
        let revoked = settings.revoked.clone();
        let revoked = revoked.map(|file| ReloadableFiles::open(vec![file], Revoked::parse));
        let (server_cert, mut client_cert) =
            (pair(&settings.server_cert)?, pair(&settings.client_cert)?);
        if settings.side == Side::Clients {
            // On the client side, the certificate for outgoing connections is unused, since the
            // server never connects to clients. Its files must still be valid, as in etcd.
            client_cert = None;
        }
        Ok(Self {
            server_cert,
            client_cert,
            authorities: authorities.transpose()?,
            revoked: revoked.transpose()?,
            settings,
            suites,
        })
    }

    /// Whether any file is configured.
    pub fn has_any(&self) -> bool {
        self.server_cert.is_some()
            || self.client_cert.is_some()
            || self.authorities.is_some()
            || self.revoked.is_some()
    }

    /// The last valid revocation list, if there is such a file.
    pub fn revoked(&self) -> Option<&Arc<Revoked>> {
        self.revoked.as_ref().map(ReloadableFiles::value)
    }

    /// Checks all files, and returns whether any value has changed.
    pub fn reload(&mut self) -> bool {
        let reloaded = [
            self.server_cert
                .as_mut()
                .is_some_and(ReloadableFiles::reload),
            self.client_cert
                .as_mut()
                .is_some_and(ReloadableFiles::reload),
            self.authorities
                .as_mut()
                .is_some_and(ReloadableFiles::reload),
            self.revoked.as_mut().is_some_and(ReloadableFiles::reload),
        ];
        reloaded.contains(&true)
    }

    /// Builds the configuration from the current values.
    pub fn state(&self) -> HandshakeConfig {
        let server_cert = self
            .server_cert
            .as_ref()
            .map(|server_cert| server_cert.value().clone());
        let client_cert = self
            .client_cert
            .as_ref()
            .map(|client_cert| client_cert.value().clone());
        let state = HandshakeConfig {
            settings: self.settings.clone(),
            suites: self.suites.clone(),
            authorities: self.authorities.as_ref().map(|file| file.value().clone()),
            revoked: self.revoked().cloned(),
            lacks_list: self
                .revoked
                .as_ref()
                .is_some_and(ReloadableFiles::is_broken),
            client_cert: client_cert.or(server_cert.clone()),
            server_cert,
            incoming: None,
            outgoing: OnceLock::new(),
        };
        let providers = [&self.suites.preferred, &self.suites.provider];
        let make = |provider| state.make_incoming(provider, |sent| Cow::Borrowed(sent));
        let [preferred, other] = providers.map(make);
        HandshakeConfig {
            incoming: preferred.zip(other).map(<[_; 2]>::from),
            ..state
        }
    }
}

/// The configuration for handshakes.
pub struct HandshakeConfig {
    settings: Settings,
    suites: Suites,
    authorities: Option<Arc<Bundle>>,
    revoked: Option<Arc<Revoked>>,
    lacks_list: bool,
    /// The certificate for incoming connections.
    server_cert: Option<Arc<CertifiedKey>>,
    /// The certificate for outgoing connections.
    client_cert: Option<Arc<CertifiedKey>>,
    /// One configuration for clients that support a group in `groups::PREFERRED`, and one for all other
    /// clients.
    incoming: Option<[Arc<ServerConfig>; 2]>,
    outgoing: OnceLock<Arc<ClientConfig>>,
}

/// `Suites::new` has already checked the combination of versions and cipher suites.
const VALIDATED: &str = "versions and suites fit together";

impl HandshakeConfig {
    /// The configuration for a client with this `ClientHello`; `None` if the server has no
    /// certificate. `is_masked` means that the client's server name was hidden from rustls, which
    /// would reject it. Such clients are rare, so their configuration is built on demand.
    pub fn incoming(&self, hello: &ClientHello<'_>, is_masked: bool) -> Option<Arc<ServerConfig>> {
        let is_preferred = hello.named_groups().is_none_or(has_preferred);
        if is_masked {
            let provider = if is_preferred {
                &self.suites.preferred
            } else {
                &self.suites.provider
            };
            return self.make_incoming(&Arc::new(unmasking(provider)), original);
        }
        let [preferred, other] = self.incoming.as_ref()?;
        Some(if is_preferred { preferred } else { other }.clone())
    }

    /// The configuration for outgoing connections.
    pub fn outgoing(&self) -> Arc<ClientConfig> {
        let made = self.outgoing.get_or_init(|| Arc::new(self.make_outgoing()));
        made.clone()
    }

    /// The earliest expiry time of the certificates for incoming and outgoing connections, in
    /// seconds since 1970. `None` without a certificate.
    pub fn expires(&self) -> Option<i64> {
        let certificates = self.server_cert.iter().chain(&self.client_cert);
        let expiries = certificates.filter_map(|certificate| {
            let (_, own) = X509Certificate::from_der(certificate.cert.first()?).ok()?;
            Some(own.validity().not_after.timestamp())
        });
        expiries.min()
    }

    /// When the first CA above this member's certificates expires, or the last trusted CA if that
    /// is earlier. An old CA that is still in the bundle after a rotation doesn't count.
    pub fn authority_expires(&self) -> Option<i64> {
        let end = |certificate: &Certificate<'_>| *certificate.validity.end();
        let trusted = self.authorities.iter().flat_map(|it| it.certificates());
        let trusted: Vec<_> = trusted.flat_map(|it| Certificate::read(it)).collect();
        let mut ends = Vec::from_iter(trusted.iter().map(end).max());
        for own in self.server_cert.iter().chain(&self.client_cert) {
            let chain: Vec<_> = own
                .cert
                .iter()
                .flat_map(|it| Certificate::read(it))
                .collect();
            let path = std::iter::successors(chain.first(), |below| {
                let known = chain.iter().chain(&trusted);
                let issuers =
                    known.filter(|it| it.subject == below.issuer && it.subject != below.subject);
                issuers.max_by_key(|it| end(it))
            });
            ends.extend(path.skip(1).take(chain.len()).map(end));
        }
        ends.into_iter().min()
    }

    /// Describes a handshake that has just verified `chain`; `None` unless a list can revoke it.
    pub fn verified(
        &self,
        chain: Option<&[CertificateDer<'static>]>,
        purpose: Purpose,
    ) -> Option<Verified> {
        let is_revocable = self.revoked.is_some() && !self.settings.skips_verify;
        Some(Verified {
            chain: chain.filter(|_| is_revocable)?.to_vec(),
            purpose,
            trust: self.trust(),
            time: UnixTime::now(),
        })
    }

    /// Whether servers need a certificate from a CA file.
    pub fn has_authorities(&self) -> bool {
        self.authorities.is_some() && !self.settings.skips_verify
    }

    fn trust(&self) -> Trust {
        Trust {
            bundle: self.authorities.clone().unwrap_or_else(Bundle::of_system),
            allowed: self.settings.allowed.clone(),
            revoked: self.revoked.clone(),
            lacks_list: self.lacks_list,
            provider: self.suites.provider.clone(),
        }
    }

    fn make_incoming(
        &self,
        provider: &Arc<CryptoProvider>,
        sent: RestoreMessages,
    ) -> Option<Arc<ServerConfig>> {
        let server_cert = self.server_cert.clone()?;
        let rules: Arc<dyn ClientCertVerifier> = if self.settings.client_cert_auth {
            Arc::new(ClientVerifier {
                trust: self.trust(),
                sent,
            })
        } else {
            Arc::new(NoClientAuth)
        };
        let mut config = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&self.suites.versions)
            .expect(VALIDATED)
            .with_client_cert_verifier(rules)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(server_cert)));
        config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).into();
        // No session resumption: a resumed session would stay valid after its certificate is
        // revoked.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Some(Arc::new(config))
    }

    fn make_outgoing(&self) -> ClientConfig {
        let rules = ServerVerifier {
            // The revocation list applies, because the leader dials the members that get its data.
            trust: (!self.settings.skips_verify).then(|| self.trust()),
            provider: self.suites.provider.clone(),
        };
        let config = ClientConfig::builder_with_provider(self.suites.provider.clone())
            .with_protocol_versions(&self.suites.versions)
            .expect(VALIDATED)
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(rules));
        let mut config = match self.client_cert.clone() {
            Some(client_cert) => {
                config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(client_cert)))
            }
            None => config.with_no_client_auth(),
        };
        config.alpn_protocols = vec![PROTOCOLS[0].to_vec()];
        config.resumption = Resumption::disabled();
        config
    }
}
