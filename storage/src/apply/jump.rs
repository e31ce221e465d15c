//! Applies a jump of the revision.

use super::Response;
use crate::{
    error::Fault,
    event::StateChange,
    ids::Revision,
    jumps,
    mvcc::{compaction, digest::DigestRecord, write_txn::WriteTxn},
    schema::{
        etcd::NUMBER_MAX,
        rows::{LogChange, LogRow},
    },
};
use sternpost_proto::internal::{RaiseRevision, RevisionJump};

/// Jumps, unless another member's command has done so.
pub(super) fn raise(txn: &mut WriteTxn<'_>, raise: &RaiseRevision) -> Result<Response, Fault> {
    let (from, to) = (txn.revision(), raise.to);
    if ![0, from].contains(&raise.from) || to <= from || to > NUMBER_MAX {
        return Ok(Response::Empty);
    }
    let row = LogRow {
        key: &[],
        previous: jumps::last_row(txn.writer())?,
        change: LogChange::Bump,
    };
    txn.log(Revision::new(to, 0), &row);
    txn.skip_to(to);
    txn.changed(StateChange::Raised(to));
    if raise.compacts {
        compaction::compact(&mut txn.writer().state, to);
        txn.digest(DigestRecord::Compaction { revision: to });
        txn.changed(StateChange::Compacted(to));
    }
    let writer = txn.writer();
    let mut made = writer.cluster.jumps.made.clone();
    made.push(RevisionJump { from, to });
    jumps::store(writer, made, None);
    Ok(Response::Empty)
}
