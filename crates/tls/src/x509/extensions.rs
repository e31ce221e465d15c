//! Certificate extensions. As in Go, every known extension must be well-formed, and unknown ones
//! are ignored unless they are critical.

use super::{
    der::{Der, tag},
    names::{AlternativeNames, NameConstraints},
};
use std::collections::BTreeSet;

/// 2.5.29, the prefix of X.509's standard extensions.
const STANDARD: [u8; 2] = [0x55, 0x1d];
/// 1.3.6.1.5.5.7.1.1.
const AUTHORITY_INFO_ACCESS: [u8; 8] = [0x2b, 6, 1, 5, 5, 7, 1, 1];
/// 2.5.29.37.0, which allows every purpose.
const ANY_USAGE: [u8; 4] = [0x55, 0x1d, 0x25, 0];
/// 1.3.6.1.5.5.7.3.1 and 1.3.6.1.5.5.7.3.2.
const SERVER_AUTH: [u8; 8] = [0x2b, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: [u8; 8] = [0x2b, 6, 1, 5, 5, 7, 3, 2];
/// The bit of the key usage that allows signing certificates.
const CERTIFICATE_SIGN: u8 = 0x04;

/// The purpose that a certificate is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Client authentication.
    Client,
    /// Server authentication.
    Server,
}

/// The extensions that matter for verification.
#[derive(Debug, Default)]
pub struct Extensions<'a> {
    /// There is an unknown critical extension.
    pub has_unknown_critical: bool,
    /// Whether the certificate belongs to a CA; `None` if it doesn't say.
    pub is_authority: Option<bool>,
    /// Maximum number of intermediate certificates between this one and the leaf.
    pub path_max: Option<u64>,
    /// The key usage extension is present and doesn't allow the key to sign certificates.
    pub may_not_sign: bool,
    /// The extended key usages; empty if the certificate's purpose isn't restricted.
    usages: Vec<&'a [u8]>,
    /// Subject alternative names.
    pub names: Option<AlternativeNames<'a>>,
    /// Constraints for names in certificates below this one.
    pub constraints: Option<NameConstraints<'a>>,
    /// Certificate policies.
    pub policies: Policies<'a>,
    /// Identifier of the certificate's key.
    pub key_id: &'a [u8],
    /// Identifier of the issuer's key.
    pub issuer_key_id: &'a [u8],
}

/// The policy extensions. The three limits count certificates; `None` means no limit.
#[derive(Debug, Default)]
pub struct Policies<'a> {
    /// The policies that the certificate was issued under.
    pub ids: Vec<&'a [u8]>,
    /// Policy mappings. Each mapping pairs a policy of the issuer with the equivalent policy that
    /// certificates below this one use.
    pub mappings: Vec<(&'a [u8], &'a [u8])>,
    /// `requireExplicitPolicy`: after this many further certificates in the chain, each certificate
    /// needs a valid policy.
    pub explicit_after: Option<u64>,
    /// `inhibitPolicyMapping`: after this many further certificates, mappings are ignored.
    pub no_mapping_after: Option<u64>,
    /// `inhibitAnyPolicy`: after this many further certificates, `anyPolicy` is ignored.
    pub no_any_after: Option<u64>,
}

impl<'a> Extensions<'a> {
    /// Parses all extensions. Duplicates are an error.
    pub fn read(mut list: Der<'a>) -> Option<Self> {
        let mut found = Self::default();
        let mut seen = BTreeSet::new();
        while !list.is_empty() {
            let mut extension = list.read(tag::SEQUENCE)?;
            let id = extension.oid()?;
            let is_critical = extension.is_next(tag::BOOLEAN) && extension.boolean()?;
            let value = extension.read(tag::OCTET_STRING)?;
            if !seen.insert(id) {
                return None;
            }
            let is_known = match id.strip_prefix(&STANDARD) {
                Some([number]) => found.standard(*number, is_critical, value)?,
                _ if id == AUTHORITY_INFO_ACCESS => {
                    access(value).filter(|()| !is_critical)?;
                    true
                }
                _ => false,
            };
            found.has_unknown_critical |= is_critical && !is_known;
        }
        Some(found)
    }

    /// Whether the certificate may be used for this purpose, as a leaf or as an issuer.
    pub fn serves(&self, purpose: Purpose) -> bool {
        let wanted = match purpose {
            Purpose::Client => CLIENT_AUTH,
            Purpose::Server => SERVER_AUTH,
        };
        let serves = |usage: &&[u8]| *usage == wanted || *usage == ANY_USAGE;
        self.usages.is_empty() || self.usages.iter().any(serves)
    }

    /// Parses the standard extension with this number. Returns whether the extension is known, or
    /// `None` if it is malformed.
    fn standard(&mut self, number: u8, is_critical: bool, value: Der<'a>) -> Option<bool> {
        let mut der = value;
        match number {
            14 => {
                self.key_id = der
                    .read(tag::OCTET_STRING)
                    .filter(|_| !is_critical)?
                    .bytes()
            }
            15 => {
                let usage = der.bits()?;
                let is_any = usage.first().is_some_and(|bits| *bits != 0)
                    || usage.get(1).is_some_and(|bits| bits & 0x80 != 0);
                self.may_not_sign = is_any && usage[0] & CERTIFICATE_SIGN == 0;
            }
            17 => {
                let names = AlternativeNames::read(value.bytes())?;
                let is_known = !names.is_empty();
                self.names = Some(names);
                return Some(is_known);
            }
            19 => {
                let mut constraints = der.read(tag::SEQUENCE)?;
                let has_ca_field = constraints.is_next(tag::BOOLEAN);
                self.is_authority = Some(has_ca_field && constraints.boolean()?);
                if constraints.is_next(tag::INTEGER) {
                    let max = constraints.small_integer(tag::INTEGER)?;
                    self.path_max = Some(u64::try_from(max).ok()?);
                }
            }
            30 => {
                let constraints = NameConstraints::read(value.bytes())?;
                let is_known = !constraints.has_others;
                self.constraints = Some(constraints);
                return Some(is_known);
            }
            31 => revocation_points(der)?,
            32 => self.policies.ids = policy_ids(der)?,
            33 => self.policies.mappings = policy_mappings(der)?,
            35 => {
                let mut issuer = der.read(tag::SEQUENCE).filter(|_| !is_critical)?;
                let id = issuer.optional(tag::implicit(0))?;
                self.issuer_key_id = id.map_or(&[], Der::bytes);
            }
            36 => {
                let mut limits = der.read(tag::SEQUENCE)?;
                self.policies.explicit_after = limit(&mut limits, 0)?;
                self.policies.no_mapping_after = limit(&mut limits, 1)?;
            }
            37 => {
                let mut usages = der.read(tag::SEQUENCE)?;
                while !usages.is_empty() {
                    self.usages.push(usages.oid()?);
                }
            }
            54 => {
                let count = der.small_integer(tag::INTEGER)?;
                self.policies.no_any_after = u64::try_from(count).ok();
            }
            _ => return Some(false),
        }
        Some(true)
    }
}

/// Parses one of the limits in the policy constraints, which is a number of certificates. As in Go,
/// a negative number sets no limit.
#[expect(clippy::option_option, reason = "malformed and absent differ")]
fn limit(limits: &mut Der<'_>, number: u8) -> Option<Option<u64>> {
    let tag = tag::implicit(number);
    if !limits.is_next(tag) {
        return Some(None);
    }
    limits
        .small_integer(tag)
        .map(|count| u64::try_from(count).ok())
}

fn policy_ids(mut der: Der<'_>) -> Option<Vec<&[u8]>> {
    let mut list = der.read(tag::SEQUENCE)?;
    let mut found = BTreeSet::new();
    while !list.is_empty() {
        let id = list.read(tag::SEQUENCE)?.read(tag::OID)?.bytes();
        let numbers = id.split_inclusive(|byte| byte & 0x80 == 0);
        let is_whole = id.last().is_some_and(|last| last & 0x80 == 0);
        // Unlike other object identifiers, policy IDs may have components of any size.
        if !is_whole || numbers.clone().any(|number| number[0] == 0x80) || !found.insert(id) {
            return None;
        }
    }
    Some(found.into_iter().collect())
}

fn policy_mappings(mut der: Der<'_>) -> Option<Vec<(&[u8], &[u8])>> {
    let mut list = der.read(tag::SEQUENCE)?;
    let mut found = Vec::new();
    while !list.is_empty() {
        let mut mapping = list.read(tag::SEQUENCE)?;
        let issuer = mapping.read(tag::OID)?;
        found.push((issuer.bytes(), mapping.read(tag::OID)?.bytes()));
    }
    Some(found)
}

/// Checks the syntax of the CRL distribution points, which aren't used.
fn revocation_points(mut der: Der<'_>) -> Option<()> {
    let mut points = der.read(tag::SEQUENCE)?;
    while !points.is_empty() {
        let mut point = points.read(tag::SEQUENCE)?;
        let Some(mut name) = point.optional(tag::explicit(0))? else {
            continue;
        };
        let mut names = name.read(tag::explicit(0))?;
        while names.is_next(tag::implicit(6)) {
            names.value()?;
        }
    }
    Some(())
}

/// Checks the syntax of the authority information access, which isn't used.
fn access(mut der: Der<'_>) -> Option<()> {
    let mut ways = der.read(tag::SEQUENCE)?;
    while !ways.is_empty() {
        let mut way = ways.read(tag::SEQUENCE)?;
        way.oid()?;
        way.optional(tag::implicit(6))?;
    }
    Some(())
}
