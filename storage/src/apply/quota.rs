//! Finds the quota that a write would exceed, before the write changes anything.
//!
//! Only the net effect counts. So a write that doesn't grow a prefix always passes, even if the prefix
//! is above its quota. Small conditional updates of existing keys may use a margin above the quota:
//! Kubernetes marks an object and records its last status before it deletes it. The values may be
//! encrypted, so these updates look like any others.

use crate::{
    error::Fault,
    feature_level::{BOUNDED_QUOTAS, UPDATES_PASS_QUOTAS},
    limits::size::{KeyChange, value_bytes},
    mvcc::{current, visit::Values, write_txn::WriteTxn},
    span::KeySpan,
};
use bytes::Bytes;
use std::{collections::BTreeMap, ops::ControlFlow};
use sternpost_proto::{
    etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest},
    sternpostpb::{LimitRule, limit_rule::Kind},
};

/// What a conditional update may add to a full prefix. A pod's last status has up to 12 KiB of
/// termination messages.
const UPDATE_BYTES_MAX: u64 = 16 << 10;
/// An update may take this fraction of what is left of the margin. So large updates are refused first,
/// and leave room for the small ones that mark objects for deletion.
const MARGIN_LEFT_DIVISOR: u64 = 4;
/// The margin is this fraction of the quota, but admits at least one update of the largest size.
const MARGIN_DIVISOR: u64 = 4;
const MARGIN_BYTES_MIN: u64 = MARGIN_LEFT_DIVISOR * UPDATE_BYTES_MAX;

/// An operation that a command will execute.
#[derive(Clone, Copy)]
pub(super) enum Write<'a> {
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
}

/// The lengths of each key's value before and after the command.
type Effects = BTreeMap<Bytes, (Option<usize>, Option<usize>)>;

/// Whether any prefix has a quota.
pub(super) fn has_any(txn: &WriteTxn<'_>) -> bool {
    !txn.cluster().limits.sizes().is_empty()
}

/// The bytes that a transaction may add to existing keys of a full prefix, at most.
pub(super) fn allowance(txn: &WriteTxn<'_>, request: &TxnRequest) -> u64 {
    if txn.cluster().feature_level() >= UPDATES_PASS_QUOTAS && !request.compare.is_empty() {
        UPDATE_BYTES_MAX
    } else {
        0
    }
}

/// The first enforced quota that these operations would exceed, with this [`allowance`].
pub(super) fn exceeded(
    txn: &WriteTxn<'_>,
    writes: &[Write<'_>],
    allowance: u64,
) -> Result<Option<LimitRule>, Fault> {
    let quotas = txn.cluster().limits.quotas();
    for (rule, used) in quotas.filter(|(rule, _)| !rule.only_warns) {
        let room = rule.limit.saturating_sub(used);
        if growth_max(rule, writes) <= room {
            continue;
        }
        let effects = effects(txn, &rule.prefix, writes)?;
        let amount = |change: KeyChange<'_>| match rule.kind() {
            Kind::QuotaKeys => change.keys(),
            _ => change.bytes(),
        };
        let changes = effects.iter();
        let changes = changes.map(|(key, &(before, after))| KeyChange { key, before, after });
        let mut growth: i64 = changes.map(amount).sum();
        each_deleted(txn, &rule.prefix, writes, |change| {
            if !effects.contains_key(change.key) {
                growth += amount(change);
            }
        })?;
        let only_updates = effects.values().all(|(before, _)| before.is_some());
        let allowance = allowance.min(margin_share(txn, rule, used));
        let room = room.max(if only_updates { allowance } else { 0 });
        if u64::try_from(growth).is_ok_and(|growth| growth > room) {
            return Ok(Some(rule.clone()));
        }
    }
    Ok(None)
}

/// What one update may take of the margin. If the prefix was above the quota when the rule was set, the
/// margin begins at that size, so that the prefix can be emptied.
fn margin_share(txn: &WriteTxn<'_>, rule: &LimitRule, used: u64) -> u64 {
    if txn.cluster().feature_level() < BOUNDED_QUOTAS {
        return u64::MAX;
    }
    let full = rule.limit.saturating_add(rule.initial_excess_bytes);
    let margin = MARGIN_BYTES_MIN.max(full / MARGIN_DIVISOR);
    full.saturating_add(margin).saturating_sub(used) / MARGIN_LEFT_DIVISOR
}

/// An upper bound that needs no read.
fn growth_max(rule: &LimitRule, writes: &[Write<'_>]) -> u64 {
    let growth = |write: &Write<'_>| match write {
        Write::Put(put) if !put.key.starts_with(&rule.prefix) => 0,
        Write::Put(_) if rule.kind() == Kind::QuotaKeys => 1,
        Write::Put(put) => (put.key.len() + put.value.len()) as u64,
        Write::Delete(_) => 0,
    };
    writes.iter().map(growth).sum()
}

/// What the operations do to those keys with a prefix that they put.
fn effects(txn: &WriteTxn<'_>, prefix: &[u8], writes: &[Write<'_>]) -> Result<Effects, Fault> {
    let (mut effects, read) = (Effects::new(), txn.pending());
    for write in writes {
        if let Write::Put(put) = write
            && put.key.starts_with(prefix)
        {
            let before = value_bytes(&read, &put.key)?;
            effects.insert(put.key.clone(), (before, before));
        }
    }
    for write in writes {
        match write {
            Write::Put(put) => {
                if let Some((_, after)) = effects.get_mut(&put.key) {
                    let kept = after.filter(|_| put.ignore_value);
                    *after = kept.or(Some(put.value.len()));
                }
            }
            Write::Delete(delete) => {
                let span = KeySpan::new(&delete.key, &delete.range_end);
                let from_start = effects.range_mut(delete.key.clone()..);
                for (_, (_, after)) in from_start.take_while(|(key, _)| span.contains(key)) {
                    *after = None;
                }
            }
        }
    }
    Ok(effects)
}

/// Passes each existing key with a prefix that the operations delete to `visit`, once. There can be
/// too many of them to keep in memory.
fn each_deleted(
    txn: &WriteTxn<'_>,
    prefix: &[u8],
    writes: &[Write<'_>],
    mut visit: impl FnMut(KeyChange<'_>),
) -> Result<(), Fault> {
    let mut deletes = Vec::from_iter(writes.iter().filter_map(|write| match write {
        Write::Delete(delete) => Some(*delete),
        Write::Put(_) => None,
    }));
    deletes.sort_by_key(|delete| &delete.key);
    let (read, mut unvisited) = (txn.pending(), prefix.to_vec());
    for delete in deletes {
        let first = unvisited.as_slice().max(&delete.key[..]).to_vec();
        if !KeySpan::new(&delete.key, &delete.range_end).contains(&first) {
            continue;
        }
        let rest = KeySpan::new(&first, &delete.range_end);
        current::walk(&read, Some(txn.counts()), rest, Values::Load, &mut |it| {
            if !it.key.starts_with(prefix) {
                return Ok(ControlFlow::Break(()));
            }
            visit(KeyChange {
                key: it.key,
                before: Some(it.value.len()),
                after: None,
            });
            it.key.clone_into(&mut unvisited);
            unvisited.push(0);
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(())
}
