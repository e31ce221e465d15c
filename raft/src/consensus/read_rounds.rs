//! Read indexes for linearizable reads. One *round* confirms the leadership for all waiting reads.
//!
//! Only one round runs at a time. Reads that arrive meanwhile join the next one, because a round
//! does not cover writes that were acknowledged after it began. The leader confirms its own
//! leadership. Other members ask the leader for the read index and wait until they have applied
//! that entry. If the leader can't be reached, the round is repeated until its reads time out.

use crate::{
    apply::Raft,
    peer::{PeerChannel, Peers, Purpose, ask_until_answered, current_vote, read_position},
    proposals::{CompletionBatch, CompletionChannels, ReadGroup},
    status::stopped,
    types::{
        Leadership, LogId, ReadIndexError,
        codec::{log_id_from_message, vote_to_message},
    },
};
use openraft::async_runtime::watch::WatchReceiver as _;
use std::{sync::Arc, time::Duration};
use sternpost_proto::internal::{ReadIndexRefusal, ReadIndexRequest};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout},
};

/// The maximum number of read groups (batches of reads from one request thread) that join one
/// round. Further groups join the next round.
const JOINED_MAX: usize = 256;

/// If a round served at least this many reads, the task pauses before the next round to batch more
/// reads. A round costs several messages, no matter how many reads it serves.
const BUSY_ROUND_READS: usize = 16;

/// The length of the pause after a round with at least `BUSY_ROUND_READS` reads. It is short
/// compared with the read latency at such a load.
const BATCHING_PAUSE: Duration = Duration::from_millis(1);

/// The pause after a failed round.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The task that runs the read rounds.
pub(crate) struct ReadRounds {
    pub(crate) member: u64,
    pub(crate) raft: Raft,
    pub(crate) peers: Peers,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// The maximum time that a read waits.
    pub(crate) read_timeout: Duration,
    pub(crate) completions: Arc<CompletionChannels>,
    pub(crate) groups: mpsc::Receiver<ReadGroup>,
    pub(crate) stop: watch::Receiver<bool>,
}

/// A connection to the leader.
struct Link {
    leader: u64,
    channel: Arc<dyn PeerChannel>,
}

impl ReadRounds {
    /// Runs until stopped. Then refuses the waiting reads.
    pub(crate) async fn run(mut self) {
        let mut arrived = Vec::with_capacity(JOINED_MAX);
        let mut waiting: Vec<(Instant, ReadGroup)> = Vec::new();
        let mut link = None;
        let (mut stop, mut leadership) = (self.stop.clone(), self.leadership.clone());
        loop {
            tokio::select! {
                biased;
                () = stopped(&mut stop) => break,
                received = self.groups.recv_many(&mut arrived, JOINED_MAX) => {
                    if received == 0 {
                        break;
                    }
                }
                () = tokio::time::sleep(RETRY_PAUSE), if !waiting.is_empty() => {}
                Ok(()) = leadership.changed(), if !waiting.is_empty() => {}
            }
            let now = Instant::now();
            waiting.extend(arrived.drain(..).map(|group| (now, group)));
            let outcome = tokio::select! {
                biased;
                () = stopped(&mut stop) => Err(ReadIndexError::Stopped),
                outcome = self.barrier(&mut link) => outcome,
            };
            let again = outcome == Err(ReadIndexError::TimedOut)
                || outcome == Err(ReadIndexError::LeaderChanged);
            let kept = if again {
                let now = Instant::now();
                let has_time_left =
                    |since: &Instant| now.duration_since(*since) < self.read_timeout;
                waiting
                    .extract_if(.., |(since, _)| has_time_left(since))
                    .collect()
            } else {
                Vec::new()
            };
            let done = std::mem::replace(&mut waiting, kept);
            let outcome = if again {
                Err(ReadIndexError::TimedOut)
            } else {
                outcome
            };
            let readers: usize = done.iter().map(|(_, group)| group.readers.len()).sum();
            self.answer(done.into_iter().map(|(_, group)| group), outcome);
            if readers >= BUSY_ROUND_READS {
                tokio::time::sleep(BATCHING_PAUSE).await;
            }
        }
        self.answer(
            waiting.into_iter().map(|(_, group)| group),
            Err(ReadIndexError::Stopped),
        );
        self.groups.close();
        while let Some(group) = self.groups.recv().await {
            self.answer(std::iter::once(group), Err(ReadIndexError::Stopped));
        }
    }

    fn answer(&self, groups: impl Iterator<Item = ReadGroup>, outcome: Result<(), ReadIndexError>) {
        for group in groups {
            self.completions
                .send(group.thread, CompletionBatch::Reads(group.readers, outcome));
        }
    }

    /// Waits until this member has applied every entry that any member had committed before this
    /// call.
    async fn barrier(&self, link: &mut Option<Link>) -> Result<(), ReadIndexError> {
        let leader = self.leadership.borrow().leader;
        let read = match leader {
            Some(leader) if leader != self.member => {
                let mut leadership = self.leadership.clone();
                tokio::select! {
                    biased;
                    read = self.ask(leader, link) => read?,
                    _ = leadership.wait_for(|now| now.leader != Some(leader)) => {
                        return Err(ReadIndexError::LeaderChanged);
                    }
                }
            }
            Some(_) => self.own_position().await?,
            // No leader is known. This member may still be the leader, but without a recent
            // confirmation by a quorum, so let the local openraft instance try.
            None => match self.own_position().await {
                Err(ReadIndexError::LeaderChanged) => return Err(ReadIndexError::NoLeader),
                read => read?,
            },
        };
        let Some(read) = read else { return Ok(()) };
        let mut applied = self.raft.watch_apply_progress();
        let applied = timeout(self.read_timeout, applied.wait_until_ge(&Some(read))).await;
        match applied {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ReadIndexError::Stopped),
            Err(_elapsed) => Err(ReadIndexError::TimedOut),
        }
    }

    /// Gets the read index from the local openraft instance, when this member is or recently was
    /// the leader.
    async fn own_position(&self) -> Result<Option<LogId>, ReadIndexError> {
        let position = timeout(self.read_timeout, read_position(&self.raft)).await;
        position.unwrap_or(Err(ReadIndexError::TimedOut))
    }

    /// Asks the leader for the read index.
    async fn ask(
        &self,
        leader: u64,
        link: &mut Option<Link>,
    ) -> Result<Option<LogId>, ReadIndexError> {
        if link.as_ref().is_none_or(|link| link.leader != leader) {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            let node = metrics.membership_config.membership().get_node(&leader);
            *link = node.map(|node| Link {
                leader,
                channel: self
                    .peers
                    .channel(leader, &node.peer_urls, Purpose::Control),
            });
        }
        let Some(Link { channel, .. }) = link else {
            return Err(ReadIndexError::LeaderChanged);
        };
        // Before the startup check, the vote may be that of an older copy.
        let vote = if self.peers.guard.permit.is_granted() {
            current_vote(&self.raft).await.ok()
        } else {
            None
        };
        let vote = vote.as_ref().map(vote_to_message);
        let call = || channel.read_index(ReadIndexRequest { vote });
        let answer = ask_until_answered(self.peers.timing, call).await;
        let answer = answer.map_err(|_unreachable| ReadIndexError::LeaderChanged)?;
        match answer.refusal() {
            ReadIndexRefusal::None => Ok(answer.read.as_ref().map(log_id_from_message)),
            ReadIndexRefusal::TimedOut => Err(ReadIndexError::TimedOut),
            ReadIndexRefusal::NotLeader | ReadIndexRefusal::Stopped => {
                Err(ReadIndexError::LeaderChanged)
            }
        }
    }
}
