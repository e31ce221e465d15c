//! Finds the quota that a write would exceed, before the write changes anything.
//!
//! Only the net effect counts. So a write that doesn't grow a prefix always passes, even if the prefix
//! is above its quota. So does a small conditional update of existing keys: Kubernetes marks an
//! object and records its last status before it deletes it, and the values may be encrypted.

use crate::{
    error::Fault,
    feature_level::UPDATES_PASS_QUOTAS,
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

/// The bytes that a transaction may add to existing keys, however full their prefix is.
pub(super) fn allowance(txn: &WriteTxn<'_>, request: &TxnRequest) -> u64 {
    match txn.cluster().feature_level() >= UPDATES_PASS_QUOTAS && !request.compare.is_empty() {
        true => UPDATE_BYTES_MAX,
        false => 0,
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
        let changes = effects.iter();
        let changes = changes.map(|(key, &(before, after))| KeyChange { key, before, after });
        let growth: i64 = match rule.kind() {
            Kind::QuotaKeys => changes.map(KeyChange::keys).sum(),
            _ => changes.map(KeyChange::bytes).sum(),
        };
        let only_updates = effects.values().all(|(before, _)| before.is_some());
        let room = room.max(if only_updates { allowance } else { 0 });
        if u64::try_from(growth).is_ok_and(|growth| growth > room) {
            return Ok(Some(rule.clone()));
        }
    }
    Ok(None)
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

/// What the operations do to the keys with a prefix.
fn effects(txn: &WriteTxn<'_>, prefix: &[u8], writes: &[Write<'_>]) -> Result<Effects, Fault> {
    let (mut effects, read) = (Effects::new(), txn.pending());
    for write in writes {
        match write {
            Write::Put(put) if put.key.starts_with(prefix) => {
                let before = value_bytes(&read, &put.key)?;
                let (_, after) = effects.entry(put.key.clone()).or_insert((before, before));
                let kept = after.filter(|_| put.ignore_value);
                *after = kept.or(Some(put.value.len()));
            }
            Write::Put(_) => {}
            Write::Delete(delete) => {
                let span = KeySpan::new(&delete.key, &delete.range_end);
                let from_start = effects.range_mut(delete.key.clone()..);
                for (_, (_, after)) in from_start.take_while(|(key, _)| span.contains(key)) {
                    *after = None;
                }
                let first = prefix.max(&delete.key);
                if !span.contains(first) {
                    continue;
                }
                let inside = KeySpan::new(first, &delete.range_end);
                current::walk(&read, Some(txn.counts()), inside, Values::Load, &mut |it| {
                    if !it.key.starts_with(prefix) {
                        return Ok(ControlFlow::Break(()));
                    }
                    effects.insert(Bytes::copy_from_slice(it.key), (Some(it.value.len()), None));
                    Ok(ControlFlow::Continue(()))
                })?;
            }
        }
    }
    Ok(effects)
}
