//! Trusted CA certificates, from `--trusted-ca-file` or from the operating system.
//!
//! This module doesn't check whether such a certificate may sign others or has expired. The module
//! `x509` checks both for each chain.

use super::{identity::certificates, source::FlagFile, x509::Certificate};
use rustls::{
    DistinguishedName,
    pki_types::{CertificateDer, UnixTime},
};
use std::sync::{Arc, LazyLock};

/// A set of trusted certificates.
#[derive(Debug)]
pub struct Bundle {
    all: Vec<Trusted>,
    /// The subjects of the CAs. The server sends them so that a client can choose a matching
    /// certificate.
    subjects: Vec<DistinguishedName>,
}

#[derive(Debug)]
struct Trusted {
    certificate: CertificateDer<'static>,
    subject: Vec<u8>,
}

impl Trusted {
    fn new(certificate: CertificateDer<'static>) -> Result<Self, &'static str> {
        let subject = Certificate::read(&certificate)?.subject.to_vec();
        Ok(Self {
            certificate,
            subject,
        })
    }
}

impl Bundle {
    /// Parses one file.
    pub fn parse(sources: &[FlagFile], files: &[Vec<u8>]) -> anyhow::Result<Self> {
        let found = certificates(&sources[0], &files[0])?;
        let read = |(at, certificate)| {
            Trusted::new(certificate).map_err(|why| sources[0].certificate_error(at + 1, why))
        };
        let all: Vec<_> = found
            .into_iter()
            .enumerate()
            .map(read)
            .collect::<Result<_, _>>()?;
        let subjects = all.iter().map(|one| one.subject.clone().into());
        Ok(Self {
            subjects: subjects.collect(),
            all,
        })
    }

    /// The operating system's certificates, loaded on first use. Unreadable ones are skipped.
    pub fn of_system() -> Arc<Self> {
        static SYSTEM: LazyLock<Arc<Bundle>> = LazyLock::new(|| {
            let found = rustls_native_certs::load_native_certs();
            if found.certs.is_empty() {
                tracing::warn!(errors = ?found.errors, "no CA certificates found on this system");
            }
            let all = found.certs.into_iter();
            Arc::new(Bundle {
                all: all.filter_map(|one| Trusted::new(one).ok()).collect(),
                subjects: Vec::new(),
            })
        });
        SYSTEM.clone()
    }

    /// The CA subjects to send to clients; empty for the operating system's certificates.
    pub fn subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    /// All trusted certificates.
    pub fn certificates(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.all.iter().map(|one| &one.certificate)
    }

    /// The trusted certificates whose subject is one of `subjects`.
    pub fn named(&self, subjects: &[&[u8]]) -> Vec<Certificate<'_>> {
        let named = self.all.iter();
        let named = named.filter(|one| subjects.contains(&one.subject.as_slice()));
        let read = named.map(|one| Certificate::read(&one.certificate));
        // All certificates were parsed successfully when the bundle was created.
        read.filter_map(Result::ok).collect()
    }
}

/// Converts a time to seconds since 1970.
pub fn seconds(now: UnixTime) -> i64 {
    i64::try_from(now.as_secs()).unwrap_or(i64::MAX)
}
