//! Parses certificates as Go's `crypto/x509` does, and rejects the malformed certificates that Go
//! rejects.

use super::{
    der::{Der, tag},
    extensions::Extensions,
    key::{Key, Signed},
    name, time,
};
use std::ops::RangeInclusive;

/// A parsed certificate, which borrows from its encoded bytes.
#[derive(Debug)]
pub struct Certificate<'a> {
    /// The encoded certificate.
    pub encoded: &'a [u8],
    /// The signed part, with its signature.
    pub signed: Signed<'a>,
    /// X.509 version, 1 to 3.
    pub version: i64,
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
        let mut outer = Der::new(encoded);
        let mut all = outer.read(tag::SEQUENCE).ok_or("malformed certificate")?;
        if !outer.is_empty() {
            return Err("trailing data");
        }
        let signed = all.typed(tag::SEQUENCE).ok_or("malformed certificate")?;
        let mut der = signed.contents;
        let version = version(&mut der).ok_or("invalid version")?;
        let serial = der.integer(tag::INTEGER).ok_or("malformed serial number")?;
        if serial[0] & 0x80 != 0 {
            return Err("negative serial number");
        }
        let algorithm = der
            .read(tag::SEQUENCE)
            .ok_or("malformed signature algorithm")?;
        let outer_algorithm = all
            .read(tag::SEQUENCE)
            .ok_or("malformed signature algorithm")?;
        if algorithm.bytes() != outer_algorithm.bytes() || !is_algorithm(algorithm) {
            return Err("malformed signature algorithm");
        }
        let issuer = der.typed(tag::SEQUENCE).ok_or("malformed issuer")?.whole;
        name::common_name(issuer).ok_or("malformed issuer")?;
        let validity = validity(&mut der).ok_or("malformed validity")?;
        let subject = der.typed(tag::SEQUENCE).ok_or("malformed subject")?.whole;
        let common_name = name::common_name(subject).ok_or("malformed subject")?;
        let key = Key::read(&mut der).ok_or("malformed public key")?;
        let extensions = extensions(&mut der, version).ok_or("malformed extensions")?;
        let signature = all.bits().ok_or("malformed signature")?;
        Ok(Self {
            encoded,
            signed: Signed {
                message: signed.whole,
                algorithm: algorithm.bytes(),
                signature,
            },
            version,
            serial: serial.strip_prefix(&[0]).unwrap_or(serial),
            issuer,
            subject,
            common_name,
            validity,
            key,
            extensions,
        })
    }
}

fn version(der: &mut Der<'_>) -> Option<i64> {
    let Some(mut version) = der.optional(tag::explicit(0))? else {
        return Some(1);
    };
    let number = version.small_integer(tag::INTEGER)?;
    ((0..3).contains(&number) && version.is_empty()).then_some(number + 1)
}

fn validity(der: &mut Der<'_>) -> Option<RangeInclusive<i64>> {
    let mut validity = der.read(tag::SEQUENCE)?;
    Some(time::read(&mut validity)?..=time::read(&mut validity)?)
}

/// Only certificates of version 3 have extensions.
fn extensions<'a>(der: &mut Der<'a>, version: i64) -> Option<Extensions<'a>> {
    if version > 1 {
        der.optional(tag::implicit(1))?;
        der.optional(tag::implicit(2))?;
    }
    let list = match version {
        3 => der.optional(tag::explicit(3))?,
        _ => None,
    };
    match list {
        Some(mut list) => Extensions::read(list.read(tag::SEQUENCE)?),
        None => Some(Extensions::default()),
    }
}

/// Whether this is an algorithm identifier: an object identifier with optional parameters.
fn is_algorithm(mut der: Der<'_>) -> bool {
    der.oid().is_some() && (der.is_empty() || der.value().is_some())
}
