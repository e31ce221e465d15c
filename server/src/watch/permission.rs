//! Permissions of watches. A watch is cancelled when its user loses the permission. etcd keeps such
//! a watch running, so with etcd the user sees all changes for as long as the stream lives
//! (docs/reference/compat.md).

use crate::{
    actor::{Actor, Principal},
    error::ApiError,
};
use sternpost_storage::ReadView;

/// The permission of a user to watch certain keys.
#[derive(Clone, Debug)]
pub struct Permission(Principal);

impl Permission {
    /// Checks the permission for a create request. An empty key means the smallest key, as in etcd.
    pub fn authorize(
        actor: &Actor,
        view: &ReadView,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<Self, ApiError> {
        let key = if key.is_empty() { &[0] } else { key };
        actor.check_permission(view, |rights| rights.range(key, range_end))?;
        Ok(Self(actor.principal()))
    }

    /// The permission of the server itself.
    #[cfg(test)]
    pub fn system() -> Self {
        Self(Principal::System)
    }

    /// Checks whether the permission still holds in a later state.
    pub fn check(&self, view: &ReadView, key: &[u8], range_end: &[u8]) -> Result<(), ApiError> {
        self.0
            .recheck_permission(view, |rights| rights.range(key, range_end))
    }
}
