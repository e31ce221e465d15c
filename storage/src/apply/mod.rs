//! Applies committed log entries to the store.
//!
//! Each command is checked against the active alarms and the user's
//! permissions, and is then dispatched to the function that implements it. For
//! example, a put goes through `alarm::admit`, `authorize::admit` and
//! `kv::put`.
//!
//! All members must get the same result for the same entry. A rejected command changes nothing.

mod alarm;
mod auth;
mod authorize;
mod cluster;
mod digest_base;
mod dropped_ranges;
mod entry;
mod jump;
mod kv;
mod lease;
mod limits;
mod login;
mod quota;
mod shared_values;
mod txn;

pub use entry::{Applied, Entry, EntryPayload, Response};
pub(crate) use shared_values::SharedValues;

use crate::{
    error::{Fault, ReadError, Rejection},
    feature_level,
    mvcc::{write_txn::WriteTxn, writer::Writer},
};
use std::sync::Arc;
use sternpost_proto::internal::{Command, command::Verb};

/// Applies one entry. A rejected command changes nothing.
pub(crate) fn entry(writer: &mut Writer, entry: &Entry) -> Result<Applied, Fault> {
    if let EntryPayload::Command(command) = &entry.payload
        && writer.overlay.changes().len() > 0
        && command.verb.as_ref().is_some_and(reads_history)
    {
        // Reads of the history go straight to the storage engine, and would miss the buffered
        // changes of earlier entries. So write those changes to the engine first.
        writer.write_out()?;
    }
    crate::terms::note(writer, entry);
    let mut txn = WriteTxn::begin(writer);
    txn.is_awaited = entry.is_awaited;
    let response = match payload(&mut txn, entry) {
        Ok(response) => Ok(response),
        Err(ReadError::Rejected(rejection)) => Err(rejection),
        Err(ReadError::Fault(fault)) => return Err(fault),
    };
    let done = txn.finish();
    if response.is_ok() {
        crate::terms::note_write(writer, entry);
    }
    Ok(Applied {
        mark: entry.mark,
        revision: done.revision,
        response,
        events: done.events.map(Arc::new),
        omitted_events: done.omitted_events,
        changes: done.changes,
    })
}

fn reads_history(verb: &Verb) -> bool {
    match verb {
        Verb::Txn(request) => txn::reads_old_revision(request),
        verb => matches!(verb, Verb::Limits(_)),
    }
}

fn payload(txn: &mut WriteTxn<'_>, entry: &Entry) -> Result<Response, ReadError> {
    match &entry.payload {
        EntryPayload::Blank | EntryPayload::TermStart(_) => Ok(Response::Empty),
        EntryPayload::Membership(bytes) => Ok(cluster::membership(txn, entry.mark, bytes)?),
        EntryPayload::Command(command) => {
            if is_stale(command, entry.mark.term) {
                return Err(Rejection::StaleProposal.into());
            }
            let header = command.header.as_ref();
            let level = header.map_or(0, |header| header.feature_level);
            let supported = feature_level::supported();
            if level > supported {
                let detail = format!(
                    "feature level {level} exceeds the supported maximum {supported}: run a newer version"
                );
                return Err(unknown(entry, detail).into());
            }
            let response = verb(txn, entry, command)?;
            cluster::raise_feature_level(txn, level);
            Ok(response)
        }
    }
}

/// Whether the command is restricted to one term, but its entry belongs to a different term. Such a
/// command must not be applied. The follower that proposed it may already have retried it in the
/// new term, so it could be applied twice. Also, if the command concerns leases, a later leader may
/// have renewed those leases.
fn is_stale(command: &Command, term: u64) -> bool {
    let header = command.header.as_ref();
    let proposed = header.map_or(0, |header| header.proposed_in_term);
    // A stored lease expiry may lack `proposed_in_term`, so check `expired_in_term` too.
    let expired = match &command.verb {
        Some(Verb::LeaseRevoke(revoke)) => revoke.expired_in_term,
        _ => 0,
    };
    [proposed, expired]
        .iter()
        .any(|&fence| fence != 0 && fence != term)
}

fn verb(txn: &mut WriteTxn<'_>, entry: &Entry, command: &Command) -> Result<Response, ReadError> {
    let Some(verb) = &command.verb else {
        return Err(unknown(entry, "the command is unknown to this version".to_owned()).into());
    };
    let changed = dropped_ranges::as_on_followers(txn, command.header.as_ref(), verb);
    let verb = changed.as_ref().unwrap_or(verb);
    alarm::admit(&txn.writer().cluster, verb)?;
    authorize::admit(txn, command.header.as_ref(), verb)?;
    match verb {
        Verb::Put(request) => kv::put(txn, request),
        Verb::DeleteRange(request) => kv::delete_range(txn, request),
        Verb::Txn(request) => txn::apply(txn, request),
        Verb::Compaction(request) => kv::compact(txn, request),
        Verb::LeaseGrant(grant) => lease::grant(txn, grant, entry.mark.index),
        Verb::LeaseRevoke(revoke) => lease::revoke(txn, revoke.id),
        Verb::LeaseCheckpoints(checkpoints) => lease::checkpoint(txn, checkpoints),
        Verb::Alarm(change) => Ok(alarm::change(txn, change)),
        Verb::MemberAttributes(attributes) => Ok(cluster::attributes(txn, attributes)),
        Verb::ClusterVersion(version) => Ok(cluster::version(txn, version)),
        Verb::Downgrade(request) => Ok(cluster::downgrade(txn, request)),
        Verb::Limits(change) => limits::change(txn, change),
        Verb::RaiseRevision(raise) => Ok(jump::raise(txn, raise)?),
        Verb::Auth(change) => auth::change(txn, change, entry.mark),
        Verb::Login(request) => login::login(txn, request, entry.mark.index),
        Verb::DigestBase(base) => {
            let id = command.header.as_ref().map_or(0, |it| it.id);
            Ok(digest_base::begin(
                txn,
                entry.mark.index,
                id,
                base.etcd_term,
            ))
        }
    }
}

fn unknown(entry: &Entry, detail: String) -> Fault {
    Fault::Entry {
        index: entry.mark.index,
        detail,
    }
}

#[cfg(test)]
mod etcd_tests;
#[cfg(test)]
mod tests;
