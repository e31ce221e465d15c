//! The classes (kinds of field values) of requests about users and roles that a differential run
//! should reach. The caller of every request is classified here, too.

use super::tally::{Class, StoreState, Tally};
use crate::differential::op::{Op, Reply};
use crate::differential::users::{AuthRequest, CallerIdentity};
use sternpost_proto::authpb::Permission;
use sternpost_proto::etcdserverpb as pb;

const USER_ADD: &[Class<pb::AuthUserAddRequest>] = &[
    ("name: empty", |r, _| r.name.is_empty()),
    ("name: set", |r, _| !r.name.is_empty()),
    ("password: empty", |r, _| r.password.is_empty()),
    ("password: set", |r, _| !r.password.is_empty()),
    ("options: none", |r, _| r.options.is_none()),
    ("options: no password", |r, _| {
        r.options
            .as_ref()
            .is_some_and(|options| options.no_password)
    }),
    ("options: with a password", |r, _| {
        r.options
            .as_ref()
            .is_some_and(|options| !options.no_password)
    }),
    ("hashedPassword: none", |r, _| r.hashed_password.is_empty()),
    ("hashedPassword: set", |r, _| !r.hashed_password.is_empty()),
];

const CHANGE_PASSWORD: &[Class<pb::AuthUserChangePasswordRequest>] = &[
    ("name: empty", |r, _| r.name.is_empty()),
    ("name: set", |r, _| !r.name.is_empty()),
    ("password: empty", |r, _| r.password.is_empty()),
    ("password: set", |r, _| !r.password.is_empty()),
    ("hashedPassword: none", |r, _| r.hashed_password.is_empty()),
    ("hashedPassword: instead of a password", |r, _| {
        !r.hashed_password.is_empty() && r.password.is_empty()
    }),
];

const GRANT_PERMISSION: &[Class<pb::AuthRoleGrantPermissionRequest>] = &[
    ("name: empty", |r, _| r.name.is_empty()),
    ("name: set", |r, _| !r.name.is_empty()),
    ("perm: none", |r, _| r.perm.is_none()),
    ("perm: set", |r, _| r.perm.is_some()),
];

const PERMISSION: &[Class<Permission>] = &[
    ("permType: READ", |p, _| p.perm_type == 0),
    ("permType: WRITE", |p, _| p.perm_type == 1),
    ("permType: READWRITE", |p, _| p.perm_type == 2),
    ("permType: unknown", |p, _| p.perm_type > 2),
    ("key: plain", |p, _| !p.key.is_empty()),
    ("range_end: none", |p, _| p.range_end.is_empty()),
    ("range_end: zero byte", |p, _| p.range_end == b"\0"[..]),
    ("range_end: after key", |p, _| p.range_end > p.key),
    ("range_end: not after key", |p, _| {
        p.range_end.len() > 1 && p.range_end <= p.key
    }),
];

const REVOKE_PERMISSION: &[Class<pb::AuthRoleRevokePermissionRequest>] = &[
    ("role: set", |r, _| !r.role.is_empty()),
    ("key: empty", |r, _| r.key.is_empty()),
    ("key: set", |r, _| !r.key.is_empty()),
    ("range_end: none", |r, _| r.range_end.is_empty()),
    ("range_end: set", |r, _| !r.range_end.is_empty()),
];

/// Requests that contain only names of users or roles. Each name has two classes: empty and set.
const NAMES: [(&str, &[&str]); 7] = [
    ("AuthUserGetRequest", &["name: empty", "name: set"]),
    ("AuthUserDeleteRequest", &["name: empty", "name: set"]),
    ("AuthRoleAddRequest", &["name: empty", "name: set"]),
    ("AuthRoleGetRequest", &["role: empty", "role: set"]),
    ("AuthRoleDeleteRequest", &["role: empty", "role: set"]),
    (
        "AuthUserGrantRoleRequest",
        &["user: empty", "user: set", "role: empty", "role: set"],
    ),
    (
        "AuthUserRevokeRoleRequest",
        &["name: empty", "name: set", "role: empty", "role: set"],
    ),
];

const OTHERS: [&str; 7] = [
    "AuthEnableRequest",
    "AuthDisableRequest",
    "AuthUserListRequest",
    "AuthRoleListRequest",
    "AuthRoleGetResponse perm: several",
    "AuthUserGetResponse roles: set",
    "AuthenticateResponse token: set",
];

/// Kinds of callers, with the outcome of the request.
const CALLERS: [&str; 5] = [
    "the run's own connection",
    "an invalid token, rejected",
    "a user's token, accepted",
    "a user's token, rejected",
    "another caller",
];

/// Registers all classes of this module.
pub fn list(tally: &mut Tally) {
    tally.list("AuthUserAddRequest", USER_ADD);
    tally.list("AuthUserChangePasswordRequest", CHANGE_PASSWORD);
    tally.list("AuthRoleGrantPermissionRequest", GRANT_PERMISSION);
    tally.list("Permission", PERMISSION);
    tally.list("AuthRoleRevokePermissionRequest", REVOKE_PERMISSION);
    for (message, names) in NAMES {
        tally.list_names(message, names.iter().map(|name| (*name).to_owned()));
    }
    let others = OTHERS.iter().map(|name| (*name).to_owned());
    tally.list_names("users and roles", others);
    tally.list_names("callers", CALLERS.iter().map(|name| (*name).to_owned()));
}

/// Counts a request about users or roles.
pub fn count(tally: &mut Tally, op: &Op, reply: &Reply, now: StoreState) {
    if let (Op::Authenticate(_), Reply::Authenticate(_)) = (op, reply) {
        tally.hit("users and roles", 6);
    }
    let Op::Users(auth_op) = op else { return };
    match auth_op {
        AuthRequest::Enable => tally.hit("users and roles", 0),
        AuthRequest::Disable => tally.hit("users and roles", 1),
        AuthRequest::UserList => tally.hit("users and roles", 2),
        AuthRequest::RoleList => tally.hit("users and roles", 3),
        AuthRequest::UserAdd(request) => tally.count("AuthUserAddRequest", USER_ADD, request, now),
        AuthRequest::ChangePassword(request) => {
            tally.count(
                "AuthUserChangePasswordRequest",
                CHANGE_PASSWORD,
                request,
                now,
            );
        }
        AuthRequest::GrantPermission(request) => {
            tally.count(
                "AuthRoleGrantPermissionRequest",
                GRANT_PERMISSION,
                request,
                now,
            );
            if let Some(permission) = &request.perm {
                tally.count("Permission", PERMISSION, permission, now);
            }
        }
        AuthRequest::RevokePermission(request) => {
            tally.count(
                "AuthRoleRevokePermissionRequest",
                REVOKE_PERMISSION,
                request,
                now,
            );
        }
        AuthRequest::UserGet(request) => names(tally, "AuthUserGetRequest", &[&request.name]),
        AuthRequest::UserDelete(request) => names(tally, "AuthUserDeleteRequest", &[&request.name]),
        AuthRequest::RoleAdd(request) => names(tally, "AuthRoleAddRequest", &[&request.name]),
        AuthRequest::RoleGet(request) => names(tally, "AuthRoleGetRequest", &[&request.role]),
        AuthRequest::RoleDelete(request) => names(tally, "AuthRoleDeleteRequest", &[&request.role]),
        AuthRequest::GrantRole(request) => {
            names(
                tally,
                "AuthUserGrantRoleRequest",
                &[&request.user, &request.role],
            );
        }
        AuthRequest::RevokeRole(request) => {
            names(
                tally,
                "AuthUserRevokeRoleRequest",
                &[&request.name, &request.role],
            );
        }
    }
    if let Reply::Users(response) = reply {
        if response.permissions.len() > 1 {
            tally.hit("users and roles", 4);
        }
        if matches!(auth_op, AuthRequest::UserGet(_)) && !response.names.is_empty() {
            tally.hit("users and roles", 5);
        }
    }
}

/// Counts the caller of a request.
pub fn count_caller(tally: &mut Tally, caller: &CallerIdentity, reply: &Reply) {
    let index = match (caller, reply.is_error()) {
        (CallerIdentity::InitialConnection, _) => 0,
        (CallerIdentity::InvalidToken, true) => 1,
        (CallerIdentity::Token(_), false) => 2,
        (CallerIdentity::Token(_), true) => 3,
        _ => 4,
    };
    tally.hit("callers", index);
}

fn names(tally: &mut Tally, message: &'static str, names: &[&String]) {
    for (nth, name) in names.iter().enumerate() {
        tally.hit(message, nth * 2 + usize::from(!name.is_empty()));
    }
}
