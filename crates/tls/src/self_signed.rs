//! Self-signed certificates for `--auto-tls` and `--peer-auto-tls`. They are stored in
//! `<data-dir>/fixtures`, as in etcd, so that etcd and Sternpost can use each other's certificates.

use anyhow::{anyhow, bail};
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P521_SHA512,
};
use std::{
    fs::{self, DirBuilder},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};
use sternpost_config::Url;

const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// The longest time that Go's `time.Duration` can hold, in years.
const YEARS_MAX: u64 = 292;

/// The paths of the certificate and the key in `dir`. If either is missing, both are generated for
/// the hosts of these URLs.
pub fn certificate(dir: &Path, urls: &[&Url], years: u64) -> anyhow::Result<[PathBuf; 2]> {
    if years == 0 {
        bail!(
            "--self-signed-cert-validity is 0: set the number of years for which generated certificates are valid"
        );
    }
    let files = ["cert.pem", "key.pem"].map(|name| dir.join(name));
    if files.iter().all(|file| file.exists()) {
        return Ok(files);
    }
    let (certificate, key) = make(urls, years.min(YEARS_MAX)).map_err(|error| {
        anyhow!("can't generate a certificate for --auto-tls or --peer-auto-tls: {error}")
    })?;
    let mut private = DirBuilder::new();
    let written = private
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .and_then(|()| write(&files[1], &key))
        .and_then(|()| write(&files[0], &certificate));
    written.map_err(|error| anyhow!("{}: {error}", dir.display()))?;
    tracing::warn!(dir = %dir.display(), years, "automatically generate certificates");
    Ok(files)
}

fn make(urls: &[&Url], years: u64) -> Result<(String, String), rcgen::Error> {
    let mut hosts: Vec<String> = urls.iter().map(|url| url.host().to_owned()).collect();
    hosts.retain(|host| !host.is_empty());
    hosts.sort_unstable();
    hosts.dedup();
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    let organization = DnType::OrganizationName;
    params.distinguished_name.push(organization, "etcd");
    let now = SystemTime::now();
    params.not_before = now.into();
    params.not_after = (now + YEAR * u32::try_from(years).unwrap_or(1)).into();
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![
        KeyUsagePurpose::DigitalSignature,
        KeyUsagePurpose::KeyEncipherment,
    ];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let key = KeyPair::generate_for(&PKCS_ECDSA_P521_SHA512)?;
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
}

/// Writes the file atomically: a truncated file would make every later start fail.
fn write(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_extension("new");
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&new)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&new, path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::Names;
    use rustls::pki_types::{CertificateDer, pem::PemObject as _};
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn certificate_is_generated_once_and_private() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("data/fixtures/client");
        let urls = ["https://10.0.0.1:1", "https://localhost:2", "unixs:///s"];
        let urls = urls.map(|url| Url::parse(url).unwrap());
        let urls: Vec<&Url> = urls.iter().collect();
        let [certificate, key] = super::certificate(&dir, &urls, 1).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(
            (mode(&dir), mode(&certificate), mode(&key)),
            (0o700, 0o600, 0o600)
        );
        let pem = fs::read(&certificate).unwrap();
        let names = Names::of(&CertificateDer::from_pem_slice(&pem).unwrap()).unwrap();
        assert!(names.include("10.0.0.1") && names.include("localhost"));
        super::certificate(&dir, &urls, 1).unwrap();
        assert_eq!(fs::read(&certificate).unwrap(), pem);
        fs::remove_file(&key).unwrap();
        super::certificate(&dir, &urls, 1000).unwrap();
        assert_ne!(fs::read(&certificate).unwrap(), pem);
        assert!(
            super::certificate(&dir, &urls, 0)
                .unwrap_err()
                .to_string()
                .contains("is 0")
        );
    }
}
