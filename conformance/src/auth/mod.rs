//! A fixed set of users, roles and permissions, and requests that test these permissions for every
//! RPC method.
//!
//! * [`server`]: a server with these users, and their tokens;
//! * [`requests`]: a request for every method, as text;
//! * [`jwt`]: JSON Web Tokens, valid and forged.

pub mod jwt;
pub mod requests;
pub mod server;

use crate::client::Client;
use bytes::Bytes;
use sternpost_proto::authpb::{self, permission::Type};
use sternpost_proto::etcdserverpb as pb;
use tonic::Status;

/// Users with their roles. The password of each user is the user's name.
pub const USERS: [(&str, &[&str]); 6] = [
    ("root", &["root"]),
    ("reader", &["reader"]),
    ("writer", &["writer"]),
    ("owner", &["reader", "writer"]),
    ("other", &["other"]),
    ("guest", &[]),
];
/// Each entry is a role, its permission type, and the key prefix that the permission covers.
const ROLES: [(&str, Type, &str); 3] = [
    ("reader", Type::Read, "k/"),
    ("writer", Type::Write, "k/"),
    ("other", Type::Readwrite, "x/"),
];
/// Lease IDs, each with the key that is attached to the lease, if any.
const LEASES: [(i64, Option<&str>); 3] =
    [(70, Some("k/leased")), (71, Some("x/leased")), (72, None)];
/// A lease TTL in seconds that exceeds the length of every run.
const LONG_TTL: i64 = 100_000;

/// Creates the users and roles, and enables authentication. Does not log any user in.
///
/// # Errors
/// With the server's error.
pub async fn set_up(client: &Client) -> Result<(), Status> {
    let mut auth = client.auth.clone();
    for (name, perm_kind, prefix) in ROLES {
        let role = pb::AuthRoleAddRequest {
            name: name.to_owned(),
        };
        auth.role_add(role).await?;
        grant(client, name, perm_kind, prefix, &after(prefix)).await?;
    }
    for (name, roles) in USERS {
        let user = pb::AuthUserAddRequest {
            name: name.to_owned(),
            password: name.to_owned(),
            ..Default::default()
        };
        auth.user_add(user).await?;
        for role in roles {
            let grant = pb::AuthUserGrantRoleRequest {
                user: name.to_owned(),
                role: (*role).to_owned(),
            };
            auth.user_grant_role(grant).await?;
        }
    }
    auth.auth_enable(pb::AuthEnableRequest {}).await?;
    Ok(())
}

/// Grants a role a permission for a range.
///
/// # Errors
/// With the server's error.
pub async fn grant(
    client: &Client,
    role: &str,
    perm_kind: Type,
    key: &str,
    range_end: &str,
) -> Result<(), Status> {
    let perm = authpb::Permission {
        perm_type: perm_kind as i32,
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
    };
    let request = pb::AuthRoleGrantPermissionRequest {
        name: role.to_owned(),
        perm: Some(perm),
    };
    let mut auth = client.auth.clone();
    auth.role_grant_permission(request).await.map(drop)
}

/// Authenticates a user and returns the token.
///
/// # Errors
/// With the server's error.
pub async fn log_in(client: &Client, name: &str, password: &str) -> Result<String, Status> {
    let request = pb::AuthenticateRequest {
        name: name.to_owned(),
        password: password.to_owned(),
    };
    let mut auth = client.auth.clone();
    Ok(auth.authenticate(request).await?.into_inner().token)
}

/// Restores the keys and leases that earlier requests may have deleted.
///
/// # Errors
/// With the server's error.
pub async fn restore(root: &Client) -> Result<(), Status> {
    let mut client = root.clone();
    for (id, key) in LEASES {
        let grant = pb::LeaseGrantRequest { id, ttl: LONG_TTL };
        match client.lease.lease_grant(grant).await {
            Err(status) if !status.message().contains("already exists") => return Err(status),
            _ => {}
        }
        if let Some(key) = key {
            put(root, key, id).await?;
        }
    }
    for key in ["k/1", "k/2", "x/1"] {
        put(root, key, 0).await?;
    }
    Ok(())
}

async fn put(client: &Client, key: &str, lease: i64) -> Result<(), Status> {
    let request = pb::PutRequest {
        key: key.to_owned().into(),
        value: Bytes::from_static(b"v"),
        lease,
        ..Default::default()
    };
    client.kv.clone().put(request).await.map(drop)
}

/// The range end that, together with `prefix`, covers all keys with this prefix.
#[must_use]
pub fn after(prefix: &str) -> String {
    let (last, rest) = prefix
        .as_bytes()
        .split_last()
        .expect("the prefix is not empty");
    let mut end = rest.to_vec();
    end.push(last + 1);
    String::from_utf8(end).expect("the incremented prefix is valid UTF-8")
}
