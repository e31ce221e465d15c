//! Public keys, and the verification of signatures on certificates and handshakes.

use super::der::{Der, tag};
use rustls::{
    DigitallySignedStruct,
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{AlgorithmIdentifier, SignatureVerificationAlgorithm, alg_id},
};

/// The PKCS #1 OID prefix 1.2.840.113549.1.1. The constants after it give the last OID component of
/// each algorithm.
const PKCS_1: [u8; 8] = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1];
const RSA: u8 = 1;
const MASK: u8 = 8;
const RSA_PSS: u8 = 10;
/// 1.2.840.10045.2.1 identifies elliptic curve keys. The OIDs of their signatures start with
/// 1.2.840.10045.4.3.
const EC: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
const ECDSA: [u8; 7] = [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3];
/// 1.3.101.112.
const ED25519: &[u8] = &[0x2b, 0x65, 0x70];
/// 2.16.840.1.101.3.4.2, the prefix of the SHA-2 hashes.
const SHA_2: [u8; 8] = [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2];
/// First byte of an uncompressed point.
const UNCOMPRESSED: u8 = 4;

/// A public key.
#[derive(Clone, Copy, Debug)]
pub struct Key<'a> {
    /// The encoded `SubjectPublicKeyInfo`.
    pub encoded: &'a [u8],
    /// The algorithm with its parameters.
    algorithm: &'a [u8],
    /// The key without its algorithm.
    bits: &'a [u8],
}

/// A signed message.
#[derive(Clone, Copy, Debug)]
pub struct Signed<'a> {
    /// The signed bytes.
    pub message: &'a [u8],
    /// The algorithm with its parameters.
    pub algorithm: &'a [u8],
    /// The signature.
    pub signature: &'a [u8],
}

impl<'a> Key<'a> {
    /// Parses a public key. Keys of known algorithms must be well-formed.
    pub fn read(der: &mut Der<'a>) -> Option<Self> {
        let key = der.typed(tag::SEQUENCE)?;
        let mut parts = key.contents;
        let algorithm = parts.read(tag::SEQUENCE)?;
        let bits = parts.bits()?;
        let mut named = algorithm;
        let id = named.oid()?;
        let is_well_formed = match id {
            EC => named.oid().is_some() && bits.first() == Some(&UNCOMPRESSED),
            ED25519 => named.is_empty(),
            _ if id.strip_prefix(&PKCS_1) == Some(&[RSA]) => {
                named.bytes() == [5, 0] && is_rsa(Der::new(bits))
            }
            _ => true,
        };
        is_well_formed.then_some(Self {
            encoded: key.whole,
            algorithm: algorithm.bytes(),
            bits,
        })
    }

    /// Whether this key has signed a certificate.
    pub fn has_signed(&self, signed: Signed<'_>, known: &WebPkiSupportedAlgorithms) -> bool {
        let named = signature_algorithm(signed.algorithm);
        let mut all = known.all.iter();
        all.any(|one| {
            let id = one.signature_alg_id();
            (Some(id) == named || id.as_ref() == signed.algorithm)
                && self.verifies(*one, signed.message, signed.signature)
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
        self.algorithm == algorithm.public_key_alg_id().as_ref()
            && algorithm
                .verify_signature(self.bits, message, signature)
                .is_ok()
    }
}

/// Checks that modulus and exponent are positive.
fn is_rsa(mut der: Der<'_>) -> bool {
    let Some(mut numbers) = der.read(tag::SEQUENCE) else {
        return false;
    };
    let mut is_positive = || {
        let number = numbers.integer(tag::INTEGER);
        number.is_some_and(|number| number[0] & 0x80 == 0 && number != [0])
    };
    is_positive() && is_positive()
}

/// The identifier under which rustls knows a signature algorithm. As in Go, parameters matter only
/// for RSA-PSS. SHA-1 and weaker hashes aren't supported.
fn signature_algorithm(encoded: &[u8]) -> Option<AlgorithmIdentifier> {
    let mut der = Der::new(encoded);
    let id = der.oid()?;
    if let Some([number]) = id.strip_prefix(&ECDSA) {
        return Some(match number {
            2 => alg_id::ECDSA_SHA256,
            3 => alg_id::ECDSA_SHA384,
            4 => alg_id::ECDSA_SHA512,
            _ => return None,
        });
    }
    Some(match id.strip_prefix(&PKCS_1)? {
        [11] => alg_id::RSA_PKCS1_SHA256,
        [12] => alg_id::RSA_PKCS1_SHA384,
        [13] => alg_id::RSA_PKCS1_SHA512,
        [RSA_PSS] => match pss_hash(der)? {
            (1, 32) => alg_id::RSA_PSS_SHA256,
            (2, 48) => alg_id::RSA_PSS_SHA384,
            (3, 64) => alg_id::RSA_PSS_SHA512,
            _ => return None,
        },
        _ => return None,
    })
}

/// Returns the hash and the salt length from RSA-PSS parameters. Returns `None` if the mask
/// generation function uses a different hash than the signature.
fn pss_hash(mut der: Der<'_>) -> Option<(u8, i64)> {
    let mut parameters = der.read(tag::SEQUENCE)?;
    let hash = hash(parameters.read(tag::explicit(0))?)?;
    let mut mask = parameters.read(tag::explicit(1))?.read(tag::SEQUENCE)?;
    let is_known = mask.oid()?.strip_prefix(&PKCS_1) == Some(&[MASK]);
    let is_same = self::hash(mask)? == hash;
    let salt = parameters
        .read(tag::explicit(2))?
        .small_integer(tag::INTEGER)?;
    let trailer = match parameters.optional(tag::explicit(3))? {
        Some(mut trailer) => trailer.small_integer(tag::INTEGER)?,
        None => 1,
    };
    (is_known && is_same && trailer == 1).then_some((hash, salt))
}

/// The last OID component of a SHA-2 hash algorithm. Its parameters must be NULL or absent.
fn hash(mut der: Der<'_>) -> Option<u8> {
    let mut hash = der.read(tag::SEQUENCE)?;
    let id = hash.oid()?;
    match id.strip_prefix(&SHA_2)? {
        [number] if matches!(hash.bytes(), [] | [5, 0]) => Some(*number),
        _ => None,
    }
}
