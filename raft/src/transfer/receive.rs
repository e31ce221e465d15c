//! The receiver: accepts snapshots from other members, one at a time, and passes each complete
//! snapshot to openraft.

use super::{
    incoming::{IncomingState, ProgressSender},
    report::SnapshotTransfer,
};
use crate::{
    apply::Raft,
    state::{ReceivedSnapshot, Slot, SnapshotData, Snapshots},
    types::{LogId, StoredMembership, TransferDirection, TypeConfig, Vote, codec, log_id},
    wal::Durable,
};
use bytes::Bytes;
use futures_util::{
    FutureExt as _, Stream, StreamExt as _,
    stream::{self, BoxStream},
};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use prost::Message as _;
use std::{fmt, io, path::Path, sync::Arc, time::Duration};
use sternpost_proto::internal::{
    self as pb, SnapshotProgress, SnapshotUpload, snapshot_progress::Step, snapshot_upload::Part,
};
use sternpost_storage::layout;
use sternpost_storage::{LogMark, SnapshotFile, StoreSummary, snapshot};
use tokio::sync::mpsc;

/// The maximum number of file chunks queued between the network and the thread that writes them.
const QUEUED_CHUNKS_MAX: usize = 4;

/// The maximum number of queued progress messages to the sender.
const STEPS_MAX: usize = 16;

/// How long the sender may be silent. The limit is long because, to resume a large file, the sender
/// must first checksum the part that the receiver already has.
const SILENCE_MAX: Duration = Duration::from_secs(300);

/// Progress messages to the sender. An error says why the transfer has failed.
pub(crate) type Steps = BoxStream<'static, Result<SnapshotProgress, String>>;

/// The sender's description of the snapshot.
#[derive(Clone, Debug)]
pub(super) struct Announced {
    vote: Vote,
    last: LogId,
    membership: StoredMembership,
    pub(super) state: StoreSummary,
    pub(super) files: Vec<SnapshotFile>,
}

impl Announced {
    /// Validates an offer. A peer may send anything, and values that violate openraft's invariants
    /// must not reach openraft.
    pub(super) fn read(offer: pb::SnapshotOffer, from: u64) -> Result<Self, String> {
        let pb::LogId { term, index } = offer
            .last
            .ok_or("the snapshot offer does not name its last entry")?;
        let state = StoreSummary {
            applied: LogMark { term, index },
            // Copy the membership, so that it does not keep the whole message in memory.
            membership: Some(Bytes::copy_from_slice(&offer.membership)),
            revision: offer.revision,
            digest: offer.state_digest,
        };
        let announced = Self::of_state(offer.vote, state, from)?;
        let files: Vec<_> = offer.files.into_iter().map(file).collect();
        snapshot::check_files(&files)?;
        Ok(Self { files, ..announced })
    }

    fn of_state(vote: Option<pb::Vote>, state: StoreSummary, from: u64) -> Result<Self, String> {
        let vote = vote.as_ref().map(codec::vote_from_message);
        let vote = vote
            .filter(|vote| vote.committed && vote.leader_id.voted_for == from)
            .ok_or("the snapshot does not come from a leader")?;
        let membership = pb::StoredMembership::decode(state.membership.clone().unwrap_or_default())
            .map_err(io::Error::from)
            .and_then(codec::stored_membership_from_message)
            .map_err(|error| error.to_string())?;
        let LogMark { term, index } = state.applied;
        let last = log_id(term, index);
        if term > vote.leader_id.term || membership.log_id().is_none_or(|id| id > last) {
            return Err("the snapshot is ahead of its leader's log".into());
        }
        Ok(Self {
            vote,
            last,
            membership,
            state,
            files: Vec::new(),
        })
    }

    fn meta(&self) -> SnapshotMetaOf<TypeConfig> {
        SnapshotMetaOf::<TypeConfig> {
            last_log_id: Some(self.last),
            last_membership: self.membership.clone(),
        }
    }
}

fn file(message: pb::SnapshotFile) -> SnapshotFile {
    SnapshotFile {
        name: message.name,
        bytes: message.bytes,
    }
}

/// Handles one snapshot RPC.
pub(crate) struct Receiver {
    pub(crate) raft: Raft,
    pub(crate) snapshots: Arc<Snapshots>,
    /// Reports how far this member's log is durable.
    pub(crate) durable: Durable,
    /// The sending member.
    pub(crate) from: u64,
    /// Called if the current leader's snapshot contradicts an entry that is committed here.
    pub(crate) on_fork: Box<dyn Fn() + Send + Sync>,
}

impl Receiver {
    /// Receives a snapshot from `uploads` and installs it. Dropping the returned stream cancels the
    /// transfer, but not an installation that has begun.
    pub(crate) fn receive<S, E>(self, uploads: S) -> Steps
    where
        S: Stream<Item = Result<SnapshotUpload, E>> + Send + Unpin + 'static,
        E: fmt::Display + Send + 'static,
    {
        let (progress, mut steps) = mpsc::channel(STEPS_MAX);
        let steps = stream::poll_fn(move |context| steps.poll_recv(context)).map(Ok);
        let from = self.from;
        let work = async move {
            let vote = self.run(uploads, progress).await.inspect_err(|error| {
                tracing::warn!(from = format!("{from:x}"), error, "snapshot not received")
            })?;
            let done = pb::SnapshotDone { vote: Some(vote) };
            Ok(SnapshotProgress {
                step: Some(Step::Done(done)),
            })
        };
        stream::select(steps, work.into_stream()).boxed()
    }

    /// Runs the transfer and returns this member's vote. If that vote is not newer than the
    /// leader's, the leader concludes that this member holds the whole snapshot durably. The leader
    /// then counts this member toward a quorum.
    async fn run<S, E>(
        mut self,
        mut uploads: S,
        progress: mpsc::Sender<SnapshotProgress>,
    ) -> Result<pb::Vote, String>
    where
        S: Stream<Item = Result<SnapshotUpload, E>> + Send + Unpin,
        E: fmt::Display,
    {
        let Some(Part::Offer(offer)) = next(&mut uploads).await? else {
            return Err("the snapshot stream does not begin with an offer".into());
        };
        let announced = Announced::read(offer, self.from)?;
        let vote = self.take(&announced, &mut uploads, progress).await?;
        self.once_durable(&announced, vote).await
    }

    async fn once_durable(
        &mut self,
        announced: &Announced,
        vote: Vote,
    ) -> Result<pb::Vote, String> {
        if vote.leader_id.term <= announced.vote.leader_id.term {
            // If the snapshot was not needed, its entries are committed and in the log, but they
            // may not be durable yet.
            let durable = self.durable.wait(announced.last.index).await;
            durable.map_err(|error| error.to_string())?;
        }
        Ok(codec::vote_to_message(&vote))
    }

    /// Receives and installs the snapshot, unless it is not needed.
    async fn take<S, E>(
        &self,
        announced: &Announced,
        uploads: &mut S,
        progress: mpsc::Sender<SnapshotProgress>,
    ) -> Result<Vote, String>
    where
        S: Stream<Item = Result<SnapshotUpload, E>> + Send + Unpin,
        E: fmt::Display,
    {
        let (slot, mut newer) = self.snapshots.sessions.begin().await;
        if let Some(vote) = self.refusal(announced).await? {
            return Ok(vote);
        }
        let transfer = SnapshotTransfer::begin(
            self.snapshots.observer(),
            TransferDirection::From(self.from),
        );
        let writing = SnapshotWriter {
            snapshots: self.snapshots.clone(),
            announced: announced.clone(),
            slot,
            working: ProgressSender { progress, bytes: 0 },
        };
        let received_snapshot = tokio::select! {
            biased;
            _ = newer.changed() => return Err("a newer transfer has begun".into()),
            received_snapshot = writing.take(uploads) => received_snapshot?,
        };
        self.install(announced, received_snapshot, transfer).await
    }

    /// Installs a store that `build` creates in the directory that it is given, on a blocking
    /// thread. Returns this member's vote, as `run` does.
    pub(crate) async fn import(
        mut self,
        vote: pb::Vote,
        build: impl FnOnce(&Path) -> Result<(), String> + Send + 'static,
    ) -> Result<pb::Vote, String> {
        let (mut slot, _newer) = self.snapshots.sessions.begin().await;
        let direction = TransferDirection::From(self.from);
        let transfer = SnapshotTransfer::begin(self.snapshots.observer(), direction);
        let dir = self.snapshots.stores.incoming();
        let built = tokio::task::spawn_blocking(move || {
            slot.begun();
            let emptied = layout::remove_dir(&dir).and_then(|()| layout::make_dir(&dir));
            emptied.map_err(|error| format!("{}: {error}", dir.display()))?;
            build(&dir)?;
            let state = snapshot::prepare_imported(&dir).map_err(|error| error.to_string())?;
            slot.nothing_left();
            Ok::<_, String>(ReceivedSnapshot::new(dir, state, slot))
        });
        let built = built.await.map_err(|error| error.to_string())??;
        let announced = Announced::of_state(Some(vote), built.state.clone(), self.from)?;
        let vote = self.install(&announced, built, transfer).await?;
        self.once_durable(&announced, vote).await
    }

    async fn install(
        &self,
        announced: &Announced,
        received_snapshot: ReceivedSnapshot,
        transfer: SnapshotTransfer,
    ) -> Result<Vote, String> {
        // This member's vote or committed index may have advanced during the transfer.
        if let Some(vote) = self.refusal(announced).await? {
            return Ok(vote);
        }
        let snapshot = SnapshotOf::<TypeConfig, SnapshotData> {
            meta: announced.meta(),
            snapshot: SnapshotData::Received(received_snapshot),
        };
        let installed = self.raft.install_full_snapshot(announced.vote, snapshot);
        let response = installed.await.map_err(|error| error.to_string())?;
        transfer.succeeded();
        Ok(response.vote)
    }

    /// Returns this member's vote if the snapshot is not needed: the sender is no longer the
    /// leader, or this member has already committed all entries in the snapshot.
    async fn refusal(&self, announced: &Announced) -> Result<Option<Vote>, String> {
        let own = self
            .raft
            .with_raft_state(|state| (*state.vote_ref(), state.local_committed().copied()));
        let (vote, committed) = own.await.map_err(|error| error.to_string())?;
        if vote.leader_id.term > announced.vote.leader_id.term {
            return Ok(Some(vote));
        }
        match committed {
            Some(committed) if announced.last <= committed => Ok(Some(vote)),
            Some(committed) if announced.last.index <= committed.index => {
                (self.on_fork)();
                Err(format!(
                    "entry {} contradicts entry {committed}, which is committed here",
                    announced.last
                ))
            }
            _ => Ok(None),
        }
    }
}

async fn next<S, E>(uploads: &mut S) -> Result<Option<Part>, String>
where
    S: Stream<Item = Result<SnapshotUpload, E>> + Unpin,
    E: fmt::Display,
{
    match tokio::time::timeout(SILENCE_MAX, uploads.next()).await {
        Ok(Some(Ok(upload))) => Ok(upload.part),
        Ok(Some(Err(error))) => Err(error.to_string()),
        Ok(None) => Err("the sender has ended the transfer".into()),
        Err(_) => Err("the sender has sent nothing for too long".into()),
    }
}

/// Writes the received chunks, on a blocking thread.
struct SnapshotWriter {
    snapshots: Arc<Snapshots>,
    announced: Announced,
    slot: Slot,
    working: ProgressSender,
}

impl SnapshotWriter {
    async fn take<S, E>(self, uploads: &mut S) -> Result<ReceivedSnapshot, String>
    where
        S: Stream<Item = Result<SnapshotUpload, E>> + Unpin,
        E: fmt::Display,
    {
        let (pieces, taken) = mpsc::channel(QUEUED_CHUNKS_MAX);
        // The thread exits once the channel of chunks is closed.
        let written = tokio::task::spawn_blocking(move || self.write(taken));
        let feed = async {
            loop {
                let part = tokio::select! {
                    biased;
                    // The thread has exited, and its result contains the reason.
                    () = pieces.closed() => return Ok(()),
                    part = next(uploads) => part?,
                };
                let Some(part) = part else { continue };
                let is_end = matches!(part, Part::End(_));
                if pieces.send(part).await.is_err() || is_end {
                    return Ok(());
                }
            }
        };
        let fed = feed.await;
        drop(pieces);
        let written = written.await.map_err(|error| error.to_string())?;
        fed.and(written.map_err(|error| error.to_string()))
    }

    fn write(mut self, pieces: mpsc::Receiver<Part>) -> io::Result<ReceivedSnapshot> {
        self.slot.begun();
        let Announced { state, files, .. } = self.announced;
        let dir = self.snapshots.stores.incoming();
        let progress = self.working.progress.clone();
        let incoming = IncomingState::open(dir, self.slot, files, self.working)?;
        self.snapshots
            .space
            .check_snapshot(incoming.missing_bytes())?;
        let have = pb::SnapshotHave {
            parts: incoming.parts(),
        };
        let have = SnapshotProgress {
            step: Some(Step::Have(have)),
        };
        let gone = |_| io::ErrorKind::BrokenPipe;
        progress.blocking_send(have).map_err(gone)?;
        fill(incoming, pieces, state)
    }
}

fn fill(
    mut incoming: IncomingState,
    mut pieces: mpsc::Receiver<Part>,
    state: StoreSummary,
) -> io::Result<ReceivedSnapshot> {
    loop {
        match pieces.blocking_recv() {
            Some(Part::Chunk(chunk)) => incoming.write(&chunk)?,
            Some(Part::End(_)) => return incoming.finish(state),
            Some(Part::Offer(_)) => {
                return Err(io::Error::other("received a second snapshot offer"));
            }
            None => return Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}
