//! How much of the log is kept for other members. A member that needs older entries gets a snapshot
//! instead, so that no member can make the log grow without bound.

/// etcd's default for `--snapshot-catchup-entries`.
const CATCHUP_ENTRIES_DEFAULT: u64 = 5_000;

/// How many bytes of log are kept if `--snapshot-catchup-entries` has its default value. It is
/// large enough for a member that was down for a few seconds, and small enough for a small volume.
/// A higher number of entries raises the limit in proportion.
const LOG_BYTES: u64 = 64 << 20;

/// A member that is receiving entries may lag by the number of catch-up entries times this factor.
/// Such a member is already catching up, and sending it a snapshot would discard that progress.
const STREAM_FACTOR: u64 = 100;

/// The minimum lag allowance, in entries, for a member that is receiving entries. It matters when
/// few catch-up entries are configured.
const STREAM_ENTRIES_MIN: u64 = 10_000;

/// While a snapshot is being sent, the entries after the snapshot are kept until their size reaches
/// the state's size divided by this number. The limit grows with the state, because a larger state
/// takes longer to send and verify, and makes a second snapshot more expensive.
const STATE_SIZE_DIVISOR: u64 = 16;

/// The maximum number of entries between flushes, so that the replay after a restart takes at most
/// half a second.
const FLUSH_ENTRIES_MAX: u64 = 20_000;

/// etcd's default for `--snapshot-count`, which kubeadm also sets.
const SNAPSHOT_ENTRIES_DEFAULT: u64 = 10_000;

/// The number of entries after which the store is flushed, so that the log can be purged. Only a
/// `--snapshot-count` below the default shortens this interval: smaller flushes make RocksDB merge
/// the same files more often.
pub(super) fn flush_entries(snapshot_entries: u64) -> u64 {
    match snapshot_entries {
        ..SNAPSHOT_ENTRIES_DEFAULT => snapshot_entries.max(1),
        _ => FLUSH_ENTRIES_MAX,
    }
}

/// The limits that follow from `--snapshot-catchup-entries`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Retention {
    catchup_entries: u64,
    bytes: u64,
}

impl Retention {
    pub(crate) fn new(catchup_entries: u64) -> Self {
        let bytes = (LOG_BYTES / CATCHUP_ENTRIES_DEFAULT).saturating_mul(catchup_entries);
        Self {
            catchup_entries,
            bytes: bytes.max(LOG_BYTES),
        }
    }

    /// The number of entries that are kept for disconnected members.
    pub(crate) fn catchup_entries(&self) -> u64 {
        self.catchup_entries
    }

    /// Log bytes that are kept for other members.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The number of entries by which a member may lag while it is receiving them.
    pub(crate) fn stream_entries(&self) -> u64 {
        let entries = self.catchup_entries.saturating_mul(STREAM_FACTOR);
        entries.max(STREAM_ENTRIES_MIN)
    }

    /// The size of the entries that are kept for the receiver of a snapshot while the snapshot is
    /// being sent. `state_bytes` is the size of the state.
    pub(crate) fn snapshot_bytes(&self, state_bytes: u64) -> u64 {
        self.bytes.max(state_bytes / STATE_SIZE_DIVISOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_snapshot_count_below_the_default_causes_earlier_flushes() {
        let intervals = [0, 200, 9_999, 10_000, u64::MAX].map(flush_entries);
        assert_eq!(intervals, [1, 200, 9_999, 20_000, 20_000]);
    }

    #[test]
    fn retained_bytes_grow_with_catchup_entries_and_have_a_minimum() {
        let of = |entries| Retention::new(entries);
        assert_eq!(of(0).bytes(), LOG_BYTES);
        assert_eq!(of(0).stream_entries(), STREAM_ENTRIES_MIN);
        assert_eq!(of(5_000).bytes(), LOG_BYTES);
        assert_eq!(of(5_000).stream_entries(), 500_000);
        assert_eq!(of(500_000).bytes() >> 20, 6_399);
        assert_eq!(of(u64::MAX).bytes(), u64::MAX);
        assert_eq!(of(5_000).snapshot_bytes(8 << 30), 512 << 20);
        assert_eq!(of(5_000).snapshot_bytes(0), LOG_BYTES);
    }
}
