//! Applies changes to the rules of `sternpost limit`.

use super::Response;
use crate::{
    error::{ReadError, Rejection},
    event::StateChange,
    feature_level::{BOUNDED_QUOTAS, LAYERED_RULES},
    limits::{self, RULES_MAX, has_expired, identity, quota_prefixes, size, subject},
    mvcc::{digest::DigestRecord, write_txn::WriteTxn, writer::Writer},
};
use bytes::Bytes;
use sternpost_proto::{
    internal::LimitChange,
    sternpostpb::{LimitRule, PrefixSize, limit_rule::Kind},
};

/// Removes and sets rules. The changes of earlier entries must have been written to the engine.
pub(super) fn change(txn: &mut WriteTxn<'_>, change: &LimitChange) -> Result<Response, ReadError> {
    let mut rules = txn.cluster().limits.rules().to_vec();
    let has_layers = txn.cluster().feature_level() >= LAYERED_RULES;
    let order = |one: &LimitRule, other: &LimitRule| {
        if has_layers {
            identity(one).cmp(&identity(other))
        } else {
            subject(one).cmp(&subject(other))
        }
    };
    rules.retain(|rule| {
        let is_removed = change.removed.iter().any(|it| order(it, rule).is_eq());
        !is_removed && !has_expired(rule, change.unix_millis)
    });
    for rule in &change.set {
        // A clone of the prefix would keep the entry's whole buffer alive.
        let own = LimitRule {
            prefix: Bytes::copy_from_slice(&rule.prefix),
            initial_excess_bytes: 0,
            ..rule.clone()
        };
        match rules.binary_search_by(|it| order(it, rule)) {
            Ok(at) => rules[at] = own,
            Err(at) => rules.insert(at, own),
        }
    }
    if rules.len() > RULES_MAX {
        return Err(Rejection::TooManyRules.into());
    }
    let sizes = sizes(txn.writer(), &rules, change)?;
    if txn.cluster().feature_level() >= BOUNDED_QUOTAS {
        let is_set = |rule: &LimitRule| change.set.iter().any(|it| order(it, rule).is_eq());
        for rule in rules.iter_mut().filter(|it| is_set(it)) {
            rule.initial_excess_bytes = excess_bytes(rule, &sizes);
        }
    }
    let row = limits::store(txn.writer(), rules, sizes);
    txn.digest(DigestRecord::Limits(&row));
    txn.changed(StateChange::Limits);
    Ok(Response::Empty)
}

/// By how much a prefix is above an enforced quota of bytes; 0 for other rules.
fn excess_bytes(rule: &LimitRule, sizes: &[PrefixSize]) -> u64 {
    let is_enforced = rule.kind() == Kind::QuotaBytes && !rule.only_warns;
    let size = sizes
        .iter()
        .find(|it| is_enforced && it.prefix == rule.prefix);
    size.map_or(0, |size| size.bytes.saturating_sub(rule.limit))
}

/// The current size of each prefix that has a quota in `rules`.
fn sizes(
    writer: &Writer,
    rules: &[LimitRule],
    change: &LimitChange,
) -> Result<Vec<PrefixSize>, ReadError> {
    let (mut known, mut new) = (Vec::new(), Vec::new());
    for prefix in quota_prefixes(rules) {
        let find = |sizes: &[PrefixSize]| {
            let size = sizes.iter().find(|it| it.prefix == *prefix)?;
            let prefix = prefix.clone();
            Some(PrefixSize { prefix, ..*size })
        };
        match find(writer.cluster.limits.sizes()) {
            Some(size) => known.push(size),
            None => new.push(find(&change.counted).ok_or(Rejection::Compacted)?),
        }
    }
    if !new.is_empty() {
        let history = (writer.state.compact_revision, writer.state.revision);
        size::update(&*writer.backend, history, &mut new, change.counted_revision)?;
    }
    known.extend(new);
    known.sort_by(|one, other| one.prefix.cmp(&other.prefix));
    Ok(known)
}
