//! Queries the state of a cluster: its status, leader, member list and hashes. Leadership transfers
//! are also here, because they build on these queries.

use super::{Cluster, START_LIMIT};
use crate::client::Client;
use crate::wait;
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;
use tonic::Status;

/// Time limit of a status request. A member that takes longer counts as unavailable.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The state that all members must agree on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    /// The newest revision.
    pub revision: i64,
    /// The compact revision.
    pub compacted: i64,
    /// HashKV of the remaining revisions.
    pub hash: u32,
}

impl Cluster {
    /// The status of a member, or `None` if it does not answer.
    pub async fn status(&self, nth: usize) -> Option<pb::StatusResponse> {
        let mut client = self.client(nth);
        let answer = client.maintenance.status(pb::StatusRequest::default());
        let answer = tokio::time::timeout(REQUEST_TIMEOUT, answer).await.ok()?;
        Some(answer.ok()?.into_inner())
    }

    /// The ID of a running member.
    ///
    /// # Panics
    /// When it does not answer in time.
    pub async fn id(&self, nth: usize) -> u64 {
        let status = wait::until_async("a member's status", START_LIMIT, || self.status(nth));
        status
            .await
            .header
            .expect("an answer has a header")
            .member_id
    }

    /// Builds the value of `--initial-cluster` for a joining member from the member list of a
    /// running member. If `linearizable` is set, reading the list needs a quorum. Otherwise the
    /// list may lack a member that was just added.
    ///
    /// # Panics
    /// When no member answers in time.
    pub async fn known_cluster(&self, joining: usize, linearizable: bool) -> String {
        let members = wait::until_async("a list of the members", START_LIMIT, || async {
            let nth = self.running().first().copied()?;
            let request = pb::MemberListRequest { linearizable };
            let answer = self.client(nth).cluster.member_list(request).await;
            Some(answer.ok()?.into_inner().members)
        })
        .await;
        let own = self.urls(joining).0;
        let words = members.into_iter().flat_map(|member| {
            let (name, urls) = (member.name, member.peer_ur_ls);
            let name = if urls.contains(&own) {
                super::member::name(joining)
            } else {
                name
            };
            urls.into_iter().map(move |url| format!("{name}={url}"))
        });
        words.collect::<Vec<String>>().join(",")
    }

    /// The leader, if it is running and all running members agree on it.
    pub async fn leader(&self) -> Option<usize> {
        let mut leader = None;
        let mut term = 0;
        let mut ids = Vec::new();
        for nth in self.running() {
            let status = self.status(nth).await?;
            ids.push((status.header?.member_id, nth));
            let known = *leader.get_or_insert(status.leader);
            term = term.max(status.raft_term);
            if status.leader == 0 || known != status.leader || status.raft_term != term {
                return None;
            }
        }
        let leader = leader?;
        ids.iter()
            .find(|(id, _)| *id == leader)
            .map(|(_, nth)| *nth)
    }

    /// Waits until [`Self::leader`] reports a leader, and returns that leader.
    ///
    /// # Panics
    /// When the members don't agree on a leader in time.
    pub async fn wait_leader(&self) -> usize {
        wait::until_async("a leader", START_LIMIT, || self.leader()).await
    }

    /// A running follower.
    ///
    /// # Panics
    /// When there is no leader in time, or no follower runs.
    pub async fn follower(&self) -> usize {
        let leader = self.wait_leader().await;
        let mut others = self.running().into_iter().filter(|nth| *nth != leader);
        others.next().expect("a follower is running")
    }

    /// Transfers the leadership to a running member, and waits until all members agree.
    ///
    /// # Panics
    /// When the transfer does not succeed in time.
    pub async fn make_leader(&self, nth: usize) {
        let target_id = self.id(nth).await;
        wait::until_async("the leadership is transferred", START_LIMIT, || async {
            let leader = self.leader().await?;
            if leader == nth {
                return Some(());
            }
            let request = pb::MoveLeaderRequest { target_id };
            let mut client = self.client(leader);
            // If the transfer fails, etcd never responds.
            let moved = client.maintenance.move_leader(request);
            let _ = tokio::time::timeout(REQUEST_TIMEOUT * 2, moved).await;
            None
        })
        .await;
    }

    /// Waits until all running members have the same revision and hash.
    ///
    /// # Panics
    /// When they still differ after [`START_LIMIT`].
    pub async fn wait_equal(&self) -> Digest {
        let mut last = Vec::new();
        let deadline = tokio::time::Instant::now() + START_LIMIT;
        loop {
            let digests = self.digests().await;
            if let Ok(digests) = &digests {
                let first = digests[0];
                if digests.iter().all(|digest| *digest == first) {
                    return first;
                }
            }
            assert!(
                tokio::time::Instant::now() < deadline,
                "the members of {} still differ: {last:?}, {digests:?}",
                self.name()
            );
            last.push(digests);
            last.drain(..last.len().saturating_sub(2));
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// The digest of every running member at its newest revision.
    ///
    /// # Errors
    /// When a member does not answer.
    pub async fn digests(&self) -> Result<Vec<Digest>, Status> {
        let mut digests = Vec::new();
        for nth in self.running() {
            digests.push(digest(&mut self.client(nth)).await?);
        }
        Ok(digests)
    }
}

async fn digest(client: &mut Client) -> Result<Digest, Status> {
    let request = pb::HashKvRequest { revision: 0 };
    let mut request = tonic::Request::new(request);
    request.set_timeout(REQUEST_TIMEOUT * 5);
    let reply = client.maintenance.hash_kv(request).await?.into_inner();
    Ok(Digest {
        // etcd 3.5 has no `hash_revision`.
        revision: match reply.hash_revision {
            0 => reply.header.unwrap_or_default().revision,
            revision => revision,
        },
        compacted: reply.compact_revision,
        hash: reply.hash,
    })
}
