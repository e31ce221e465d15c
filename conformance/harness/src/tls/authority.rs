//! A certificate authority for tests.

use super::secrets;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ECDSA_P521_SHA512, PKCS_ED25519,
    PKCS_RSA_SHA256, RevokedCertParams, SanType, SerialNumber, SignatureAlgorithm, date_time_ymd,
};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

/// Expiry years of valid and of expired certificates.
const GOOD_UNTIL: i32 = 2090;
const EXPIRED_SINCE: i32 = 2020;
/// The year in which the validity period of every certificate begins.
const SINCE: i32 = 2000;

/// The type of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    /// ECDSA on P-256, the fastest to generate.
    P256,
    /// ECDSA on P-384.
    P384,
    /// ECDSA on P-521, which etcd uses for certificates that it generates itself.
    P521,
    /// RSA with 2048 bits, which kubeadm uses.
    Rsa,
    /// Ed25519.
    Ed25519,
}

impl Key {
    fn algorithm(self) -> &'static SignatureAlgorithm {
        match self {
            Self::P256 => &PKCS_ECDSA_P256_SHA256,
            Self::P384 => &PKCS_ECDSA_P384_SHA384,
            Self::P521 => &PKCS_ECDSA_P521_SHA512,
            Self::Rsa => &PKCS_RSA_SHA256,
            Self::Ed25519 => &PKCS_ED25519,
        }
    }

    /// Generates a key.
    ///
    /// # Panics
    /// When the system has no random bytes.
    #[must_use]
    pub fn generate(self) -> KeyPair {
        KeyPair::generate_for(self.algorithm()).expect("the system has random bytes")
    }
}

/// The content of a certificate.
#[derive(Clone, Debug)]
pub struct Subject {
    common_name: String,
    names: Vec<String>,
    uses: Vec<ExtendedKeyUsagePurpose>,
    expired: bool,
    key: Key,
}

impl Subject {
    /// A certificate for a server on these hosts (names or addresses). It is also valid as a client
    /// certificate, because members connect to each other.
    #[must_use]
    pub fn member(common_name: &str, hosts: &[String]) -> Self {
        Self {
            common_name: common_name.to_owned(),
            names: hosts.to_vec(),
            uses: vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ],
            expired: false,
            key: Key::P256,
        }
    }

    /// A client certificate. An empty `common_name` is omitted.
    #[must_use]
    pub fn client(common_name: &str) -> Self {
        Self {
            uses: vec![ExtendedKeyUsagePurpose::ClientAuth],
            ..Self::member(common_name, &[])
        }
    }

    /// Restricts the certificate to servers.
    #[must_use]
    pub fn server_only(mut self) -> Self {
        self.uses = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self
    }

    /// Adds a subject alternative name: a DNS name or an address.
    #[must_use]
    pub fn named(mut self, host: &str) -> Self {
        self.names.push(host.to_owned());
        self
    }

    /// Makes the certificate an expired one.
    #[must_use]
    pub fn expired(mut self) -> Self {
        self.expired = true;
        self
    }

    /// Uses another type of key.
    #[must_use]
    pub fn with_key(mut self, key: Key) -> Self {
        self.key = key;
        self
    }

    fn params(&self) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name = named(&self.common_name);
        let names = self.names.iter().map(|name| match name.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(name.as_str().try_into().expect("a name is ASCII")),
        });
        params.subject_alt_names = names.collect();
        // Python refuses a certificate without it.
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages = self.uses.clone();
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.not_before = date_time_ymd(SINCE, 1, 1);
        let until = if self.expired {
            EXPIRED_SINCE
        } else {
            GOOD_UNTIL
        };
        params.not_after = date_time_ymd(until, 1, 1);
        params.serial_number = Some(next_serial());
        params
    }
}

/// A certificate with its private key.
#[derive(Clone, Debug)]
pub struct Issued {
    /// The certificate in PEM format.
    pub certificate: String,
    /// The private key in PEM format (PKCS#8).
    pub key: String,
    serial: SerialNumber,
}

/// A certificate authority.
pub struct Authority {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates an authority with a new key.
    ///
    /// # Panics
    /// When the system has no random bytes.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name = named(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![
            KeyUsagePurpose::DigitalSignature,
            KeyUsagePurpose::KeyCertSign,
            KeyUsagePurpose::CrlSign,
        ];
        params.not_before = date_time_ymd(SINCE, 1, 1);
        params.not_after = date_time_ymd(GOOD_UNTIL, 1, 1);
        params.serial_number = Some(next_serial());
        let key = Key::P256.generate();
        let certificate = params.self_signed(&key).expect("its fields are valid");
        Self {
            certificate: certificate.pem(),
            issuer: Issuer::new(params, key),
        }
    }

    /// The authority's own certificate in PEM format.
    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Issues a certificate with a new key.
    ///
    /// # Panics
    /// When the system has no random bytes.
    #[must_use]
    pub fn issue(&self, subject: &Subject) -> Issued {
        let key = subject.key.generate();
        let params = subject.params();
        let serial = params
            .serial_number
            .clone()
            .expect("every certificate has a serial number");
        let certificate = params.signed_by(&key, &self.issuer);
        let key = key.serialize_pem();
        secrets::note(&key);
        Issued {
            certificate: certificate.expect("its fields are valid").pem(),
            key,
            serial,
        }
    }

    /// Returns a certificate revocation list (DER) that revokes these certificates.
    ///
    /// # Panics
    /// Never: all fields are valid.
    #[must_use]
    pub fn revoke(&self, certificates: &[&Issued]) -> Vec<u8> {
        let revoked = certificates.iter().map(|issued| RevokedCertParams {
            serial_number: issued.serial.clone(),
            revocation_time: date_time_ymd(EXPIRED_SINCE, 1, 1),
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(EXPIRED_SINCE, 1, 1),
            next_update: date_time_ymd(GOOD_UNTIL, 1, 1),
            crl_number: next_serial(),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer).expect("its fields are valid");
        list.der().to_vec()
    }
}

fn named(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    if !common_name.is_empty() {
        name.push(DnType::CommonName, common_name);
    }
    name
}

/// A serial number that is unique in this process. All serial numbers have eight bytes.
fn next_serial() -> SerialNumber {
    static NEXT: AtomicU64 = AtomicU64::new(1 << 60);
    NEXT.fetch_add(1, Ordering::Relaxed).into()
}
