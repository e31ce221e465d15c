//! The apply thread and its queue. Chunks (batches of committed entries) have priority over other
//! work. Between chunks, the thread runs compaction steps, which remove dead rows: rows that a
//! compaction has made obsolete. A chunk that has only a few short commands is applied inline (on
//! the caller's thread) if the apply thread is idle and the storage engine is not stalling writes.

use super::{
    views::OldView,
    worker::{ApplyWorker, CompactionResult},
};
use crate::{
    state::ReceivedSnapshot,
    status::{FaultReporter, PanicGuard, wait_for_space},
    types::{Entry, EntryPayload},
};
use parking_lot::Mutex;
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc::{Receiver, SyncSender, TrySendError, sync_channel},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};
use sternpost_proto::{
    etcdserverpb::{self as pb, request_op::Request},
    internal::command::Verb,
};
use sternpost_storage::{CompactionPlan, StateMachine};
use tokio::sync::oneshot;

/// The capacity of the job queue. It holds at most one chunk from openraft, one request from the
/// housekeeper, and the stop request. The rest is headroom.
const JOBS_MAX: usize = 8;

/// How long chunks may delay a waiting compaction step. A step takes a millisecond, so even if
/// there is always a chunk to apply, compaction gets a fifth of the thread's time, and dead rows
/// don't pile up.
const CHUNKS_BEFORE_COMPACTION: Duration = Duration::from_millis(4);

/// A chunk is applied inline only if it accesses at most this many keys. For so few keys, switching
/// to the apply thread and back costs more than the work. A Kubernetes update accesses three keys.
const KEYS_INLINE_MAX: usize = 48;
/// The maximum size of a chunk that is applied inline. Copying this much takes about ten
/// microseconds.
const BYTES_INLINE_MAX: usize = 64 << 10;
/// The maximum number of values in the responses of a chunk that is applied inline. Values can be
/// large, and may have to be read from disk.
const VALUES_INLINE_MAX: usize = 16;

/// Committed entries to apply. The local log holds all of them durably.
pub(crate) struct Chunk {
    pub(crate) entries: Vec<Entry>,
    pub(crate) bytes: usize,
    pub(crate) done: oneshot::Sender<()>,
}

/// A request to remove dead rows.
pub(crate) struct CompactionStep {
    pub(crate) plan: CompactionPlan,
    pub(crate) done: SyncSender<CompactionResult>,
}

enum Job {
    Chunk(Chunk),
    Compact(CompactionStep),
    PublishView(SyncSender<Vec<OldView>>),
    Install(ReceivedSnapshot, oneshot::Sender<()>),
    Stop,
}

/// Sends jobs to the apply thread. Cheap to clone.
#[derive(Clone)]
pub(crate) struct JobSender {
    jobs: SyncSender<Job>,
    chunks_waiting: Arc<AtomicUsize>,
    worker: Arc<Mutex<ApplyWorker>>,
}

impl JobSender {
    /// Applies a chunk inline if the apply thread is idle and the work is certain to be short. Long
    /// work would delay the peer messages that the calling thread handles. Returns `Some(true)` on
    /// success, `Some(false)` after a fault, and `None` if the chunk must be sent to the apply
    /// thread.
    pub(crate) fn try_apply_inline(&self, entries: &[Entry], bytes: usize) -> Option<bool> {
        if bytes > BYTES_INLINE_MAX || entries.len() > KEYS_INLINE_MAX {
            return None;
        }
        let mut accesses = Accesses::default();
        for entry in entries {
            accesses.add_entry(entry)?;
        }
        if accesses.keys > KEYS_INLINE_MAX || accesses.values > VALUES_INLINE_MAX {
            return None;
        }
        let mut worker = self.worker.try_lock()?;
        if worker.counters.has_failed() {
            return None;
        }
        worker.run(entries, bytes, StateMachine::try_apply_batch)
    }

    /// Sends a chunk to the apply thread without waiting.
    pub(crate) fn send(&self, chunk: Chunk) -> io::Result<()> {
        self.chunks_waiting.fetch_add(1, Ordering::AcqRel);
        let Err(error) = self.jobs.try_send(Job::Chunk(chunk)) else {
            return Ok(());
        };
        // Undo the count, or compaction steps would wait for a chunk that never arrives.
        self.chunks_waiting.fetch_sub(1, Ordering::AcqRel);
        Err(io::Error::other(match error {
            TrySendError::Full(_) => "too many chunks are queued",
            TrySendError::Disconnected(_) => "the state machine has stopped",
        }))
    }

    /// Installs a snapshot from another member, after the chunks that are already queued.
    pub(crate) fn install(
        &self,
        received_snapshot: ReceivedSnapshot,
        done: oneshot::Sender<()>,
    ) -> io::Result<()> {
        let sent = self.jobs.try_send(Job::Install(received_snapshot, done));
        sent.map_err(|_| io::Error::other("the state machine has stopped"))
    }

    /// Runs one compaction step and waits for it. `None` if the apply thread has exited.
    pub(crate) fn compaction_step(&self, plan: CompactionPlan) -> Option<CompactionResult> {
        let (done, progress) = sync_channel(1);
        self.jobs
            .send(Job::Compact(CompactionStep { plan, done }))
            .ok()?;
        progress.recv().ok()
    }

    /// Publishes the newest view of the store to the readers of the change feed. Returns the older
    /// views that are still in use, or `None` if the apply thread has exited.
    pub(crate) fn publish_view(&self) -> Option<Vec<OldView>> {
        let (done, older) = sync_channel(1);
        self.jobs.send(Job::PublishView(done)).ok()?;
        older.recv().ok()
    }

    /// Stops the apply thread after the jobs that are already queued.
    pub(crate) fn stop(&self) {
        let _ = self.jobs.send(Job::Stop);
    }
}

/// Creates the job queue of a worker: the sending side, and the loop that the apply thread runs.
pub(crate) fn jobs_of(mut worker: ApplyWorker) -> (JobSender, ApplyLoop) {
    let counters = worker.counters.clone();
    worker
        .machine
        .on_disk_full(move |full| wait_for_space(&counters, full));
    let (jobs, receiver) = sync_channel(JOBS_MAX);
    let sender = JobSender {
        jobs,
        chunks_waiting: Arc::default(),
        worker: Arc::new(Mutex::new(worker)),
    };
    let apply_loop = ApplyLoop {
        worker: sender.worker.clone(),
        jobs: receiver,
        chunks_waiting: sender.chunks_waiting.clone(),
        deferred: None,
        passed: Duration::ZERO,
    };
    (sender, apply_loop)
}

/// The loop of the apply thread. It runs one job after the other until it is stopped or a job
/// fails.
pub(crate) struct ApplyLoop {
    worker: Arc<Mutex<ApplyWorker>>,
    jobs: Receiver<Job>,
    chunks_waiting: Arc<AtomicUsize>,
    /// A compaction step that is deferred while chunks are queued.
    deferred: Option<CompactionStep>,
    /// The time spent on chunks since the last compaction step.
    passed: Duration,
}

impl ApplyLoop {
    /// Starts the thread.
    pub(crate) fn start(mut self, faults: FaultReporter) -> io::Result<JoinHandle<()>> {
        std::thread::Builder::new()
            .name("apply".into())
            .spawn(move || {
                let _guard = PanicGuard(&faults, "apply thread");
                while let Ok(job) = self.jobs.recv() {
                    if !self.take(job) {
                        return;
                    }
                }
            })
    }

    /// Runs the queued jobs on the calling thread. Returns false once the loop has ended.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn turn(&mut self) -> bool {
        while let Ok(job) = self.jobs.try_recv() {
            if !self.take(job) {
                return false;
            }
        }
        true
    }

    /// Runs one job; false if the loop must end.
    fn take(&mut self, job: Job) -> bool {
        let mut worker = self.worker.lock();
        match job {
            Job::Chunk(Chunk {
                entries,
                bytes,
                done,
            }) => {
                self.chunks_waiting.fetch_sub(1, Ordering::AcqRel);
                let begun = Instant::now();
                if !worker.apply(&entries, bytes) {
                    return false;
                }
                // openraft may have been stopped meanwhile.
                let _ = done.send(());
                self.passed += begun.elapsed();
            }
            Job::Compact(step) => self.deferred = Some(step),
            Job::PublishView(done) => {
                let newest = worker.reads.view();
                worker.feed.publish_view(newest.clone());
                let _ = done.send(worker.views.older_than(&newest));
            }
            Job::Install(received_snapshot, done) => {
                if !worker.install(received_snapshot) {
                    return false;
                }
                let _ = done.send(());
            }
            Job::Stop => return false,
        }
        let free = self.chunks_waiting.load(Ordering::Acquire) == 0;
        let due = free || self.passed >= CHUNKS_BEFORE_COMPACTION;
        if let Some(step) = self.deferred.take_if(|_| due) {
            self.passed = Duration::ZERO;
            let Some(result) = worker.compaction_step(step.plan) else {
                return false;
            };
            let _ = step.done.send(result);
        }
        true
    }
}

/// An upper bound on the store accesses of some entries. The methods return `None` (no bound) for
/// an entry that accesses a range of keys, reads an old revision, or changes anything other than
/// keys.
#[derive(Debug, Default, PartialEq, Eq)]
struct Accesses {
    keys: usize,
    /// The number of values in the responses.
    values: usize,
}

impl Accesses {
    fn add(&mut self, range_end: &[u8], returns_value: bool) -> Option<()> {
        self.keys += 1;
        self.values += usize::from(returns_value);
        range_end.is_empty().then_some(())
    }

    fn add_entry(&mut self, entry: &Entry) -> Option<()> {
        let EntryPayload::Normal(data) = &entry.payload else {
            return None;
        };
        match data.command().ok()?.verb.as_ref()? {
            Verb::Put(put) => self.add_put(put),
            Verb::DeleteRange(delete) => self.add(&delete.range_end, delete.prev_kv),
            Verb::Txn(txn) => self.add_txn(txn),
            _ => None,
        }
    }

    fn add_put(&mut self, put: &pb::PutRequest) -> Option<()> {
        // With `ignore_value`, the put copies the stored value, which can have any size.
        if put.ignore_value {
            return None;
        }
        self.add(&[], put.prev_kv)
    }

    fn add_txn(&mut self, txn: &pb::TxnRequest) -> Option<()> {
        for compare in &txn.compare {
            self.add(&compare.range_end, false)?;
        }
        for operation in txn.success.iter().chain(&txn.failure) {
            match operation.request.as_ref()? {
                Request::RequestPut(put) => self.add_put(put)?,
                // A read at an old revision first writes the pending changes, which may block.
                Request::RequestRange(range) if range.revision > 0 => return None,
                Request::RequestRange(range) => self.add(&range.range_end, true)?,
                Request::RequestDeleteRange(delete) => {
                    self.add(&delete.range_end, delete.prev_kv)?;
                }
                Request::RequestTxn(_) => return None,
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(request: Request) -> pb::RequestOp {
        pb::RequestOp {
            request: Some(request),
        }
    }

    /// The transactions of a Kubernetes API server must be applied without a thread switch.
    #[test]
    fn transactions_on_single_keys_are_short() {
        let update = pb::TxnRequest {
            compare: vec![pb::Compare::default()],
            success: vec![operation(Request::RequestPut(pb::PutRequest::default()))],
            failure: vec![operation(
                Request::RequestRange(pb::RangeRequest::default()),
            )],
        };
        let accesses = |txn: &pb::TxnRequest| {
            let mut accesses = Accesses::default();
            accesses.add_txn(txn).map(|()| accesses)
        };
        assert_eq!(accesses(&update), Some(Accesses { keys: 3, values: 1 }));
        let all = bytes::Bytes::from_static(b"\0");
        let long = [
            Request::RequestRange(pb::RangeRequest {
                range_end: all.clone(),
                ..Default::default()
            }),
            Request::RequestDeleteRange(pb::DeleteRangeRequest {
                range_end: all.clone(),
                ..Default::default()
            }),
            Request::RequestTxn(update.clone()),
            Request::RequestPut(pb::PutRequest {
                ignore_value: true,
                ..Default::default()
            }),
            Request::RequestRange(pb::RangeRequest {
                revision: 1,
                ..Default::default()
            }),
        ];
        for request in long {
            let mut txn = update.clone();
            txn.failure.push(operation(request));
            assert_eq!(accesses(&txn), None);
        }
        let mut txn = update;
        txn.compare[0].range_end = all;
        assert_eq!(accesses(&txn), None);
    }
}
