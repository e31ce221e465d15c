//! The rules of `sternpost limit`, and the size of each prefix that has a quota (ADR 0038).
//!
//! The state machine stores all rules, but enforces only quotas. Rates need a clock, so the server
//! enforces them. A size is always that of the current keys: each put and each deletion updates it in
//! the same write batch.

pub(crate) mod size;

use crate::{
    ReadView,
    backend::{Read, get_owned},
    error::Fault,
    mvcc::writer::Writer,
    schema::{Family, corrupt, meta},
};
use bytes::Bytes;
use prost::Message;
use std::{collections::BTreeSet, sync::Arc};
use sternpost_proto::sternpostpb::{LimitRule, LimitRules, PrefixSize, limit_rule::Kind};

/// The most rules that a cluster can have. Each write is compared with all of them.
pub const RULES_MAX: usize = 256;

/// The rules, and the sizes that they need. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Limits {
    rules: Arc<[LimitRule]>,
    sizes: Arc<Vec<PrefixSize>>,
}

impl Limits {
    pub(crate) fn load(read: &dyn Read) -> Result<Self, Fault> {
        let LimitRules { rules } = row(read, meta::LIMITS)?.unwrap_or_default();
        let size = |prefix: &Bytes| {
            let key = meta::prefix_size(prefix);
            row(read, &key)?.ok_or_else(|| corrupt(Family::Meta, &key, "a quota has no size"))
        };
        let sizes = quota_prefixes(&rules).into_iter().map(size);
        Ok(Self {
            sizes: Arc::new(sizes.collect::<Result<_, _>>()?),
            rules: rules.into(),
        })
    }

    /// All rules, sorted by [`identity`]. Some may have expired.
    pub fn rules(&self) -> &[LimitRule] {
        &self.rules
    }

    /// The size of each prefix that has a quota.
    pub fn sizes(&self) -> &[PrefixSize] {
        &self.sizes
    }

    /// Each quota, with the keys or bytes that count against it.
    pub fn quotas(&self) -> impl Iterator<Item = (&LimitRule, u64)> {
        self.rules.iter().filter_map(|rule| {
            let size = self.sizes.iter().find(|it| it.prefix == rule.prefix)?;
            match rule.kind() {
                Kind::QuotaBytes => Some((rule, size.bytes)),
                Kind::QuotaKeys => Some((rule, size.keys)),
                Kind::Writes | Kind::ReadBytes | Kind::Unknown => None,
            }
        })
    }

    /// Whether a key counts against any quota.
    pub(crate) fn counts(&self, key: &[u8]) -> bool {
        self.sizes.iter().any(|size| key.starts_with(&size.prefix))
    }
}

impl ReadView {
    /// The rules that limit clients and prefixes.
    pub fn limits(&self) -> &Limits {
        &self.cluster().limits
    }
}

/// What a rule limits. Below [`LAYERED_RULES`](crate::feature_level::LAYERED_RULES), each subject has
/// one rule at most.
pub fn subject(rule: &LimitRule) -> (&Bytes, &str, i32) {
    (&rule.prefix, &rule.client, rule.kind)
}

/// The fields by which rules are told apart and sorted.
pub fn identity(rule: &LimitRule) -> ((&Bytes, &str, i32), bool, bool) {
    (subject(rule), rule.only_warns, is_temporary(rule))
}

/// Whether a rule expires.
pub fn is_temporary(rule: &LimitRule) -> bool {
    rule.expires_unix_millis != 0
}

/// Whether a rule has ended by this time.
pub fn has_expired(rule: &LimitRule, unix_millis: i64) -> bool {
    is_temporary(rule) && rule.expires_unix_millis <= unix_millis
}

/// The prefixes that these rules give a quota.
pub fn quota_prefixes(rules: &[LimitRule]) -> BTreeSet<&Bytes> {
    let is_quota = |rule: &&LimitRule| matches!(rule.kind(), Kind::QuotaBytes | Kind::QuotaKeys);
    rules.iter().filter(is_quota).map(|it| &it.prefix).collect()
}

/// Replaces all rules. `sizes` must be those of [`quota_prefixes`]. Returns the row of the rules.
pub(crate) fn store(writer: &mut Writer, rules: Vec<LimitRule>, sizes: Vec<PrefixSize>) -> Bytes {
    for old in writer.cluster.limits.sizes() {
        writer.overlay.delete_meta(&meta::prefix_size(&old.prefix));
    }
    for size in &sizes {
        let key = meta::prefix_size(&size.prefix);
        writer.overlay.put_meta(&key, &size.encode_to_vec());
    }
    let stored = LimitRules { rules };
    let row = Bytes::from(stored.encode_to_vec());
    if stored.rules.is_empty() {
        writer.overlay.delete_meta(meta::LIMITS);
    } else {
        writer.overlay.put_meta(meta::LIMITS, &row);
    }
    writer.cluster.limits = Limits {
        rules: stored.rules.into(),
        sizes: Arc::new(sizes),
    };
    row
}

fn row<M: Message + Default>(read: &dyn Read, key: &[u8]) -> Result<Option<M>, Fault> {
    let decoded = get_owned(read, Family::Meta, key)?.map(|row| M::decode(&row[..]));
    let decoded = decoded.transpose();
    decoded.map_err(|error| corrupt(Family::Meta, key, &error.to_string()))
}

#[cfg(test)]
mod tests;
