//! Tests of the countdown with a simulated clock.

use super::*;
use sternpost_storage::LeaseId;

/// A millisecond.
const MS: u64 = 1000;
const DAY_SECS: i64 = 24 * 3600;

fn lease(id: i64, ttl_secs: i64) -> LeaseInfo {
    LeaseInfo {
        id: LeaseId(id),
        ttl_secs,
        remaining_secs: 0,
        granted_index: 1,
    }
}

/// A lease that reuses the ID of an earlier one.
fn granted_again(id: i64, ttl_secs: i64) -> LeaseInfo {
    LeaseInfo {
        granted_index: 2,
        ..lease(id, ttl_secs)
    }
}

fn with_checkpoint(id: i64, ttl_secs: i64, remaining_secs: i64) -> LeaseInfo {
    LeaseInfo {
        remaining_secs,
        ..lease(id, ttl_secs)
    }
}

fn granted(leases: &[LeaseInfo]) -> Countdown {
    let countdown = Countdown::new(true);
    leases.iter().for_each(|lease| countdown.granted(lease, 0));
    countdown
}

#[test]
fn a_lease_expires_after_its_ttl_and_not_before() {
    let countdown = granted(&[lease(1, 5)]);
    assert!(countdown.take_expired(10, 4999 * MS).is_empty());
    assert_eq!(countdown.take_expired(10, 5000 * MS), [1]);
    assert!(
        countdown.take_expired(10, 9000 * MS).is_empty(),
        "an expired lease is returned only once"
    );
}

#[test]
fn a_renewal_starts_the_ttl_again() {
    let countdown = granted(&[lease(1, 5), lease(2, 5)]);
    assert_eq!(countdown.renew(1, 4999 * MS), Renewal::Renewed(5));
    assert_eq!(countdown.take_expired(10, 5000 * MS), [2]);
    assert!(countdown.take_expired(10, 9998 * MS).is_empty());
    assert_eq!(countdown.take_expired(10, 9999 * MS), [1]);
}

#[test]
fn an_expired_lease_is_never_renewed() {
    let countdown = granted(&[lease(1, 5)]);
    assert_eq!(
        countdown.renew(1, 5000 * MS),
        Renewal::Expired,
        "expired even before take_expired has run"
    );
    assert_eq!(countdown.take_expired(10, 5000 * MS), [1]);
    assert_eq!(countdown.renew(1, 5001 * MS), Renewal::Expired);
    countdown.retry_expiry(1, 8000 * MS);
    assert_eq!(
        countdown.renew(1, 7000 * MS),
        Renewal::Expired,
        "the failed revocation may still be applied"
    );
    assert!(countdown.take_expired(10, 7999 * MS).is_empty());
    assert_eq!(countdown.take_expired(10, 8000 * MS), [1]);
    countdown.revoked(1);
    assert_eq!(countdown.renew(1, 8001 * MS), Renewal::Unknown);
}

#[test]
fn expired_leases_are_taken_in_batches() {
    let leases: Vec<LeaseInfo> = (1..=1000).map(|id| lease(id, 5)).collect();
    let countdown = granted(&leases);
    let mut taken = countdown.take_expired(400, 6000 * MS);
    assert_eq!(taken.len(), 400);
    taken.extend(countdown.take_expired(1000, 6000 * MS));
    taken.sort_unstable();
    assert_eq!(taken, (1..=1000).collect::<Vec<_>>());
}

#[test]
fn remaining_time_is_negative_after_the_deadline() {
    let countdown = granted(&[lease(-7, 60)]);
    assert_eq!(countdown.remaining(-7, MS), Some((59_999_000, 60)));
    assert_eq!(countdown.remaining(-7, 61_500 * MS), Some((-1_500_000, 60)));
    assert_eq!(countdown.remaining(7, 0), None);
}

#[test]
fn leases_are_listed_by_deadline() {
    let countdown = granted(&[lease(1, 30), lease(2, 10), lease(3, 20)]);
    assert_eq!(countdown.by_deadline(), [2, 3, 1]);
    countdown.renew(2, 25_000 * MS);
    assert_eq!(countdown.renew(2, 5000 * MS), Renewal::Renewed(10));
    assert_eq!(countdown.by_deadline(), [2, 3, 1]);
}

#[test]
fn new_leader_restarts_and_extends_each_lease() {
    let countdown = Countdown::new(true);
    countdown.reconcile(
        &[lease(1, 10), with_checkpoint(2, 1000, 4)],
        1000 * MS,
        500 * MS,
    );
    assert_eq!(countdown.remaining(1, 500 * MS), Some((11_000_000, 10)));
    assert_eq!(
        countdown.remaining(2, 500 * MS),
        Some((5_000_000, 1000)),
        "the checkpoint replaces the full TTL"
    );
    countdown.clear();
    assert_eq!(countdown.len(), 0);
}

#[test]
fn reconcile_keeps_the_deadlines_of_known_leases() {
    let countdown = granted(&[lease(1, 10), lease(2, 10), lease(3, 10)]);
    let leases = [lease(1, 10), granted_again(3, 99), lease(4, 10)];
    countdown.reconcile(&leases, 0, 5000 * MS);
    assert_eq!(countdown.remaining(1, 5000 * MS), Some((5_000_000, 10)));
    assert_eq!(countdown.renew(2, 5000 * MS), Renewal::Unknown);
    assert_eq!(
        countdown.remaining(3, 5000 * MS),
        Some((99_000_000, 99)),
        "a new lease that reuses an ID gets a new deadline"
    );
    assert_eq!(countdown.remaining(4, 5000 * MS), Some((10_000_000, 10)));
    assert_eq!(
        countdown.take_expired(10, 10_000 * MS),
        [1],
        "lease 3 must not expire at its predecessor's deadline"
    );
}

/// When the countdown has missed changes, it compares its leases with the store. A lease that was
/// revoked and granted again meanwhile can have the same ID and TTL, but must not inherit the old
/// deadline.
#[test]
fn reconcile_gives_a_regranted_lease_a_new_deadline() {
    let countdown = granted(&[lease(1, 10), lease(2, 5), lease(3, 10)]);
    assert_eq!(countdown.take_expired(10, 5000 * MS), [2]);
    assert!(countdown.is_expiring(2));
    // All three leases were revoked, and two were granted again with the same TTL.
    countdown.reconcile(&[granted_again(1, 10), granted_again(2, 5)], 0, 6000 * MS);
    assert!(!countdown.is_expiring(2) && !countdown.is_expiring(3));
    assert_eq!(countdown.remaining(1, 6000 * MS), Some((10_000_000, 10)));
    assert_eq!(countdown.renew(2, 6001 * MS), Renewal::Renewed(5));
    assert!(countdown.take_expired(10, 11_000 * MS).is_empty());
    assert_eq!(countdown.take_expired(10, 11_001 * MS), [2]);
    assert_eq!(countdown.take_expired(10, 16_000 * MS), [1]);
}

#[test]
fn only_long_leases_get_checkpoints() {
    let countdown = granted(&[lease(1, DAY_SECS), lease(2, 300)]);
    assert!(
        countdown
            .take_checkpoints(10, CHECKPOINT_INTERVAL_US - 1)
            .is_empty()
    );
    assert_eq!(
        countdown.take_checkpoints(10, CHECKPOINT_INTERVAL_US),
        [(1, DAY_SECS - 300)]
    );
    assert!(
        countdown
            .take_checkpoints(10, 10 * CHECKPOINT_INTERVAL_US)
            .is_empty(),
        "a checkpoint is already in progress"
    );
    countdown.checkpointed(
        &with_checkpoint(1, DAY_SECS, DAY_SECS - 300),
        CHECKPOINT_INTERVAL_US,
    );
    countdown.checkpoint_ended(1, DAY_SECS - 300, CHECKPOINT_INTERVAL_US);
    assert_eq!(
        countdown.take_checkpoints(10, 2 * CHECKPOINT_INTERVAL_US),
        [(1, DAY_SECS - 600)]
    );
}

#[test]
fn checkpoint_blocks_renewals_until_it_is_cleared() {
    let countdown = granted(&[lease(1, DAY_SECS)]);
    let at = CHECKPOINT_INTERVAL_US;
    assert_eq!(countdown.take_checkpoints(10, at).len(), 1);
    assert_eq!(countdown.renew(1, at + 1), Renewal::Checkpointing);
    countdown.checkpoint_ended(1, DAY_SECS - 300, at + 2);
    assert_eq!(
        countdown.renew(1, at + 3),
        Renewal::Checkpointed,
        "a checkpoint with an unknown outcome counts as written"
    );
    countdown.checkpointed(&lease(1, DAY_SECS), at + 4);
    assert_eq!(countdown.renew(1, at + 5), Renewal::Renewed(DAY_SECS));
}

#[test]
fn a_freshly_renewed_lease_needs_no_checkpoint() {
    let countdown = granted(&[lease(1, DAY_SECS)]);
    assert_eq!(
        countdown.renew(1, CHECKPOINT_INTERVAL_US),
        Renewal::Renewed(DAY_SECS)
    );
    assert!(
        countdown
            .take_checkpoints(10, CHECKPOINT_INTERVAL_US)
            .is_empty()
    );
}

#[test]
fn checkpoints_can_be_off() {
    let countdown = Countdown::new(false);
    countdown.granted(&lease(1, DAY_SECS), 0);
    assert!(
        countdown
            .take_checkpoints(10, 10 * CHECKPOINT_INTERVAL_US)
            .is_empty()
    );
}

#[test]
fn wake_ups_of_revoked_leases_do_not_accumulate() {
    let countdown = Countdown::new(true);
    for _ in 0..10_000 {
        countdown.granted(&lease(64, DAY_SECS), 0);
        countdown.revoked(64);
    }
    assert!(
        countdown.wakes() <= 2 * (STALE_MAX + 1),
        "{}",
        countdown.wakes()
    );
    countdown.granted(&lease(64, 5), 0);
    assert_eq!(countdown.take_expired(10, 5000 * MS), [64]);
}

#[test]
fn a_reused_id_does_not_end_with_its_predecessor() {
    let countdown = granted(&[lease(1, 5)]);
    countdown.revoked(1);
    countdown.granted(&lease(1, 50), 1000 * MS);
    assert!(countdown.take_expired(10, 5000 * MS).is_empty());
    assert_eq!(countdown.take_expired(10, 51_000 * MS), [1]);
}

#[test]
fn renewals_cost_no_wake_ups() {
    // However often a lease is renewed, it has one wake-up (timer entry) in the heap.
    let countdown = granted(&[lease(1, 100)]);
    for now in 0..10_000 {
        assert_eq!(countdown.renew(1, now * MS), Renewal::Renewed(100));
    }
    assert_eq!(countdown.wakes(), 1);
    assert!(countdown.take_expired(10, 100_000 * MS).is_empty());
    assert_eq!(countdown.wakes(), 1);
    assert_eq!(countdown.take_expired(10, 109_999 * MS), [1]);
}

#[test]
fn revoked_leases_leave_no_memory_behind() {
    let leases: Vec<LeaseInfo> = (1..=100_000).map(|id| lease(id, DAY_SECS)).collect();
    let countdown = granted(&leases);
    leases.iter().for_each(|it| countdown.revoked(it.id.0));
    for shard in &countdown.shards {
        let shard = shard.lock();
        assert!(shard.leases.capacity().max(shard.expiries.capacity()) <= 8 * STALE_MAX);
    }
}
