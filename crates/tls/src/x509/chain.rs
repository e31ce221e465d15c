//! Searches for a chain from a certificate to a trusted one, by the rules of Go's `Verify`.
//!
//! Some rules differ from RFC 5280 and from OpenSSL, and existing certificates depend on the
//! differences. These are the rules that differ. A trusted certificate must be within its validity
//! period. Its extended key usages and name constraints apply to the whole chain. A CA certificate
//! is valid as a leaf. A common name never counts as a host name.

use super::{certificate::Certificate, constraints, extensions::Purpose, policies};
use rustls::crypto::WebPkiSupportedAlgorithms;
use std::fmt;

/// Maximum number of signatures to verify for one leaf, as in Go. The limit is needed because a
/// client can send any number of certificates with the same subject, and each is a possible issuer.
const SIGNATURES_MAX: usize = 100;

/// The reason for rejecting a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerifyError {
    /// The validity period hasn't begun.
    NotValidYet,
    /// The validity period has ended.
    Expired,
    /// The certificate has an unknown critical extension.
    Extension,
    /// The certificate or an issuer isn't valid for this purpose, client or server authentication.
    Purpose,
    /// A name violates a constraint of an issuer.
    Names,
    /// The certificate lacks a policy that an issuer requires.
    Policy,
    /// An issuer is outside its validity period, or isn't allowed to sign this certificate.
    Authority,
    /// No chain of valid signatures ends at a trusted certificate.
    Unknown,
}

impl fmt::Display for VerifyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotValidYet => "not valid yet",
            Self::Expired => "expired",
            Self::Extension => "unhandled critical extension",
            Self::Purpose => "incompatible key usage",
            Self::Names => "a CA in its chain is not authorized to sign for one of its names",
            Self::Policy => "no valid certificate policy",
            Self::Authority => "a CA in its chain is expired or not authorized to sign it",
            Self::Unknown => "signed by unknown authority",
        })
    }
}

impl std::error::Error for VerifyError {}

/// The inputs of a verification.
pub struct VerifyOptions<'a> {
    /// Trusted certificates.
    pub roots: &'a [Certificate<'a>],
    /// Intermediate certificates, sent by the other end.
    pub intermediates: &'a [Certificate<'a>],
    /// The purpose that the certificate is used for.
    pub purpose: Purpose,
    /// The current time, in seconds since 1970.
    pub now: i64,
    /// Supported signature algorithms.
    pub algorithms: &'a WebPkiSupportedAlgorithms,
}

/// Verifies that a certificate is trusted, or has a valid chain to a trusted one.
pub fn verify<'a>(
    leaf: &'a Certificate<'a>,
    options: &'a VerifyOptions<'a>,
) -> Result<(), VerifyError> {
    if leaf.extensions.has_unknown_critical {
        return Err(VerifyError::Extension);
    }
    if options.now < *leaf.validity.start() {
        return Err(VerifyError::NotValidYet);
    }
    if options.now > *leaf.validity.end() {
        return Err(VerifyError::Expired);
    }
    if options
        .roots
        .iter()
        .any(|root| root.encoded == leaf.encoded)
    {
        return check(&[leaf], options.purpose);
    }
    let mut search = Search {
        options,
        signatures: 0,
        refusal: VerifyError::Unknown,
    };
    if search.extend(&mut vec![leaf]) {
        Ok(())
    } else {
        Err(search.refusal)
    }
}

/// Checks the rules that apply to a chain as a whole.
fn check(chain: &[&Certificate<'_>], purpose: Purpose) -> Result<(), VerifyError> {
    if !policies::are_valid(chain) {
        return Err(VerifyError::Policy);
    }
    if !chain.iter().all(|one| one.extensions.serves(purpose)) {
        return Err(VerifyError::Purpose);
    }
    if !constraints::are_met(chain) {
        return Err(VerifyError::Names);
    }
    Ok(())
}

struct Search<'a> {
    options: &'a VerifyOptions<'a>,
    signatures: usize,
    /// The reason why the last chain was rejected.
    refusal: VerifyError,
}

impl<'a> Search<'a> {
    /// Extends the chain by depth-first search. Returns whether it reaches a trusted certificate.
    fn extend(&mut self, chain: &mut Vec<&'a Certificate<'a>>) -> bool {
        let child = chain[chain.len() - 1];
        let options = self.options;
        for (is_root, candidates) in [(true, options.roots), (false, options.intermediates)] {
            let named = candidates.iter().filter(|one| one.subject == child.issuer);
            let mut parents: Vec<&Certificate<'_>> = named.collect();
            parents.sort_by_key(|parent| distance(child, parent));
            for parent in parents {
                self.signatures += 1;
                if self.signatures > SIGNATURES_MAX {
                    return false;
                }
                if chain.iter().any(|one| is_same(one, parent)) {
                    continue;
                }
                if !is_valid_issuer(parent, chain.len(), is_root, options.now) {
                    self.refusal = VerifyError::Authority;
                    continue;
                }
                if !parent.key.has_signed(&child.signed, options.algorithms) {
                    continue;
                }
                chain.push(parent);
                let is_found = if is_root {
                    check(chain, options.purpose)
                        .map_err(|why| self.refusal = why)
                        .is_ok()
                } else {
                    self.extend(chain)
                };
                if is_found {
                    return true;
                }
                chain.pop();
            }
        }
        false
    }
}

/// Ranks a possible issuer; lower ranks are tried first. An issuer ranks first if its key
/// identifier matches the one that the child names. It ranks second if only one of the two
/// certificates has such an identifier.
fn distance(child: &Certificate<'_>, parent: &Certificate<'_>) -> u8 {
    let (wanted, found) = (child.extensions.issuer_key_id, parent.extensions.key_id);
    match wanted == found {
        true => 0,
        false if wanted.is_empty() || found.is_empty() => 1,
        false => 2,
    }
}

/// Whether a certificate may act as a CA at this position in the chain. `below` is the number of
/// certificates below it, including the leaf.
fn is_valid_issuer(parent: &Certificate<'_>, below: usize, is_root: bool, now: i64) -> bool {
    let extensions = &parent.extensions;
    // Certificates before version 3 can't be marked as a CA. They count as CAs if they are trusted
    // roots.
    let is_authority = extensions
        .is_authority
        .unwrap_or(is_root && parent.version < 3);
    let is_short = |max| below as u64 - 1 <= max;
    is_authority
        && !extensions.may_not_sign
        && !extensions.has_unknown_critical
        && extensions.path_max.is_none_or(is_short)
        && parent.validity.contains(&now)
}

/// Whether two certificates have the same key and names. This detects loops between CAs that have
/// signed each other.
fn is_same(one: &Certificate<'_>, other: &Certificate<'_>) -> bool {
    let names = |of: &Certificate<'_>| {
        of.extensions
            .names
            .as_ref()
            .map(|names| names.encoded.to_vec())
    };
    one.subject == other.subject
        && one.key.encoded() == other.key.encoded()
        && names(one) == names(other)
}
