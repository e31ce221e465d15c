//! Tracks the terms and entries that the other members have acknowledged since this member started.

use crate::{
    types::{Acknowledged, LogId},
    wal::LogStore,
};
use openraft::{RaftLogReader as _, storage::RaftLogStorage as _};
use parking_lot::Mutex;
use std::{collections::BTreeMap, io};

/// The maximum number of members that are tracked. Real clusters are smaller, but a caller may
/// claim any ID, so the table needs a limit.
const MEMBERS_MAX: usize = 256;

/// The newest acknowledgement of each member.
#[derive(Default)]
pub(crate) struct Acknowledgements(Mutex<BTreeMap<u64, MemberAck>>);

#[derive(Clone, Copy, Default)]
struct MemberAck {
    acknowledged: Acknowledged,
    /// The member has rejected entries that directly follow an entry it had acknowledged, so it has
    /// lost data.
    has_lost_data: bool,
}

impl Acknowledgements {
    fn update(&self, member: u64, update: impl FnOnce(&mut MemberAck)) {
        let mut members = self.0.lock();
        if let Some(known) = members.get_mut(&member) {
            update(known);
        } else if members.len() < MEMBERS_MAX {
            update(members.entry(member).or_default());
        }
    }

    /// Records an acknowledgement of `member`.
    pub(crate) fn note(&self, member: u64, acknowledged: Acknowledged) {
        self.update(member, |known| {
            known.acknowledged = known.acknowledged.max(acknowledged);
        });
    }

    /// Sets whether `member` is running on an older copy of its data.
    pub(crate) fn set_lost_data(&self, member: u64, has_lost_data: bool) {
        self.update(member, |known| known.has_lost_data = has_lost_data);
    }

    /// The last acknowledgement of `member`, if one is known.
    pub(crate) fn of(&self, member: u64) -> Option<Acknowledged> {
        let members = self.0.lock();
        members.get(&member).map(|known| known.acknowledged)
    }

    /// The last acknowledgement of `member`, if it has lost that data.
    pub(crate) fn lost_by(&self, member: u64) -> Option<Acknowledged> {
        let members = self.0.lock();
        let known = members.get(&member).filter(|known| known.has_lost_data)?;
        Some(known.acknowledged)
    }
}

/// The newest term and entry that this member could have acknowledged. The order of the two reads
/// matters: first the end of the log, then the term. A newer leader can truncate the log only after
/// this member has saved that leader's term. So a result never pairs a truncated log with the older
/// term, which would look like data loss.
pub(crate) async fn own(log: &LogStore) -> io::Result<Acknowledged> {
    let mut log = log.clone();
    let last = log.get_log_state().await?.last_log_id;
    let vote = log.read_vote().await?;
    Ok(Acknowledged {
        term: vote.map_or(0, |vote| vote.leader_id.term),
        last,
    })
}

/// The last entry that the log holds durably.
pub(crate) async fn durable(log: &LogStore) -> Option<LogId> {
    let index = log.durable().index()?;
    let mut log = log.clone();
    let last = log.get_log_state().await.ok()?.last_log_id?;
    if last.index <= index {
        return Some(last);
    }
    let entries = log.try_get_log_entries(index..=index).await.ok()?;
    entries.first().map(|entry| entry.log_id)
}
