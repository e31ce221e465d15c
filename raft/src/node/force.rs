//! `--force-new-cluster`: makes a member with data the only member of its cluster.
//!
//! Before the node starts, a membership entry that contains only this member is appended to the
//! log. All earlier entries stay, even if they were not known to be committed, because they may
//! have been acknowledged.
//!
//! The entry has a new term, to which the store gives this member's ID, so that no entry of the old
//! cluster can be mistaken for it. It is marked as committed, so the node applies it before it
//! answers any call of the old members.

use super::log_builder::Silent;
use crate::{
    types::{
        Entry, EntryPayload, Membership, Node, OpenError, StoredMembership, Vote, codec, log_id,
    },
    wal::{LogStore, Recovered, SEGMENT_BYTES, WalOptions},
};
use openraft::{
    RaftLogReader as _,
    entry::RaftPayload as _,
    storage::{IOFlushed, RaftLogStorage as _},
};
use prost::Message as _;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    sync::Arc,
};
use sternpost_proto::internal;
use sternpost_storage::{LogMark, MemberId, StateMachine};

/// A removal is permanent, so the member would exit as soon as it had changed its data.
const REMOVED: &str =
    "this member was removed; to use its data, run `sternpost snapshot restore DATA-DIR`";

/// Makes this member the only member of its cluster. Does nothing if the log has no entries: there
/// is no cluster yet.
pub(crate) fn make_sole_member(
    log: &LogStore,
    recovered: &Recovered,
    machine: &StateMachine,
) -> Result<(), OpenError> {
    let Some(rewrite) = plan(log, recovered, machine)? else {
        return Ok(());
    };
    // Use a new thread: the caller's may belong to a Tokio runtime, which must not be blocked.
    let rewriting = std::thread::spawn(move || -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        runtime.block_on(rewrite.run())
    });
    let rewritten = rewriting.join();
    rewritten
        .unwrap_or_else(|_| {
            Err(io::Error::other(
                "the thread that rewrites the log panicked",
            ))
        })
        .map_err(failed)
}

fn failed(error: io::Error) -> OpenError {
    OpenError::Log(format!("can't force a new cluster: {error}"))
}

/// The change that [`make_sole_member`] makes to the log, if any.
pub(crate) fn plan(
    log: &LogStore,
    recovered: &Recovered,
    machine: &StateMachine,
) -> Result<Option<Rewrite>, OpenError> {
    let applied = machine.applied().map(|mark| log_id(mark.term, mark.index));
    // After the installation of a snapshot, the state machine may be ahead of the recovered log. In
    // that case, the new entry must follow the snapshot's last entry.
    let Some(last) = recovered.last.max(applied) else {
        return Ok(None);
    };
    let member = recovered.identity.member_id;
    let reads = machine.read_handle();
    if reads.view().is_removed_member(MemberId(member)) {
        return Err(failed(io::Error::other(REMOVED)));
    }
    let stored = machine.membership().map(internal::StoredMembership::decode);
    let stored = stored
        .transpose()
        .map_err(|error| failed(error.into()))?
        .map(codec::stored_membership_from_message)
        .transpose()
        .map_err(failed)?;
    let voted_term = recovered.vote.map_or(0, |vote| vote.leader_id.term);
    Ok(Some(Rewrite {
        log: log.clone(),
        member,
        next: log.range().end,
        unapplied_from: applied.map_or(0, |applied| applied.index + 1),
        membership: stored.unwrap_or_default(),
        term: last.leader_id.term.max(voted_term) + 1,
    }))
}

/// Removes all entries from the log of a stopped member whose store has flushed the last one,
/// `applied`. Members that join then get a snapshot, so the caller may change the store without a
/// log entry. Must not be called on a Tokio runtime.
pub fn purge_log(dir: &Path, applied: LogMark) -> Result<(), OpenError> {
    let options = WalOptions {
        dir: dir.to_owned(),
        segment_bytes: SEGMENT_BYTES,
        identity: None,
        unsafe_no_fsync: false,
    };
    let (mut log, found) = LogStore::open(&options, Arc::new(Silent))?;
    let last = log_id(applied.term, applied.index);
    let purging = async {
        let Some(vote) = found.vote.filter(|_| found.last == Some(last)) else {
            return Err(io::Error::other("the store lacks its last entries"));
        };
        log.purge(last).await?;
        // Saving a vote waits until all earlier records are durable.
        log.save_vote(&vote).await
    };
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let purged = runtime.and_then(|runtime| runtime.block_on(purging));
    log.close();
    purged.map_err(|error| OpenError::Log(format!("can't purge {}: {error}", dir.display())))
}

/// Appends the membership with one member.
pub(crate) struct Rewrite {
    log: LogStore,
    member: u64,
    /// The index after the last entry.
    next: u64,
    unapplied_from: u64,
    /// The membership at the last applied entry.
    membership: StoredMembership,
    term: u64,
}

impl Rewrite {
    pub(crate) async fn run(mut self) -> io::Result<()> {
        let node = self.own_node().await?;
        let alone = Membership::new(
            vec![BTreeSet::from([self.member])],
            BTreeMap::from([(self.member, node)]),
        );
        let entry = Entry {
            log_id: log_id(self.term, self.next),
            payload: EntryPayload::Membership(alone.map_err(io::Error::other)?),
        };
        tracing::warn!(
            member = format!("{:x}", self.member),
            index = self.next,
            "forcing new cluster; this member becomes its only member"
        );
        let id = entry.log_id;
        self.log
            .save_vote(&Vote::new(self.term, self.member))
            .await?;
        self.log.append([entry], IOFlushed::noop()).await?;
        self.log.save_committed(Some(id)).await?;
        self.log.sync_committed().await
    }

    /// This member's name and addresses, from the newest membership. Fails if the log removes it.
    async fn own_node(&mut self) -> io::Result<Node> {
        let mut node = self.membership.membership().get_node(&self.member).cloned();
        let mut index = self.unapplied_from;
        while index < self.next {
            let entries = self.log.limited_get_log_entries(index, self.next).await?;
            for entry in &entries {
                if let Some(membership) = entry.payload.get_membership() {
                    let listed = membership.get_node(&self.member);
                    if node.is_some() && listed.is_none() {
                        return Err(io::Error::other(REMOVED));
                    }
                    node = listed.cloned();
                }
            }
            let Some(last) = entries.last() else { break };
            index = last.log_id.index + 1;
        }
        Ok(node.unwrap_or_default())
    }
}
