//! Certificate verification for rustls: [`ClientVerifier`] verifies clients, [`ServerVerifier`]
//! verifies servers.

use super::{
    bundle::{Bundle, seconds},
    names::Names,
    revoked::Revoked,
    x509::{self, Certificate, Purpose, VerifyError, VerifyOptions},
};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use std::{borrow::Cow, sync::Arc};

/// Names that a valid certificate must have in order to be accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Allowed {
    /// Any name.
    All,
    /// One of these common names.
    Common(Vec<String>),
    /// One of these DNS names or IP addresses.
    Hosts(Vec<String>),
}

impl Allowed {
    fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        let names = || Names::of(certificate).unwrap_or_default();
        let is_allowed = match self {
            Self::All => true,
            Self::Common(allowed) => allowed.contains(&names().common),
            Self::Hosts(allowed) => {
                let names = names();
                allowed.iter().any(|host| names.include(host))
            }
        };
        if is_allowed {
            return Ok(());
        }
        let why: Box<dyn std::error::Error + Send + Sync> =
            "client certificate authentication failed".into();
        Err(CertificateError::Other(OtherError(why.into())).into())
    }
}

/// The trust settings for the certificates of the other end.
#[derive(Clone, Debug)]
pub struct Trust {
    /// Trusted CA certificates.
    pub bundle: Arc<Bundle>,
    /// Accepted names.
    pub allowed: Allowed,
    /// The revocation list.
    pub revoked: Option<Arc<Revoked>>,
    /// Whether the list's file is unusable now, so that any certificate may be revoked.
    pub lacks_list: bool,
    /// Supported signature algorithms.
    pub provider: Arc<CryptoProvider>,
}

impl Trust {
    /// Verifies a certificate, which has come with `others`.
    pub fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        purpose: Purpose,
        time: UnixTime,
    ) -> Result<(), Error> {
        if self.lacks_list {
            return Err(CertificateError::UnknownRevocationStatus.into());
        }
        let leaf = read(certificate)?;
        let intermediates: Vec<Certificate<'_>> =
            others.iter().map(read).collect::<Result<_, _>>()?;
        let issuers = intermediates.iter().map(|one| one.issuer);
        let subjects: Vec<&[u8]> = issuers.chain([leaf.issuer, leaf.subject]).collect();
        let mut roots = self.bundle.named(&subjects);
        if let Some(revoked) = &self.revoked {
            let mut presented = intermediates.iter().chain([&leaf]);
            if presented.any(|one| revoked.revokes(one)) {
                return Err(CertificateError::Revoked.into());
            }
            roots.retain(|root| !revoked.revokes_authority(root));
        }
        let options = VerifyOptions {
            roots: &roots,
            intermediates: &intermediates,
            purpose,
            now: seconds(time),
            algorithms: self.algorithms(),
        };
        x509::verify(&leaf, &options).map_err(refused)?;
        self.allowed.check(certificate)
    }

    fn algorithms(&self) -> &WebPkiSupportedAlgorithms {
        &self.provider.signature_verification_algorithms
    }
}

fn read<'a>(certificate: &'a CertificateDer<'_>) -> Result<Certificate<'a>, Error> {
    Certificate::read(certificate).map_err(|_| CertificateError::BadEncoding.into())
}

/// Converts a verification error to a rustls error. rustls derives the TLS alert from this error,
/// so the other end learns whether its certificate has expired or has an unknown issuer.
fn refused(why: VerifyError) -> Error {
    let error = match why {
        VerifyError::NotValidYet => CertificateError::NotValidYet,
        VerifyError::Expired => CertificateError::Expired,
        VerifyError::Unknown => CertificateError::UnknownIssuer,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    };
    error.into()
}

fn tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = read(certificate)?.key;
    if key.has_signed_message(message, signed, algorithms) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

fn tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let key = SubjectPublicKeyInfoDer::from(read(certificate)?.key.encoded());
    verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
}

/// Converts the handshake messages that rustls saw back to those that the client sent. They differ
/// if the module `hello` has hidden a server name that rustls would reject.
pub type RestoreMessages = fn(&[u8]) -> Cow<'_, [u8]>;

/// Verifies client certificates.
#[derive(Debug)]
pub struct ClientVerifier {
    /// Trust settings.
    pub trust: Trust,
    /// Restores the handshake messages as the client sent them. In TLS 1.2, the client's signature
    /// covers these messages.
    pub sent: RestoreMessages,
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.trust.bundle.subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust
            .verify(certificate, others, Purpose::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let message = (self.sent)(message);
        tls12_signature(&message, certificate, signed, self.trust.algorithms())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        tls13_signature(message, certificate, signed, self.trust.algorithms())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms().supported_schemes()
    }
}

/// Verifies server certificates.
#[derive(Debug)]
pub struct ServerVerifier {
    /// Trust settings. `None` if members use self-signed certificates (`--peer-auto-tls`): then
    /// every certificate is accepted, as in etcd.
    pub trust: Option<Trust>,
    /// Supported signature algorithms.
    pub provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(trust) = &self.trust {
            trust.verify(certificate, others, Purpose::Server, now)?;
            let names = Names::of(certificate).ok_or(CertificateError::BadEncoding)?;
            if !names.include(&host.to_str()) {
                let addresses = names.addresses.iter().map(ToString::to_string);
                return Err(CertificateError::NotValidForNameContext {
                    expected: host.to_owned(),
                    presented: names.hosts.iter().cloned().chain(addresses).collect(),
                }
                .into());
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = &self.provider.signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}
