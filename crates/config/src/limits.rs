//! Limits that follow from the flags, computed as in etcd.

use crate::Config;
use std::ops::RangeInclusive;

/// The maximum TTL of a lease.
pub const LEASE_TTL_MAX_SECS: i64 = 9_000_000_000;
/// The costs that bcrypt supports.
const BCRYPT_COSTS: RangeInclusive<u64> = 4..=31;
/// The cost used if `--bcrypt-cost` is invalid.
const BCRYPT_COST_DEFAULT: u32 = 10;

impl Config {
    /// The minimum TTL of a lease: leases must outlive an election.
    pub fn lease_ttl_min_secs(&self) -> i64 {
        let heartbeat_ms = self.heartbeat_interval.as_millis().max(1);
        let election_ms = self.election_timeout.as_millis();
        // Match etcd's computation of 1.5 election timeouts: round the election timeout down to
        // whole heartbeat intervals, multiply by 1.5, and round down again.
        let ttl_min_ms = (3 * (election_ms / heartbeat_ms) / 2) * heartbeat_ms;
        i64::try_from(ttl_min_ms.div_ceil(1000)).unwrap_or(LEASE_TTL_MAX_SECS)
    }

    /// The cost of new password hashes: `--bcrypt-cost`, or the default if that is invalid.
    pub fn bcrypt_cost(&self) -> u32 {
        match u32::try_from(self.bcrypt_cost) {
            Ok(given) if BCRYPT_COSTS.contains(&self.bcrypt_cost) => given,
            _ => {
                tracing::warn!(
                    given = self.bcrypt_cost,
                    "--bcrypt-cost must be between 4 and 31; using 10"
                );
                BCRYPT_COST_DEFAULT
            }
        }
    }
}
