//! One test for each of etcd's security advisories. Each test is named after its advisory and
//! checks that the attack fails.

use super::{auth::*, *};
use crate::error::cancel_reason;
use bytes::Bytes;
use futures_util::StreamExt as _;
use pb::{request_op::Request as Op, watch_client::WatchClient, watch_request::RequestUnion};
use prost::Message;
use sternpost_proto::authpb::{UserAddOptions, permission::Type};
use tonic::Code;

/// A message of any type, as its encoded bytes.
#[derive(Clone, Debug, Default, PartialEq)]
struct Raw(Bytes);

impl Message for Raw {
    fn encode_raw(&self, buf: &mut impl bytes::BufMut) {
        buf.put_slice(&self.0);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: prost::encoding::WireType,
        buf: &mut impl bytes::Buf,
        ctx: prost::encoding::DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        prost::encoding::skip_field(wire_type, tag, buf, ctx)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

/// Calls a method and returns the status code and message. A watch reports errors in its first
/// response.
async fn call_status(caller: &TestUser, path: &str) -> (Code, String) {
    if path.ends_with("Watch/Watch") && path.starts_with("/etcdserverpb") {
        let answer = watch(caller, "x", "").await;
        return if answer.canceled {
            (Code::Unknown, answer.cancel_reason)
        } else {
            (Code::Ok, String::new())
        };
    }
    match caller.call::<Raw>(path, &Raw(example(path))).await {
        Ok(_) => (Code::Ok, String::new()),
        Err(status) => (status.code(), status.message().to_owned()),
    }
}

/// Methods that need no authentication.
fn is_open(path: &str) -> bool {
    path.starts_with("/grpc.health.v1.Health/") || path.ends_with("Auth/Authenticate")
}

#[tokio::test]
async fn ghsa_q8m4_xhhv_38mg_methods_require_authentication() {
    let TestUsers {
        server,
        anonymous,
        ann,
        ..
    } = test_users().await;
    let wrong = anonymous.with("wrong");
    for path in server
        .member
        .metrics
        .grpc
        .paths()
        .filter(|path| !is_open(path))
    {
        if path.ends_with("Election/Observe") {
            // As in etcd, the stream ends without a response.
            for caller in [&wrong, &anonymous, &ann] {
                let result = caller.call::<Raw>(path, &Raw(example(path))).await;
                assert_eq!(result.unwrap_err().code(), Code::Ok);
            }
            continue;
        }
        let (_, text) = call_status(&wrong, path).await;
        assert!(
            text.ends_with("invalid auth token"),
            "{path} with a wrong token: {text:?}"
        );
        let (code, text) = call_status(&anonymous, path).await;
        if path.ends_with("Auth/AuthStatus") {
            assert_eq!(code, Code::Ok);
        } else {
            assert!(
                text.ends_with("user name is empty"),
                "{path} without a token: {text:?}"
            );
        }
        let (code, text) = call_status(&ann, path).await;
        let for_any_user = [
            "MemberList",
            "Status",
            "AuthStatus",
            "Alarm",
            "LeaseGrant",
            "LeaseTimeToLive",
            "LeaseLeases",
            "LeaseKeepAlive",
            "Session",
            "Terms",
        ];
        let name = path.rsplit('/').next().unwrap();
        if for_any_user.contains(&name) {
            assert_eq!(code, Code::Ok, "{path}: {text}");
        } else if name == "LeaseRevoke" {
            assert_eq!(text, ApiError::LeaseNotFound.text());
        } else {
            assert!(
                text.ends_with("permission denied"),
                "{path} for a user: {text:?}"
            );
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn ghsa_rfx7_8w68_q57q_nested_transactions_are_checked_at_every_depth() {
    let TestUsers {
        server, root, ann, ..
    } = test_users().await;
    root.put("x").await.unwrap();
    let with_prev = |key: &str| pb::PutRequest {
        prev_kv: true,
        ..put(key)
    };
    let delete = |key: &str, range_end: &str, prev_kv| pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        prev_kv,
    };
    let forbidden = [
        Op::RequestRange(range("x", "")),
        Op::RequestRange(range("a", "\0")),
        Op::RequestPut(put("x")),
        Op::RequestPut(put("c")),
        Op::RequestPut(with_prev("x")),
        Op::RequestDeleteRange(delete("x", "", false)),
        Op::RequestDeleteRange(delete("a", "d", false)),
        Op::RequestDeleteRange(delete("c", "", true)),
    ];
    for operation in forbidden {
        let mut nested = operation;
        for depth in 0..4 {
            let refused = ann
                .txn(vec![Op::RequestRange(range("a", "")), nested.clone()])
                .await;
            assert_refused(refused, ApiError::PermissionDenied);
            // The operation is denied even if it is in the transaction branch that doesn't run.
            let other = pb::TxnRequest {
                failure: txn(vec![nested.clone()]).success,
                ..Default::default()
            };
            let refused = ann.call::<pb::TxnResponse>("KV/Txn", &other).await;
            assert!(refused.is_err(), "depth {depth}");
            nested = Op::RequestTxn(txn(vec![nested]));
        }
    }
    let compared = pb::TxnRequest {
        compare: vec![pb::Compare {
            key: "x".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let refused = ann.call::<pb::TxnResponse>("KV/Txn", &compared).await;
    assert_refused(refused, ApiError::PermissionDenied);
    assert_eq!(root.get("a", "").await.unwrap().count, 0);
    let permitted = Op::RequestTxn(txn(vec![Op::RequestPut(with_prev("a"))]));
    ann.txn(vec![permitted, Op::RequestRange(range("a", "c"))])
        .await
        .unwrap();
    server.stop().await;
}

#[tokio::test]
async fn cve_2026_44283_prev_kv_and_leases_need_extra_permissions() {
    let TestUsers {
        server,
        anonymous,
        root,
        ..
    } = test_users().await;
    root.add_user("bob").await.unwrap();
    root.permit("bob", Type::Write, "b", "").await;
    let bob = anonymous.log_in("bob", "bob's").await.unwrap();
    bob.put("b").await.unwrap();
    root.grant().await;
    root.attach("x").await.unwrap();
    let reads = pb::PutRequest {
        prev_kv: true,
        ..put("b")
    };
    for request in [reads, on_lease("b")] {
        let refused = bob.call::<pb::PutResponse>("KV/Put", &request).await;
        assert_refused(refused, ApiError::PermissionDenied);
        let refused = bob.txn(vec![Op::RequestPut(request)]).await;
        assert_refused(refused, ApiError::PermissionDenied);
    }
    server.stop().await;
}

#[tokio::test]
async fn ghsa_xg4h_6gfc_h4m8_a_watch_sees_no_more_than_a_read() {
    let TestUsers { server, ann, .. } = test_users().await;
    for (key, end) in [("a", ""), ("a", "c"), ("b", "c\0"), ("c", "")] {
        assert!(!watch(&ann, key, end).await.canceled, "{key:?}..{end:?}");
    }
    for (key, end) in [
        ("a", "\0"),
        ("", "\0"),
        ("", ""),
        ("a", "d"),
        ("c", "\0"),
        ("x", ""),
    ] {
        let refused = watch(&ann, key, end).await;
        assert!(refused.created && refused.canceled && refused.watch_id == -1);
        assert_eq!(
            refused.cancel_reason,
            cancel_reason::refused(ApiError::PermissionDenied)
        );
    }
    server.stop().await;
}

#[tokio::test]
async fn revoking_a_permission_cancels_its_watches() {
    let TestUsers {
        server, root, ann, ..
    } = test_users().await;
    let mut client = WatchClient::new(Port::new(&server.services, &server.stopping));
    let creates = [("a", "c", 1), ("c", "", 2)].map(|(key, end, watch_id)| pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: key.into(),
            range_end: end.into(),
            watch_id,
            ..Default::default()
        })),
    });
    let requests = tokio_stream::iter(creates).chain(futures_util::stream::pending());
    let mut request = tonic::Request::new(requests);
    let token = ann.token().parse().unwrap();
    request.metadata_mut().insert("token", token);
    let mut answers = client.watch(request).await.unwrap().into_inner();
    let mut next = async || {
        let next = tokio::time::timeout(TIMEOUT, answers.message()).await;
        next.expect("in time").unwrap().expect("no end")
    };
    assert!(next().await.created && next().await.created);
    let revoke = pb::AuthUserRevokeRoleRequest {
        name: "ann".to_owned(),
        role: "annREADc".to_owned(),
    };
    let revoked = root.call::<pb::AuthUserRevokeRoleResponse>("Auth/UserRevokeRole", &revoke);
    revoked.await.unwrap();
    let ended = next().await;
    assert!(ended.canceled && !ended.created);
    assert_eq!(ended.watch_id, 2);
    assert_eq!(
        ended.cancel_reason,
        cancel_reason::refused(ApiError::PermissionDenied)
    );
    // The watch that didn't depend on the revoked role continues.
    root.put("c").await.unwrap();
    root.put("b").await.unwrap();
    let seen = next().await;
    assert_eq!(
        (seen.watch_id, &seen.events[0].kv.as_ref().unwrap().key[..]),
        (1, &b"b"[..])
    );
    let delete = pb::AuthUserDeleteRequest {
        name: "ann".to_owned(),
    };
    root.call::<pb::AuthUserDeleteResponse>("Auth/UserDelete", &delete)
        .await
        .unwrap();
    let ended = tokio::time::timeout(TIMEOUT, answers.message()).await;
    let ended = ended.expect("in time").unwrap_err();
    assert_eq!(ended.message(), ApiError::CredentialsRevoked.text());
    server.stop().await;
}

const LEASE: i64 = 7;

/// Requests for one lease.
impl TestUser {
    async fn grant(&self) {
        let request = pb::LeaseGrantRequest {
            ttl: 100,
            id: LEASE,
        };
        let granted = self.call::<pb::LeaseGrantResponse>("Lease/LeaseGrant", &request);
        granted.await.unwrap();
    }

    async fn attach(&self, key: &str) -> Result<pb::PutResponse, Status> {
        self.call("KV/Put", &on_lease(key)).await
    }

    async fn time_to_live(&self, keys: bool) -> Result<pb::LeaseTimeToLiveResponse, Status> {
        let request = pb::LeaseTimeToLiveRequest { id: LEASE, keys };
        self.call("Lease/LeaseTimeToLive", &request).await
    }

    async fn renew(&self) -> Result<pb::LeaseKeepAliveResponse, Status> {
        let request = pb::LeaseKeepAliveRequest { id: LEASE };
        self.call("Lease/LeaseKeepAlive", &request).await
    }

    async fn list(&self) -> Result<pb::LeaseLeasesResponse, Status> {
        let request = pb::LeaseLeasesRequest {};
        self.call("Lease/LeaseLeases", &request).await
    }

    async fn revoke(&self) -> Result<pb::LeaseRevokeResponse, Status> {
        let request = pb::LeaseRevokeRequest { id: LEASE };
        self.call("Lease/LeaseRevoke", &request).await
    }
}

fn on_lease(key: &str) -> pb::PutRequest {
    pb::PutRequest {
        lease: LEASE,
        ..put(key)
    }
}

#[tokio::test]
async fn cve_2023_32082_leases_do_not_reveal_or_delete_forbidden_keys() {
    let callers = test_users().await;
    let (anonymous, root, ann) = (&callers.anonymous, &callers.root, &callers.ann);
    ann.grant().await;
    ann.attach("a").await.unwrap();
    assert_eq!(ann.time_to_live(true).await.unwrap().keys, ["a"]);
    assert_eq!(ann.renew().await.unwrap().ttl, 100);
    // A key that `ann` can't access, attached to the same lease.
    root.attach("x").await.unwrap();
    assert_refused(ann.time_to_live(true).await, ApiError::PermissionDenied);
    assert!(ann.time_to_live(false).await.unwrap().keys.is_empty());
    assert_refused(ann.renew().await, ApiError::PermissionDenied);
    assert_refused(ann.list().await, ApiError::PermissionDenied);
    assert_refused(ann.revoke().await, ApiError::PermissionDenied);
    assert_refused(anonymous.renew().await, ApiError::UserEmpty);
    assert_eq!(root.renew().await.unwrap().ttl, 100);
    assert_eq!(root.list().await.unwrap().leases.len(), 1);
    root.revoke().await.unwrap();
    assert_eq!(root.get("\0", "\0").await.unwrap().count, 0);
    callers.server.stop().await;
}

/// Permissions are checked on the RPC thread for a few keys, and on a reader thread for many.
#[tokio::test]
async fn renewing_a_large_lease_needs_write_permission_on_all_keys() {
    let callers = test_users().await;
    callers.ann.grant().await;
    let keys = (0..100).map(|number| Op::RequestPut(on_lease(&format!("a{number}"))));
    callers.ann.txn(keys.collect()).await.unwrap();
    assert_eq!(callers.ann.renew().await.unwrap().ttl, 100);
    callers.root.attach("x").await.unwrap();
    assert_refused(callers.ann.renew().await, ApiError::PermissionDenied);
    callers.server.stop().await;
}

#[tokio::test]
async fn cve_2020_15115_no_password_user_cannot_log_in() {
    let TestUsers {
        server,
        anonymous,
        root,
        ..
    } = test_users().await;
    let add = |name: &str, no_password| pb::AuthUserAddRequest {
        name: name.to_owned(),
        options: Some(UserAddOptions { no_password }),
        ..Default::default()
    };
    root.call::<pb::AuthUserAddResponse>("Auth/UserAdd", &add("certified", true))
        .await
        .unwrap();
    root.call::<pb::AuthUserAddResponse>("Auth/UserAdd", &add("empty", false))
        .await
        .unwrap();
    for password in ["", "x"] {
        let refused = anonymous.log_in("certified", password).await.err().unwrap();
        assert_eq!(refused.message(), ApiError::NoPasswordUser.text());
    }
    // An empty password is valid, as in etcd, but doesn't match other passwords.
    assert!(anonymous.log_in("empty", "").await.is_ok());
    assert!(anonymous.log_in("empty", "x").await.is_err());
    assert!(anonymous.log_in("root", "").await.is_err());
    server.stop().await;
}

/// Permissions are checked again when a write is applied.
#[tokio::test]
async fn write_with_old_auth_revision_is_rejected_at_apply() {
    use sternpost_proto::internal::{Command, CommandHeader, command::Verb};
    let TestUsers { server, root, .. } = test_users().await;
    let checked_at = server.member.node.reads().view().auth().revision();
    root.add_user("bob").await.unwrap();
    let header = CommandHeader {
        id: 1,
        user: "ann".to_owned(),
        auth_revision: checked_at,
        feature_level: 1,
        ..Default::default()
    };
    let command = Command {
        header: Some(header),
        verb: Some(Verb::Put(put("a"))),
    };
    let refused = server.member.node.propose(command).await.unwrap_err();
    assert_eq!(ApiError::from(refused), ApiError::AuthOldRevision);
    server.stop().await;
}
