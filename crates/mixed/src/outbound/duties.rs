//! Requests to an etcd member other than those of raft. The caller sets the deadlines.

use crate::{codec::change, link::Link};
use anyhow::anyhow;
use chrono::DateTime;
use http::{Method, StatusCode, header::AUTHORIZATION};
use serde_json::{Value, json};
use std::sync::{Arc, atomic::Ordering::Relaxed};
use sternpost_proto::{
    etcdlog::{
        Entry, EntryType, LeaseInternalRequest, LeaseInternalResponse, Message, MessageType,
    },
    etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest},
    internal::{HashKvResponse, LeaseTimeLeft, ProbeResponse},
};
use sternpost_raft::MembershipChange;

/// A member that is not known to run Sternpost. An error is the text of its response, or says why
/// there was none.
pub struct EtcdMember(pub(crate) Arc<Link>);

impl EtcdMember {
    /// Probes the member now. Returns its version and its clock if it answers as etcd.
    pub async fn probe(&self) -> Option<ProbeResponse> {
        let answer = self.0.http.get("/raft/probing").await.ok()?;
        let health: Value = serde_json::from_slice(&answer.body).ok()?;
        let now = DateTime::parse_from_rfc3339(health["Now"].as_str()?).ok()?;
        self.0.runs_etcd().then(|| ProbeResponse {
            version: format!("etcd {}", self.0.status.borrow().version),
            unix_millis: now.timestamp_millis().unsigned_abs(),
            ..ProbeResponse::default()
        })
    }

    /// Posts a request about a lease. `None` if the lease doesn't exist.
    async fn ask_lessor<A: prost::Message + Default>(
        &self,
        path: &str,
        request: &impl prost::Message,
    ) -> anyhow::Result<Option<A>> {
        let http = &self.0.http;
        let answer = http.call(http.request(Method::POST, path), request.encode_to_vec());
        let answer = answer.await?;
        match answer.status {
            StatusCode::OK => A::decode(answer.body)
                .map(Some)
                .map_err(anyhow::Error::from),
            // The member may have been switched to Sternpost, whose 404 says nothing about leases.
            StatusCode::NOT_FOUND if answer.body.starts_with(b"lease not found") => Ok(None),
            _ => Err(anyhow!(answer.describe())),
        }
    }

    /// Renews a lease at the leader. Returns its TTL, or 0 if it doesn't exist.
    pub async fn renew_lease(&self, id: i64) -> anyhow::Result<i64> {
        let answer: Option<LeaseKeepAliveResponse> = self
            .ask_lessor("/leases", &LeaseKeepAliveRequest { id })
            .await?;
        Ok(answer.map_or(0, |renewed| renewed.ttl))
    }

    /// Asks the leader for the remaining time of a lease. `None` if it doesn't exist.
    pub async fn lease_time_left(&self, id: i64) -> anyhow::Result<Option<LeaseTimeLeft>> {
        let request = LeaseInternalRequest {
            request: Some(LeaseTimeToLiveRequest { id, keys: false }),
        };
        let answer: Option<LeaseInternalResponse> =
            self.ask_lessor("/leases/internal", &request).await?;
        Ok(answer
            .and_then(|it| it.response)
            .map(|lease| LeaseTimeLeft {
                left_us: lease.ttl.saturating_mul(1_000_000),
                ttl_secs: lease.granted_ttl,
            }))
    }

    /// The member's HashKV at a revision; 0 stands for its newest one.
    pub async fn hash_kv(&self, revision: i64) -> anyhow::Result<HashKvResponse> {
        let request = self.0.http.request(Method::GET, "/members/hashkv");
        let body = json!({ "revision": revision }).to_string();
        let answer = self.0.http.call(request, body).await?;
        let found = serde_json::from_slice::<Value>(&answer.body).ok();
        let found = found.filter(|_| answer.status == StatusCode::OK && self.0.runs_etcd());
        let found = found.ok_or_else(|| anyhow!(answer.describe()))?;
        // Go leaves out fields that are 0.
        let number = |name: &str| found[name].as_i64().unwrap_or(0);
        Ok(HashKvResponse {
            hash: number("hash") as u32,
            // etcd 3.5 has no field for it.
            hash_revision: match revision {
                0 => found["header"]["revision"].as_i64().unwrap_or(0),
                _ => revision,
            },
            compact_revision: number("compact_revision"),
        })
    }

    /// Asks the leader to promote a learner, for the client that has sent `token`.
    pub async fn promote(&self, id: u64, token: Option<&str>) -> anyhow::Result<()> {
        let mut request = self
            .0
            .http
            .request(Method::POST, &format!("/members/promote/{id}"));
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, token);
        }
        let answer = self.0.http.call(request, ()).await?;
        match answer.status {
            StatusCode::OK => Ok(()),
            _ => Err(anyhow!(answer.describe())),
        }
    }

    /// Proposes a change to the leader, which doesn't respond. It drops the change if its term has
    /// ended, or if another change is in progress.
    pub fn propose_change(&self, change: &MembershipChange) -> anyhow::Result<()> {
        let entry = Entry {
            r#type: EntryType::EntryConfChange.into(),
            data: change::encode(change),
            ..Entry::default()
        };
        let sent = self.0.send(Message {
            r#type: MessageType::MsgProp.into(),
            term: self.0.led_in.load(Relaxed),
            entries: vec![entry],
            ..Message::default()
        });
        sent.map_err(anyhow::Error::from)
    }
}
