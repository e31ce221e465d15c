//! Adds, promotes and removes members of a running cluster, and repeats calls as an operator would.

use super::{Cluster, START_LIMIT};
use crate::target::Kind;
use crate::wait;
use std::time::Duration;
use sternpost_proto::etcdserverpb as pb;
use tokio::time::timeout;
use tonic::Code;

/// If the leader drops a membership change, etcd never responds. This is etcdctl's time limit.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

impl Cluster {
    /// Adds a stopped member without data as a learner, and starts it. Returns its ID.
    ///
    /// # Panics
    /// When the cluster refuses for too long.
    pub async fn add_learner(&mut self, nth: usize, kind: Kind) -> u64 {
        let id = self.request_addition(nth, true).await;
        self.prepare_rejoin(nth).await;
        self.wait_listed(id).await;
        self.run_as(nth, kind);
        self.spawn(nth);
        id
    }

    /// A joining etcd asks only one member for the list, and exits if that one doesn't know it.
    async fn wait_listed(&self, id: u64) {
        for nth in self.running() {
            wait::until_async("a member knows the new one", START_LIMIT, || async {
                let mut client = self.client(nth).cluster;
                let list = client.member_list(pb::MemberListRequest::default()).await;
                list.ok()?
                    .into_inner()
                    .members
                    .iter()
                    .any(|it| it.id == id)
                    .then_some(())
            })
            .await;
        }
    }

    /// Waits until a member has applied all entries that `leader` has committed.
    ///
    /// # Panics
    /// When the member exits, or takes longer than `limit`.
    pub async fn wait_caught_up(&self, nth: usize, leader: usize, limit: Duration) {
        wait::until_async("a member has caught up", limit, || async {
            let member = self.member(nth);
            assert!(!member.has_ended(), "it exited:\n{}", member.log_tail());
            let committed = self.status(leader).await?.raft_index;
            (self.status(nth).await?.raft_applied_index >= committed).then_some(())
        })
        .await;
    }

    /// Promotes a learner once it has caught up, and waits until it is healthy.
    ///
    /// # Panics
    /// When the cluster refuses for too long.
    pub async fn promote(&self, nth: usize, id: u64) {
        wait::until_async("a learner is promoted", START_LIMIT, || async {
            let member = self.member(nth);
            assert!(!member.has_ended(), "it exited:\n{}", member.log_tail());
            let mut client = self.client(self.asked(nth)).cluster;
            let promoted = client.member_promote(pb::MemberPromoteRequest { id });
            let _ = timeout(CHANGE_TIMEOUT, promoted).await;
            (!self.status(nth).await?.is_learner).then_some(())
        })
        .await;
        self.wait_healthy(nth);
    }

    /// Removes a running member, waits until it exits, and deletes its data.
    ///
    /// # Panics
    /// When the cluster refuses for too long.
    pub async fn remove(&mut self, nth: usize) {
        let id = self.id(nth).await;
        self.request_removal(nth, id).await;
        // etcd waits many seconds for its watchers to leave.
        match self
            .exceptions
            .get(&nth)
            .map_or(self.kind, |(kind, _)| *kind)
        {
            Kind::Etcd => self.kill(nth),
            Kind::Sternpost => drop(self.wait_end(nth)),
        }
        self.empty(nth);
    }

    /// Replaces a member that has lost its data, as an operator does: removes it by its ID, adds it
    /// again, and starts it.
    ///
    /// # Panics
    /// When the cluster refuses for too long.
    pub async fn replace(&mut self, nth: usize, id: u64) {
        self.request_removal(nth, id).await;
        self.request_addition(nth, false).await;
        self.prepare_rejoin(nth).await;
        self.spawn(nth);
    }

    /// Adds a member to the list without starting it. Returns its ID.
    ///
    /// # Panics
    /// When the cluster refuses for too long.
    pub async fn request_addition(&self, nth: usize, is_learner: bool) -> u64 {
        let url = self.urls(nth).0;
        wait::until_async("a member is added", START_LIMIT, || async {
            let mut client = self.client(self.asked(nth)).cluster;
            let request = pb::MemberAddRequest {
                peer_ur_ls: vec![url.clone()],
                is_learner,
            };
            // The list shows whether this request, or an earlier one, was executed.
            let _ = timeout(CHANGE_TIMEOUT, client.member_add(request)).await;
            let list = client.member_list(pb::MemberListRequest { linearizable: true });
            let mut members = list.await.ok()?.into_inner().members.into_iter();
            members.find_map(|member| member.peer_ur_ls.contains(&url).then_some(member.id))
        })
        .await
    }

    async fn request_removal(&self, nth: usize, id: u64) {
        wait::until_async("a member is removed", START_LIMIT, || async {
            let mut client = self.client(self.asked(nth)).cluster;
            let removed = client.member_remove(pb::MemberRemoveRequest { id });
            timeout(CHANGE_TIMEOUT, removed)
                .await
                .ok()?
                .err()
                .is_none_or(|it| it.code() == Code::NotFound)
                .then_some(())
        })
        .await;
    }

    /// The member that is asked for a change of `nth`: the next one that runs.
    fn asked(&self, nth: usize) -> usize {
        let mut next = (1..=self.size()).map(|step| (nth + step) % self.size());
        let found = next.find(|&other| other != nth && self.members[other].is_running());
        found.expect("another member runs")
    }
}
