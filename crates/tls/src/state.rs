//! The rustls configuration for clients or for members, built from the current contents of the
//! files.

use super::{
    bundle::Bundle,
    groups::has_usual,
    hello::original,
    identity::identity,
    reloadable::ReloadableFiles,
    revoked::Revoked,
    rules::{ClientVerifier, RestoreMessages, ServerVerifier, Trust},
    settings::{Settings, Side},
    source::Source,
    suites::Suites,
    unmask::unmasking,
};
use rustls::{
    ClientConfig, ServerConfig,
    client::Resumption,
    crypto::CryptoProvider,
    server::{ClientHello, NoClientAuth, NoServerSessionStorage, danger::ClientCertVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
};
use std::{
    borrow::Cow,
    sync::{Arc, OnceLock},
};
use x509_parser::{certificate::X509Certificate, prelude::FromDer as _};

/// Protocols for ALPN. Browsers may use HTTP/2 for pages, too.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The TLS files. Each is reloaded separately, so an invalid file doesn't block changes to the
/// others.
pub struct Files {
    settings: Settings,
    suites: Suites,
    served: Option<ReloadableFiles<CertifiedKey>>,
    shown: Option<ReloadableFiles<CertifiedKey>>,
    authorities: Option<ReloadableFiles<Bundle>>,
    revoked: Option<ReloadableFiles<Revoked>>,
}

impl Files {
    /// Reads the files for the first time.
    pub fn open(settings: Settings, suites: Suites) -> Result<Self, String> {
        let pair = |pair: &Option<[Source; 2]>| {
            let pair = pair.clone();
            pair.map(|pair| ReloadableFiles::open(pair.into(), identity))
                .transpose()
        };
        let authorities = settings.authorities.clone();
        let authorities = authorities.map(|file| ReloadableFiles::open(vec![file], Bundle::parse));
        let revoked = settings.revoked.clone();
        let revoked = revoked.map(|file| ReloadableFiles::open(vec![file], Revoked::parse));
        let (served, mut shown) = (pair(&settings.served)?, pair(&settings.shown)?);
        if settings.side == Side::Clients {
            // The certificate for outgoing connections is unused, since the server never connects
            // to clients. Its files must still be valid, as in etcd.
            shown = None;
        }
        Ok(Self {
            served,
            shown,
            authorities: authorities.transpose()?,
            revoked: revoked.transpose()?,
            settings,
            suites,
        })
    }

    /// Whether any file is configured.
    pub fn are_there(&self) -> bool {
        self.served.is_some() || self.shown.is_some() || self.authorities.is_some()
    }

    /// Checks all files, and returns whether any value has changed.
    pub fn look(&mut self) -> bool {
        let looks = [
            self.served.as_mut().is_some_and(ReloadableFiles::look),
            self.shown.as_mut().is_some_and(ReloadableFiles::look),
            self.authorities.as_mut().is_some_and(ReloadableFiles::look),
            self.revoked.as_mut().is_some_and(ReloadableFiles::look),
        ];
        looks.contains(&true)
    }

    /// Builds the configuration from the current values.
    pub fn state(&self) -> State {
        let served = self.served.as_ref().map(|served| served.value().clone());
        let shown = self.shown.as_ref().map(|shown| shown.value().clone());
        let state = State {
            settings: self.settings.clone(),
            suites: self.suites.clone(),
            authorities: self.authorities.as_ref().map(|file| file.value().clone()),
            revoked: self.revoked.as_ref().map(|file| file.value().clone()),
            shown: shown.or(served.clone()),
            served,
            incoming: None,
            outgoing: OnceLock::new(),
        };
        let providers = [&self.suites.usual, &self.suites.provider];
        let make = |provider| state.make_incoming(provider, |sent| Cow::Borrowed(sent));
        let [usual, other] = providers.map(make);
        State {
            incoming: usual.zip(other).map(<[_; 2]>::from),
            ..state
        }
    }
}

/// The configuration for handshakes.
pub struct State {
    settings: Settings,
    suites: Suites,
    authorities: Option<Arc<Bundle>>,
    revoked: Option<Arc<Revoked>>,
    /// The certificate for incoming connections.
    served: Option<Arc<CertifiedKey>>,
    /// The certificate for outgoing connections.
    shown: Option<Arc<CertifiedKey>>,
    /// One configuration for clients that support a group in `groups::USUAL`, and one for all other
    /// clients.
    incoming: Option<[Arc<ServerConfig>; 2]>,
    outgoing: OnceLock<Arc<ClientConfig>>,
}

/// `Suites::new` has already checked the combination of versions and cipher suites.
const TRIED: &str = "versions and suites fit together";

impl State {
    /// The configuration for a client with this `ClientHello`; `None` without a certificate.
    /// Clients with a masked server name are rare, so their configuration is built on demand.
    pub fn incoming(&self, hello: &ClientHello<'_>, is_masked: bool) -> Option<Arc<ServerConfig>> {
        let is_usual = hello.named_groups().is_none_or(has_usual);
        if is_masked {
            let provider = match is_usual {
                true => &self.suites.usual,
                false => &self.suites.provider,
            };
            return self.make_incoming(&Arc::new(unmasking(provider)), original);
        }
        let [usual, other] = self.incoming.as_ref()?;
        Some(if is_usual { usual } else { other }.clone())
    }

    /// The configuration for outgoing connections.
    pub fn outgoing(&self) -> Arc<ClientConfig> {
        let made = self.outgoing.get_or_init(|| Arc::new(self.make_outgoing()));
        made.clone()
    }

    /// The earliest expiry time of the certificates for incoming and outgoing connections, in
    /// seconds since 1970. `None` without a certificate.
    pub fn expires(&self) -> Option<i64> {
        let certificates = self.served.iter().chain(&self.shown);
        let expiries = certificates.filter_map(|certificate| {
            let (_, own) = X509Certificate::from_der(certificate.cert.first()?).ok()?;
            Some(own.validity().not_after.timestamp())
        });
        expiries.min()
    }

    fn trust(&self, revoked: Option<Arc<Revoked>>) -> Trust {
        Trust {
            bundle: self.authorities.clone().unwrap_or_else(Bundle::of_system),
            allowed: self.settings.allowed.clone(),
            revoked,
            provider: self.suites.provider.clone(),
        }
    }

    fn make_incoming(
        &self,
        provider: &Arc<CryptoProvider>,
        sent: RestoreMessages,
    ) -> Option<Arc<ServerConfig>> {
        let served = self.served.clone()?;
        let rules: Arc<dyn ClientCertVerifier> = if self.settings.asks_callers {
            Arc::new(ClientVerifier {
                trust: self.trust(self.revoked.clone()),
                sent,
            })
        } else {
            Arc::new(NoClientAuth)
        };
        let mut config = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&self.suites.versions)
            .expect(TRIED)
            .with_client_cert_verifier(rules)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(served)));
        config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).into();
        // No session resumption: a resumed session would stay valid after its certificate is
        // revoked.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Some(Arc::new(config))
    }

    fn make_outgoing(&self) -> ClientConfig {
        let rules = ServerVerifier {
            // As in etcd, the revocation list applies only to incoming connections.
            trust: (!self.settings.is_self_made).then(|| self.trust(None)),
            provider: self.suites.provider.clone(),
        };
        let config = ClientConfig::builder_with_provider(self.suites.provider.clone())
            .with_protocol_versions(&self.suites.versions)
            .expect(TRIED)
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(rules));
        let mut config = match self.shown.clone() {
            Some(shown) => {
                config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(shown)))
            }
            None => config.with_no_client_auth(),
        };
        config.alpn_protocols = vec![PROTOCOLS[0].to_vec()];
        config.resumption = Resumption::disabled();
        config
    }
}
