//! A certificate chain with its private key, which identifies this server to the other end.

use super::source::FlagFile;
use anyhow::bail;
use rustls::{
    crypto::aws_lc_rs::sign::any_supported_type,
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::CertifiedKey,
};
use sternpost_text::pem;
use x509_parser::{certificate::X509Certificate, prelude::FromDer as _};

/// Parses the certificate file and the key file, in this order.
pub fn identity(sources: &[FlagFile], files: &[Vec<u8>]) -> anyhow::Result<CertifiedKey> {
    let chain = certificates(&sources[0], &files[0])?;
    let key = private_key(&sources[1], &files[1])?;
    let key = any_supported_type(&key).map_err(|_| {
        sources[1].error(
            "holds an unsupported key: use RSA with 2048 to 8192 bits, \
             ECDSA on P-256, P-384 or P-521, or Ed25519",
        )
    })?;
    // rustls's own check that the key matches the certificate doesn't support X.509 v1
    // certificates.
    let (_, own) = X509Certificate::from_der(&chain[0])
        .map_err(|_| sources[0].error("holds a malformed certificate"))?;
    if key
        .public_key()
        .is_some_and(|public| public.as_ref() != own.public_key().raw)
    {
        bail!(
            "{} and {} do not match: the certificate was issued for another key",
            sources[0],
            sources[1]
        );
    }
    Ok(CertifiedKey::new(chain, key))
}

/// All certificates in a file. A file without any is an error.
pub fn certificates(
    source: &FlagFile,
    file: &[u8],
) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let found = pem::certificates(file).map_err(|error| source.pem_error(&error))?;
    Ok(found.into_iter().map(CertificateDer::from).collect())
}

/// Parses the first key, in PKCS#1, SEC1 or PKCS#8 format.
fn private_key(source: &FlagFile, file: &[u8]) -> anyhow::Result<PrivateKeyDer<'static>> {
    let encrypted = b"ENCRYPTED";
    if file.windows(encrypted.len()).any(|part| part == encrypted) {
        return Err(source.error(
            "holds an encrypted key, which is not supported: decrypt it first (openssl pkey -in FILE -out FILE)",
        ));
    }
    let sections = pem::sections(file).map_err(|error| source.pem_error(&error))?;
    let key = sections.iter().find_map(|section| {
        let der = section.contents().to_vec();
        match section.tag() {
            "RSA PRIVATE KEY" => Some(PrivateKeyDer::Pkcs1(der.into())),
            "EC PRIVATE KEY" => Some(PrivateKeyDer::Sec1(der.into())),
            "PRIVATE KEY" => Some(PrivateKeyDer::Pkcs8(der.into())),
            _ => None,
        }
    });
    key.ok_or_else(|| {
        source.error("holds no private key: it must be PEM with a PRIVATE KEY section")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Authority;
    use rcgen::{KeyPair, PKCS_ECDSA_P384_SHA384, PKCS_ECDSA_P521_SHA512, PKCS_ED25519};

    fn sources() -> [FlagFile; 2] {
        ["--cert-file", "--key-file"].map(|flag| FlagFile {
            flag: flag.to_owned(),
            path: flag.trim_start_matches('-').into(),
        })
    }

    fn refusal(certificate: &str, key: &str) -> String {
        identity(&sources(), &[certificate.into(), key.into()])
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn all_key_algorithms_and_formats_are_parsed() {
        let authority = Authority::new("ca");
        for algorithm in [
            &PKCS_ECDSA_P384_SHA384,
            &PKCS_ECDSA_P521_SHA512,
            &PKCS_ED25519,
        ] {
            let key = KeyPair::generate_for(algorithm).unwrap();
            let certificate = authority.sign(&key, |_| {});
            let files = [certificate.pem().into(), key.serialize_pem().into()];
            identity(&sources(), &files).unwrap();
        }
        // As written by `openssl ecparam -genkey`, `genrsa -traditional` and `genpkey`.
        for name in ["sec1", "pkcs1", "pkcs8"] {
            let file = |end| std::fs::read(format!("src/fixtures/{name}.{end}")).unwrap();
            identity(&sources(), &[file("crt"), file("key")]).unwrap();
        }
    }

    #[test]
    fn a_chain_and_its_key_are_read_from_joined_windows_files() {
        let (authority, key) = (Authority::new("ca"), KeyPair::generate().unwrap());
        let own = authority.sign(&key, |_| {}).pem();
        let saved = |text: String| format!("\u{feff}{}", text.trim_end().replace('\n', "\r\n"));
        let parts = [own, key.serialize_pem(), authority.pem()];
        let file = parts.map(saved).concat().into_bytes();
        let identity = identity(&sources(), &[file.clone(), file]).unwrap();
        assert_eq!(identity.cert.len(), 2);
    }

    #[test]
    fn errors_name_the_flag_and_the_cause() {
        let authority = Authority::new("ca");
        let (one, other) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
        let certificate = authority.sign(&one, |_| {}).pem();
        let key = one.serialize_pem();
        let table = [
            (
                refusal("", &key),
                "--cert-file=cert-file holds no certificate",
            ),
            (
                refusal(&key, &key),
                "--cert-file=cert-file holds no certificate",
            ),
            (
                refusal(&certificate, ""),
                "--key-file=key-file holds no private key",
            ),
            (
                refusal(&certificate, &key.replace("PRIVATE", "ENCRYPTED PRIVATE")),
                "--key-file=key-file holds an encrypted key",
            ),
            (
                refusal(&certificate, &other.serialize_pem()),
                "--cert-file=cert-file and --key-file=key-file do not match",
            ),
            (
                refusal(&certificate.replace("END", "ENDE"), &key),
                "--cert-file=cert-file is damaged PEM",
            ),
        ];
        for (message, expected) in table {
            assert!(message.starts_with(expected), "{message}");
        }
    }

    /// Passes each damaged key file as `--key-file`, and then as both `--key-file` and
    /// `--cert-file`.
    #[test]
    fn errors_do_not_leak_key_bytes() {
        let key = KeyPair::generate().unwrap().serialize_pem();
        let other = Authority::new("ca").pem();
        let damaged = [
            key.replace('\n', ""),
            key.replace('\n', " "),
            key.replace("-----END", "----END"),
            key.replace("-----\n", "-----"),
            key.replace("-----\n", "----\n"),
            key.replacen('\n', "\n!", 2),
            key.lines().take(2).collect::<Vec<_>>().join("\n"),
            key.clone(),
        ];
        let secret: Vec<&str> = key.lines().skip(1).take(2).collect();
        for file in damaged {
            for files in [[&other, &file], [&file, &file]] {
                let message = refusal(files[0], files[1]);
                for line in &secret {
                    let bytes: Vec<String> = line.bytes().take(8).map(|b| b.to_string()).collect();
                    let is_there =
                        message.contains(&line[..8]) || message.contains(&bytes.join(", "));
                    assert!(!is_there, "{message}");
                }
            }
        }
    }
}
