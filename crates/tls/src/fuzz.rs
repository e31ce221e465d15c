//! Fuzz targets for certificates, in files and in handshakes.

use super::{
    bundle::Bundle,
    dns,
    identity::identity,
    names::Names,
    revoked::Revoked,
    sni::hello::{RECORD_HEADER_BYTES, mask, original},
    source::FlagFile,
    testing::Authority,
    verifiers::{Allowed, ClientVerifier, Trust},
    x509::Certificate,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use rustls::{
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, UnixTime},
    server::danger::ClientCertVerifier as _,
};
use std::sync::{Arc, LazyLock};

/// Uses the input as a TLS record, as a DER file, as the content of a PEM file, as a client's
/// certificate, and as the DNS response about that client.
pub fn fuzz_certificates(data: &[u8]) {
    let _ = (dns::parse_srv(data), dns::parse_ptr(data));
    let mut record = data.to_vec();
    if mask(&mut record) {
        assert_eq!(
            *original(&record[RECORD_HEADER_BYTES..]),
            data[RECORD_HEADER_BYTES..]
        );
    }
    let source = FlagFile {
        flag: "--file".to_owned(),
        path: "file".into(),
    };
    let sources = [source.clone(), source];
    let pem = |label| {
        let text = BASE64_STANDARD.encode(data);
        format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n").into_bytes()
    };
    for file in [data.to_vec(), pem("CERTIFICATE")] {
        let _ = Bundle::parse(&sources, std::slice::from_ref(&file));
        let _ = identity(&sources, &[file, pem("PRIVATE KEY")]);
    }
    let certificate = CertificateDer::from(data);
    let revoked = Revoked::parse(&sources, &[data.to_vec()]);
    if let (Ok(revoked), Ok(certificate)) = (revoked, Certificate::read(data)) {
        revoked.revokes_authority(&certificate);
    }
    if let Some(names) = Names::of(&certificate) {
        for host in ["localhost", "127.0.0.1", "a.b.example"] {
            names.include(host);
        }
    }
    let others = std::slice::from_ref(&certificate);
    let verified = RULES.verify_client_cert(&certificate, others, UnixTime::now());
    assert!(
        verified.is_err(),
        "accepted a certificate that the CA did not sign"
    );
}

static RULES: LazyLock<ClientVerifier> = LazyLock::new(|| {
    let source = FlagFile {
        flag: "--trusted-ca-file".to_owned(),
        path: "ca".into(),
    };
    let file = Authority::new("ca").pem().into_bytes();
    let bundle = Bundle::parse(&[source], &[file]).expect("the generated CA certificate is valid");
    let trust = Trust {
        bundle: Arc::new(bundle),
        allowed: Allowed::All,
        revoked: None,
        lacks_list: false,
        provider: Arc::new(aws_lc_rs::default_provider()),
    };
    ClientVerifier {
        trust,
        sent: original,
    }
});
