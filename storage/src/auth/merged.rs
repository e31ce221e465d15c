//! Caches the merged ranges of users with many roles, so that a check needs one search.
//!
//! Users share their roles, so the ranges of all users can be far larger than the roles. They are
//! therefore merged on first use, and only while they fit a limit. Results don't depend on the cache.
//!
//! Checks of empty ranges need [etcd's tree](super::etcd_tree) instead, and can't do without it. So a
//! new tree is always kept, and displaces the others if they don't fit beside it.

use super::{etcd_tree::EtcdTree, ranges::KeyRanges};
use crate::{etcd_rules::EtcdRules, span::KeySpan};
use std::{
    collections::BTreeMap,
    sync::{Arc, PoisonError, RwLock},
};
use sternpost_proto::authpb::permission::Type;

/// Searching up to this many roles one by one costs no more than using the cache.
pub(super) const SEPARATE_ROLES_MAX: usize = 2;
/// The limit on the memory of the ranges, and on that of the trees.
const BYTES_MAX: usize = 4 << 20;
/// An entry, without its ranges and the user's name.
const ENTRY_BYTES: usize = 160;

/// The cache for one state of the users and roles.
#[derive(Default)]
pub(super) struct MergedRoles(RwLock<Entries>);

#[derive(Default)]
struct Entries {
    /// By user, for reading and for writing.
    ranges: [BTreeMap<Box<str>, Arc<KeyRanges>>; 2],
    bytes: usize,
    /// Like `ranges`.
    trees: [BTreeMap<Box<str>, Arc<EtcdTree>>; 2],
    tree_bytes: usize,
}

impl MergedRoles {
    /// The union of `roles`, which are the user's ranges for this kind of access. `None` if the cache
    /// has no room for it.
    pub(super) fn get<'a>(
        &self,
        user: &str,
        kind: Type,
        roles: impl Iterator<Item = &'a KeyRanges> + Clone,
    ) -> Option<Arc<KeyRanges>> {
        let side = usize::from(kind == Type::Write);
        let entries = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = entries.ranges[side].get(user) {
            return Some(known.clone());
        }
        let room = BYTES_MAX - entries.bytes;
        drop(entries);
        let overhead = ENTRY_BYTES + user.len();
        if overhead + roles.clone().map(KeyRanges::bytes).sum::<usize>() > room {
            return None;
        }
        // Without the lock, so that other users' requests don't wait.
        let merged = Arc::new(KeyRanges::union(roles));
        let mut entries = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let bytes = entries.bytes + overhead + merged.bytes();
        if bytes <= BYTES_MAX
            && (entries.ranges[side].insert(user.into(), merged.clone())).is_none()
        {
            entries.bytes = bytes;
        }
        Some(merged)
    }

    /// The tree of `spans`, which are the user's permissions for this kind of access.
    pub(super) fn tree<'a>(
        &self,
        user: &str,
        kind: Type,
        spans: impl Iterator<Item = KeySpan<'a>>,
        rules: EtcdRules,
    ) -> Arc<EtcdTree> {
        let side = usize::from(kind == Type::Write);
        let entries = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = entries.trees[side].get(user).filter(|it| it.rules == rules) {
            return known.clone();
        }
        drop(entries);
        let tree = Arc::new(EtcdTree::new(spans, rules));
        let bytes = |tree: &EtcdTree| ENTRY_BYTES + user.len() + tree.bytes;
        let mut entries = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if entries.tree_bytes + bytes(&tree) > BYTES_MAX {
            (entries.trees, entries.tree_bytes) = Default::default();
        }
        let old = entries.trees[side].insert(user.into(), tree.clone());
        entries.tree_bytes += bytes(&tree);
        entries.tree_bytes -= old.map_or(0, |it| bytes(&it));
        tree
    }

    /// The memory of the cache.
    pub(super) fn bytes(&self) -> usize {
        let entries = self.0.read().unwrap_or_else(PoisonError::into_inner);
        entries.bytes + entries.tree_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    fn roles(count: u32) -> Vec<KeyRanges> {
        let role =
            |number: u32| KeyRanges::merge([KeySpan::One(&number.to_be_bytes())].into_iter());
        (0..count).map(role).collect()
    }

    #[test]
    fn only_the_first_check_visits_the_roles() {
        let (cache, roles, visits) = (MergedRoles::default(), roles(1000), Cell::new(0));
        let counted = roles.iter().inspect(|_| visits.set(visits.get() + 1));
        let first = cache.get("ann", Type::Read, counted.clone());
        assert!(first.is_some() && visits.take() >= 1000);
        assert_eq!(cache.get("ann", Type::Read, counted), first);
        assert_eq!(visits.get(), 0);
    }

    #[test]
    fn a_full_cache_keeps_its_users_and_merges_nothing() {
        let (cache, roles) = (MergedRoles::default(), roles(10_000));
        let is_merged =
            |user: usize| (cache.get(&user.to_string(), Type::Read, roles.iter())).is_some();
        let fitting = BYTES_MAX / roles.iter().map(KeyRanges::bytes).sum::<usize>();
        assert_eq!((0..20).filter(|user| is_merged(*user)).count(), fitting);
        assert!(is_merged(0) && !is_merged(19));
    }

    #[test]
    fn a_tree_of_any_size_is_built_once_for_each_set_of_rules() {
        let keys = Vec::from_iter((0..40_000_u32).map(u32::to_be_bytes));
        let (cache, visits) = (MergedRoles::default(), Cell::new(0));
        let is_built = |user, rules| {
            let spans = keys.iter().map(|key| KeySpan::One(key));
            let spans = spans.inspect(|_| visits.set(visits.get() + 1));
            let tree = cache.tree(user, Type::Read, spans, rules);
            assert!(tree.permits(&keys[7], &keys[7]));
            assert!((BYTES_MAX..tree.bytes + 1000).contains(&cache.bytes()));
            visits.take() > 0
        };
        assert!(is_built("ann", EtcdRules::V3_6) && !is_built("ann", EtcdRules::V3_6));
        assert!(is_built("ann", EtcdRules::V3_7) && is_built("bob", EtcdRules::V3_7));
    }
}
