//! Finds the quota that a write would exceed, before the write changes anything.
//!
//! Only the net effect counts. So a write that doesn't grow a prefix always passes, even if the prefix
//! is above its quota.

use crate::{
    error::Fault,
    limits::size::{KeyChange, value_bytes},
    mvcc::{current, visit::Values, write_txn::WriteTxn},
    span::KeySpan,
};
use bytes::Bytes;
use std::{collections::BTreeMap, ops::ControlFlow};
use sternpost_proto::{
    etcdserverpb::{DeleteRangeRequest, PutRequest},
    sternpostpb::{LimitRule, limit_rule::Kind},
};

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

/// The first enforced quota that these operations would exceed.
pub(super) fn exceeded(
    txn: &WriteTxn<'_>,
    writes: &[Write<'_>],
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
