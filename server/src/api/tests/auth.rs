//! Tests users, tokens and permissions through the API.

use super::*;
use crate::rpc::tests::frame;
use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt as _, Full};
use pb::{request_op::Request as Op, watch_request::RequestUnion};
use prost::Message;
use sternpost_config::{AuthToken, JwtOptions};
use sternpost_proto::{
    authpb::{Permission, UserAddOptions, permission::Type},
    v3electionpb as election,
};

/// A client with its credentials.
#[derive(Clone)]
pub(super) struct TestUser {
    port: Port,
    token: Option<String>,
    certificate: Option<Arc<str>>,
}

impl TestUser {
    /// The token of a client that has logged in.
    pub(super) fn token(&self) -> &str {
        self.token.as_deref().expect("the client has logged in")
    }

    /// The same client with another token.
    pub(super) fn with(&self, token: &str) -> Self {
        Self {
            token: Some(token.to_owned()),
            ..self.clone()
        }
    }

    /// Sends one message and waits for the first response. `method` is either a short name, such as
    /// `KV/Put`, or a full path.
    pub(super) async fn call<A: Message + Default>(
        &self,
        method: &str,
        message: &impl Message,
    ) -> Result<A, Status> {
        let frame = BytesMut::from(&frame(&message.encode_to_vec())[..]);
        let path = if method.starts_with('/') {
            method.to_owned()
        } else {
            format!("/etcdserverpb.{method}")
        };
        let mut request = http::Request::post(path).header("content-type", "application/grpc");
        if let Some(token) = &self.token {
            request = request.header("token", token);
        }
        let connection = Connection {
            certificate: self.certificate.clone(),
            ..Connection::default()
        };
        let request = request.body(Full::new(frame.freeze())).unwrap();
        let answer = async {
            let response = self.port.0.clone().answer(request, &connection).await;
            if let Some(status) = Status::from_header_map(response.headers()) {
                return Err(status);
            }
            let mut body = response.into_body();
            let first = body.frame().await.expect("an answer or a status");
            match first.unwrap().into_data() {
                Ok(data) => Ok(A::decode(&data[5..]).unwrap()),
                Err(trailers) => {
                    let status = Status::from_header_map(trailers.trailers_ref().unwrap());
                    Err(status.unwrap())
                }
            }
        };
        tokio::time::timeout(TIMEOUT, answer)
            .await
            .expect("in time")
    }

    pub(super) async fn put(&self, key: &str) -> Result<pb::PutResponse, Status> {
        self.call("KV/Put", &put(key)).await
    }

    pub(super) async fn get(&self, key: &str, end: &str) -> Result<pb::RangeResponse, Status> {
        self.call("KV/Range", &range(key, end)).await
    }

    pub(super) async fn txn(&self, operations: Vec<Op>) -> Result<pb::TxnResponse, Status> {
        self.call("KV/Txn", &txn(operations)).await
    }

    pub(super) async fn log_in(&self, name: &str, password: &str) -> Result<Self, Status> {
        let (name, password) = (name.to_owned(), password.to_owned());
        let request = pb::AuthenticateRequest { name, password };
        let answer: pb::AuthenticateResponse = self.call("Auth/Authenticate", &request).await?;
        Ok(self.with(&answer.token))
    }

    pub(super) async fn add_user(&self, name: &str) -> Result<pb::AuthUserAddResponse, Status> {
        let request = pb::AuthUserAddRequest {
            name: name.to_owned(),
            password: format!("{name}'s"),
            ..Default::default()
        };
        self.call("Auth/UserAdd", &request).await
    }

    pub(super) async fn grant_role(
        &self,
        user: &str,
        role: &str,
    ) -> Result<pb::AuthUserGrantRoleResponse, Status> {
        let (user, role) = (user.to_owned(), role.to_owned());
        let request = pb::AuthUserGrantRoleRequest { user, role };
        self.call("Auth/UserGrantRole", &request).await
    }

    /// Creates a role with a permission on the given keys, and grants the role to `user`.
    pub(super) async fn permit(&self, user: &str, kind: Type, key: &str, end: &str) {
        let role = format!("{user}{}{key}", kind.as_str_name());
        let name = role.clone();
        let add = pb::AuthRoleAddRequest { name: name.clone() };
        self.call::<pb::AuthRoleAddResponse>("Auth/RoleAdd", &add)
            .await
            .unwrap();
        let perm = Some(Permission {
            perm_type: kind.into(),
            key: key.to_owned().into(),
            range_end: end.to_owned().into(),
        });
        let grant = pb::AuthRoleGrantPermissionRequest { name, perm };
        let granted =
            self.call::<pb::AuthRoleGrantPermissionResponse>("Auth/RoleGrantPermission", &grant);
        granted.await.unwrap();
        self.grant_role(user, &role).await.unwrap();
    }
}

pub(super) fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        ..Default::default()
    }
}

pub(super) fn range(key: &str, range_end: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        ..Default::default()
    }
}

pub(super) fn txn(operations: Vec<Op>) -> pb::TxnRequest {
    let operation = |request| pb::RequestOp {
        request: Some(request),
    };
    pb::TxnRequest {
        success: operations.into_iter().map(operation).collect(),
        ..Default::default()
    }
}

/// A member with authentication enabled, and its clients.
pub(super) struct TestUsers {
    pub(super) server: TestServer,
    pub(super) anonymous: TestUser,
    pub(super) root: TestUser,
    /// May read and write keys from `a` up to `c` (exclusive), and read `c`.
    pub(super) ann: TestUser,
}

pub(super) async fn test_users() -> TestUsers {
    test_users_with(config()).await
}

pub(super) async fn test_users_with(config: Config) -> TestUsers {
    let server = TestServer::with(Config {
        bcrypt_cost: 4,
        ..config
    })
    .await;
    let anonymous = TestUser {
        port: Port::new(&server.services, &server.stopping),
        token: None,
        certificate: None,
    };
    anonymous.add_user("root").await.unwrap();
    anonymous.grant_role("root", "root").await.unwrap();
    anonymous.add_user("ann").await.unwrap();
    anonymous.permit("ann", Type::Readwrite, "a", "c").await;
    anonymous.permit("ann", Type::Read, "c", "").await;
    let enable = pb::AuthEnableRequest {};
    anonymous
        .call::<pb::AuthEnableResponse>("Auth/AuthEnable", &enable)
        .await
        .unwrap();
    TestUsers {
        root: anonymous.log_in("root", "root's").await.unwrap(),
        ann: anonymous.log_in("ann", "ann's").await.unwrap(),
        server,
        anonymous,
    }
}

#[tokio::test]
async fn key_access_requires_permission() {
    let TestUsers {
        server,
        anonymous,
        root,
        ann,
    } = test_users().await;
    assert_refused(anonymous.put("a").await, ApiError::UserEmpty);
    ann.put("a").await.unwrap();
    root.put("x").await.unwrap();
    assert_refused(ann.put("c").await, ApiError::PermissionDenied);
    // Adjacent ranges of two roles are merged.
    assert_eq!(ann.get("a", "c\0").await.unwrap().count, 1);
    assert_refused(ann.get("a", "d").await, ApiError::PermissionDenied);
    assert_refused(ann.get("a", "\0").await, ApiError::PermissionDenied);
    let past = pb::RangeRequest {
        revision: 2,
        ..range("x", "")
    };
    assert_refused(
        ann.call::<pb::RangeResponse>("KV/Range", &past).await,
        ApiError::PermissionDenied,
    );
    // The request is validated before the caller is authenticated.
    let wrong = anonymous.with("wrong");
    assert_refused(wrong.put("").await, ApiError::EmptyKey);
    assert_refused(wrong.put("a").await, ApiError::InvalidAuthToken);
    assert_refused(wrong.get("a", "").await, ApiError::InvalidAuthToken);
    let delete = pb::DeleteRangeRequest {
        key: "a".into(),
        range_end: "d".into(),
        ..Default::default()
    };
    let deleted = ann.call::<pb::DeleteRangeResponse>("KV/DeleteRange", &delete);
    assert_refused(deleted.await, ApiError::PermissionDenied);
    server.stop().await;
}

#[tokio::test]
async fn login_returns_a_token_in_etcd_format() {
    let TestUsers {
        server,
        anonymous,
        root,
        ..
    } = test_users().await;
    let (letters, index) = root.token().split_once('.').unwrap();
    assert!(letters.len() == 16 && letters.bytes().all(|byte| byte.is_ascii_alphabetic()));
    assert!(index.parse::<u64>().is_ok());
    for (name, password) in [("root", "ann's"), ("root", ""), ("none", "x"), ("", "")] {
        let refused = anonymous.log_in(name, password).await.err().unwrap();
        assert_eq!(refused.message(), ApiError::AuthFailed.text(), "{name}");
    }
    // `Authenticate` ignores the caller's token.
    assert!(anonymous.with("wrong").log_in("ann", "ann's").await.is_ok());
    // A token whose log index is far in the future is rejected at once: no member can have issued
    // it.
    let future = anonymous.with(&format!("{letters}.{}", u64::MAX));
    assert_refused(future.put("a").await, ApiError::InvalidAuthToken);
    let disable = pb::AuthDisableRequest {};
    root.call::<pb::AuthDisableResponse>("Auth/AuthDisable", &disable)
        .await
        .unwrap();
    let refused = anonymous.log_in("root", "root's").await.err().unwrap();
    assert_eq!(refused.message(), ApiError::AuthNotEnabled.text());
    // Tokens are ignored while authentication is disabled.
    anonymous.with("wrong").put("x").await.unwrap();
    server.stop().await;
}

#[tokio::test]
async fn a_new_password_ends_the_old_tokens() {
    let TestUsers {
        server,
        anonymous,
        root,
        ann,
    } = test_users().await;
    let change = pb::AuthUserChangePasswordRequest {
        name: "ann".to_owned(),
        password: "new".to_owned(),
        ..Default::default()
    };
    let changed =
        ann.call::<pb::AuthUserChangePasswordResponse>("Auth/UserChangePassword", &change);
    assert_refused(changed.await, ApiError::PermissionDenied);
    let changed =
        root.call::<pb::AuthUserChangePasswordResponse>("Auth/UserChangePassword", &change);
    changed.await.unwrap();
    assert_refused(ann.put("a").await, ApiError::InvalidAuthToken);
    assert!(anonymous.log_in("ann", "ann's").await.is_err());
    anonymous
        .log_in("ann", "new")
        .await
        .unwrap()
        .put("a")
        .await
        .unwrap();
    root.put("a").await.unwrap();
    server.stop().await;
}

#[tokio::test]
async fn users_see_only_their_own_user_and_roles() {
    let TestUsers {
        server,
        anonymous,
        root,
        ann,
    } = test_users().await;
    let user = |name: &str| pb::AuthUserGetRequest {
        name: name.to_owned(),
    };
    let role = |role: &str| pb::AuthRoleGetRequest {
        role: role.to_owned(),
    };
    let own: pb::AuthUserGetResponse = ann.call("Auth/UserGet", &user("ann")).await.unwrap();
    assert_eq!(own.roles, ["annREADWRITEa", "annREADc"]);
    let other = ann
        .call::<pb::AuthUserGetResponse>("Auth/UserGet", &user("root"))
        .await;
    assert_refused(other, ApiError::PermissionDenied);
    let unknown = root
        .call::<pb::AuthUserGetResponse>("Auth/UserGet", &user("x"))
        .await;
    assert_refused(unknown, ApiError::UserNotFound);
    let held: pb::AuthRoleGetResponse = ann.call("Auth/RoleGet", &role("annREADc")).await.unwrap();
    assert_eq!(held.perm.len(), 1);
    let unknown = root
        .call::<pb::AuthRoleGetResponse>("Auth/RoleGet", &role("x"))
        .await;
    assert_refused(unknown, ApiError::RoleNotFound);
    let users: pb::AuthUserListResponse = root
        .call("Auth/UserList", &pb::AuthUserListRequest {})
        .await
        .unwrap();
    assert_eq!(users.users, ["ann", "root"]);
    let roles: pb::AuthRoleListResponse = root
        .call("Auth/RoleList", &pb::AuthRoleListRequest {})
        .await
        .unwrap();
    assert_eq!(roles.roles, ["annREADWRITEa", "annREADc"]);
    let status: pb::AuthStatusResponse = anonymous
        .call("Auth/AuthStatus", &pb::AuthStatusRequest {})
        .await
        .unwrap();
    assert_eq!((status.enabled, status.auth_revision), (true, 10));
    let wrong = anonymous.with("wrong");
    let status = wrong.call::<pb::AuthStatusResponse>("Auth/AuthStatus", &pb::AuthStatusRequest {});
    assert_refused(status.await, ApiError::InvalidAuthToken);
    server.stop().await;
}

#[tokio::test]
async fn unauthorized_user_add_is_refused_before_hashing() {
    let TestUsers {
        server,
        anonymous,
        root,
        ann,
    } = test_users().await;
    let before = std::time::Instant::now();
    let slow = TestServer::with(Config {
        bcrypt_cost: 31,
        ..config()
    })
    .await;
    // At this bcrypt cost, hashing a password takes an hour. The request must be rejected quickly,
    // without computing the hash.
    let port = Port::new(&slow.services, &slow.stopping);
    let there = TestUser {
        port,
        ..anonymous.clone()
    };
    let add = |name: &str| pb::AuthUserAddRequest {
        name: name.to_owned(),
        options: Some(UserAddOptions { no_password: true }),
        ..Default::default()
    };
    there
        .call::<pb::AuthUserAddResponse>("Auth/UserAdd", &add("root"))
        .await
        .unwrap();
    there.grant_role("root", "root").await.unwrap();
    there
        .call::<pb::AuthEnableResponse>("Auth/AuthEnable", &pb::AuthEnableRequest {})
        .await
        .unwrap();
    assert_refused(there.add_user("x").await, ApiError::UserEmpty);
    assert!(before.elapsed() < TIMEOUT);
    assert_refused(ann.add_user("x").await, ApiError::PermissionDenied);
    assert_refused(root.add_user("ann").await, ApiError::UserAlreadyExist);
    assert_refused(root.add_user("").await, ApiError::UserEmpty);
    let long = pb::AuthUserAddRequest {
        name: "x".to_owned(),
        password: "x".repeat(73),
        ..Default::default()
    };
    let refused = anonymous
        .call::<pb::AuthUserAddResponse>("Auth/UserAdd", &long)
        .await;
    assert_refused(refused, ApiError::PasswordTooLong);
    slow.stop().await;
    server.stop().await;
}

#[tokio::test]
async fn jwt_is_rejected_after_the_auth_revision_changes() {
    let directory = tempfile::tempdir().unwrap();
    let secret = directory.path().join("secret");
    std::fs::write(&secret, "a secret").unwrap();
    let auth_token = AuthToken::Jwt(JwtOptions {
        sign_method: "HS256".to_owned(),
        public_key: Default::default(),
        private_key: secret,
        ttl: Duration::from_secs(300),
    });
    let TestUsers {
        server,
        anonymous,
        root,
        ann,
    } = test_users_with(Config {
        auth_token,
        ..config()
    })
    .await;
    ann.put("a").await.unwrap();
    assert_eq!(ann.get("a", "").await.unwrap().count, 1);
    root.add_user("bob").await.unwrap();
    assert_refused(ann.put("a").await, ApiError::AuthOldRevision);
    assert_refused(ann.get("a", "").await, ApiError::AuthOldRevision);
    // As in etcd, the auth revision is not checked for the root role.
    root.add_user("cid").await.unwrap();
    let ann = anonymous.log_in("ann", "ann's").await.unwrap();
    ann.put("a").await.unwrap();
    server.stop().await;
}

#[tokio::test]
async fn certificate_name_is_the_user_with_client_cert_auth() {
    let TestUsers {
        server,
        anonymous,
        ann,
        ..
    } = test_users_with(Config {
        client_cert_auth: true,
        ..config()
    })
    .await;
    let named = |name: &str| TestUser {
        certificate: Some(name.into()),
        ..anonymous.clone()
    };
    named("ann").put("a").await.unwrap();
    assert_refused(named("ann").put("x").await, ApiError::PermissionDenied);
    named("root").put("x").await.unwrap();
    assert_refused(named("nobody").put("a").await, ApiError::PermissionDenied);
    // A token, even an invalid one, takes precedence over a certificate.
    let both = TestUser {
        certificate: Some("root".into()),
        ..ann
    };
    assert_refused(both.put("x").await, ApiError::PermissionDenied);
    assert_refused(
        both.with("wrong").put("x").await,
        ApiError::InvalidAuthToken,
    );
    server.stop().await;
}

/// Creates a watch and returns the first response.
pub(super) async fn watch(caller: &TestUser, key: &str, range_end: &str) -> pb::WatchResponse {
    let create = pb::WatchCreateRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        ..Default::default()
    };
    let request_union = Some(RequestUnion::CreateRequest(create));
    let request = pb::WatchRequest { request_union };
    caller.call("Watch/Watch", &request).await.unwrap()
}

/// Returns a request that passes validation, so that the call gets as far as authentication.
pub(super) fn example(path: &str) -> Bytes {
    // The requests of locks and elections start with a name or a key.
    let named = |name: &str| election::LeaderRequest {
        name: name.to_owned().into(),
    };
    let message = match path.rsplit('/').next().unwrap() {
        "Range" | "RangeStream" => range("x", "").encode_to_vec(),
        "Put" | "DeleteRange" => put("x").encode_to_vec(),
        "Txn" => txn(vec![Op::RequestRange(range("x", ""))]).encode_to_vec(),
        "MemberAdd" => pb::MemberAddRequest {
            peer_ur_ls: vec!["http://10.0.0.9:2380".to_owned()],
            is_learner: true,
        }
        .encode_to_vec(),
        // Without a name, the request fails before authentication, as in etcd.
        "UserGet" => pb::AuthUserGetRequest {
            name: "root".to_owned(),
        }
        .encode_to_vec(),
        "Lock" | "Unlock" | "Campaign" | "Leader" | "Observe" => named("x").encode_to_vec(),
        "Proclaim" | "Resign" => election::ProclaimRequest {
            leader: Some(election::LeaderKey {
                name: "x".into(),
                key: "x/1".into(),
                rev: 1,
                lease: 1,
            }),
            value: Bytes::new(),
        }
        .encode_to_vec(),
        _ => Vec::new(),
    };
    message.into()
}
