//! Certificate policies of a chain, by RFC 5280 as updated by RFC 9618.
//!
//! TLS connections accept every policy, so policies matter only if a CA requires an explicit
//! policy. In that case, at least one policy must be valid for the whole chain. The RFC builds a
//! graph with one layer of policies for each certificate, from the root down to the leaf. This
//! module keeps only the newest layer. That is enough, because a policy enters a layer only if it
//! has a path to the root.

use super::{certificate::Certificate, extensions::Policies};
use std::collections::{BTreeMap, BTreeSet};

/// 2.5.29.32.0, `anyPolicy`.
const ANY: &[u8] = &[0x55, 0x1d, 0x20, 0];

/// One layer of the policy graph: the valid policies of the most recently processed certificate.
/// Each policy maps to its equivalents in the next certificate toward the leaf.
type Layer<'a> = BTreeMap<&'a [u8], BTreeSet<&'a [u8]>>;

/// For each restriction, the number of certificates that remain before it applies.
struct Limits {
    explicit: u64,
    mapping: u64,
    any: u64,
}

/// Whether a chain, ordered from the leaf to the root, satisfies the policy requirements of its
/// CAs.
pub fn are_valid(chain: &[&Certificate<'_>]) -> bool {
    // The policies of the root aren't checked.
    let Some((_root, chain)) = chain.split_last().filter(|(_, rest)| !rest.is_empty()) else {
        return true;
    };
    let never = chain.len() as u64 + 1;
    let mut limits = Limits {
        explicit: never,
        mapping: never,
        any: never,
    };
    let mut layer = Some(Layer::from([(ANY, BTreeSet::from([ANY]))]));
    for (depth, certificate) in chain.iter().enumerate().rev() {
        let policies = &certificate.extensions.policies;
        let is_self_issued = certificate.issuer == certificate.subject;
        layer = layer.filter(|_| !policies.ids.is_empty());
        if limits.explicit == 0 && layer.is_none() {
            return false;
        }
        let takes_any = limits.any > 0 || depth > 0 && is_self_issued;
        layer = layer.map(|above| below(&above, policies, takes_any));
        if depth == 0 {
            break;
        }
        if let Some(layer) = &mut layer
            && !map(layer, policies, limits.mapping > 0)
        {
            return false;
        }
        limits.descend(policies, is_self_issued);
    }
    let is_required =
        limits.explicit <= 1 || chain[0].extensions.policies.explicit_after == Some(0);
    !is_required || layer.is_some_and(|layer| !layer.is_empty())
}

/// The policies of a certificate that are valid under those of its issuer.
fn below<'a>(above: &Layer<'a>, policies: &'a Policies, takes_any: bool) -> Layer<'a> {
    let expected: BTreeSet<&[u8]> = above.values().flatten().copied().collect();
    let is_free = above.contains_key(ANY);
    let ids = policies.ids.iter().map(Vec::as_slice);
    let valid = ids.filter(|id| *id != ANY && (is_free || expected.contains(id)));
    let mut found: BTreeSet<&[u8]> = valid.collect();
    if takes_any && policies.ids.iter().any(|id| id == ANY) {
        found.extend(expected);
    }
    found
        .into_iter()
        .map(|id| (id, BTreeSet::from([id])))
        .collect()
}

/// Applies policy mappings for the next certificate. `false` if a mapping is invalid.
fn map<'a>(layer: &mut Layer<'a>, policies: &'a Policies, is_allowed: bool) -> bool {
    let mut renamed = Layer::new();
    for (issuer, subject) in &policies.mappings {
        let (issuer, subject) = (issuer.as_slice(), subject.as_slice());
        if !is_allowed {
            layer.remove(issuer);
        } else if [issuer, subject].contains(&ANY) {
            return false;
        } else {
            renamed.entry(issuer).or_default().insert(subject);
        }
    }
    let is_free = layer.contains_key(ANY);
    renamed.retain(|issuer, _| is_free || layer.contains_key(issuer));
    layer.extend(renamed);
    true
}

impl Limits {
    fn descend(&mut self, policies: &Policies, is_self_issued: bool) {
        let step = u64::from(!is_self_issued);
        let next = |limit: u64, demanded: Option<u64>| {
            let left = limit.saturating_sub(step);
            demanded.map_or(left, |demanded| left.min(demanded))
        };
        self.explicit = next(self.explicit, policies.explicit_after);
        self.mapping = next(self.mapping, policies.no_mapping_after);
        self.any = next(self.any, policies.no_any_after);
    }
}
