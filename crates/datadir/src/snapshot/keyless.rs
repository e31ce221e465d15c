//! The state that has no revisions, in a form in which a file and a store can be compared.

use super::{
    File,
    import::{decode, leases},
    schema::{self, AUTH, AUTH_REVISION, AUTH_ROLES, AUTH_USERS, StoredUser},
};
use crate::names;
use prost::Message as _;
use std::collections::BTreeSet;
use sternpost_proto::authpb;
use sternpost_storage::{LeaseId, ReadView};

/// The users, roles and leases of a copy of the data.
#[derive(Clone, Default)]
pub struct Keyless {
    /// The bucket, the name, and one password, role or permission.
    auth: BTreeSet<(&'static str, String, Vec<u8>)>,
    leases: BTreeSet<LeaseId>,
}

impl Keyless {
    /// Reads a snapshot file.
    pub fn of_file(file: &File) -> anyhow::Result<Self> {
        let mut found = Self::default();
        found.leases.extend(leases(file)?.iter().map(|it| it.id));
        for bucket in [AUTH, AUTH_ROLES, AUTH_USERS] {
            file.each(bucket.as_bytes(), &mut |key, value| {
                found.add(bucket, key, value)
            })?;
        }
        Ok(found)
    }

    /// Reads a store.
    pub fn of_view(view: &ReadView) -> anyhow::Result<Self> {
        let mut found = Self::default();
        found.leases.extend(view.leases()?.iter().map(|it| it.id));
        for (bucket, rows) in schema::buckets_before(view) {
            rows.iter()
                .try_for_each(|(key, value)| found.add(bucket, key, value))?;
        }
        Ok(found)
    }

    /// Whether no client has left a trace.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.auth.is_empty() && self.leases.is_empty()
    }

    /// Whether this copy has the same users and roles as `other`, and all of its leases.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        self.auth == other.auth && self.leases.is_superset(&other.leases)
    }

    /// etcd and Sternpost encode equal rows differently, so this takes them apart.
    fn add(&mut self, bucket: &'static str, key: &[u8], value: &[u8]) -> anyhow::Result<()> {
        let parts: Vec<Vec<u8>> = match bucket {
            // Each change raises the auth revision, which begins at 1.
            AUTH if key == AUTH_REVISION.as_bytes() && value > &1_u64.to_be_bytes()[..] => {
                vec![value.to_vec()]
            }
            AUTH_ROLES => {
                let permissions = decode::<authpb::Role>("a role", value)?.key_permission;
                let encoded = permissions.iter().map(|it| it.encode_to_vec());
                encoded.chain([Vec::new()]).collect()
            }
            AUTH_USERS => {
                let user: StoredUser = decode("a user", value)?;
                let roles = user
                    .roles
                    .iter()
                    .map(|it| names::from_etcd(it).into_bytes());
                roles.chain([user.password.to_vec()]).collect()
            }
            _ => Vec::new(),
        };
        let name = names::from_etcd(key);
        self.auth
            .extend(parts.into_iter().map(|it| (bucket, name.clone(), it)));
        Ok(())
    }
}
