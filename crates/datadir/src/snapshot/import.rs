//! Imports etcd's buckets into a store that is being built.

use super::{
    File,
    schema::{
        ALARM, AUTH, AUTH_ENABLED, AUTH_REVISION, AUTH_ROLES, AUTH_USERS, FINISHED_COMPACTION, KEY,
        LEASE, LIMITS, META, SCHEDULED_COMPACTION, StoredLease, StoredUser,
    },
};
use crate::names;
use anyhow::anyhow;
use bytes::Bytes;
use prost::{DecodeError, Message};
use sternpost_proto::{
    authpb,
    etcdserverpb::AlarmMember,
    internal::{ArchivedRow, AuthRows, AuthStatusRecord, RoleRecord, UserRecord},
    sternpostpb::LimitRules,
};
use sternpost_storage::{Importer, LeaseInfo};

/// The compaction revisions recorded in a file. Each is -1 if there was no such compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compactions {
    /// Obsolete revisions up to this one have been removed.
    pub finished: i64,
    /// Obsolete revisions up to this one are to be removed.
    pub scheduled: i64,
}

impl Compactions {
    /// Reads both compaction revisions from the file.
    pub fn of(file: &File) -> anyhow::Result<Self> {
        let revision = |name| -> anyhow::Result<i64> {
            let Some(value) = file.value(META, name)? else {
                return Ok(-1);
            };
            let main = value.first_chunk().map(|main| i64::from_be_bytes(*main));
            main.filter(|main| *main >= 0)
                .ok_or_else(|| anyhow!("{name} is not a revision"))
        };
        Ok(Self {
            finished: revision(FINISHED_COMPACTION)?,
            scheduled: revision(SCHEDULED_COMPACTION)?,
        })
    }
}

/// Imports everything except the members, because a restored cluster has new members. `on_progress`
/// is called with the size of each row of the history.
pub fn import(
    file: &File,
    store: &mut Importer,
    on_progress: &mut dyn FnMut(usize),
) -> anyhow::Result<()> {
    import_leases(file, store)?;
    alarms(file)?.into_iter().for_each(|it| store.alarm(it));
    import_auth(file, store)?;
    import_history(file, store, on_progress)
}

/// Like [`import()`], for a full backup. Its alarms may have been cleared later, and would make
/// the restored cluster refuse writes.
pub fn import_without_alarms(
    file: &File,
    store: &mut Importer,
    on_progress: &mut dyn FnMut(usize),
) -> anyhow::Result<()> {
    import_leases(file, store)?;
    import_limits(file, store)?;
    import_auth(file, store)?;
    import_history(file, store, on_progress)
}

/// Imports the rules of `sternpost limit`, for a restore. A takeover must not, because other members
/// may run etcd.
pub fn import_limits(file: &File, store: &mut Importer) -> anyhow::Result<()> {
    let row = file.value(META, LIMITS)?.unwrap_or_default();
    store.limits(&decode::<LimitRules>("the limits", &row)?.rules);
    Ok(())
}

/// Whether the file has such rules.
pub fn has_limits(file: &File) -> anyhow::Result<bool> {
    Ok(file.value(META, LIMITS)?.is_some())
}

fn import_leases(file: &File, store: &mut Importer) -> anyhow::Result<()> {
    let imported = leases(file)?
        .into_iter()
        .try_for_each(|lease| store.lease(lease));
    imported.map_err(anyhow::Error::from)
}

fn import_history(
    file: &File,
    store: &mut Importer,
    on_progress: &mut dyn FnMut(usize),
) -> anyhow::Result<()> {
    file.each(KEY.as_bytes(), &mut |key, value| {
        on_progress(key.len() + value.len());
        store.history_row(key, value).map_err(anyhow::Error::from)
    })
}

/// The active alarms in a file.
pub fn alarms(file: &File) -> anyhow::Result<Vec<AlarmMember>> {
    let mut alarms = Vec::new();
    file.each(ALARM.as_bytes(), &mut |key, _| {
        alarms.push(decode("an alarm", key)?);
        Ok(())
    })?;
    Ok(alarms)
}

/// The leases in a file.
pub fn leases(file: &File) -> anyhow::Result<Vec<LeaseInfo>> {
    let mut leases = Vec::new();
    file.each(LEASE.as_bytes(), &mut |_, value| {
        let lease: StoredLease = decode("a lease", value)?;
        leases.push(lease.into());
        Ok(())
    })?;
    Ok(leases)
}

/// Replaces the users and roles of a store with those in a file.
pub fn import_auth(file: &File, store: &mut Importer) -> anyhow::Result<()> {
    let rows = |bucket: &str| {
        let mut rows = Vec::new();
        file.each(bucket.as_bytes(), &mut |key, value| {
            rows.push(ArchivedRow {
                key: Bytes::copy_from_slice(key),
                value: Bytes::copy_from_slice(value),
            });
            Ok(())
        })?;
        anyhow::Ok(rows)
    };
    let rows = AuthRows {
        status: rows(AUTH)?,
        roles: rows(AUTH_ROLES)?,
        users: rows(AUTH_USERS)?,
    };
    import_auth_rows(&rows, store)
}

/// Replaces the users and roles of a store with those in `rows`.
pub fn import_auth_rows(rows: &AuthRows, store: &mut Importer) -> anyhow::Result<()> {
    store.clear_auth();
    let value = |name: &str| {
        let row = rows.status.iter().find(|row| row.key == name);
        row.map(|row| &row.value[..])
    };
    let revision = value(AUTH_REVISION);
    let revision = revision.and_then(|value| Some(u64::from_be_bytes(value.try_into().ok()?)));
    let status = AuthStatusRecord {
        enabled: value(AUTH_ENABLED) == Some(&[1]),
        revision: revision.unwrap_or(0).max(1),
        enabled_index: 0,
    };
    // Auth revision 1 is the initial state of a store, so it doesn't need to be written.
    if status.revision > 1 || status.enabled {
        store.auth_status(&status);
    }
    for row in &rows.roles {
        let role: authpb::Role = decode("a role", &row.value)?;
        let mut permissions = role.key_permission;
        permissions.sort_by(|one, other| one.key.cmp(&other.key));
        store.role(&names::from_etcd(&row.key), &RoleRecord { permissions });
    }
    for row in &rows.users {
        let user: StoredUser = decode("a user", &row.value)?;
        let mut roles: Vec<_> = user.roles.iter().map(|it| names::from_etcd(it)).collect();
        roles.sort_unstable();
        let record = UserRecord {
            password_hash: user.password,
            no_password: user.options.is_some_and(|options| options.no_password),
            roles,
            password_index: 0,
        };
        store.user(&names::from_etcd(&row.key), &record);
    }
    Ok(())
}

pub(super) fn decode<T: Message + Default>(what: &str, bytes: &[u8]) -> anyhow::Result<T> {
    T::decode(bytes).map_err(|error: DecodeError| anyhow!("{what} can't be read: {error}"))
}
