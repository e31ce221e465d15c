//! The whole state of a member, as far as clients can read it.

use super::{MEMBERS, OURS};
use crate::client::Client;
use crate::cluster::Cluster;
use crate::differential::generate::users::{PASSWORDS, USERS};
use crate::differential::users::AuthRequest;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use sternpost_proto::etcdserverpb as pb;
use tonic::{Code, Status};

/// How long the members may differ. A lease may expire while they are read, or a leader may change.
const LIMIT: Duration = Duration::from_secs(20);

/// One line for each part of the state.
type State = BTreeSet<String>;

/// Fails unless all members have the same state.
pub(super) async fn assert_equal(cluster: &Cluster, when: &str) {
    let began = Instant::now();
    while let Err(difference) = compare(cluster).await {
        for member in (0..MEMBERS).map(|nth| cluster.member(nth)) {
            let name = member.name();
            assert!(
                !member.has_ended(),
                "{when}: {name} has exited: {}",
                member.log_tail()
            );
        }
        assert!(began.elapsed() < LIMIT, "{when}: {difference}");
    }
}

async fn compare(cluster: &Cluster) -> Result<(), String> {
    // etcd's hash at the revision of a compaction has quirks, so a new revision is hashed. During an
    // alarm there is none, and the next comparison covers this history.
    let put = pb::PutRequest {
        key: "compared".into(),
        ..Default::default()
    };
    let written = cluster.client(OURS).kv.put(put).await;
    let hashed = written.ok().and_then(|it| it.into_inner().header);
    let mut states = Vec::new();
    for nth in 0..MEMBERS {
        let state = read(cluster.client(nth), hashed.map(|it| it.revision)).await;
        states.push(state.map_err(|status| format!("member {nth}: {status}"))?);
    }
    let ours = &states[OURS];
    match states.iter().position(|state| state != ours) {
        None => Ok(()),
        Some(nth) => Err(format!(
            "only Sternpost has {:#?}, and only member {nth} has {:#?}",
            ours - &states[nth],
            &states[nth] - ours
        )),
    }
}

async fn read(mut client: Client, hashed: Option<i64>) -> Result<State, Status> {
    let mut state = State::new();
    // This is linearizable, so the member has applied all entries afterwards.
    let members = client
        .cluster
        .member_list(pb::MemberListRequest { linearizable: true });
    state.extend(
        members
            .await?
            .into_inner()
            .members
            .iter()
            .map(|it| format!("{it:?}")),
    );
    let all = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..Default::default()
    };
    let keys = client.kv.range(all).await?.into_inner();
    state.insert(format!("revision {:?}", keys.header.map(|it| it.revision)));
    state.extend(keys.kvs.iter().map(|it| format!("{it:?}")));
    if let Some(revision) = hashed {
        let hash = client.maintenance.hash_kv(pb::HashKvRequest { revision });
        let hash = hash.await?.into_inner();
        state.insert(format!("hash {} from {}", hash.hash, hash.compact_revision));
    }
    let leases = client.lease.lease_leases(pb::LeaseLeasesRequest {}).await?;
    state.extend(
        leases
            .into_inner()
            .leases
            .iter()
            .map(|it| format!("{it:?}")),
    );
    let alarms = client
        .maintenance
        .alarm(pb::AlarmRequest::default())
        .await?;
    state.extend(
        alarms
            .into_inner()
            .alarms
            .iter()
            .map(|it| format!("{it:?}")),
    );
    read_users(&mut client, &mut state).await?;
    Ok(state)
}

async fn read_users(client: &mut Client, state: &mut State) -> Result<(), Status> {
    let status = client.auth.auth_status(pb::AuthStatusRequest {}).await?;
    let status = status.into_inner();
    state.insert(format!(
        "auth {} at {}",
        status.enabled, status.auth_revision
    ));
    for name in AuthRequest::UserList.send(client).await?.names {
        let request = AuthRequest::UserGet(pb::AuthUserGetRequest { name: name.clone() });
        state.insert(format!(
            "user {name}: {:?}",
            request.send(client).await?.names
        ));
    }
    for role in AuthRequest::RoleList.send(client).await?.names {
        let request = AuthRequest::RoleGet(pb::AuthRoleGetRequest { role: role.clone() });
        let mut permissions = request.send(client).await?.permissions;
        // The role root permits everything, and the versions of etcd report that differently.
        permissions.retain(|_| role != "root");
        state.insert(format!("role {role}: {permissions:?}"));
    }
    for (name, password) in USERS.iter().flat_map(|name| PASSWORDS.map(|it| (name, it))) {
        let login = pb::AuthenticateRequest {
            name: (*name).to_owned(),
            password: password.to_owned(),
        };
        match client.auth.authenticate(login).await {
            Ok(_) => drop(state.insert(format!("password of {name}: {password}"))),
            Err(status) if status.code() == Code::Unavailable => return Err(status),
            Err(_refused) => {}
        }
    }
    Ok(())
}
