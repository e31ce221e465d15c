//! Certificate revocation lists. As in etcd, a certificate is looked up by its serial number alone,
//! and neither the signature nor the age of the list is checked.
//!
//! A chain can include a trusted CA that the client did not send, so the trusted CA certificates
//! are also checked against the list. Such a CA counts as revoked only if the list comes from the
//! CA's issuer. Without this condition, a root that has the same serial number as a revoked leaf
//! would count as revoked too.

use super::{
    source::FlagFile,
    x509::{Certificate, encoded_name},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering},
};
use sternpost_text::pem;
use x509_parser::{prelude::FromDer as _, revocation_list::CertificateRevocationList};

static PARSED: AtomicU64 = AtomicU64::new(0);

/// The content of all revocation lists in a file.
#[derive(Debug)]
pub struct Revoked {
    /// Serial numbers without leading zeros, by issuer.
    serials: BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>,
    /// Counts the lists that this process has parsed.
    number: u64,
}

impl PartialEq for Revoked {
    fn eq(&self, other: &Self) -> bool {
        self.serials == other.serials
    }
}

impl Revoked {
    /// Parses one file, in DER format as etcd requires, or in PEM.
    pub fn parse(sources: &[FlagFile], files: &[Vec<u8>]) -> anyhow::Result<Self> {
        let (source, file) = (&sources[0], &files[0]);
        let sections = pem::sections(file).map_err(|error| source.pem_error(&error))?;
        let lists = sections.iter().filter(|it| it.tag() == "X509 CRL");
        let der: Vec<u8> = lists.flat_map(|it| it.contents()).copied().collect();
        let mut rest: &[u8] = if der.is_empty() { file } else { &der };
        let mut serials = BTreeMap::<Vec<u8>, BTreeSet<Vec<u8>>>::new();
        while serials.is_empty() || !rest.is_empty() {
            let (after, list) = CertificateRevocationList::from_der(rest).map_err(|_| {
                source.error(if serials.is_empty() {
                    "holds no revocation list: it must be a CRL in DER or PEM"
                } else {
                    "holds other data after a revocation list: remove that data"
                })
            })?;
            let revoked = list.iter_revoked_certificates();
            let issuer = encoded_name(list.issuer(), rest)
                .ok_or_else(|| source.error("holds a list with a malformed issuer: replace it"))?;
            let of_issuer = serials.entry(issuer.to_vec()).or_default();
            of_issuer.extend(revoked.map(|one| number(one.raw_serial())));
            rest = after.trim_ascii_start();
        }
        Ok(Self {
            serials,
            number: PARSED.fetch_add(1, Ordering::Relaxed),
        })
    }

    /// Whether this is a later content of the file.
    pub fn is_later_than(&self, other: &Self) -> bool {
        self.number > other.number
    }

    /// Whether the serial number of a certificate is listed.
    pub fn revokes(&self, certificate: &Certificate<'_>) -> bool {
        let mut lists = self.serials.values();
        lists.any(|serials| serials.contains(certificate.serial))
    }

    /// Whether a CA certificate was revoked by its issuer. The list counts only if it comes from
    /// that issuer.
    pub fn revokes_authority(&self, authority: &Certificate<'_>) -> bool {
        let list = self.serials.get(authority.issuer);
        authority.issuer != authority.subject
            && list.is_some_and(|serials| serials.contains(authority.serial))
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
    fn joined_der_and_pem_lists_revoke_only_listed_serials() {
        let source = FlagFile {
            flag: "--client-crl-file".to_owned(),
            path: "list".into(),
        };
        let parse = |file: Vec<u8>| Revoked::parse(std::slice::from_ref(&source), &[file]);
        let authority = Authority::new("ca");
        let texts = [authority.revoke(&[1]), authority.revoke(&[200])];
        let joined = format!("\u{feff}{}\u{feff}{}", texts[0].trim_end(), texts[1]);
        let list = parse(joined.replace('\n', "\r\n").into()).unwrap();
        let sections = pem::sections(joined.as_bytes()).unwrap();
        let der = [sections[0].contents(), sections[1].contents(), b"\n"].concat();
        assert_eq!(parse(der.clone()).unwrap(), list);
        let refused = parse([der, b"more".to_vec()].concat()).unwrap_err();
        assert!(refused.to_string().contains("other data after"));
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
