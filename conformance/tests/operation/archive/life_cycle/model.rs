//! The states that the clusters have had.

use chrono::{DateTime, Utc};
use std::ops::RangeInclusive;
use sternpost_conformance::client::Client;
use sternpost_proto::{authpb, etcdserverpb as pb};

/// Everything that a restore must bring back.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    pub revision: i64,
    pub compact_revision: i64,
    hash: Hash,
    keys: Vec<(bytes::Bytes, i64)>,
    /// The ID, the granted TTL and the keys of each lease.
    pub leases: Vec<(i64, i64, Vec<bytes::Bytes>)>,
    pub users: Vec<(String, Vec<String>)>,
    pub roles: Vec<(String, Vec<authpb::Permission>)>,
    auth_revision: u64,
}

/// HashKV, which covers the values and the history. An unknown one equals any other.
#[derive(Clone, Copy, Debug, Default)]
struct Hash(Option<u32>);

impl PartialEq for Hash {
    fn eq(&self, other: &Self) -> bool {
        self.0.zip(other.0).is_none_or(|(one, other)| one == other)
    }
}

/// A state, and when the cluster had it.
#[derive(Clone, Debug)]
pub struct Record {
    pub state: State,
    /// A log index with this state; `None` if it is unknown, or belongs to an ancestor.
    pub index: Option<u64>,
    /// The state didn't exist before this time.
    pub not_before: DateTime<Utc>,
    /// A time by which the state was archived.
    pub archived_by: Option<DateTime<Utc>>,
}

/// The states of a timeline, beginning with those that it shares with its ancestors.
#[derive(Debug, Default)]
pub struct History {
    pub timeline: String,
    pub records: Vec<Record>,
}

impl History {
    /// The position of a restored state.
    pub fn position(&self, state: &State) -> usize {
        let same_revision = self
            .records
            .iter()
            .filter(|it| it.state.revision == state.revision);
        let found = self.records.iter().rposition(|it| it.state == *state);
        found.unwrap_or_else(|| {
            panic!(
                "the cluster never had {state:?}, only {:?}",
                same_revision.collect::<Vec<_>>()
            )
        })
    }

    /// The revisions between two bounds, without those that a jump has skipped.
    pub fn revisions(&self, bounds: RangeInclusive<i64>) -> Vec<i64> {
        let all = self.records.iter().map(|it| it.state.revision);
        let mut inside = Vec::from_iter(all.filter(|it| bounds.contains(it)));
        inside.dedup();
        inside
    }

    /// Adds a state. The first write after a restore follows a jump, whose state no read can see.
    pub fn push(&mut self, record: Record) {
        if let Some(last) = self.records.last()
            && record.state.revision > last.state.revision + 1
            && record.state.keys != last.state.keys
        {
            let state = State {
                revision: record.state.revision - 1,
                hash: Hash(None),
                ..last.state.clone()
            };
            self.records.push(Record {
                state,
                index: None,
                ..record
            });
        }
        self.records.push(record);
    }

    /// The last state with a revision.
    pub fn at_revision(&self, revision: i64) -> &State {
        let found = self
            .records
            .iter()
            .rfind(|it| it.state.revision == revision);
        &found.expect("every revision is recorded").state
    }
}

impl State {
    /// Reads the state of a cluster that is not being changed.
    pub async fn read(mut client: Client) -> Result<Self, tonic::Status> {
        let all = pb::RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            keys_only: true,
            ..Default::default()
        };
        let keys = client.kv.range(all).await?.into_inner().kvs;
        let hash = client
            .maintenance
            .hash_kv(pb::HashKvRequest { revision: 0 })
            .await?
            .into_inner();
        let mut state = Self {
            revision: hash.hash_revision,
            compact_revision: hash.compact_revision,
            hash: Hash(Some(hash.hash)),
            keys: keys
                .into_iter()
                .map(|kv| (kv.key, kv.mod_revision))
                .collect(),
            auth_revision: client
                .auth
                .auth_status(pb::AuthStatusRequest {})
                .await?
                .into_inner()
                .auth_revision,
            ..Self::default()
        };
        let listed = client.lease.lease_leases(pb::LeaseLeasesRequest {}).await?;
        for pb::LeaseStatus { id } in listed.into_inner().leases {
            let lease = client
                .lease
                .lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: true })
                .await?
                .into_inner();
            state.leases.push((id, lease.granted_ttl, lease.keys));
        }
        state.leases.sort();
        let listed = client.auth.user_list(pb::AuthUserListRequest {}).await?;
        for name in listed.into_inner().users {
            let user = client
                .auth
                .user_get(pb::AuthUserGetRequest { name: name.clone() })
                .await?;
            state.users.push((name, user.into_inner().roles));
        }
        let listed = client.auth.role_list(pb::AuthRoleListRequest {}).await?;
        for role in listed.into_inner().roles {
            let found = client
                .auth
                .role_get(pb::AuthRoleGetRequest { role: role.clone() })
                .await?;
            state.roles.push((role, found.into_inner().perm));
        }
        Ok(state)
    }
}
