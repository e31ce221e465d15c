//! The Auth service: logins, users, roles, and switching authentication on and off.

use super::{generated::auth_server::Auth, timing::record_duration};
use crate::{
    actor::Actor,
    admission::{Flow, QUANTUM},
    error::ApiError,
    rpc,
    services::Services,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use std::{sync::Arc, time::Instant};
use sternpost_auth::{NewToken, Passwords, Tokens};
use sternpost_metrics::RequestKind;
use sternpost_proto::{
    etcdserverpb as pb,
    internal::{
        AuthChange, Login, UserAdd, UserChangePassword, auth_change::Change, command::Verb,
    },
};
use sternpost_storage::{ReadView, Rejection, Rights, long_key_cost};
use tonic::Status;

#[tonic::async_trait]
impl Auth for Services {
    async fn auth_enable(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthEnableRequest>,
    ) -> rpc::Response<pb::AuthEnableResponse> {
        rpc::unary(self, request, enable).await
    }

    async fn auth_disable(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthDisableRequest>,
    ) -> rpc::Response<pb::AuthDisableResponse> {
        rpc::unary(self, request, disable).await
    }

    async fn auth_status(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthStatusRequest>,
    ) -> rpc::Response<pb::AuthStatusResponse> {
        rpc::unary(self, request, status).await
    }

    async fn authenticate(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthenticateRequest>,
    ) -> rpc::Response<pb::AuthenticateResponse> {
        rpc::unary(self, request, authenticate).await
    }

    async fn user_add(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthUserAddRequest>,
    ) -> rpc::Response<pb::AuthUserAddResponse> {
        rpc::unary(self, request, user_add).await
    }

    async fn user_get(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthUserGetRequest>,
    ) -> rpc::Response<pb::AuthUserGetResponse> {
        rpc::unary(self, request, user_get).await
    }

    async fn user_list(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthUserListRequest>,
    ) -> rpc::Response<pb::AuthUserListResponse> {
        rpc::unary(self, request, user_list).await
    }

    async fn user_delete(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthUserDeleteRequest>,
    ) -> rpc::Response<pb::AuthUserDeleteResponse> {
        rpc::unary(self, request, user_delete).await
    }

    async fn user_change_password(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthUserChangePasswordRequest>,
    ) -> rpc::Response<pb::AuthUserChangePasswordResponse> {
        rpc::unary(self, request, user_change_password).await
    }

    async fn user_grant_role(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthUserGrantRoleRequest>,
    ) -> rpc::Response<pb::AuthUserGrantRoleResponse> {
        rpc::unary(self, request, user_grant).await
    }

    async fn user_revoke_role(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthUserRevokeRoleRequest>,
    ) -> rpc::Response<pb::AuthUserRevokeRoleResponse> {
        rpc::unary(self, request, user_revoke).await
    }

    async fn role_add(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthRoleAddRequest>,
    ) -> rpc::Response<pb::AuthRoleAddResponse> {
        rpc::unary(self, request, role_add).await
    }

    async fn role_get(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthRoleGetRequest>,
    ) -> rpc::Response<pb::AuthRoleGetResponse> {
        rpc::unary(self, request, role_get).await
    }

    async fn role_list(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthRoleListRequest>,
    ) -> rpc::Response<pb::AuthRoleListResponse> {
        rpc::unary(self, request, role_list).await
    }

    async fn role_delete(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthRoleDeleteRequest>,
    ) -> rpc::Response<pb::AuthRoleDeleteResponse> {
        rpc::unary(self, request, role_delete).await
    }

    async fn role_grant_permission(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> rpc::Response<pb::AuthRoleGrantPermissionResponse> {
        rpc::unary(self, request, role_grant).await
    }

    async fn role_revoke_permission(
        self: Arc<Self>,
        request: rpc::Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> rpc::Response<pb::AuthRoleRevokePermissionResponse> {
        rpc::unary(self, request, role_revoke).await
    }
}

type Header = Option<pb::ResponseHeader>;

/// Proposes a change of users or roles, if it fits into the memory. The caller's permission is
/// checked when the change is applied.
async fn change(services: &Services, actor: &Actor, change: Change) -> Result<Header, ApiError> {
    if actor.credentials().is_some_and(|it| it.token().is_some()) {
        // Only this member checks the token, so it must know the last change of a password.
        services.reader.read_index().await?;
    }
    let growth = services.member.node.reads().view().auth().growth(&change);
    let _growing = match (growth, actor) {
        // The member creates the user `root` before it serves, so nobody could make room for it.
        (0, _) | (_, Actor::System) => None,
        _ => {
            // Otherwise, anyone's requests could reserve the memory, and get those of root refused.
            check_admin(services, actor).await?;
            Some(services.writes.admit_auth(&change, growth).await?)
        }
    };
    let key_cost = match &change {
        Change::UserAdd(user) => long_key_cost(user.name.len()),
        Change::RoleAdd(role) => long_key_cost(role.name.len()),
        _ => 0,
    };
    let _pending = services.writes.admit_keys(actor, key_cost).await?;
    let change = Some(change);
    let proposed = services
        .proposer
        .propose(actor, Verb::Auth(AuthChange { change }));
    let outcome = proposed.await?;
    Ok(Some(services.member.header(outcome.revision)))
}

/// Reads users or roles from the newest state, if `authorize` permits it.
async fn read_auth<T, E>(
    services: &Services,
    actor: &Actor,
    kind: RequestKind,
    authorize: impl FnOnce(&Rights<'_>) -> Result<(), E>,
    read: impl FnOnce(&ReadView) -> Result<T, ApiError>,
) -> Result<(Header, T), ApiError>
where
    ApiError: From<E>,
{
    let started = Instant::now();
    let result = services.reader.read_index().await.and_then(|()| {
        let view = services.member.node.reads().view();
        actor.check_permission(&view, authorize)?;
        Ok((Some(services.member.header(view.revision())), read(&view)?))
    });
    record_duration(&services.member, kind, started, result)
}

pub(super) async fn enable(
    services: Arc<Services>,
    actor: Actor,
    _: pb::AuthEnableRequest,
) -> Result<pb::AuthEnableResponse, Status> {
    let enable = Change::Enabled(true);
    let header = change(&services, &actor, enable).await?;
    // Admission control reads a cached copy of whether authentication is enabled. Update that copy
    // now, so that every call that arrives after this response is authenticated.
    services.member.update_role();
    tracing::info!(by = %actor, "enabled authentication");
    Ok(pb::AuthEnableResponse { header })
}

async fn disable(
    services: Arc<Services>,
    actor: Actor,
    _: pb::AuthDisableRequest,
) -> Result<pb::AuthDisableResponse, Status> {
    let disable = Change::Enabled(false);
    let header = change(&services, &actor, disable).await?;
    tracing::info!(by = %actor, "disabled authentication");
    Ok(pb::AuthDisableResponse { header })
}

/// Reports whether authentication is enabled. The call needs no token, but an invalid token is
/// rejected.
async fn status(
    services: Arc<Services>,
    actor: Actor,
    _: pb::AuthStatusRequest,
) -> Result<pb::AuthStatusResponse, Status> {
    let authorize = |_: &Rights<'_>| Ok::<_, Rejection>(());
    let read = |view: &ReadView| Ok((view.auth().is_enabled(), view.auth().revision()));
    let kind = RequestKind::AuthStatus;
    let (header, (enabled, auth_revision)) =
        read_auth(&services, &actor, kind, authorize, read).await?;
    Ok(pb::AuthStatusResponse {
        header,
        enabled,
        auth_revision,
    })
}

/// Ignores any token: the caller is not authenticated yet.
async fn authenticate(
    services: Arc<Services>,
    actor: Actor,
    request: pb::AuthenticateRequest,
) -> Result<pb::AuthenticateResponse, Status> {
    // An operator needs a login to repair a full member, so it is shed only if it would hang.
    let member = &services.member;
    if member.shedding.is_behind() || member.node.stuck().is_some() {
        member.shedding.check()?;
    }
    let user = request.name.clone();
    let login = Box::pin(login(&services, Flow::of(member, &actor, b""), request)).await;
    if let Err(error) = &login
        && *error != ApiError::AuthNotEnabled
    {
        tracing::warn!(
            user,
            error = error.text(),
            "invalid authentication was requested"
        );
    }
    Ok(login?)
}

/// Verifies a password and issues a token. If the user's password changes meanwhile, verification
/// is repeated against the new hash.
async fn login(
    services: &Services,
    flow: Flow,
    request: pb::AuthenticateRequest,
) -> Result<pb::AuthenticateResponse, ApiError> {
    let pb::AuthenticateRequest { name, password } = request;
    services.reader.read_index().await?;
    loop {
        let (hash, password_index) = {
            let view = services.member.node.reads().view();
            if !view.auth().is_enabled() {
                return Err(ApiError::AuthNotEnabled);
            }
            match view.auth().user(&name) {
                Some(user) if user.no_password => return Err(ApiError::NoPasswordUser),
                Some(user) => (Some(user.password_hash.clone()), user.password_index),
                None => (None, 0),
            }
        };
        let queue = match name.as_str() {
            "root" => &services.root_logins,
            _ => &services.logins,
        };
        let turn = queue.enter(flow, 1, QUANTUM).await;
        if !services.passwords.verify(password.clone(), hash).await? {
            return Err(ApiError::AuthFailed);
        }
        drop(turn);
        let given = match &*services.member.tokens {
            Tokens::Simple(_) => simple_token(services, &name, password_index).await,
            Tokens::Jwt(jwt) => {
                let started = Instant::now();
                let view = services.member.node.reads().view();
                let user = view.auth().user(&name);
                let signed = match user.filter(|user| user.password_index == password_index) {
                    Some(user) => jwt
                        .sign(&name, view.auth().revision(), &user.password_hash)
                        .map_err(Into::into),
                    None => Err(ApiError::AuthFailed),
                };
                let kind = RequestKind::Authenticate;
                let signed = record_duration(&services.member, kind, started, signed);
                signed.map(|token| (token, view.revision()))
            }
        };
        match given {
            Ok((token, revision)) => {
                let header = Some(services.member.header(revision));
                return Ok(pb::AuthenticateResponse { header, token });
            }
            Err(ApiError::AuthFailed) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Issues a simple token, and replicates the login so that all members accept the token. Also
/// returns the store's revision.
async fn simple_token(
    services: &Services,
    user: &str,
    password_index: u64,
) -> Result<(String, i64), ApiError> {
    let token = NewToken::generate();
    let mut login = Login {
        user: user.to_owned(),
        ..Login::default()
    };
    let is_etcds = services.member.mixed().is_some();
    if is_etcds {
        login.etcd_letters = token.letters().to_owned()
    } else {
        (login.token_digest, login.password_index) = (token.digest(), password_index)
    }
    let proposed = services
        .proposer
        .propose(&Actor::System, Verb::Login(login));
    let outcome = proposed.await?;
    let view = services.member.node.reads().view();
    // The entry of a login in etcd's form doesn't check that the password is still the same.
    if is_etcds
        && view
            .auth()
            .user(user)
            .is_none_or(|it| it.password_index != password_index)
    {
        return Err(ApiError::AuthFailed);
    }
    let index = outcome.index - u64::from(is_etcds);
    Ok((token.with_index(index), outcome.revision))
}

/// Rejects callers without the root role before anything is spent on their request. This member's
/// copy of the users and roles may be stale. So if the check fails, the function waits for a read
/// index and checks again.
async fn check_admin(services: &Services, actor: &Actor) -> Result<(), ApiError> {
    let admin = || {
        services
            .member
            .check_permission(actor, |rights| rights.admin())
    };
    if admin().is_ok() {
        return Ok(());
    }
    services.reader.read_index().await?;
    admin()
}

pub(super) async fn user_add(
    services: Arc<Services>,
    actor: Actor,
    request: pb::AuthUserAddRequest,
) -> Result<pb::AuthUserAddResponse, Status> {
    let mut add = UserAdd {
        name: request.name,
        options: request.options,
        ..Default::default()
    };
    // Unless `no_password` is set, even an empty password is hashed and stored.
    if !request.options.is_some_and(|options| options.no_password) {
        add.password_hash = hash_password(&services, &actor, request.password).await?;
    }
    let header = change(&services, &actor, Change::UserAdd(add)).await?;
    Ok(pb::AuthUserAddResponse { header })
}

/// Hashes a new password. Hashing is expensive, so the caller's permission is checked first.
async fn hash_password(
    services: &Services,
    actor: &Actor,
    password: String,
) -> Result<Bytes, ApiError> {
    Passwords::check(&password)?;
    check_admin(services, actor).await?;
    Ok(services.passwords.hash(password).await?)
}

pub(super) async fn user_change_password(
    services: Arc<Services>,
    actor: Actor,
    request: pb::AuthUserChangePasswordRequest,
) -> Result<pb::AuthUserChangePasswordResponse, Status> {
    let password_hash = if request.password.is_empty() {
        // As in etcd, a client may send the hash instead of the password.
        let given = request.hashed_password.replace(['\r', '\n'], "");
        STANDARD.decode(given).ok().map(Into::into)
    } else {
        Some(hash_password(&services, &actor, request.password).await?)
    };
    let new = Change::UserChangePassword(UserChangePassword {
        name: request.name,
        password_hash,
    });
    let header = change(&services, &actor, new).await?;
    Ok(pb::AuthUserChangePasswordResponse { header })
}

async fn user_get(
    services: Arc<Services>,
    actor: Actor,
    request: pb::AuthUserGetRequest,
) -> Result<pb::AuthUserGetResponse, Status> {
    let name = &request.name;
    let authorize = |rights: &Rights<'_>| rights.user(name);
    let read = |view: &ReadView| {
        let user = view.auth().user(name).ok_or(ApiError::UserNotFound)?;
        Ok(user.roles.clone())
    };
    let kind = RequestKind::AuthUserGet;
    let (header, roles) = read_auth(&services, &actor, kind, authorize, read).await?;
    Ok(pb::AuthUserGetResponse { header, roles })
}

async fn user_list(
    services: Arc<Services>,
    actor: Actor,
    _: pb::AuthUserListRequest,
) -> Result<pb::AuthUserListResponse, Status> {
    let authorize = |rights: &Rights<'_>| rights.admin();
    let read = |view: &ReadView| Ok(view.auth().user_names().map(str::to_owned).collect());
    let kind = RequestKind::AuthUserList;
    let (header, users) = read_auth(&services, &actor, kind, authorize, read).await?;
    Ok(pb::AuthUserListResponse { header, users })
}

async fn user_delete(
    services: Arc<Services>,
    actor: Actor,
    request: pb::AuthUserDeleteRequest,
) -> Result<pb::AuthUserDeleteResponse, Status> {
    let header = change(&services, &actor, Change::UserDelete(request)).await?;
    Ok(pb::AuthUserDeleteResponse { header })
}

pub(super) async fn user_grant(
    services: Arc<Services>,
    actor: Actor,
    request: pb::AuthUserGrantRoleRequest,
) -> Result<pb::AuthUserGrantRoleResponse, Status> {
    let header = change(&services, &actor, Change::UserGrantRole(request)).await?;
    Ok(pb::AuthUserGrantRoleResponse { header })
}

async fn user_revoke(
    services: Arc<Services>,
    actor: Actor,
    request: pb::AuthUserRevokeRoleRequest,
) -> Result<pb::AuthUserRevokeRoleResponse, Status> {
    let header = change(&services, &actor, Change::UserRevokeRole(request)).await?;
    Ok(pb::AuthUserRevokeRoleResponse { header })
}

async fn role_add(
    services: Arc<Services>,
    actor: Actor,
    request: pb::AuthRoleAddRequest,
) -> Result<pb::AuthRoleAddResponse, Status> {
    let header = change(&services, &actor, Change::RoleAdd(request)).await?;
    Ok(pb::AuthRoleAddResponse { header })
}

async fn role_get(
    services: Arc<Services>,
    actor: Actor,
    request: pb::AuthRoleGetRequest,
) -> Result<pb::AuthRoleGetResponse, Status> {
    let name = &request.role;
    let authorize = |rights: &Rights<'_>| rights.role(name);
    let read = |view: &ReadView| view.auth().role(name).ok_or(ApiError::RoleNotFound);
    let kind = RequestKind::AuthRoleGet;
    let (header, perm) = read_auth(&services, &actor, kind, authorize, read).await?;
    Ok(pb::AuthRoleGetResponse { header, perm })
}

async fn role_list(
    services: Arc<Services>,
    actor: Actor,
    _: pb::AuthRoleListRequest,
) -> Result<pb::AuthRoleListResponse, Status> {
    let authorize = |rights: &Rights<'_>| rights.admin();
    let read = |view: &ReadView| Ok(view.auth().role_names().map(str::to_owned).collect());
    let kind = RequestKind::AuthRoleList;
    let (header, roles) = read_auth(&services, &actor, kind, authorize, read).await?;
    Ok(pb::AuthRoleListResponse { header, roles })
}

async fn role_delete(
    services: Arc<Services>,
    actor: Actor,
    request: pb::AuthRoleDeleteRequest,
) -> Result<pb::AuthRoleDeleteResponse, Status> {
    let header = change(&services, &actor, Change::RoleDelete(request)).await?;
    Ok(pb::AuthRoleDeleteResponse { header })
}

async fn role_grant(
    services: Arc<Services>,
    actor: Actor,
    request: pb::AuthRoleGrantPermissionRequest,
) -> Result<pb::AuthRoleGrantPermissionResponse, Status> {
    let grant = Change::RoleGrantPermission(request);
    let header = change(&services, &actor, grant).await?;
    Ok(pb::AuthRoleGrantPermissionResponse { header })
}

async fn role_revoke(
    services: Arc<Services>,
    actor: Actor,
    request: pb::AuthRoleRevokePermissionRequest,
) -> Result<pb::AuthRoleRevokePermissionResponse, Status> {
    let revoke = Change::RoleRevokePermission(request);
    let header = change(&services, &actor, revoke).await?;
    Ok(pb::AuthRoleRevokePermissionResponse { header })
}
