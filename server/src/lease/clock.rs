//! The countdown of leases on the leader.
//!
//! The countdown itself never ends a lease. When a lease expires, the leader proposes a revocation,
//! and the lease ends when that entry is applied. The caller passes the current time to all
//! functions, so that tests can control it. Times are in microseconds, so that the reported TTL is
//! rounded down as in etcd: a lease that was just granted for 60 seconds reports 59.
//!
//! Leases are divided into shards, because all RPC threads renew them. Each shard has a heap with
//! one wake-up (a timer entry) per lease. A renewal doesn't touch the heap. It only looks up the
//! lease and stores the new deadline, under the shard's lock. If a wake-up fires for a lease that
//! has been renewed, the wake-up is rescheduled to the new deadline.

use parking_lot::Mutex;
use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashMap},
};
use sternpost_storage::LeaseInfo;

/// The number of shards. The lease ID determines the shard.
const SHARDS: usize = 64;
/// The interval between checkpoints (log entries that record a lease's remaining time for the next
/// leader). A lease gets a checkpoint only if its remaining time exceeds this interval.
pub const CHECKPOINT_INTERVAL_US: u64 = 5 * 60 * 1_000_000;
/// A wake-up is stale once its lease is gone or has a newer wake-up. Stale wake-ups are removed
/// when the size of a heap exceeds `2 * leases + STALE_MAX`.
const STALE_MAX: usize = 64;

/// The result of a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The lease was renewed to this TTL in seconds.
    Renewed(i64),
    /// The lease is not in the countdown.
    Unknown,
    /// The lease has expired and is about to be revoked. The caller must wait for the revocation.
    Expired,
    /// A checkpoint of the lease is being written. The caller must wait until it is done.
    Checkpointing,
    /// The lease has a checkpoint, which must be cleared before the renewal. Otherwise a new leader
    /// would use the checkpoint and shorten the renewed lease.
    Checkpointed,
}

struct Lease {
    ttl_secs: i64,
    /// See [`LeaseInfo`].
    granted_index: u64,
    /// The remaining seconds in the last checkpoint; 0 for none.
    checkpoint_secs: i64,
    deadline_us: u64,
    /// The time of this lease's current wake-up in `expiries`; its other wake-ups are stale.
    expiry_wake_us: u64,
    /// The time of this lease's current wake-up in `checkpoints`, if there is one.
    checkpoint_wake_us: Option<u64>,
    /// The lease has expired, so it can't be renewed any more.
    expiring: bool,
    /// A checkpoint is being written, which blocks renewals until it is done.
    checkpointing: bool,
}

type Wakes = BinaryHeap<Reverse<(u64, i64)>>;

#[derive(Default)]
struct Shard {
    leases: HashMap<i64, Lease>,
    expiries: Wakes,
    checkpoints: Wakes,
}

/// The countdown for all leases.
pub struct Countdown {
    shards: Vec<Mutex<Shard>>,
    checkpoints_on: bool,
}

impl Countdown {
    /// An empty countdown.
    pub fn new(checkpoints_on: bool) -> Self {
        Self {
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            checkpoints_on,
        }
    }

    fn shard(&self, id: i64) -> &Mutex<Shard> {
        // The low bits are well distributed for both random and sequential IDs.
        &self.shards[id.rem_euclid(SHARDS as i64) as usize]
    }

    /// Removes all leases.
    pub fn clear(&self) {
        for shard in &self.shards {
            *shard.lock() = Shard::default();
        }
    }

    /// Synchronizes the countdown with the leases in the store. Known leases keep their deadline. A
    /// lease that is new to the countdown starts with the remaining time that the store records,
    /// plus `extend_us`. A lease that reuses an ID counts as new.
    pub fn reconcile(&self, leases: &[LeaseInfo], extend_us: u64, now_us: u64) {
        let listed: std::collections::HashSet<i64> =
            leases.iter().map(|lease| lease.id.0).collect();
        for shard in &self.shards {
            shard.lock().leases.retain(|id, _| listed.contains(id));
        }
        for lease in leases {
            let mut shard = self.shard(lease.id.0).lock();
            match shard.leases.get_mut(&lease.id.0) {
                Some(known) if known.granted_index == lease.granted_index => {
                    known.checkpoint_secs = lease.remaining_secs
                }
                Some(_) | None => self.insert(&mut shard, lease, extend_us, now_us),
            }
        }
    }

    /// Adds a lease that was granted. A known lease stays unchanged.
    pub fn granted(&self, lease: &LeaseInfo, now_us: u64) {
        let mut shard = self.shard(lease.id.0).lock();
        if !shard.leases.contains_key(&lease.id.0) {
            self.insert(&mut shard, lease, 0, now_us);
        }
    }

    fn insert(&self, shard: &mut Shard, lease: &LeaseInfo, extend_us: u64, now_us: u64) {
        let id = lease.id.0;
        let left_secs = if lease.remaining_secs > 0 {
            lease.remaining_secs
        } else {
            lease.ttl_secs
        };
        let deadline_us = now_us
            .saturating_add(extend_us)
            .saturating_add(to_us(left_secs));
        shard.expiries.push(Reverse((deadline_us, id)));
        let mut inserted = Lease {
            ttl_secs: lease.ttl_secs,
            granted_index: lease.granted_index,
            checkpoint_secs: lease.remaining_secs,
            deadline_us,
            expiry_wake_us: deadline_us,
            checkpoint_wake_us: None,
            expiring: false,
            checkpointing: false,
        };
        self.schedule_checkpoint(&mut shard.checkpoints, id, &mut inserted, now_us);
        shard.leases.insert(id, inserted);
        shard.drop_stale();
    }

    fn schedule_checkpoint(
        &self,
        checkpoints: &mut Wakes,
        id: i64,
        lease: &mut Lease,
        now_us: u64,
    ) {
        let left_secs = if lease.checkpoint_secs > 0 {
            lease.checkpoint_secs
        } else {
            lease.ttl_secs
        };
        let is_long = to_us(left_secs) > CHECKPOINT_INTERVAL_US;
        lease.checkpoint_wake_us =
            (self.checkpoints_on && is_long).then_some(now_us + CHECKPOINT_INTERVAL_US);
        if let Some(wake_us) = lease.checkpoint_wake_us {
            checkpoints.push(Reverse((wake_us, id)));
        }
    }

    /// Removes a lease that was revoked.
    pub fn revoked(&self, id: i64) {
        let mut shard = self.shard(id).lock();
        shard.leases.remove(&id);
        shard.drop_stale();
    }

    /// Updates a lease after its checkpoint was written or cleared.
    pub fn checkpointed(&self, lease: &LeaseInfo, now_us: u64) {
        let mut shard = self.shard(lease.id.0).lock();
        let Shard {
            leases,
            checkpoints,
            ..
        } = &mut *shard;
        if let Some(known) = leases.get_mut(&lease.id.0) {
            known.checkpoint_secs = lease.remaining_secs;
            self.schedule_checkpoint(checkpoints, lease.id.0, known, now_us);
        }
        shard.drop_stale();
    }

    /// Whether the countdown has this lease, and not just an earlier one with its ID.
    pub fn contains(&self, lease: &LeaseInfo) -> bool {
        let shard = self.shard(lease.id.0).lock();
        let known = shard.leases.get(&lease.id.0);
        known.is_some_and(|known| known.granted_index == lease.granted_index)
    }

    /// Renews a lease, or reports why it can't be renewed now.
    pub fn renew(&self, id: i64, now_us: u64) -> Renewal {
        let mut shard = self.shard(id).lock();
        let Some(lease) = shard.leases.get_mut(&id) else {
            return Renewal::Unknown;
        };
        if lease.expiring || lease.deadline_us <= now_us {
            return Renewal::Expired;
        }
        if lease.checkpointing {
            return Renewal::Checkpointing;
        }
        if lease.checkpoint_secs > 0 {
            return Renewal::Checkpointed;
        }
        lease.deadline_us = now_us.saturating_add(to_us(lease.ttl_secs));
        Renewal::Renewed(lease.ttl_secs)
    }

    /// Returns the remaining time in microseconds and the granted TTL in seconds. The remaining
    /// time is negative after the deadline.
    pub fn remaining(&self, id: i64, now_us: u64) -> Option<(i64, i64)> {
        let shard = self.shard(id).lock();
        let lease = shard.leases.get(&id)?;
        Some((
            lease.deadline_us.saturating_sub(now_us) as i64
                - now_us.saturating_sub(lease.deadline_us) as i64,
            lease.ttl_secs,
        ))
    }

    /// The IDs of all leases, sorted by deadline.
    pub fn by_deadline(&self) -> Vec<i64> {
        let mut all: Vec<(u64, i64)> = Vec::new();
        for shard in &self.shards {
            all.extend(
                shard
                    .lock()
                    .leases
                    .iter()
                    .map(|(id, lease)| (lease.deadline_us, *id)),
            );
        }
        all.sort_unstable();
        all.into_iter().map(|(_, id)| id).collect()
    }

    /// Takes at most `max` expired leases. They can't be renewed any more. If a revocation fails,
    /// [`Countdown::retry_expiry`] returns the lease to the countdown.
    pub fn take_expired(&self, max: usize, now_us: u64) -> Vec<i64> {
        let mut expired = Vec::new();
        for shard in &self.shards {
            if expired.len() >= max {
                break;
            }
            shard.lock().take_expired(&mut expired, max, now_us);
        }
        expired
    }

    /// Whether `take_expired` has returned this lease. False for a new lease that reuses the ID.
    pub fn is_expiring(&self, id: i64) -> bool {
        let shard = self.shard(id).lock();
        shard.leases.get(&id).is_some_and(|lease| lease.expiring)
    }

    /// Schedules a retry at `retry_at_us` for a lease whose revocation has failed. The lease still
    /// can't be renewed.
    pub fn retry_expiry(&self, id: i64, retry_at_us: u64) {
        let mut shard = self.shard(id).lock();
        let Shard {
            leases, expiries, ..
        } = &mut *shard;
        if let Some(lease) = leases.get_mut(&id) {
            lease.expiry_wake_us = retry_at_us;
            expiries.push(Reverse((retry_at_us, id)));
        }
    }

    /// Takes at most `max` leases that need a checkpoint, and returns their IDs and remaining
    /// seconds. These leases can't be renewed until [`Countdown::checkpoint_ended`] is called.
    pub fn take_checkpoints(&self, max: usize, now_us: u64) -> Vec<(i64, i64)> {
        let mut due = Vec::new();
        for shard in &self.shards {
            let mut shard = shard.lock();
            while due.len() < max
                && let Some((wake_us, id)) = shard.checkpoints.peek().map(|wake| wake.0)
                && wake_us <= now_us
            {
                shard.checkpoints.pop();
                if let Some(lease) = shard.leases.get_mut(&id)
                    && lease.checkpoint_wake_us == Some(wake_us)
                {
                    lease.checkpoint_wake_us = None;
                    let left_secs =
                        i64::try_from(lease.deadline_us.saturating_sub(now_us).div_ceil(1_000_000))
                            .unwrap_or(i64::MAX);
                    if left_secs > 0 && left_secs < lease.ttl_secs {
                        lease.checkpointing = true;
                        due.push((id, left_secs));
                    }
                }
            }
        }
        due
    }

    /// Records that the proposal of a checkpoint has finished. The checkpoint is treated as written
    /// even if the outcome is unknown. At worst, the next renewal clears a checkpoint that doesn't
    /// exist.
    pub fn checkpoint_ended(&self, id: i64, left_secs: i64, now_us: u64) {
        let mut shard = self.shard(id).lock();
        let Shard {
            leases,
            checkpoints,
            ..
        } = &mut *shard;
        if let Some(lease) = leases.get_mut(&id) {
            lease.checkpointing = false;
            lease.checkpoint_secs = left_secs;
            if lease.checkpoint_wake_us.is_none() {
                self.schedule_checkpoint(checkpoints, id, lease, now_us);
            }
        }
    }

    /// The number of leases.
    #[cfg(test)]
    fn len(&self) -> usize {
        self.shards
            .iter()
            .map(|shard| shard.lock().leases.len())
            .sum()
    }

    /// The number of wake-ups in the heaps.
    #[cfg(test)]
    fn wakes(&self) -> usize {
        self.shards
            .iter()
            .map(|shard| shard.lock())
            .map(|shard| shard.expiries.len() + shard.checkpoints.len())
            .sum()
    }
}

impl Shard {
    fn take_expired(&mut self, expired: &mut Vec<i64>, max: usize, now_us: u64) {
        while expired.len() < max
            && let Some((wake_us, id)) = self.expiries.peek().map(|wake| wake.0)
            && wake_us <= now_us
        {
            self.expiries.pop();
            let Some(lease) = self.leases.get_mut(&id) else {
                continue;
            };
            if lease.expiry_wake_us != wake_us {
                continue;
            }
            if lease.deadline_us > now_us && !lease.expiring {
                lease.expiry_wake_us = lease.deadline_us;
                self.expiries.push(Reverse((lease.deadline_us, id)));
                continue;
            }
            lease.expiring = true;
            expired.push(id);
        }
    }

    /// Removes stale wake-ups (those that are no longer the current wake-up of any lease) if there
    /// are many. They would otherwise stay until they fire, which can take years.
    fn drop_stale(&mut self) {
        // The pool of memory gets back the share of leases that have ended.
        if self.leases.capacity() > 4 * self.leases.len() + STALE_MAX {
            self.leases.shrink_to(2 * self.leases.len());
            self.expiries.shrink_to(2 * self.leases.len());
            self.checkpoints.shrink_to(2 * self.leases.len());
        }
        let leases = &self.leases;
        if self.expiries.len() > 2 * leases.len() + STALE_MAX {
            self.expiries.retain(|Reverse((at, id))| {
                leases
                    .get(id)
                    .is_some_and(|lease| lease.expiry_wake_us == *at)
            });
        }
        if self.checkpoints.len() > 2 * leases.len() + STALE_MAX {
            self.checkpoints.retain(|Reverse((at, id))| {
                leases
                    .get(id)
                    .is_some_and(|lease| lease.checkpoint_wake_us == Some(*at))
            });
        }
    }
}

/// Converts seconds to microseconds. The maximum TTL is far below the point of overflow.
fn to_us(secs: i64) -> u64 {
    u64::try_from(secs).unwrap_or(0).saturating_mul(1_000_000)
}

#[cfg(test)]
mod tests;
