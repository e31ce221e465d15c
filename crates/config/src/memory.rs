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
/// The memory that the rest of a busy member needs next to its largest response.
const BESIDE_RESPONSE: u64 = 176 * MIB;

/// The shares of the memory limit, in bytes. What they leave is for the program itself, for the
/// copies of a write on its way to the disk, and for the allocator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryShares {
    /// The whole limit.
    pub limit: u64,
    /// The store's block cache. The memtables, the log's cache and the queue of events are fractions
    /// of it.
    pub cache: u64,
    /// The store's cache of values that ranges have read.
    pub values: u64,
    /// Responses to reads, until they are sent.
    pub reads: u64,
    /// Responses to short reads, while `reads` is used up.
    pub short_reads: u64,
    /// Chunks of range streams. A client may pause a stream for long, so they must not delay `reads`.
    pub streams: u64,
    /// The largest response. If it is larger than `reads`, it has that share to itself.
    pub response_max: u64,
    /// Calls, requests and watches. Bursts of requests may take twice as much.
    pub connections: u64,
}

impl MemoryShares {
    /// Divides a limit. Most shares have a maximum, above which more memory would not help.
    pub fn of(limit: u64) -> Self {
        let limit = limit.max(LIMIT_MIN);
        let response_max = limit.saturating_sub(BESIDE_RESPONSE);
        Self {
            limit,
            cache: (limit / 32 * 3).min(96 * MIB),
            values: (limit / 32).min(512 * MIB),
            reads: (limit / 4).min(768 * MIB),
            short_reads: (limit / 32).min(64 * MIB),
            streams: (limit / 16).min(512 * MIB),
            // gRPC has 32 bits for the length of a message.
            response_max: response_max
                .clamp(limit / 4, limit / 16 * 7)
                .min(u32::MAX.into()),
            connections: (limit / 8).min(1024 * MIB),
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
    fn the_shares_fit_into_the_limit() {
        for limit in (128..20_000).step_by(16).map(|mib| mib * MIB) {
            let it = MemoryShares::of(limit);
            let all = it.cache * 5 / 3
                + it.values
                + it.short_reads
                + it.streams
                + it.response_max
                + 2 * it.connections;
            assert!(all < limit && it.reads <= it.response_max, "{it:?}");
        }
    }
}
