//! The request that has the same effect in etcd as one of our commands.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use sternpost_proto::{
    etcdlog::{
        Attributes, Authenticate, ClusterMemberAttrSetRequest, ClusterVersionSetRequest,
        internal_raft_request::Request,
    },
    etcdserverpb::{self as pb, alarm_request::AlarmAction},
    internal::{
        AlarmChange, LeaseCheckpoints, MemberAttributes, auth_change::Change, command::Verb,
    },
};

/// A request that changes nothing.
pub(super) fn nothing() -> Request {
    Request::AuthStatus(pb::AuthStatusRequest {})
}

/// `is_etcds` says that an etcd member proposed the command.
pub(super) fn of(verb: Verb, is_etcds: bool) -> Request {
    match verb {
        Verb::Put(request) => Request::Put(request),
        Verb::DeleteRange(request) => Request::DeleteRange(request),
        Verb::Txn(request) => Request::Txn(request),
        Verb::Compaction(request) => Request::Compaction(request),
        Verb::LeaseGrant(grant) => Request::LeaseGrant(pb::LeaseGrantRequest {
            id: grant.id,
            ttl: grant.ttl_secs,
        }),
        Verb::LeaseRevoke(revoke) => Request::LeaseRevoke(pb::LeaseRevokeRequest { id: revoke.id }),
        Verb::LeaseCheckpoints(checkpoints) => of_checkpoints(&checkpoints),
        Verb::Alarm(change) => of_alarm(change),
        Verb::MemberAttributes(published) => of_attributes(published),
        Verb::Auth(auth) => auth.change.map_or_else(nothing, of_auth),
        Verb::Login(login) if !login.etcd_letters.is_empty() => {
            Request::Authenticate(Authenticate {
                name: login.user,
                simple_token: login.etcd_letters,
            })
        }
        Verb::ClusterVersion(set) if is_etcds => {
            Request::ClusterVersionSet(ClusterVersionSetRequest { ver: set.version })
        }
        // No member proposes these in mixed mode, except for the entry that ends it.
        Verb::ClusterVersion(_)
        | Verb::Login(_)
        | Verb::DigestBase(_)
        | Verb::RaiseRevision(_)
        | Verb::Downgrade(_)
        | Verb::Limits(_) => nothing(),
    }
}

fn of_checkpoints(checkpoints: &LeaseCheckpoints) -> Request {
    let leases = checkpoints.leases.iter().map(|lease| pb::LeaseCheckpoint {
        id: lease.id,
        remaining_ttl: lease.remaining_secs,
    });
    Request::LeaseCheckpoint(pb::LeaseCheckpointRequest {
        checkpoints: leases.collect(),
    })
}

fn of_alarm(change: AlarmChange) -> Request {
    let action = if change.clear {
        AlarmAction::Deactivate
    } else {
        AlarmAction::Activate
    };
    Request::Alarm(pb::AlarmRequest {
        action: action.into(),
        member_id: change.member_id,
        alarm: change.alarm,
    })
}

fn of_attributes(published: MemberAttributes) -> Request {
    Request::ClusterMemberAttrSet(ClusterMemberAttrSetRequest {
        member_id: published.member_id,
        member_attributes: Some(Attributes {
            name: published.name,
            client_urls: published.client_urls,
        }),
    })
}

fn of_auth(change: Change) -> Request {
    match change {
        Change::Enabled(true) => Request::AuthEnable(pb::AuthEnableRequest {}),
        Change::Enabled(false) => Request::AuthDisable(pb::AuthDisableRequest {}),
        Change::UserAdd(add) => Request::AuthUserAdd(pb::AuthUserAddRequest {
            name: add.name,
            options: add.options,
            hashed_password: STANDARD.encode(add.password_hash),
            password: String::new(),
        }),
        Change::UserChangePassword(change) => {
            // A missing hash stands for one that can't be decoded.
            let hash = change.password_hash.map(|hash| STANDARD.encode(hash));
            Request::AuthUserChangePassword(pb::AuthUserChangePasswordRequest {
                name: change.name,
                hashed_password: hash.unwrap_or_else(|| "!".to_owned()),
                password: String::new(),
            })
        }
        Change::UserDelete(request) => Request::AuthUserDelete(request),
        Change::UserGrantRole(request) => Request::AuthUserGrantRole(request),
        Change::UserRevokeRole(request) => Request::AuthUserRevokeRole(request),
        Change::RoleAdd(request) => Request::AuthRoleAdd(request),
        Change::RoleDelete(request) => Request::AuthRoleDelete(request),
        Change::RoleGrantPermission(request) => Request::AuthRoleGrantPermission(request),
        Change::RoleRevokePermission(request) => Request::AuthRoleRevokePermission(request),
    }
}
