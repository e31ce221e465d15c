//! Name constraints: each name in a certificate must be allowed by every CA above it. This applies
//! to all names, not only to the one that a connection uses.

use super::{
    certificate::Certificate,
    domain::{is_domain, is_in, may_be_in},
    mailbox::Mailbox,
    names::{AlternativeNames, NameConstraints, Subtrees},
    uri,
};

/// Maximum number of comparisons between names and constraints for one chain. Real chains need a
/// few dozen.
const COMPARISONS_MAX: usize = 250_000;

/// Whether all names in a chain are permitted and none is excluded. `chain` is ordered from the
/// leaf to the root.
pub fn are_met(chain: &[&Certificate<'_>]) -> bool {
    let mut budget = COMPARISONS_MAX;
    chain.iter().enumerate().all(|(depth, certificate)| {
        let above = chain[depth + 1..].iter();
        let mut constraints =
            above.filter_map(|authority| authority.extensions.constraints.as_ref());
        let names = certificate.extensions.names.as_ref();
        names.is_none_or(|names| constraints.all(|rules| permit(rules, names, &mut budget)))
    })
}

fn permit(rules: &NameConstraints<'_>, names: &AlternativeNames<'_>, budget: &mut usize) -> bool {
    let size = |subtrees: &Subtrees<'_>| {
        subtrees.hosts.len() + subtrees.networks.len() + subtrees.emails.len() + subtrees.uris.len()
    };
    let count = names.hosts.len() + names.addresses.len() + names.emails.len() + names.uris.len();
    let comparisons = count.saturating_mul(size(&rules.permitted) + size(&rules.excluded));
    let Some(left) = budget.checked_sub(comparisons) else {
        return false;
    };
    *budget = left;
    let (permitted, excluded) = (&rules.permitted, &rules.excluded);
    let has_host = |host: &&str| {
        let excludes = |tree: &&str| is_in(host, tree) || may_be_in(host, tree);
        is_domain(host)
            && permits(&permitted.hosts, |tree| is_in(host, tree))
            && !excluded.hosts.iter().any(excludes)
    };
    let has_address = |address: &&[u8]| {
        permits(&permitted.networks, |network| network.includes(address))
            && !excluded
                .networks
                .iter()
                .any(|network| network.includes(address))
    };
    let has_uri = |uri: &&str| {
        // A URI without a domain can't be compared, so it is rejected.
        uri::domain(uri).is_some_and(|domain| {
            permits(&permitted.uris, |tree| is_in(domain, tree))
                && !excluded.uris.iter().any(|tree| is_in(domain, tree))
        })
    };
    let has_email = |email: &&str| {
        Mailbox::read(email).is_some_and(|email| {
            permits(&permitted.emails, |tree| has_mailbox(tree, &email))
                && !excluded.emails.iter().any(|tree| has_mailbox(tree, &email))
        })
    };
    names.hosts.iter().all(has_host)
        && names.addresses.iter().all(has_address)
        && names.uris.iter().all(has_uri)
        && names.emails.iter().all(has_email)
}

/// Whether `includes` holds for one of the `permitted` constraints. An empty list permits all names
/// of its kind.
fn permits<T: Copy>(permitted: &[T], includes: impl Fn(T) -> bool) -> bool {
    permitted.is_empty() || permitted.iter().any(|tree| includes(*tree))
}

fn has_mailbox(tree: &str, email: &Mailbox<'_>) -> bool {
    if tree.contains('@') {
        Mailbox::read(tree).is_some_and(|one| one.is(email))
    } else {
        is_in(email.domain, tree)
    }
}
