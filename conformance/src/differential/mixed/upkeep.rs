//! The requests that only a mixed run sends: overlapping alarms, membership calls, and names that are
//! not UTF-8. Any of them may be refused. Only their effect counts.

use super::{MEMBERS, Run};
use crate::client::Client;
use crate::differential::users::CallerIdentity;
use bytes::Bytes;
use rand::{RngExt as _, seq::SliceRandom as _};
use sternpost_proto::etcdserverpb::{self as pb, AlarmType, alarm_request::AlarmAction};
use tonic::codegen::http::uri::PathAndQuery;

impl Run {
    /// Sometimes sends such a request to a random member.
    pub(super) async fn upkeep(&mut self) {
        let nth = self.rng.random_range(0..MEMBERS);
        let client = self.callers[nth].client(&CallerIdentity::InitialConnection);
        match self.rng.random_range(0..100) {
            0..20 if let Some(alarm) = self.alarms.pop() => {
                change_alarm(&client, AlarmAction::Deactivate, alarm).await;
            }
            0 => {
                self.alarms = vec![AlarmType::Nospace, AlarmType::Corrupt];
                self.alarms.shuffle(&mut self.rng);
                for alarm in &self.alarms {
                    change_alarm(&client, AlarmAction::Activate, *alarm).await;
                }
                self.alarms.shuffle(&mut self.rng);
            }
            20..23 => self.change_members(client).await,
            23 if nth != super::OURS => add_and_delete_latin1_role(&client).await,
            _ => {}
        }
    }

    /// Adds, updates, promotes or removes a learner that never starts. Its URL may be taken.
    async fn change_members(&mut self, client: Client) {
        let mut cluster = client.cluster;
        let list = cluster.member_list(pb::MemberListRequest { linearizable: true });
        let members = list
            .await
            .into_iter()
            .flat_map(|it| it.into_inner().members);
        let id = members.filter(|it| it.is_learner).fold(1234, |_, it| it.id);
        let host = self.rng.random_range(MEMBERS - 1..MEMBERS + 3);
        let peer_ur_ls = vec![self.cluster.urls(host).0];
        match self.rng.random_range(0..6) {
            0..2 => {
                let request = pb::MemberAddRequest {
                    peer_ur_ls,
                    is_learner: true,
                };
                drop(cluster.member_add(request).await);
            }
            2..4 => drop(
                cluster
                    .member_update(pb::MemberUpdateRequest { id, peer_ur_ls })
                    .await,
            ),
            4 => drop(
                cluster
                    .member_promote(pb::MemberPromoteRequest { id })
                    .await,
            ),
            _ => drop(cluster.member_remove(pb::MemberRemoveRequest { id }).await),
        }
    }
}

async fn change_alarm(client: &Client, action: AlarmAction, alarm: AlarmType) {
    let request = pb::AlarmRequest {
        action: action.into(),
        member_id: 99,
        alarm: alarm.into(),
    };
    drop(client.maintenance.clone().alarm(request).await);
}

/// The role must go again, because no typed client could list it. The auth revision keeps count.
async fn add_and_delete_latin1_role(client: &Client) {
    for path in [
        "/etcdserverpb.Auth/RoleAdd",
        "/etcdserverpb.Auth/RoleDelete",
    ] {
        let mut grpc = tonic::client::Grpc::new(client.wire.clone());
        // prost encodes bytes as a message with them in field 1, where both requests have the name.
        let name = tonic::Request::new(Bytes::from_static(b"b\xe4r"));
        let codec = tonic_prost::ProstCodec::<Bytes, ()>::default();
        grpc.ready().await.expect("the client connects lazily");
        drop(
            grpc.unary(name, PathAndQuery::from_static(path), codec)
                .await,
        );
    }
}
