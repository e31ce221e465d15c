//! Restores the rules of `sternpost limit`.

use super::Importer;
use crate::{
    Fault, feature_level,
    limits::{self, identity, quota_prefixes, size, subject},
    mvcc::digest::{self, DigestRecord},
};
use sternpost_proto::sternpostpb::LimitRule;

impl Importer {
    /// Replaces the rules. The new cluster must have no etcd members, which would ignore quotas.
    pub fn limits(&mut self, rules: &[LimitRule]) {
        self.rules = rules.to_vec();
        self.rules
            .sort_by(|one, other| identity(one).cmp(&identity(other)));
    }

    /// Measures the prefixes with quotas, and raises the feature level for the rules.
    pub(super) fn store_limits(&mut self) -> Result<(), Fault> {
        let rules = std::mem::take(&mut self.rules);
        if rules.is_empty() {
            return Ok(());
        }
        let level = if rules.iter().any(|rule| rule.initial_excess_bytes > 0) {
            feature_level::BOUNDED_QUOTAS
        } else if rules.is_sorted_by(|one, next| subject(one) < subject(next)) {
            feature_level::LIMITS
        } else {
            feature_level::LAYERED_RULES
        };
        let writer = &mut self.writer;
        let prefixes = quota_prefixes(&rules).into_iter();
        let sizes = prefixes.map(|prefix| size::measure(&writer.pending(), prefix));
        let sizes = sizes.collect::<Result<_, _>>()?;
        let row = limits::store(writer, rules, sizes);
        writer.state.digest = digest::record(writer.state.digest, DigestRecord::Limits(&row));
        self.require_level(level);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::Memory;
    use std::sync::Arc;

    /// An older member would drop the field at the next change of the rules, and diverge.
    #[test]
    fn a_quota_that_was_set_below_its_prefix_needs_level_four() {
        for (initial_excess_bytes, level) in [(0, 2), (1, 4)] {
            let mut importer = Importer::on(Arc::new(Memory::default())).unwrap();
            importer.limits(&[LimitRule {
                initial_excess_bytes,
                ..LimitRule::default()
            }]);
            importer.store_limits().unwrap();
            assert_eq!(importer.writer.cluster.feature_level(), level);
        }
    }
}
