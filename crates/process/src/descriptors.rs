//! File descriptor limits: which connections are rejected first when descriptors run short.
//!
//! The limit (`ulimit -n`) is divided into reserves for files, for peer connections and for health
//! probes. Clients get the rest. When the clients' share is used up, new clients wait, but members
//! still replicate and probes are still answered.
//!
//! If RocksDB can't open a file, it assumes a broken disk, and the member exits. So connections never
//! get the last descriptors, and clients are disconnected if an operator lowers the limit.

use anyhow::anyhow;
use rlimit::Resource;
use std::{
    io,
    os::fd::{AsFd, AsRawFd, OwnedFd, RawFd},
    sync::Arc,
};

/// The descriptor limit must be higher than this, or no descriptors would be left for clients. etcd
/// also refuses to start with such a low limit.
const LIMIT_MIN: u64 = 150;
/// Reserved for the tables of a flush or compaction, for snapshots in transfer, and for outgoing
/// connections.
const RESERVED_FILES: u64 = 32;
/// Reserved for incoming connections from other members.
const RESERVED_PEERS: usize = 24;
/// Reserved for health probes and scrapes on the metrics URLs.
const RESERVED_PROBES: usize = 8;
/// If fewer than this many descriptors are free, client connections are closed.
const FREE_MIN: u64 = 8;
/// The number of descriptors that `has_reserve` opens as a test. They must be free in addition to
/// `FREE_MIN`. Testing with one is not enough, because a thread that waits in `accept` occupies the
/// lowest free descriptor even before a connection arrives.
const SPARES: usize = 4;
/// `1 / STORE_SHARE` of the limit is reserved for the files that stay open: RocksDB's tables and the
/// segments of the raft log. That number is clamped between `STORE_MIN` and `STORE_MAX`.
const STORE_SHARE: u64 = 8;
const STORE_MAX: u64 = 1250;
const STORE_MIN: u64 = 20;
/// The tables' part of that reserve.
const TABLES_PERCENT: u64 = 80;

/// Every RPC thread needs a few descriptors, so at most one thread is started per `THREADS_SHARE`
/// descriptors.
const THREADS_SHARE: u64 = 16;

/// Classes of connections, each with its own reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerClass {
    /// Clients, which have no reserve.
    Clients,
    /// Health probes and scrapes on a metrics URL.
    Probes,
    /// Other members.
    Peers,
}

impl ListenerClass {
    /// The number of descriptors that this class can still use after clients have used up their
    /// share.
    fn reserved(self) -> usize {
        match self {
            Self::Clients => 0,
            Self::Probes => RESERVED_PROBES,
            Self::Peers => RESERVED_PEERS,
        }
    }
}

/// Hands out connection slots for one listener.
#[derive(Debug)]
pub struct ConnectionSlots {
    share: ListenerClass,
    /// Counts the reserved slots in use. Each such slot holds a clone, so their number is the
    /// reference count minus one.
    taken: Arc<()>,
}

/// A descriptor slot, which a connection holds until it closes.
#[derive(Debug, Default)]
pub struct ConnectionSlot {
    reserve: Option<Arc<()>>,
    is_client: bool,
}

impl ConnectionSlot {
    /// Whether the slot comes from a reserve that clients can't use.
    pub fn is_reserved(&self) -> bool {
        self.reserve.is_some()
    }

    /// Whether a client holds the slot. Clients are disconnected before probes and members.
    pub fn is_client(&self) -> bool {
        self.is_client
    }
}

impl ConnectionSlots {
    /// Creates the slots for a class of connections, all of them free.
    pub fn of(share: ListenerClass) -> Self {
        Self {
            share,
            taken: Arc::default(),
        }
    }

    /// The class of connections that this listener accepts.
    pub fn share(&self) -> ListenerClass {
        self.share
    }

    /// Takes a slot for a connection, unless too few descriptors are left. `descriptor` must be
    /// newly allocated: the kernel always assigns the lowest free number, so its number shows how
    /// many descriptors are in use.
    pub fn take(&self, descriptor: &impl AsRawFd) -> Option<ConnectionSlot> {
        self.take_below(descriptor.as_raw_fd(), limit())
    }

    fn take_below(&self, descriptor: RawFd, limit: u64) -> Option<ConnectionSlot> {
        let reserved = RESERVED_FILES + store(limit) + (RESERVED_PEERS + RESERVED_PROBES) as u64;
        let is_client = self.share == ListenerClass::Clients;
        let slot = |reserve| ConnectionSlot { reserve, is_client };
        if leaves_free(descriptor, reserved, limit) {
            return Some(slot(None));
        }
        // The clients' share is used up, so try this class's reserve. The descriptor's number
        // doesn't show how much of that reserve is left, because open files raise the number too.
        // So count the reserved slots that this class has taken.
        let is_free = Arc::strong_count(&self.taken) <= self.share.reserved();
        let place = || slot(Some(self.taken.clone()));
        (is_free && leaves_free(descriptor, FREE_MIN, limit)).then(place)
    }
}

/// Whether enough descriptors are free for files, probes and members. If not, client connections
/// must be closed. The check briefly duplicates `any`, which can be any open descriptor.
pub fn has_reserve(any: &impl AsFd) -> bool {
    let spares = (0..SPARES).map(|_| any.as_fd().try_clone_to_owned());
    let spares: io::Result<Vec<_>> = spares.collect();
    let limit = limit();
    let is_usable = |spare: &OwnedFd| leaves_free(spare.as_raw_fd(), FREE_MIN, limit);
    spares.is_ok_and(|spares| spares.iter().all(is_usable))
}

/// Whether at least `free` descriptors remain above this one.
fn leaves_free(descriptor: RawFd, free: u64, limit: u64) -> bool {
    u64::try_from(descriptor).is_ok_and(|number| number < limit.saturating_sub(free))
}

/// The current soft limit. Operators can change it at runtime (`prlimit`).
fn limit() -> u64 {
    Resource::NOFILE.get_soft().unwrap_or(u64::MAX)
}

/// Raises the soft limit to the hard limit, as Go's runtime does for etcd.
pub fn raise() -> anyhow::Result<()> {
    if let Err(error) = rlimit::increase_nofile_limit(u64::MAX) {
        tracing::warn!(%error, "can't raise the file descriptor limit; continuing with the current one");
    }
    match limit() {
        limit if limit <= LIMIT_MIN => Err(anyhow!(
            "the file descriptor limit is too low: it is {limit}, and must be more than {LIMIT_MIN} (ulimit -n)"
        )),
        _ => Ok(()),
    }
}

/// Number of tables that RocksDB may keep open.
pub fn tables_max() -> i32 {
    i32::try_from(store(limit()) * TABLES_PERCENT / 100).unwrap_or(i32::MAX)
}

/// Maximum number of RPC threads.
pub fn threads_max() -> usize {
    usize::try_from(limit() / THREADS_SHARE).unwrap_or(usize::MAX)
}

fn store(limit: u64) -> u64 {
    (limit / STORE_SHARE).clamp(STORE_MIN, STORE_MAX)
}

/// Whether an error means that no descriptor is free, in this process or in the whole system.
pub fn are_exhausted(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_all_but_the_documented_reserve() {
        let clients = ConnectionSlots::of(ListenerClass::Clients);
        for (limit, share) in [(256, 160), (1024, 832), (65_536, 64_222)] {
            let refused = (0..RawFd::MAX).find(|it| clients.take_below(*it, limit).is_none());
            assert_eq!(refused, Some(share));
        }
    }

    #[test]
    fn slots_reserved_for_peers_and_probes_stay_available() {
        for limit in [LIMIT_MIN + 1, 256, 1024, 20_000, 1 << 20] {
            let [clients, probes, peers] = [
                ListenerClass::Clients,
                ListenerClass::Probes,
                ListenerClass::Peers,
            ]
            .map(ConnectionSlots::of);
            let mut numbers = 0..RawFd::try_from(limit).unwrap();
            let full = numbers.find(|number| clients.take_below(*number, limit).is_none());
            let full = full.unwrap();
            // Despite the reserves, clients get more than 40 % of the descriptors.
            assert!(full as u64 > limit * 2 / 5, "{limit}: {full}");
            let files = RESERVED_FILES + store(limit);
            let mut next = full + i32::try_from(files - FREE_MIN).unwrap();
            let mut taken = Vec::new();
            for (places, reserved) in [(&probes, RESERVED_PROBES), (&peers, RESERVED_PEERS)] {
                for _ in 0..reserved {
                    taken.push(places.take_below(next, limit).unwrap());
                    next += 1;
                }
                assert!(places.take_below(next, limit).is_none());
            }
            assert!(taken.iter().all(ConnectionSlot::is_reserved));
            taken.clear();
            assert!(probes.take_below(full, limit).is_some());
        }
    }
}
