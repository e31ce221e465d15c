//! Requests about users and roles, and the identities that send requests.

use crate::client::Client;
use crate::tls::credentials::Credentials;
use std::collections::BTreeMap;
use std::future::Future;
use sternpost_proto::authpb::Permission;
use sternpost_proto::etcdserverpb as pb;
use tonic::{Response, Status};

/// A well-formed token that no server has issued.
const UNKNOWN_TOKEN: &str = "ABCDEFGHIJKLMNOP.1";

/// The name under which the credentials of unauthenticated callers are stored.
pub const ANONYMOUS: &str = "";

/// The caller of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallerIdentity {
    /// The run's initial connection. If authentication is enabled, it authenticates as root.
    InitialConnection,
    /// A caller without a token or a user's certificate.
    Anonymous,
    /// A caller with an invalid token.
    InvalidToken,
    /// A user who sends the token from their last login, or no token if they have not logged in.
    Token(String),
    /// A user identified by the common name of a certificate.
    Certificate(String),
}

/// The clients of all callers of one server.
pub struct CallerClients {
    own: Client,
    others: BTreeMap<String, Client>,
    tokens: BTreeMap<String, String>,
}

impl CallerClients {
    /// Stores the client of the run's initial connection, and opens another connection for each set
    /// of credentials.
    pub async fn connect(
        own: Client,
        endpoint: &str,
        credentials: &BTreeMap<String, Credentials>,
    ) -> Self {
        let mut others = BTreeMap::new();
        for (name, credentials) in credentials {
            let client = Client::connect_with(endpoint, credentials).await;
            others.insert(name.clone(), client);
        }
        Self {
            own,
            others,
            tokens: BTreeMap::new(),
        }
    }

    /// The client of a caller.
    ///
    /// # Panics
    /// When there are no credentials for the caller.
    #[must_use]
    pub fn client(&self, caller: &CallerIdentity) -> Client {
        let anonymous = || &self.others[ANONYMOUS];
        match caller {
            CallerIdentity::InitialConnection => self.own.clone(),
            CallerIdentity::Anonymous => anonymous().clone(),
            CallerIdentity::InvalidToken => anonymous().with_token(UNKNOWN_TOKEN),
            CallerIdentity::Token(name) => match self.tokens.get(name) {
                Some(token) => anonymous().with_token(token),
                None => anonymous().clone(),
            },
            CallerIdentity::Certificate(name) => self.others[name].clone(),
        }
    }

    /// Stores the token of a login.
    pub fn store_token(&mut self, name: &str, token: &str) {
        self.tokens.insert(name.to_owned(), token.to_owned());
    }
}

/// A request of the Auth service that needs root's permissions.
#[derive(Clone, Debug)]
pub enum AuthRequest {
    /// Auth.AuthEnable.
    Enable,
    /// Auth.AuthDisable.
    Disable,
    /// Auth.UserAdd.
    UserAdd(pb::AuthUserAddRequest),
    /// Auth.UserGet.
    UserGet(pb::AuthUserGetRequest),
    /// Auth.UserList.
    UserList,
    /// Auth.UserDelete.
    UserDelete(pb::AuthUserDeleteRequest),
    /// Auth.UserChangePassword.
    ChangePassword(pb::AuthUserChangePasswordRequest),
    /// Auth.UserGrantRole.
    GrantRole(pb::AuthUserGrantRoleRequest),
    /// Auth.UserRevokeRole.
    RevokeRole(pb::AuthUserRevokeRoleRequest),
    /// Auth.RoleAdd.
    RoleAdd(pb::AuthRoleAddRequest),
    /// Auth.RoleGet.
    RoleGet(pb::AuthRoleGetRequest),
    /// Auth.RoleList.
    RoleList,
    /// Auth.RoleDelete.
    RoleDelete(pb::AuthRoleDeleteRequest),
    /// Auth.RoleGrantPermission.
    GrantPermission(pb::AuthRoleGrantPermissionRequest),
    /// Auth.RoleRevokePermission.
    RevokePermission(pb::AuthRoleRevokePermissionRequest),
}

/// The fields of all responses to these requests.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AuthResponse {
    /// The header.
    pub header: Option<pb::ResponseHeader>,
    /// Names of users or roles.
    pub names: Vec<String>,
    /// The permissions of a role.
    pub permissions: Vec<Permission>,
}

impl AuthRequest {
    /// Sends the request.
    ///
    /// # Errors
    /// With the server's error.
    pub async fn send(&self, client: &Client) -> Result<AuthResponse, Status> {
        let mut auth = client.auth.clone();
        match self.clone() {
            Self::UserGet(request) => {
                let reply = auth.user_get(request).await?.into_inner();
                Ok(named(reply.header, reply.roles))
            }
            Self::UserList => {
                let reply = auth.user_list(pb::AuthUserListRequest {}).await?;
                let reply = reply.into_inner();
                Ok(named(reply.header, reply.users))
            }
            Self::RoleList => {
                let reply = auth.role_list(pb::AuthRoleListRequest {}).await?;
                let reply = reply.into_inner();
                Ok(named(reply.header, reply.roles))
            }
            Self::RoleGet(request) => {
                let reply = auth.role_get(request).await?.into_inner();
                Ok(AuthResponse {
                    header: reply.header,
                    permissions: reply.perm,
                    ..Default::default()
                })
            }
            Self::Enable => done(auth.auth_enable(pb::AuthEnableRequest {}), |r| r.header).await,
            Self::Disable => done(auth.auth_disable(pb::AuthDisableRequest {}), |r| r.header).await,
            Self::UserAdd(request) => done(auth.user_add(request), |r| r.header).await,
            Self::UserDelete(request) => done(auth.user_delete(request), |r| r.header).await,
            Self::ChangePassword(request) => {
                done(auth.user_change_password(request), |r| r.header).await
            }
            Self::GrantRole(request) => done(auth.user_grant_role(request), |r| r.header).await,
            Self::RevokeRole(request) => done(auth.user_revoke_role(request), |r| r.header).await,
            Self::RoleAdd(request) => done(auth.role_add(request), |r| r.header).await,
            Self::RoleDelete(request) => done(auth.role_delete(request), |r| r.header).await,
            Self::GrantPermission(request) => {
                done(auth.role_grant_permission(request), |r| r.header).await
            }
            Self::RevokePermission(request) => {
                done(auth.role_revoke_permission(request), |r| r.header).await
            }
        }
    }
}

fn named(header: Option<pb::ResponseHeader>, names: Vec<String>) -> AuthResponse {
    AuthResponse {
        header,
        names,
        permissions: Vec::new(),
    }
}

async fn done<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
    header: impl FnOnce(T) -> Option<pb::ResponseHeader>,
) -> Result<AuthResponse, Status> {
    Ok(named(header(call.await?.into_inner()), Vec::new()))
}
