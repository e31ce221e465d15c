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
const PROGRAM: u64 = 44 * MIB;
/// A pool of this size holds the largest message that gRPC can send.
const POOL_MAX: u64 = 5 << 30;

/// The sizes that follow from the memory limit, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryShares {
    /// The whole limit.
    pub limit: u64,
    /// The store's block cache. The memtables, the log's cache and the queue of events are fractions
    /// of it.
    pub cache: u64,
    /// The store's cache of values that ranges have read.
    pub values: u64,
    /// All requests, responses and watches.
    pub pool: u64,
    /// Writes on their way to the disk, where each has several copies outside the pool.
    pub writes: u64,
    /// The largest decoded transaction. All members have to apply it, outside their pools.
    pub transaction: u64,
    /// The first and last keys of the store's files. RocksDB has several copies of them, and the deletion
    /// and compaction of the keys add more files for a while.
    pub file_keys: u64,
    /// All users and roles.
    pub auth: u64,
    /// The stored row of one user or role. Each change of it writes the whole row again.
    pub auth_row: u64,
}

impl MemoryShares {
    /// Divides a limit. The caches have a maximum, above which more memory would not help. A quarter
    /// of what they leave is for temporary copies and for the allocator.
    pub fn of(limit: u64) -> Self {
        let limit = limit.max(LIMIT_MIN);
        let cache = (limit / 32 * 3).min(96 * MIB);
        let values = (limit / 32).min(512 * MIB);
        Self {
            limit,
            cache,
            values,
            pool: ((limit - PROGRAM - cache * 5 / 3 - values) / 4 * 3).min(POOL_MAX),
            writes: limit / 32,
            transaction: (limit / 8).min(1024 * MIB),
            file_keys: limit / 32,
            auth: limit / 8,
            auth_row: limit / 64,
        }
    }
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

/// Parses a number of bytes as the memory limit does, without its minimum.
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
        for text in ["512MiB", "512Mi", " 512 mib", "0.5Gi", "536870912"] {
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
        for text in ["", "Mi", "-1Gi", "1Xi", "inf", "1e30", "1é", "50%"] {
            assert!(MemorySize::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_pool_has_the_documented_sizes() {
        let pools = [128, 256, 500, 1024, 100_000].map(|it| MemoryShares::of(it * MIB).pool / MIB);
        assert_eq!(pools, [45, 123, 271, 591, 5120]);
    }
}
