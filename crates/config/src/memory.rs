//! How `--sternpost-memory-limit` is divided (ADR 0027).

use crate::{
    Config,
    values::{Format, ValueError},
};

const MIB: u64 = 1 << 20;
/// The smallest limit. The shares of a lower one would not hold the largest request.
const LIMIT_MIN: u64 = 128 * MIB;
/// The limit that is assumed if none was given or detected.
const LIMIT_UNKNOWN: u64 = 8 << 30;
/// The program's code, its stacks and RocksDB's buffers.
const PROGRAM: u64 = 32 * MIB;
/// The part of [`MemoryShares::work`] that doesn't depend on the limit.
const WORK_BASE: u64 = 12 * MIB;
/// A pool of this size holds the largest message that gRPC can send.
const POOL_MAX: u64 = 5 << 30;
/// The smallest reserve has room for 64 connections, and a thousand small calls.
const RESERVE_MIN: u64 = 6 * MIB;

/// The sizes that follow from the memory limit, in bytes.
///
/// [`Self::parts`] add up to the limit. The state that stays in memory has no part of its own, because
/// most stores have little of it: it takes what it uses from the pool, up to [`Self::lasting`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryShares {
    /// The whole limit.
    pub limit: u64,
    /// The store's block cache. The memtables, the log's cache and the queue of events are fractions
    /// of it.
    pub cache: u64,
    /// The store's cache of values that ranges have read.
    pub values: u64,
    /// The pool and the lasting state together.
    shared: u64,
    /// All connections, requests, responses, watches and uploads, while there is no lasting state.
    pub pool: u64,
    /// Writes on their way to the disk, where each has several copies outside the pool.
    pub writes: u64,
    /// Memory that is needed only briefly: for the entry that is being applied, for running reads and
    /// deliveries of events, and for what the allocator has not returned yet.
    pub work: u64,
    /// The largest decoded transaction. All members have to apply it, within `work`.
    pub transaction: u64,
    /// The first and last keys of the store's files. RocksDB has several copies of them, and the deletion
    /// and compaction of the keys add more files for a while.
    pub file_keys: u64,
    /// All users and roles.
    pub auth: u64,
    /// The stored row of one user or role. Each change of it writes the whole row again.
    pub auth_row: u64,
    /// All leases. Only the leader keeps them in memory, but any member can become the leader.
    pub leases: u64,
    /// The tokens of authenticated users.
    pub tokens: u64,
    /// The changes that wait to be archived.
    pub backlog: u64,
}

impl MemoryShares {
    /// Divides a limit. The caches have a maximum, above which more memory would not help. Three
    /// quarters of what they leave are for the pool and the lasting state.
    pub fn of(limit: u64) -> Self {
        let limit = limit.max(LIMIT_MIN);
        let cache = (limit / 32 * 3).min(96 * MIB);
        let values = (limit / 32).min(64 * MIB);
        let rest = limit - PROGRAM - caches(cache, values);
        let shared = (rest - WORK_BASE) / 4 * 3;
        let (pool, writes) = (shared.min(POOL_MAX), limit / 32);
        let (auth, file_keys) = (limit / 8, limit / 32);
        // A quarter of this always stays in the pool.
        let spare = shared - auth - file_keys;
        Self {
            limit,
            cache,
            values,
            shared,
            pool,
            writes,
            work: rest - shared - Self::reserve_of(pool) - writes,
            transaction: (limit / 8).min(1024 * MIB),
            file_keys,
            auth,
            auth_row: limit / 64,
            leases: spare / 2,
            tokens: spare / 8,
            backlog: spare / 8,
        }
    }

    /// The memory beyond a full pool, for light clients, keep-alives and operators.
    pub fn reserve_of(pool: u64) -> u64 {
        (pool / 16).max(RESERVE_MIN)
    }

    /// The parts of the limit, by name.
    pub fn parts(&self) -> [(&'static str, u64); 6] {
        [
            ("program", PROGRAM),
            ("caches", caches(self.cache, self.values)),
            ("pool and lasting state", self.shared),
            ("reserve", Self::reserve_of(self.pool)),
            ("writes", self.writes),
            ("work", self.work),
        ]
    }

    /// The most that the lasting state may take.
    pub fn lasting(&self) -> u64 {
        self.auth + self.file_keys + self.leases + self.tokens + self.backlog
    }

    /// The size of the pool beside this much lasting state. A member with a higher limit can admit
    /// more than [`Self::lasting`], but the pool must still serve the calls that delete it.
    pub fn pool_beside(&self, lasting: u64) -> u64 {
        (self.shared - lasting.min(self.lasting())).min(POOL_MAX)
    }
}

/// The log's cache and the queue of events each have a third of the block cache's size.
fn caches(cache: u64, values: u64) -> u64 {
    cache * 5 / 3 + values
}

impl Config {
    /// The shares of `--sternpost-memory-limit`.
    pub fn memory(&self) -> MemoryShares {
        MemoryShares::of(match self.sternpost_memory_limit {
            0 => LIMIT_UNKNOWN,
            limit => limit,
        })
    }
}

/// A number of bytes with an optional unit. `Mi` and `MiB` are binary, and `M` and `MB` are decimal,
/// as in Kubernetes.
pub struct MemorySize;

impl Format for MemorySize {
    type Value = u64;
    const PLACEHOLDER: &'static str = "size";

    fn parse(text: &str) -> Result<u64, ValueError> {
        match bytes(text) {
            Some(bytes) if bytes == 0 || bytes >= LIMIT_MIN => Ok(bytes),
            Some(_) => Err("it must be at least 128MiB, or 0 to detect the limit".into()),
            None => Err("it must be a size such as 512MiB or 2Gi".into()),
        }
    }
}

/// Parses a number of bytes as the memory limit does, without its minimum. The crate `parse-size` would
/// refuse Kubernetes' `.5Gi`, and read `1 2G` as 12 GB.
pub fn bytes(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = &text[number.len()..];
    let unit = unit.strip_suffix('b').unwrap_or(unit);
    let (base, prefix) = match unit.strip_suffix('i') {
        Some(prefix) => (1024_f64, prefix),
        None => (1000.0, unit),
    };
    let power = ["", "k", "m", "g", "t"]
        .iter()
        .position(|it| *it == prefix)?;
    let bytes = number.trim_end().parse::<f64>().ok()? * base.powi(power as i32);
    (0.0..1e18).contains(&bytes).then_some(bytes.ceil() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units() {
        for text in ["512MiB", "512Mi", " 512 mib", "0.5Gi", ".5Gi", "536870912"] {
            assert_eq!(MemorySize::parse(text), Ok(512 * MIB), "{text}");
        }
        assert_eq!(MemorySize::parse("2GB"), Ok(2_000_000_000));
        assert_eq!(MemorySize::parse("0"), Ok(0));
        assert!(
            MemorySize::parse("512")
                .unwrap_err()
                .to_string()
                .contains("128MiB")
        );
        for text in ["", "Mi", "-1Gi", "1Xi", "inf", "1e30", "1é", "50%", "1 2G"] {
            assert!(MemorySize::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_pool_has_the_documented_sizes() {
        let pools = [128, 256, 500, 1024, 100_000].map(|it| MemoryShares::of(it * MIB).pool / MIB);
        assert_eq!(pools, [45, 123, 271, 591, 5120]);
    }

    #[test]
    fn the_shares_fit_into_every_limit() {
        let small = (LIMIT_MIN..32 << 30).step_by(MIB as usize - 1);
        for limit in small.chain((35..60).map(|power| 1 << power)) {
            let shares = MemoryShares::of(limit);
            let sum: u64 = shares.parts().iter().map(|(_, bytes)| bytes).sum();
            assert!(sum <= limit, "{shares:?}");
            assert!(shares.transaction < shares.work, "{shares:?}");
            assert_eq!(shares.pool_beside(0), shares.pool);
            let least = shares.pool_beside(u64::MAX);
            assert!(least + shares.lasting() <= shares.shared, "{shares:?}");
            assert!(least >= 6 * MIB, "{shares:?}");
        }
    }

    #[test]
    fn lasting_state_shrinks_only_a_pool_that_needs_its_memory() {
        let [small, large] = [256, 64 << 10].map(|it| MemoryShares::of(it * MIB));
        assert_eq!(small.pool_beside(23 * MIB), 100 * MIB);
        assert_eq!(large.pool_beside(large.leases), POOL_MAX);
    }
}
