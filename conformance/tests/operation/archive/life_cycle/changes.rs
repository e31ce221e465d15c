//! The requests of clients. The model records the state after each one.

use super::world::World;
use chrono::Utc;
use rand::{RngExt as _, seq::IndexedRandom as _};
use sternpost_proto::{authpb, etcdserverpb as pb};
use tonic::{Code, Status};

/// Three values of this size are more than an archive file normally holds.
const LARGE_BYTES: usize = 720_000;

impl World {
    /// Makes a few changes to keys, leases, users and roles.
    pub async fn changes(&mut self) {
        for _ in 0..self.random.random_range(1..6) {
            match self.random.random_range(0..8) {
                0..3 => self.put().await,
                3 => self.delete("k1", "k3").await,
                4..6 => self.change_lease().await,
                _ => self.change_auth().await,
            }
        }
    }

    /// Sends a request. During an election its outcome is unknown, and the next read shows it.
    async fn send<T>(&mut self, request: impl Future<Output = Result<T, Status>>) {
        let sent_at = Utc::now();
        if let Err(status) = request.await {
            assert_eq!(status.code(), Code::Unavailable, "{status}");
        }
        self.record(sent_at).await;
    }

    pub async fn put(&mut self) {
        let leases: Vec<i64> = self
            .state()
            .leases
            .iter()
            .map(|it| it.0)
            .chain([0])
            .collect();
        let put = pb::PutRequest {
            key: format!("k{}", self.random.random_range(0..5)).into(),
            value: self.random.random::<u64>().to_string().into(),
            lease: *leases.choose(&mut self.random).expect("it contains 0"),
            ..Default::default()
        };
        self.send(self.client.clone().kv.put(put)).await;
    }

    async fn delete(&mut self, key: &'static str, end: &'static str) {
        let delete = pb::DeleteRangeRequest {
            key: key.into(),
            range_end: end.into(),
            ..Default::default()
        };
        self.send(self.client.clone().kv.delete_range(delete)).await;
    }

    pub async fn large_transaction(&mut self) {
        let puts = (0..3).map(|number| pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(pb::PutRequest {
                key: format!("large{number}").into(),
                value: vec![self.random.random::<u8>(); LARGE_BYTES].into(),
                ..Default::default()
            })),
        });
        let txn = pb::TxnRequest {
            success: puts.collect(),
            ..Default::default()
        };
        self.send(self.client.clone().kv.txn(txn)).await;
        self.changes().await;
        self.delete("large", "largf").await;
    }

    /// Compacts, usually revisions that are not archived yet.
    pub async fn compact(&mut self) {
        self.put().await;
        self.put().await;
        let revision = self.state().revision - self.random.random_range(0..3);
        if revision > self.state().compact_revision {
            self.send(self.client.clone().kv.compact(pb::CompactionRequest {
                revision,
                physical: true,
            }))
            .await;
        }
    }

    async fn change_lease(&mut self) {
        let mut leases = self.client.lease.clone();
        let (id, ttl) = (
            if self.random.random() { -7 } else { 7 },
            self.random.random_range(9000..9999),
        );
        if self.state().leases.iter().any(|it| it.0 == id) {
            self.send(leases.lease_revoke(pb::LeaseRevokeRequest { id }))
                .await
        } else {
            self.send(leases.lease_grant(pb::LeaseGrantRequest { id, ttl }))
                .await
        }
    }

    async fn change_auth(&mut self) {
        let mut auth = self.client.auth.clone();
        let (name, role) = (
            format!("u{}", self.random.random_range(0..2)),
            "r".to_owned(),
        );
        let has_user = self.state().users.iter().any(|it| it.0 == name);
        match self.random.random_range(0..6) {
            _ if self.state().roles.is_empty() => {
                self.send(auth.role_add(pb::AuthRoleAddRequest { name: role }))
                    .await
            }
            0 => {
                self.send(auth.role_delete(pb::AuthRoleDeleteRequest { role }))
                    .await
            }
            1 => {
                let perm = Some(authpb::Permission {
                    key: name.into(),
                    ..Default::default()
                });
                self.send(
                    auth.role_grant_permission(pb::AuthRoleGrantPermissionRequest {
                        name: role,
                        perm,
                    }),
                )
                .await;
            }
            _ if !has_user => {
                let options = Some(authpb::UserAddOptions { no_password: true });
                self.send(auth.user_add(pb::AuthUserAddRequest {
                    name,
                    options,
                    ..Default::default()
                }))
                .await;
            }
            2 => {
                self.send(auth.user_delete(pb::AuthUserDeleteRequest { name }))
                    .await
            }
            _ => {
                self.send(auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: name, role }))
                    .await
            }
        }
    }
}
