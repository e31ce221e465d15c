//! Public keys, and the verification of signatures on certificates and handshakes.

use rustls::{
    DigitallySignedStruct,
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{self, SignatureVerificationAlgorithm, alg_id},
};
use x509_parser::{
    asn1_rs::{Any, FromDer as _, Oid},
    certificate::X509Certificate,
    oid_registry::{OID_NIST_HASH_SHA256, OID_NIST_HASH_SHA384, OID_NIST_HASH_SHA512},
    signature_algorithm::RsaSsaPssParams,
    x509::{AlgorithmIdentifier, SubjectPublicKeyInfo},
};

/// A public key.
#[derive(Debug)]
pub struct Key<'a>(pub SubjectPublicKeyInfo<'a>);

/// A certificate with its signature.
#[derive(Debug)]
pub struct Signed<'a>(pub X509Certificate<'a>);

impl<'a> Key<'a> {
    /// The encoded `SubjectPublicKeyInfo`.
    pub fn encoded(&self) -> &'a [u8] {
        self.0.raw
    }

    /// Whether this key has signed a certificate.
    pub fn has_signed(&self, signed: &Signed<'_>, known: &WebPkiSupportedAlgorithms) -> bool {
        let Signed(all) = signed;
        let (message, signature) = (all.tbs_certificate.as_ref(), &all.signature_value.data);
        known.all.iter().any(|one| {
            is_signature_algorithm(&all.signature_algorithm, one.signature_alg_id())
                && self.verifies(*one, message, signature)
        })
    }

    /// Whether this key has signed a handshake message.
    pub fn has_signed_message(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        known: &WebPkiSupportedAlgorithms,
    ) -> bool {
        let mut schemes = known.mapping.iter();
        let scheme = schemes.find(|(scheme, _)| *scheme == signed.scheme);
        let mut fitting = scheme.iter().flat_map(|(_, algorithms)| algorithms.iter());
        fitting.any(|one| self.verifies(*one, message, signed.signature()))
    }

    fn verifies(
        &self,
        algorithm: &dyn SignatureVerificationAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let bits = &self.0.subject_public_key.data;
        decode(&algorithm.public_key_alg_id()).is_some_and(|it| it == self.0.algorithm)
            && algorithm.verify_signature(bits, message, signature).is_ok()
    }
}

/// Decodes an identifier of rustls, which lacks the enclosing sequence.
fn decode(id: &[u8]) -> Option<AlgorithmIdentifier<'_>> {
    let (rest, algorithm) = Oid::from_der(id).ok()?;
    let parameters = Any::from_der(rest).ok().map(|(_, parameters)| parameters);
    Some(AlgorithmIdentifier::new(algorithm, parameters))
}

/// As in Go, the parameters matter only for RSA-PSS.
fn is_signature_algorithm(
    named: &AlgorithmIdentifier<'_>,
    id: pki_types::AlgorithmIdentifier,
) -> bool {
    let (hash, salt) = match id {
        _ if decode(&id).is_none_or(|it| it.algorithm != named.algorithm) => return false,
        _ if id == alg_id::RSA_PSS_SHA256 => (OID_NIST_HASH_SHA256, 32),
        _ if id == alg_id::RSA_PSS_SHA384 => (OID_NIST_HASH_SHA384, 48),
        _ if id == alg_id::RSA_PSS_SHA512 => (OID_NIST_HASH_SHA512, 64),
        _ => return true,
    };
    let pss = named.parameters.as_ref().map(RsaSsaPssParams::try_from);
    pss.and_then(Result::ok).is_some_and(|pss| {
        *pss.hash_algorithm_oid() == hash
            && pss.mask_gen_algorithm().is_ok_and(|mask| mask.hash == hash)
            && (pss.salt_length(), pss.trailer_field()) == (salt, 1)
    })
}
