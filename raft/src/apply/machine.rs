//! Implements openraft's state machine: collects committed entries into chunks (batches), and
//! passes each chunk to the apply worker.
//!
//! A chunk is applied only once the local log is durable up to its end. So the store is never ahead
//! of the local log, even after a crash. A local snapshot is only a position in the log;
//! no data is copied until the snapshot is sent. A snapshot from another member replaces the store.

use super::jobs::{Chunk, JobSender};
use crate::{
    state::{Position, Positions, SnapshotData, Snapshots},
    status::{BACKLOG_MAX, NodeCounters},
    types::{Entry, EntryPayload, LogId, StoredMembership, TypeConfig},
    wal::{Durable, LogStore},
};
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use openraft::{
    OptionalSend, RaftSnapshotBuilder,
    storage::{ApplyResponder, EntryResponder, RaftStateMachine},
    type_config::alias::{SnapshotMetaOf, SnapshotOf},
};
use std::{io, sync::Arc};
use sternpost_proto::decoded_command_bytes;
use tokio::sync::oneshot;

/// openraft's handle, with this crate's types.
pub(crate) type Raft = openraft::Raft<TypeConfig, Applier>;

/// The maximum number of entries in a chunk. Each chunk is written to the store as one write batch,
/// and results in one new view of the store for readers.
const CHUNK_ENTRIES_MAX: usize = 4096;

/// The maximum size of a chunk. The size is limited because the first entries of a chunk are
/// answered only after the last one is applied, and because the whole write batch is held in
/// memory.
const CHUNK_BYTES_MAX: usize = 4 << 20;

// One chunk alone must not make the member refuse proposals.
const _: () = assert!(CHUNK_ENTRIES_MAX as u64 <= BACKLOG_MAX);

/// Describes a snapshot at `position`. The store is copied only when the snapshot is sent, and may
/// be newer by then: the receiver gets at least the state that is reported to openraft here.
fn snapshot_at(
    position: &Position,
    snapshots: &Arc<Snapshots>,
) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotData>>> {
    let Some(last_log_id) = position.log_id() else {
        return Ok(None);
    };
    let last_membership = position.stored_membership()?;
    let meta = SnapshotMetaOf::<TypeConfig> {
        last_log_id: Some(last_log_id),
        last_membership,
    };
    Ok(Some(SnapshotOf::<TypeConfig, SnapshotData> {
        meta,
        snapshot: snapshots.own(position),
    }))
}

/// The state machine as openraft sees it: passes entries on to the apply worker.
pub(crate) struct Applier {
    pub(crate) worker: JobSender,
    pub(crate) log: LogStore,
    pub(crate) durable: Durable,
    pub(crate) counters: Arc<NodeCounters>,
    pub(crate) positions: Arc<Positions>,
    pub(crate) snapshots: Arc<Snapshots>,
}

/// Entries that are ready to be applied, and openraft's callbacks for them.
#[derive(Default)]
struct Ready {
    entries: Vec<Entry>,
    responders: Vec<ApplyResponder<TypeConfig>>,
    bytes: usize,
    /// The memory of the transactions once they are decoded.
    decoded_bytes: usize,
    has_etcd_change: bool,
}

impl Ready {
    /// Waits for a first entry, then adds all entries that are ready. `None` at the end of the
    /// stream.
    async fn collect<S>(stream: &mut S) -> io::Result<Option<Self>>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin,
    {
        let mut ready = Self::default();
        let mut next = stream.next().await;
        while let Some(item) = next {
            let (entry, responder) = item?;
            match &entry.payload {
                EntryPayload::Normal(data) => {
                    ready.bytes += data.encoded().len();
                    ready.decoded_bytes += decoded_command_bytes(data.encoded(), CHUNK_BYTES_MAX);
                }
                EntryPayload::EtcdChange(_) => ready.has_etcd_change = true,
                EntryPayload::Blank | EntryPayload::TermStart(_) | EntryPayload::Membership(_) => {}
            }
            ready.entries.push(entry);
            ready.responders.extend(responder);
            if ready.entries.len() >= CHUNK_ENTRIES_MAX
                || ready.bytes >= CHUNK_BYTES_MAX
                || ready.decoded_bytes >= CHUNK_BYTES_MAX
            {
                break;
            }
            next = stream.next().now_or_never().flatten();
        }
        Ok((!ready.entries.is_empty()).then_some(ready))
    }
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = FlushedMark;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let applied = self.positions.applied.lock();
        Ok((applied.log_id(), applied.stored_membership()?))
    }

    async fn apply<S>(&mut self, mut stream: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(ready) = Ready::collect(&mut stream).await? {
            let last = ready.entries.last().expect("a chunk is never empty").log_id;
            self.durable
                .wait(last.index)
                .await
                .map_err(io::Error::other)?;
            if ready.has_etcd_change {
                // After a crash, this member must not wait for the vote of a member that it has
                // seen removed, and that has been shut down since.
                self.log.sync_committed().await?;
            }
            self.counters.applying().begin();
            self.snapshots.space.wait_for_entries(ready.bytes).await;
            // The worker itself reports the fault that stopped it.
            let stopped = || io::Error::other("the state machine has stopped");
            match self.worker.try_apply_inline(&ready.entries, ready.bytes) {
                Some(true) => {}
                Some(false) => return Err(stopped()),
                None => {
                    let (done, applied) = oneshot::channel();
                    self.worker.send(Chunk {
                        entries: ready.entries,
                        bytes: ready.bytes,
                        done,
                    })?;
                    applied.await.map_err(|_| stopped())?;
                }
            }
            self.counters.applying().done(false);
            for responder in ready.responders {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> FlushedMark {
        FlushedMark {
            positions: self.positions.clone(),
            snapshots: self.snapshots.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        let SnapshotData::Received(received_snapshot) = snapshot else {
            // This case should not occur: openraft installs only snapshots that are ahead of the
            // member's state, and the member's own snapshot never is.
            return Err(io::Error::other(format!(
                "snapshot {meta}: can't install this member's own snapshot"
            )));
        };
        let (done, installed) = oneshot::channel();
        self.worker.install(received_snapshot, done)?;
        // The worker itself reports the fault that stopped it.
        let stopped = |_| io::Error::other("the state machine has stopped");
        installed.await.map_err(stopped)
    }

    /// Called at the start, and for each transfer. After a transfer, openraft continues the log from
    /// the returned position, however new the copy was. The last flush would be too old a position,
    /// because a small log can't keep all entries since then.
    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotData>>, io::Error> {
        snapshot_at(&self.positions.applied.lock(), &self.snapshots)
    }
}

/// Builds the snapshots that allow a purge: each is the position of the last flush, and is never sent.
pub(crate) struct FlushedMark {
    positions: Arc<Positions>,
    snapshots: Arc<Snapshots>,
}

impl RaftSnapshotBuilder<TypeConfig> for FlushedMark {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotData>, io::Error> {
        let flushed = self.positions.flushed.lock();
        snapshot_at(&flushed, &self.snapshots)?
            .ok_or_else(|| io::Error::other("nothing has been flushed yet"))
    }
}
