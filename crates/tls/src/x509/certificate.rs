//! The parts of a certificate that its verification needs.

use super::{
    extensions::Extensions,
    key::{Key, Signed},
    name,
};
use std::ops::RangeInclusive;
use x509_parser::{certificate::X509Certificate, prelude::FromDer as _, x509::X509Version};

/// A parsed certificate, which borrows from its encoded bytes.
#[derive(Debug)]
pub struct Certificate<'a> {
    /// The encoded certificate.
    pub encoded: &'a [u8],
    /// The signed part, with its signature.
    pub signed: Signed<'a>,
    /// X.509 version, 1 to 3.
    pub version: u32,
    /// The serial number, without leading zeros.
    pub serial: &'a [u8],
    /// The encoded name of the issuer.
    pub issuer: &'a [u8],
    /// The encoded name of the subject.
    pub subject: &'a [u8],
    /// The last common name of the subject; empty if there is none.
    pub common_name: String,
    /// The validity period, in seconds since 1970.
    pub validity: RangeInclusive<i64>,
    /// The public key with its algorithm.
    pub key: Key<'a>,
    /// The extensions.
    pub extensions: Extensions<'a>,
}

impl<'a> Certificate<'a> {
    /// Parses exactly one certificate; trailing data is an error. The error names the malformed
    /// part but never quotes its bytes.
    pub fn read(encoded: &'a [u8]) -> Result<Self, &'static str> {
        let (rest, all) = X509Certificate::from_der(encoded).or(Err("malformed certificate"))?;
        if !rest.is_empty() {
            return Err("trailing data");
        }
        let serial = all.tbs_certificate.raw_serial();
        if serial.first().is_none_or(|first| first & 0x80 != 0) {
            return Err("negative serial number");
        }
        if all.signature != all.signature_algorithm {
            return Err("malformed signature algorithm");
        }
        let extensions = match all.version {
            X509Version::V1 | X509Version::V2 => Extensions::default(),
            X509Version::V3 => Extensions::of(all.extensions()).ok_or("malformed extensions")?,
            _ => return Err("invalid version"),
        };
        let issuer = name::encoded_name(&all.issuer, encoded).ok_or("malformed issuer")?;
        let subject = name::encoded_name(&all.subject, encoded).ok_or("malformed subject")?;
        name::common_name(issuer).ok_or("malformed issuer")?;
        Ok(Self {
            encoded,
            version: all.version.0 + 1,
            serial: serial.strip_prefix(&[0]).unwrap_or(serial),
            issuer,
            subject,
            common_name: name::common_name(subject).ok_or("malformed subject")?,
            validity: all.validity.not_before.timestamp()..=all.validity.not_after.timestamp(),
            key: Key(all.subject_pki.clone()),
            extensions,
            signed: Signed(all),
        })
    }
}
