//! Continues a store with the logs of other stopped members.
//!
//! Terms and indexes say where a log fits. They repeat in a second cluster with the same flags and
//! after a revert, so [`IntactLog::kinship`] and [`IntactLog::may_have_led_to`] compare the content.

use super::inspect::{NewestState, command_of, is_write, replay};
use crate::{
    types::{Entry, LogId, log_id},
    wal::salvage::{SalvagedLog, Splice},
};
use prost::Message as _;
use std::{collections::BTreeSet, ops::ControlFlow, sync::Arc};
use sternpost_proto::{
    etcdserverpb::{PutRequest, TxnRequest, request_op::Request},
    internal::{Command, command::Verb},
    mvccpb::KeyValue,
};
use sternpost_storage::{Fault, LeaseId, LogMark, ReadView, StorageOptions, offline::Replay};

/// A store's last put is searched in this many revisions.
const SEARCHED_REVISIONS: i64 = 1000;

/// The intact entries of a stopped member's log.
pub struct IntactLog(pub(super) SalvagedLog);

/// What the entries with equal terms and indexes say about two logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kinship {
    /// They have the same commands.
    Same,
    /// They have different commands, so they belong to different histories.
    Forked,
    /// There are no such entries.
    Unknown,
}

/// How far some logs continue a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The last entry.
    pub end: LogMark,
    /// The positions of the first log, and of the others that contribute entries.
    pub logs: Vec<usize>,
}

impl IntactLog {
    /// How far the first log continues a store that ends with `applied`, if the others fill its
    /// gaps. Reads no entry.
    pub fn route(logs: &[&Self], applied: Option<LogMark>) -> Option<Route> {
        let salvaged = Vec::from_iter(logs.iter().map(|it| &it.0));
        let splice = Splice::find(&salvaged, applied.map(|it| log_id(it.term, it.index)));
        let is_used = |nth: &usize| *nth == 0 || splice.uses(*nth);
        Some(Route {
            end: mark(splice.end()?),
            logs: (0..logs.len()).filter(is_used).collect(),
        })
    }

    /// Applies the entries of that route to a store, or to an empty one, in memory.
    pub fn replay(
        logs: &[&Self],
        store: Option<&StorageOptions>,
    ) -> Result<Option<NewestState>, Fault> {
        replay(store, &Vec::from_iter(logs.iter().map(|it| &it.0)), 0)
    }

    /// The entry at `index`, if this log knows it and knows that it is committed.
    pub fn committed_at(&self, index: u64) -> Option<LogMark> {
        self.0.committed_at(index).map(mark)
    }

    /// Compares the entries up to `index_max`. Each command has a random ID, and two histories
    /// never meet again, so the newest pair of commands decides.
    pub fn kinship(&self, other: &Self, index_max: u64) -> Kinship {
        let proposal = |log: &Self, id| {
            let command = command_of(&log.0.entry(id)?)?;
            Some(command.header.as_ref()?.id).filter(|id| *id != 0)
        };
        let mut ids = self.0.ids().filter(|it| it.index <= index_max);
        match ids.find_map(|id| Some(proposal(other, id)? == proposal(self, id)?)) {
            Some(true) => Kinship::Same,
            Some(false) => Kinship::Forked,
            None => Kinship::Unknown,
        }
    }

    /// Whether any entry is a client's write.
    pub fn has_writes(&self) -> bool {
        let mut commands = self.0.ids().filter_map(|id| command_of(&self.0.entry(id)?));
        commands.any(|it| is_write(&it))
    }

    /// The feature level that the first command after the entry `index` names.
    pub fn level_after(&self, index: u64) -> Option<u32> {
        let later = Vec::from_iter(self.0.ids().take_while(|it| it.index > index));
        let mut oldest_first = later.into_iter().rev();
        let first = oldest_first.find_map(|id| command_of(&self.0.entry(id)?))?;
        Some(first.header.as_ref()?.feature_level)
    }

    /// Whether this log, up to the end of a store, has the store's last put and then only puts that
    /// may have been rejected, or has no put to compare. The log doesn't record rejections, so the
    /// answer is a false no if it begins after that put and has only rejected ones.
    pub fn may_have_led_to(&self, store: &StorageOptions) -> Result<bool, Fault> {
        let view = Replay::open(Some(store))?.finish();
        let applied = view.applied().map(|it| log_id(it.term, it.index));
        let entries = self.0.entries_back_from(applied);
        let commands = entries.filter_map(|it| effective_command(&it));
        let has_rules = view.auth().is_enabled()
            || !view.alarms().is_empty()
            || !view.limits().rules().is_empty();
        let lacks_lease = |id| matches!(view.lease(LeaseId(id)), Ok(None));
        let last = last_put(&view)?;
        Ok(last.is_none_or(|row| ends_with(commands, &row, has_rules, &lacks_lease)))
    }
}

/// The command of an entry, unless it was restricted to another term.
fn effective_command(entry: &Entry) -> Option<Arc<Command>> {
    let command = command_of(entry)?;
    let fence = command.header.as_ref().map_or(0, |it| it.proposed_in_term);
    (fence == 0 || fence == entry.log_id.leader_id.term).then_some(command)
}

fn mark(id: LogId) -> LogMark {
    LogMark {
        term: id.leader_id.term,
        index: id.index,
    }
}

fn last_put(view: &Arc<ReadView>) -> Result<Option<KeyValue>, Fault> {
    let (from, mut last) = ((view.revision() - SEARCHED_REVISIONS).max(0), None);
    view.history_rows_from(from).step(&mut |_, value| {
        // A deletion has no version.
        let row = KeyValue::decode(value).ok().filter(|it| it.version > 0);
        last = row.or(last.take());
        ControlFlow::Continue(())
    })?;
    Ok(last)
}

/// Whether the last successful put of these commands may have written `row`. `has_rules` says
/// whether permissions, alarms or limits can reject any put at their end.
fn ends_with(
    newest_first: impl Iterator<Item = Arc<Command>>,
    row: &KeyValue,
    mut has_rules: bool,
    lacks_lease: &dyn Fn(i64) -> bool,
) -> bool {
    // Only a rule can reject a plain put.
    let (mut has_plain_puts, mut has_puts, mut has_txns) = (false, false, false);
    let (mut missing_leases, mut logged_leases) = (BTreeSet::new(), BTreeSet::new());
    for command in newest_first {
        match &command.verb {
            Some(Verb::Put(put)) if writes(put, row) => return has_rules || !has_plain_puts,
            Some(Verb::Txn(txn)) if has_put(txn, &|put| writes(put, row)) => {
                return has_rules || !has_plain_puts;
            }
            Some(Verb::Put(put)) if put.lease != 0 && lacks_lease(put.lease) => {
                missing_leases.insert(put.lease);
            }
            Some(Verb::Put(put)) => {
                has_puts = true;
                has_plain_puts |= put.lease == 0 && !put.ignore_value && !put.ignore_lease;
            }
            // Its comparison may have failed.
            Some(Verb::Txn(txn)) => has_txns |= has_put(txn, &|_| true),
            // It may have removed the rows of later puts than `row`.
            Some(Verb::Compaction(_)) if !has_puts => return true,
            Some(Verb::LeaseGrant(grant)) => logged_leases.extend([grant.id]),
            Some(Verb::LeaseRevoke(revoke)) => logged_leases.extend([revoke.id]),
            Some(Verb::Alarm(_) | Verb::Auth(_) | Verb::Limits(_)) => has_rules = true,
            _ => {}
        }
    }
    // A put was rejected if neither the store nor the log knows its lease.
    !has_puts && !has_txns && missing_leases.is_disjoint(&logged_leases)
}

fn writes(put: &PutRequest, row: &KeyValue) -> bool {
    put.key == row.key && (put.ignore_value || put.value == row.value)
}

fn has_put(txn: &TxnRequest, is_wanted: &dyn Fn(&PutRequest) -> bool) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    operations.any(|it| match &it.request {
        Some(Request::RequestPut(put)) => is_wanted(put),
        Some(Request::RequestTxn(nested)) => has_put(nested, is_wanted),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use sternpost_proto::{
        etcdserverpb::{CompactionRequest, RequestOp},
        internal::{AlarmChange, LeaseGrant},
    };

    const LIVE_LEASE: i64 = 1;

    #[test]
    fn a_log_must_end_with_the_last_put_of_the_store() {
        let request = |key: &'static str| PutRequest {
            key: key.into(),
            ..PutRequest::default()
        };
        let put = |key| Verb::Put(request(key));
        let txn = |key| {
            Verb::Txn(TxnRequest {
                success: vec![RequestOp {
                    request: Some(Request::RequestPut(request(key))),
                }],
                ..TxnRequest::default()
            })
        };
        let leased = |lease| {
            Verb::Put(PutRequest {
                lease,
                ..request("other")
            })
        };
        let grant = |id| Verb::LeaseGrant(LeaseGrant { id, ttl_secs: 1 });
        let alarm = || Verb::Alarm(AlarmChange::default());
        let compaction = || Verb::Compaction(CompactionRequest::default());
        let row = KeyValue {
            key: "own".into(),
            ..KeyValue::default()
        };
        for (case, newest_first, expected) in [
            ("the same put", vec![put("own"), put("other")], true),
            ("a later put", vec![put("other"), put("own")], false),
            ("a failed comparison", vec![txn("other"), txn("own")], true),
            ("other transactions", vec![txn("other")], false),
            ("a compaction", vec![compaction(), put("other")], true),
            ("a put after it", vec![put("other"), compaction()], false),
            ("a rejected put", vec![leased(2), put("own")], true),
            ("only a rejected put", vec![leased(2)], true),
            ("a lease of the store", vec![leased(LIVE_LEASE)], false),
            ("a lease of the log", vec![leased(2), grant(2)], false),
            ("an alarm", vec![put("other"), alarm(), put("own")], true),
            ("an alarm in a fork", vec![alarm(), put("other")], false),
            ("a purged log", vec![], true),
        ] {
            let commands = newest_first.into_iter().map(|verb| Command {
                verb: Some(verb),
                ..Command::default()
            });
            let fits = ends_with(commands.map(Arc::new), &row, false, &|id| id != LIVE_LEASE);
            assert_eq!(fits, expected, "{case}");
        }
    }
}
