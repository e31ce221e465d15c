//! Caches the merged ranges of users with many roles, so that a check needs one search.
//!
//! Users share their roles, so the ranges of all users can be far larger than the roles. They are
//! therefore merged on first use, and only while they fit a limit. Results don't depend on the cache.

use super::ranges::KeyRanges;
use std::{
    collections::BTreeMap,
    sync::{Arc, PoisonError, RwLock},
};
use sternpost_proto::authpb::permission::Type;

/// Searching up to this many roles one by one costs no more than using the cache.
pub(super) const SEPARATE_ROLES_MAX: usize = 2;
/// The limit on the memory of the cache.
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::span::KeySpan;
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
}
