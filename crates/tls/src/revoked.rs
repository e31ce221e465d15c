//! Certificate revocation lists. As in etcd, a certificate is looked up by its serial number alone,
//! and neither the signature nor the age of the list is checked.
//!
//! A chain can include a trusted CA that the client did not send, so the trusted CA certificates
//! are also checked against the list. Such a CA counts as revoked only if the list comes from the
//! CA's issuer. Without this condition, a root that has the same serial number as a revoked leaf
//! would count as revoked too.

use super::{source::FlagFile, x509::Certificate};
use rustls::pki_types::{CertificateRevocationListDer, pem::PemObject as _};
use std::collections::BTreeSet;
use x509_parser::{prelude::FromDer as _, revocation_list::CertificateRevocationList};

/// The content of a revocation list.
#[derive(Debug, PartialEq, Eq)]
pub struct Revoked {
    issuer: Vec<u8>,
    /// Serial numbers without leading zeros.
    serials: BTreeSet<Vec<u8>>,
}

impl Revoked {
    /// Parses one file, in DER format as etcd requires, or in PEM.
    pub fn parse(sources: &[FlagFile], files: &[Vec<u8>]) -> anyhow::Result<Self> {
        let der = match CertificateRevocationListDer::from_pem_slice(&files[0]) {
            Ok(list) => list.to_vec(),
            Err(_) => files[0].clone(),
        };
        let (_, list) = CertificateRevocationList::from_der(&der).map_err(|_| {
            sources[0].error("holds no revocation list: it must be a CRL in DER or PEM")
        })?;
        let revoked = list.iter_revoked_certificates();
        Ok(Self {
            issuer: list.issuer().as_raw().to_vec(),
            serials: revoked.map(|one| number(one.raw_serial())).collect(),
        })
    }

    /// Whether the serial number of a certificate is listed.
    pub fn revokes(&self, certificate: &Certificate<'_>) -> bool {
        self.serials.contains(certificate.serial)
    }

    /// Whether a CA certificate was revoked by its issuer. The list counts only if it comes from
    /// that issuer.
    pub fn revokes_authority(&self, authority: &Certificate<'_>) -> bool {
        authority.issuer == self.issuer
            && authority.issuer != authority.subject
            && self.revokes(authority)
    }
}

/// Removes leading zeros from a serial number.
fn number(serial: &[u8]) -> Vec<u8> {
    let first = serial.iter().position(|byte| *byte != 0);
    serial[first.unwrap_or(serial.len())..].to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Authority;
    use rcgen::KeyPair;

    #[test]
    fn der_and_pem_lists_revoke_only_listed_serials() {
        let source = FlagFile {
            flag: "--client-crl-file".to_owned(),
            path: "list".into(),
        };
        let parse = |file: Vec<u8>| Revoked::parse(std::slice::from_ref(&source), &[file]);
        let authority = Authority::new("ca");
        let pem = authority.revoke(&[1, 200]);
        let der = CertificateRevocationListDer::from_pem_slice(pem.as_bytes()).unwrap();
        let list = parse(pem.clone().into()).unwrap();
        assert_eq!(parse(der.to_vec()).unwrap(), list);
        let key = KeyPair::generate().unwrap();
        for (serial, expected) in [(1_u64, true), (200, true), (2, false), (256, false)] {
            let change = |params: &mut rcgen::CertificateParams| {
                params.serial_number = Some(serial.into());
            };
            let certificate = authority.sign(&key, change);
            let certificate = Certificate::read(certificate.der()).unwrap();
            assert_eq!(list.revokes(&certificate), expected, "{serial}");
        }
        let refused = parse(b"nonsense".to_vec()).unwrap_err().to_string();
        assert!(refused.starts_with("--client-crl-file=list holds no revocation list"));
    }
}
