//! A follower without clients learns the commit index at most once per `INTERVAL`.
//!
//! That saves a message for each write, and lets the follower apply its entries in batches. Entries
//! are never delayed. Nor is the commit of a membership change or of a leader's first entry that the
//! same stream has carried.

use crate::{
    peer::members::reports::Reports,
    types::{Entry, EntryPayload, LogId, TypeConfig},
};
use futures_util::{Stream, StreamExt as _, stream};
use openraft::raft::AppendEntriesRequest;
use std::{pin::Pin, sync::Arc, time::Duration};
use tokio::time::{Instant, Sleep, sleep};

/// Also the most by which this makes a serializable read staler.
const INTERVAL: Duration = Duration::from_millis(10);

type Request = AppendEntriesRequest<TypeConfig>;

/// Wraps the requests to `member`. It may add and drop requests without entries, which openraft
/// doesn't count.
pub(super) fn batch_commits(
    requests: impl Stream<Item = Request> + Unpin,
    member: u64,
    reports: Arc<Reports>,
) -> impl Stream<Item = Request> {
    let commits = Commits {
        member,
        reports,
        sent: None,
        urgent: None,
        withheld: None,
        interval: Box::pin(sleep(Duration::ZERO)),
    };
    stream::unfold(
        (requests, commits),
        |(mut requests, mut commits)| async move {
            let request = commits.next(&mut requests).await?;
            if request.leader_commit > commits.sent {
                commits.sent = request.leader_commit;
                commits.interval.as_mut().reset(Instant::now() + INTERVAL);
            }
            Some((request, (requests, commits)))
        },
    )
}

struct Commits {
    member: u64,
    reports: Arc<Reports>,
    /// The last commit that this stream has sent.
    sent: Option<LogId>,
    /// The last entry whose commit must not wait.
    urgent: Option<LogId>,
    /// A request with the commit that was taken out of the last one. openraft won't repeat it.
    withheld: Option<Request>,
    /// Ends `INTERVAL` after `sent` was sent.
    interval: Pin<Box<Sleep>>,
}

impl Commits {
    async fn next(
        &mut self,
        requests: &mut (impl Stream<Item = Request> + Unpin),
    ) -> Option<Request> {
        let mut request = match self.withheld.take() {
            Some(withheld) => withheld,
            None => requests.next().await?,
        };
        loop {
            let called = self.reports.next_call();
            let is_special = |it: &&Entry| !matches!(it.payload, EntryPayload::Normal(_));
            let special = request.entries.iter().rfind(is_special);
            self.urgent = self.urgent.max(special.map(|it| it.log_id));
            if !self.may_wait(request.leader_commit) {
                return Some(request);
            }
            if let Some(last) = request.entries.last() {
                self.withheld = Some(Request {
                    vote: request.vote,
                    prev_log_id: Some(last.log_id),
                    entries: Vec::new(),
                    leader_commit: std::mem::replace(&mut request.leader_commit, self.sent),
                });
                return Some(request);
            }
            tokio::select! {
                biased;
                newer = requests.next() => request = newer?,
                () = self.interval.as_mut() => return Some(request),
                () = called => {}
            }
        }
    }

    fn may_wait(&self, commit: Option<LogId>) -> bool {
        commit > self.sent
            && self.sent >= self.urgent
            && Instant::now() < self.interval.deadline()
            && self.reports.has_no_clients(self.member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        peer::members::reports::Report,
        types::{Data, Vote, log_id},
    };
    use futures_util::FutureExt as _;
    use sternpost_proto::internal::FollowerStatus;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::UnboundedReceiverStream;

    const MEMBER: u64 = 2;

    struct Leader {
        reports: Arc<Reports>,
        requests: mpsc::UnboundedSender<Request>,
        sent: Pin<Box<dyn Stream<Item = Request>>>,
    }

    impl Leader {
        /// A leader that has just sent commit 1 to a member with this status.
        fn new(status: Option<FollowerStatus>) -> Self {
            let (reports, (requests, queued)) =
                (Arc::<Reports>::default(), mpsc::unbounded_channel());
            let report = Report {
                asked_at: Instant::now(),
                is_stuck: false,
                status,
            };
            reports.note(MEMBER, report);
            let queued = UnboundedReceiverStream::new(queued);
            let mut leader = Self {
                sent: Box::pin(batch_commits(queued, MEMBER, reports.clone())),
                reports,
                requests,
            };
            assert_eq!(leader.send(None, 1), Some(1));
            leader
        }

        fn of_unused_member() -> Self {
            Self::new(Some(FollowerStatus {
                has_no_waiters: true,
                ..FollowerStatus::default()
            }))
        }

        /// Returns the commit of the request that leaves at once. An entry has the index 9.
        fn send(&mut self, payload: Option<EntryPayload>, commit: u64) -> Option<u64> {
            let entry = payload.map(|payload| Entry {
                log_id: log_id(1, 9),
                payload,
            });
            let request = Request {
                vote: Vote::new_committed(1, 1),
                prev_log_id: Some(log_id(1, 8)),
                entries: entry.into_iter().collect(),
                leader_commit: Some(log_id(1, commit)),
            };
            self.requests.send(request).unwrap();
            self.ready()
        }

        fn ready(&mut self) -> Option<u64> {
            Some(self.sent.next().now_or_never()??.leader_commit?.index)
        }
    }

    fn put() -> EntryPayload {
        EntryPayload::Normal(Data::from_encoded(Default::default()))
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_last_commit_of_an_interval_is_sent() {
        let (mut leader, begun) = (Leader::of_unused_member(), Instant::now());
        assert_eq!(leader.send(None, 2), None);
        assert_eq!(leader.send(Some(put()), 3), Some(1), "entries don't wait");
        assert_eq!(leader.send(None, 4), None);
        assert_eq!(leader.send(None, 5), None);
        let last = leader.sent.next().await.unwrap();
        assert_eq!(last.leader_commit, Some(log_id(1, 5)));
        assert_eq!(begun.elapsed(), INTERVAL);
        assert_eq!(leader.send(None, 5), Some(5), "a probe doesn't wait");
        tokio::time::advance(INTERVAL).await;
        assert_eq!(leader.send(Some(put()), 6), Some(6));
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_that_came_with_entries_follows_them() {
        let (mut leader, begun) = (Leader::of_unused_member(), Instant::now());
        assert_eq!(leader.send(Some(put()), 9), Some(1));
        let last = leader.sent.next().await.unwrap();
        assert_eq!(
            [last.prev_log_id, last.leader_commit],
            [Some(log_id(1, 9)); 2]
        );
        assert_eq!(begun.elapsed(), INTERVAL);
    }

    #[tokio::test(start_paused = true)]
    async fn members_that_may_have_watchers_get_each_commit() {
        for status in [None, Some(FollowerStatus::default())] {
            assert_eq!(Leader::new(status).send(None, 2), Some(2));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_for_a_client_releases_the_commit() {
        let mut leader = Leader::of_unused_member();
        assert_eq!(leader.send(None, 2), None);
        leader.reports.note_call(MEMBER + 1);
        assert_eq!(leader.ready(), None);
        leader.reports.note_call(MEMBER);
        assert_eq!(leader.ready(), Some(2));
        assert_eq!(leader.send(None, 3), Some(3));
        tokio::time::advance(Duration::from_mins(1)).await;
        assert_eq!(leader.send(None, 4), Some(4));
        assert_eq!(leader.send(None, 5), None, "the client has left");
    }

    #[tokio::test(start_paused = true)]
    async fn commits_do_not_wait_until_a_special_entry_is_committed() {
        let mut leader = Leader::of_unused_member();
        assert_eq!(leader.send(Some(EntryPayload::Blank), 2), Some(2));
        assert_eq!(leader.send(None, 9), Some(9));
        assert_eq!(leader.send(None, 10), None);
    }
}
