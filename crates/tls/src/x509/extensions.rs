//! Certificate extensions. As in Go, those that restrict a certificate must be well-formed, and
//! unknown ones are ignored unless they are critical.

use super::names::{AlternativeNames, NameConstraints};
use std::collections::BTreeSet;
use x509_parser::extensions::{ExtendedKeyUsage, ParsedExtension as Parsed, X509Extension};

/// 2.5.29, the prefix of X.509's standard extensions.
const STANDARD: [u8; 2] = [0x55, 0x1d];
/// The numbers of some of those extensions.
const ALTERNATIVE_NAMES: u8 = 17;
const NAME_CONSTRAINTS: u8 = 30;
const REVOCATION_POINTS: u8 = 31;
/// Key usage, basic constraints, policies with their mappings and constraints, extended key usage,
/// and the limit of `anyPolicy`.
const RESTRICTIONS: [u8; 7] = [15, 19, 32, 33, 36, 37, 54];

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
    /// The purposes that the extended key usages exclude.
    excluded: Vec<Purpose>,
    /// Subject alternative names.
    pub names: Option<AlternativeNames<'a>>,
    /// Constraints for names in certificates below this one.
    pub constraints: Option<NameConstraints<'a>>,
    /// Certificate policies.
    pub policies: Policies,
    /// Identifier of the certificate's key.
    pub key_id: &'a [u8],
    /// Identifier of the issuer's key.
    pub issuer_key_id: &'a [u8],
}

/// The policy extensions. The three limits count certificates; `None` means no limit.
#[derive(Debug, Default)]
pub struct Policies {
    /// The policies that the certificate was issued under.
    pub ids: Vec<Vec<u8>>,
    /// Policy mappings. Each mapping pairs a policy of the issuer with the equivalent policy that
    /// certificates below this one use.
    pub mappings: Vec<(Vec<u8>, Vec<u8>)>,
    /// `requireExplicitPolicy`: after this many further certificates in the chain, each certificate
    /// needs a valid policy.
    pub explicit_after: Option<u64>,
    /// `inhibitPolicyMapping`: after this many further certificates, mappings are ignored.
    pub no_mapping_after: Option<u64>,
    /// `inhibitAnyPolicy`: after this many further certificates, `anyPolicy` is ignored.
    pub no_any_after: Option<u64>,
}

impl<'a> Extensions<'a> {
    /// Collects the extensions of a certificate. Duplicates are an error.
    pub fn of(all: &[X509Extension<'a>]) -> Option<Self> {
        let (mut found, mut seen) = (Self::default(), BTreeSet::new());
        for extension in all {
            seen.insert(extension.oid.as_bytes()).then_some(())?;
            let is_known = found.add(extension)?;
            found.has_unknown_critical |= extension.critical && !is_known;
        }
        Some(found)
    }

    /// Whether the certificate may be used for this purpose, as a leaf or as an issuer.
    pub fn serves(&self, purpose: Purpose) -> bool {
        !self.excluded.contains(&purpose)
    }

    /// Returns whether Go knows the extension, or `None` if it is malformed.
    fn add(&mut self, extension: &X509Extension<'a>) -> Option<bool> {
        let number = match extension.oid.as_bytes().strip_prefix(&STANDARD) {
            Some([number]) => *number,
            _ => 0,
        };
        match extension.parsed_extension() {
            _ if number == ALTERNATIVE_NAMES => {
                let names = self.names.insert(AlternativeNames::read(extension.value)?);
                return Some(!names.is_empty());
            }
            _ if number == NAME_CONSTRAINTS => {
                let constraints = NameConstraints::read(extension.value)?;
                return Some(!self.constraints.insert(constraints).has_others);
            }
            _ if number == REVOCATION_POINTS => {}
            Parsed::SubjectKeyIdentifier(_)
            | Parsed::AuthorityKeyIdentifier(_)
            | Parsed::AuthorityInfoAccess(_)
                if extension.critical =>
            {
                return None;
            }
            Parsed::SubjectKeyIdentifier(id) => self.key_id = id.0,
            Parsed::AuthorityKeyIdentifier(issuer) => {
                self.issuer_key_id = issuer.key_identifier.as_ref().map_or(&[], |id| id.0);
            }
            Parsed::KeyUsage(usage) => {
                self.may_not_sign = usage.flags & 0x1ff != 0 && !usage.key_cert_sign();
            }
            Parsed::BasicConstraints(basic) => {
                self.is_authority = Some(basic.ca);
                self.path_max = basic.path_len_constraint.map(u64::from);
            }
            Parsed::ExtendedKeyUsage(usage) => self.excluded = excluded(usage),
            other if RESTRICTIONS.contains(&number) => self.policies.add(other)?,
            _ => return Some(false),
        }
        Some(true)
    }
}

/// An empty list of usages excludes nothing.
fn excluded(usage: &ExtendedKeyUsage<'_>) -> Vec<Purpose> {
    let named = [
        (Purpose::Client, usage.client_auth),
        (Purpose::Server, usage.server_auth),
    ];
    let has_any = usage.client_auth
        || usage.server_auth
        || usage.code_signing
        || usage.email_protection
        || usage.time_stamping
        || usage.ocsp_signing
        || !usage.other.is_empty();
    let missing = named
        .into_iter()
        .filter(|(_, is_named)| has_any && !usage.any && !is_named);
    missing.map(|(purpose, _)| purpose).collect()
}

impl Policies {
    /// `None` for anything but a well-formed extension about policies.
    fn add(&mut self, extension: &Parsed<'_>) -> Option<()> {
        match extension {
            Parsed::CertificatePolicies(all) => {
                let ids = BTreeSet::from_iter(all.iter().map(|it| it.policy_id.as_bytes()));
                self.ids = ids.into_iter().map(<[u8]>::to_vec).collect();
                (self.ids.len() == all.len()).then_some(())?;
            }
            Parsed::PolicyMappings(all) => {
                for it in &all.mappings {
                    let pair = [&it.issuer_domain_policy, &it.subject_domain_policy];
                    self.mappings
                        .push(pair.map(|id| id.as_bytes().to_vec()).into());
                }
            }
            Parsed::PolicyConstraints(limits) => {
                self.explicit_after = limits.require_explicit_policy.map(u64::from);
                self.no_mapping_after = limits.inhibit_policy_mapping.map(u64::from);
            }
            Parsed::InhibitAnyPolicy(limit) => self.no_any_after = Some(limit.skip_certs.into()),
            _ => return None,
        }
        Some(())
    }
}
