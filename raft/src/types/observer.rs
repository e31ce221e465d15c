//! The interface through which a node reports measurements and fatal errors.

use std::time::{Duration, Instant};
use sternpost_storage::{Applied, Entry};

/// The direction of a snapshot transfer, and the member at the other end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferDirection {
    /// This member sends the snapshot to the given member.
    To(u64),
    /// This member receives the snapshot from the given member.
    From(u64),
}

/// Receives measurements and fatal errors. The methods run on the node's threads, so they must not
/// block.
pub trait Observer: Send + Sync + 'static {
    /// One fdatasync of the log.
    fn log_synced(&self, _took: Duration) {}
    /// A write has made the entries below `_end_index` durable. They are applied after this call.
    fn entries_durable(&self, _end_index: u64, _write_started: Instant) {}
    /// One write to the log: its size, and its duration including the sync.
    fn log_written(&self, _bytes: u64, _took: Duration) {}
    /// One batch of entries was applied to the state machine. `_outcomes` omits entries that had
    /// already been applied earlier. The proposals are answered after this call.
    fn chunk_applied(&self, _entries: &[Entry], _outcomes: &[Applied], _took: Duration) {}
    /// The raft thread is about to sleep.
    fn raft_thread_idle(&self) {}
    /// This member is the leader, and its heartbeats were more than two heartbeat intervals late.
    fn heartbeats_late(&self, _by: Duration) {}
    /// One flush of the state machine.
    fn state_flushed(&self, _took: Duration) {}
    /// One compaction step removed this many obsolete versions of keys.
    fn versions_removed(&self, _versions: u64, _took: Duration) {}
    /// A compaction has finished removing its dead rows, and took this long.
    fn compaction_finished(&self, _took: Duration) {}
    /// A snapshot transfer has begun.
    fn snapshot_transfer_began(&self, _direction: TransferDirection) {}
    /// A snapshot transfer has ended. The duration is `None` if the transfer was aborted.
    fn snapshot_transfer_ended(&self, _direction: TransferDirection, _took: Option<Duration>) {}
    /// A snapshot could not be sent, because a file of this member's store is damaged or unreadable.
    /// Only another leader can help the receiver.
    fn store_damaged(&self, _text: &str) {}
    /// Whether clients watch this member, or have waited for an entry since the last call. If not,
    /// the member may learn of commits a little later. Called once for each heartbeat.
    fn take_has_waiters(&self) -> bool {
        false
    }
    /// This member was permanently removed from the cluster, and the process should exit. May be
    /// called more than once.
    fn removed(&self) {}
    /// The node has failed and acknowledges nothing after this. The process must exit with `text`
    /// as its last log line.
    fn fatal(&self, text: &str);
}
